/**
 * Tests write-behind and write-through with real processes under faults. `npm run bench -- stores` runs these scenarios
 * at full size (bench/README.md describes the method), and test/services runs them at a small size.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { ServerProcess } from '../databases/server-process.ts'
import type { NodeProcesses } from '../node-processes.ts'
import { startCommand } from '../run-command.ts'
import { type Comparison, type Target, Writers, waitUntil } from './writers.ts'

export interface BehindPlan {
  /**
   * The keys to write, with one element per write. Each element is a number that `keyOf` (table.ts) turns into a cache
   * key. The length must be even, because each of the two writer processes takes half of the list.
   */
  readonly keys: Uint32Array
  readonly pauseMs: number
  readonly outageMs: number
  /** The extra time for which each phase keeps writing, in addition to the duration of the phase's fault. */
  readonly marginMs: number
}

export interface BehindResult extends Comparison {
  /**
   * The number of rows in the paused process's batch for which the database received a newer version during the pause.
   * If the number is 0, the batch was not outdated, so the pause has tested nothing.
   */
  readonly overtaken: number
}

interface Phase {
  readonly name: string
  readonly ms: number
  fault(): Promise<unknown>
}

const BEHIND_WRITERS = 2
const THROUGH_WRITERS = 4
const THROUGH_KEYS = 10
/**
 * If the process that flushes pending writes to the database stalls, another process takes over within this time plus
 * the flush interval.
 */
const TAKEOVER_MS = 10_000

/**
 * Runs the write-behind scenario. Two processes write at a steady rate, and the writes are divided into phases, each
 * with one injected fault.
 */
export async function runBehind(
  target: Target,
  servers: { readonly cluster: NodeProcesses; readonly database: ServerProcess },
  { keys, pauseMs, outageMs, marginMs }: BehindPlan,
  say: (phase: string) => void = () => {},
): Promise<BehindResult> {
  const { cluster, database } = servers
  const each = keys.length / BEHIND_WRITERS
  await using writers = new Writers(target, [keys.slice(0, each), keys.slice(each)])
  let overtaken = 0
  const outage = async (): Promise<void> => {
    await database.kill()
    await sleep(outageMs)
    await database.start()
  }
  const pause = async (): Promise<void> => {
    overtaken = await writers.pauseFlusher(async () => {
      await sleep(pauseMs)
      if (pauseMs <= TAKEOVER_MS) await writers.flush()
    })
  }
  // Pause a flushing process only near the end of the run. That process resumes with an outdated batch, which could
  // overwrite newer rows. After an early pause, later writes would repair those rows and hide the bug.
  const phases: readonly Phase[] = [
    { name: 'an application is killed', ms: marginMs, fault: () => writers.kill(0) },
    { name: 'the database is away', ms: outageMs + marginMs, fault: outage },
    { name: 'a node is killed', ms: 2 * marginMs, fault: () => cluster.kill('node2') },
    { name: 'a flusher is paused', ms: pauseMs + marginMs, fault: pause },
    { name: 'the other application is killed', ms: marginMs, fault: () => writers.kill(1) },
  ]
  const totalMs = phases.reduce((sum, { ms }) => sum + ms, 0)
  const load = { perSecond: (1000 * each) / totalMs, concurrency: 32, reads: false }

  await writers.start()
  let elapsedMs = 0
  for (const { name, ms, fault } of phases) {
    // Wait until all pending writes have reached the database, so that no process is still backing off from an earlier
    // fault. Such a process might not flush during this phase, and the test can pause a process only while it flushes.
    if (fault === pause) await writers.rest()
    say(name)
    const faultAt = (keys.length * (elapsedMs + marginMs / 2)) / totalMs
    elapsedMs += ms
    const until = Math.round((each * elapsedMs) / totalMs)
    const faulty = waitUntil('the writes go on', () => writers.written >= faultAt).then(fault)
    await Promise.all([writers.write({ ...load, until }), faulty])
    // Restart any killed writer, so that it finishes its remaining writes.
    await writers.start()
    await writers.write({ ...load, until })
  }
  const comparison = await writers.compareAtRest()
  cluster.start('node2')
  const isSafe = async (): Promise<boolean> =>
    (await startCommand(target.nodes, 'cluster', 'safe').ended).code === 0
  await waitUntil('the killed node is back', isSafe, 500)
  return { ...comparison, overtaken }
}

/**
 * Runs the write-through scenario, in which four processes write and read ten keys as fast as they can. In each round,
 * one process is killed while the others continue, and a second process is killed just as the others stop.
 * @returns the comparison after each round; the counts of writes are cumulative
 */
export async function runThrough(
  target: Target,
  rounds: number,
  writesPerKill: number,
): Promise<Comparison[]> {
  const keysOf = (_: unknown, writer: number): Uint32Array =>
    // Use a list of odd length, so that every key is eventually deleted. Every 20th write is a delete, and with this
    // length the deletes hit different positions each time the list repeats.
    Uint32Array.from({ length: 101 }, (_, at) => (7 * at + 3 * writer) % THROUGH_KEYS)
  await using writers = new Writers(target, Array.from({ length: THROUGH_WRITERS }, keysOf))
  const load = {
    until: Number.POSITIVE_INFINITY,
    perSecond: Number.POSITIVE_INFINITY,
    concurrency: 4,
    reads: true,
  }
  const killTwo = async (round: number): Promise<void> => {
    for (const victim of [round, round + 1]) {
      const goal = writers.written + writesPerKill
      await waitUntil('the writes go on', () => writers.written >= goal)
      await writers.kill(victim % THROUGH_WRITERS)
    }
    await writers.stop()
  }
  const comparisons: Comparison[] = []
  for (let round = 0; round < rounds; round++) {
    await writers.start()
    await Promise.all([writers.write(load), killTwo(round)])
    comparisons.push(await writers.compareAtRest())
  }
  return comparisons
}
