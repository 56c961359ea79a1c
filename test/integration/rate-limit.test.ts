/** Rate limits that eight processes share, while the primary that decides is killed or hangs. */

import { type ChildProcess, spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { startNodeProcesses } from '../../scripts/harness/node-processes.ts'
import { TopologyWatch } from '../../scripts/harness/topology-watch.ts'
import type { LimitedAnswer, LimitedReport, NamedLimit } from '../support/limited-process.ts'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const FIRST_PORT = 18_400
const PROCESSES = 8
/** How far the clock of a partition may be off. */
const CLOCK_MS = 20

/** The processes, and what they were answered. */
class Callers implements AsyncDisposable {
  readonly answers: LimitedAnswer[] = []
  readonly errors: string[] = []
  readonly #children: readonly ChildProcess[]
  #idle = 0

  constructor(addresses: readonly string[]) {
    this.#children = Array.from({ length: PROCESSES }, () => {
      const child = spawn(
        process.execPath,
        ['--import', 'tsx', 'test/support/limited-process.ts', ...addresses],
        { cwd: ROOT, stdio: ['ignore', 'inherit', 'inherit', 'ipc'] },
      )
      child.on('message', ({ answer, error }: LimitedReport) => {
        if (answer !== undefined) this.answers.push(answer)
        else if (error !== undefined) this.errors.push(error)
        else this.#idle++
      })
      return child
    })
  }

  /** All call until `isOver` resolves, and have their answers. */
  async call(limits: readonly NamedLimit[], isOver: () => Promise<void>): Promise<void> {
    await this.#whenIdle()
    this.#idle = 0
    this.tell(limits)
    await isOver()
    this.tell([])
    await this.#whenIdle()
  }

  /** The processes go on with these limits once their calls have been answered. */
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

/** In one partition. */
const limitsOf = (name: string, limit: number, window: string, bucketWindow = window): NamedLimit[] => [
  { key: `{limits}-${name}-fixed`, limit, window, algorithm: 'fixed' },
  { key: `{limits}-${name}-sliding`, limit, window, algorithm: 'sliding' },
  { key: `{limits}-${name}-bucket`, limit, window: bucketWindow, algorithm: 'token-bucket' },
]

/** The most calls that passed for certain within a time. */
function mostWithin(ms: number, passed: readonly LimitedAnswer[]): number {
  const counts = passed.map(
    ({ sentMs: from }) =>
      passed.filter(({ sentMs, receivedMs }) => sentMs >= from && receivedMs <= from + ms).length,
  )
  return Math.max(...counts)
}

it('exactly the limit passes per window, from 8 processes, also when the primary fails', async () => {
  await using processes = await startNodeProcesses(FIRST_PORT, 3, { replication: { partitions: 64 } })
  await using callers = new Callers(processes.addresses)
  const watch = await TopologyWatch.open(processes.addresses)
  const primary = (): string => watch.owners(['{limits}'])[0] as string

  /** One window, with a fault after a quarter of the limit, until calls are refused that were made after it. */
  const exhaust = async (name: string, fault: (node: string) => Promise<void>): Promise<void> => {
    // The bucket gets no token back meanwhile.
    const limits = limitsOf(name, 800, '10m', '365d')
    // Until the fault, the callers stop at three quarters of the limit, however late this process is.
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
    // The node wakes up to unread requests for keys that another node now serves.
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
  // Each window counts down from 49 without a gap. It ends early if the callers stall or are stopped.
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
