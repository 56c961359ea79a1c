/** Tests rate limits that eight processes share, while the primary that enforces them is killed or hangs. */

import { type ChildProcess, spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { TopologyWatch } from '../../harness/topology-watch.ts'
import type { LimitedAnswer, LimitedReport, NamedLimit } from '../../support/processes/limited-process.ts'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const FIRST_PORT = 18_400
const PROCESSES = 8
/** The allowed inaccuracy of the clock by which a partition measures rate limit windows. */
const CLOCK_MS = 20

/** Runs the processes that call `rateLimit`, and collects the answers that they receive. */
class Callers implements AsyncDisposable {
  readonly answers: LimitedAnswer[] = []
  readonly errors: string[] = []
  readonly #children: readonly ChildProcess[]
  #idle = 0

  constructor(addresses: readonly string[]) {
    this.#children = Array.from({ length: PROCESSES }, () => {
      const child = spawn(process.execPath, ['test/support/processes/limited-process.ts', ...addresses], {
        cwd: ROOT,
        stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      })
      child.on('message', ({ answer, error }: LimitedReport) => {
        if (answer !== undefined) this.answers.push(answer)
        else if (error !== undefined) this.errors.push(error)
        else this.#idle++
      })
      return child
    })
  }

  /** Makes all processes call `rateLimit` until `isOver` resolves, and then waits for their outstanding answers. */
  async call(limits: readonly NamedLimit[], isOver: () => Promise<void>): Promise<void> {
    await this.#whenIdle()
    this.#idle = 0
    this.tell(limits)
    await isOver()
    this.tell([])
    await this.#whenIdle()
  }

  /** Tells the processes to switch to these limits once their current calls have been answered. */
  tell(limits: readonly NamedLimit[]): void {
    for (const child of this.#children) child.send(limits)
  }

  of({ key }: NamedLimit, allowed: boolean): readonly LimitedAnswer[] {
    return this.answers.filter((one) => one.key === key && one.allowed === allowed)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children) child.kill('SIGKILL')
  }

  async #whenIdle(): Promise<void> {
    await expect.poll(() => this.#idle).toBe(PROCESSES)
  }
}

/** Returns one rate limit for each algorithm. The keys share a hash tag, so they are in the same partition. */
const limitsOf = (name: string, limit: number, window: string, bucketWindow = window): NamedLimit[] => [
  { key: `{limits}-${name}-fixed`, limit, window, algorithm: 'fixed' },
  { key: `{limits}-${name}-sliding`, limit, window, algorithm: 'sliding' },
  { key: `{limits}-${name}-bucket`, limit, window: bucketWindow, algorithm: 'token-bucket' },
]

/**
 * Returns the highest number of allowed calls that were both sent and answered within any span of `ms` milliseconds.
 */
function mostWithin(ms: number, passed: readonly LimitedAnswer[]): number {
  const counts = passed.map(
    ({ sentMs: from }) =>
      passed.filter(({ sentMs, receivedMs }) => sentMs >= from && receivedMs <= from + ms).length,
  )
  return Math.max(...counts)
}

it('a rate limit that 8 processes share stays exact when the primary fails', async () => {
  await using processes = await startNodeProcesses(FIRST_PORT, 3, { replication: { partitions: 64 } })
  await using callers = new Callers(processes.addresses)
  const watch = await TopologyWatch.open(processes.addresses)
  const primary = (): string => watch.owners(['{limits}'])[0] as string

  /**
   * Makes the processes use up the rate limits within one window, and injects a fault once a quarter of each limit is
   * used. The processes keep calling until every limit has refused a call after the fault.
   */
  const exhaust = async (name: string, fault: (node: string) => Promise<void>): Promise<void> => {
    // The token bucket's window is so long that no token is refilled during the test.
    const limits = limitsOf(name, 800, '10m', '365d')
    // Until the fault is injected, cap the callers at three quarters of the limit. Otherwise they could use up the
    // whole limit before the fault if the test process is delayed.
    const first = limits.map((one) => ({ ...one, callsMax: 600 / PROCESSES }))
    await callers.call(first, async () => {
      const passed = (): number => Math.min(...limits.map((one) => callers.of(one, true).length))
      await expect.poll(passed).toBeGreaterThan(200)
      const faulted = fault(primary())
      callers.tell(limits)
      await faulted
      const { length } = callers.answers
      const refused = (): boolean =>
        limits.every(({ key }) =>
          callers.answers.slice(length).some((one) => one.key === key && !one.allowed),
        )
      await expect.poll(refused).toBe(true)
    })
    expect(callers.errors).toEqual([])
    expect(limits.map((one) => callers.of(one, true).length)).toEqual([800, 800, 800])
  }

  await exhaust('killed', async (node) => {
    await processes.kill(node)
    processes.start(node)
  })
  await expect.poll(() => watch.problem()).toBeUndefined()
  await exhaust('hung', async (node) => {
    const child = processes.nodes.find(({ id }) => id === node)?.child
    child?.kill('SIGSTOP')
    await expect.poll(primary).not.toBe(node)
    // Resume the former primary. It then reads requests that arrived during its suspension, for keys that another node
    // now serves.
    child?.kill('SIGCONT')
  })

  const [fixed, sliding, bucket] = limitsOf('short', 50, '1s') as [NamedLimit, NamedLimit, NamedLimit]
  const begins = (): readonly LimitedAnswer[] =>
    callers.of(fixed, true).filter(({ remaining }) => remaining === 49)
  const ends = (): readonly LimitedAnswer[] =>
    callers.of(fixed, true).filter(({ remaining }) => remaining === 0)
  await callers.call([fixed, sliding, bucket], () =>
    expect.poll(() => ends().length).toBeGreaterThanOrEqual(4),
  )
  expect(callers.errors).toEqual([])
  // In each window, `remaining` must count down from 49 without a gap. The countdown may end early if the callers stall
  // or are stopped.
  const passed = callers.of(fixed, true)
  const counts = Array.from(
    { length: 50 },
    (_, left) => passed.filter((one) => one.remaining === left).length,
  )
  expect(counts).toEqual([...counts].sort((a, b) => a - b))
  expect(counts.reduce((sum, count) => sum + count)).toBe(passed.length)
  expect(mostWithin(1000 - CLOCK_MS, begins())).toBeLessThanOrEqual(1)
  expect(mostWithin(1000 - CLOCK_MS, callers.of(sliding, true))).toBeLessThanOrEqual(50)
  expect(mostWithin(1000 - CLOCK_MS, callers.of(bucket, true))).toBeLessThanOrEqual(100)
  await watch.close()
})
