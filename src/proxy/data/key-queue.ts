/**
 * Preserves the order of commands on each key, for all connections that share a cache client.
 *
 * The cache client orders single calls by itself, but a transaction takes several calls, and so may an increment.
 *
 * Invariants:
 * - A job begins only after every earlier job that shares a key with it has made its last call.
 * - Jobs wait for each other only if they are connected through shared keys.
 * - A job joins a batch only if the batch has not begun, and no other batch waits for any of the job's keys.
 */

import { ATOMIC_MEMBERS_MAX } from '../../wire/atomic.ts'
import type { Executor, Job } from './executor.ts'

interface Batch {
  readonly keys: string[]
  readonly jobs: Job[]
  readonly successors: Batch[]
  /**
   * How many earlier batches this batch still waits for. An earlier batch counts once for each key that the two share.
   * This batch begins when the count reaches 0.
   */
  awaited: number
}

/**
 * The maximum number of keys in a batch. A transaction needs a check and a write per key, which must all fit in one
 * commit.
 */
const KEYS_MAX = ATOMIC_MEMBERS_MAX / 2

export class KeyQueue {
  readonly #executor: Executor
  /** Maps each busy key to the last batch that is queued or running for it. */
  readonly #tails = new Map<string, Batch>()

  constructor(executor: Executor) {
    this.#executor = executor
  }

  isIdle(key: string): boolean {
    return this.#tails.size === 0 || !this.#tails.has(key)
  }

  /** Queues a job. @param keys the job's keys, without duplicates */
  add(keys: readonly string[], job: Job): void {
    const joined = this.#batchToJoin(keys, job)
    const batch = joined ?? { keys: [], jobs: [], successors: [], awaited: 0 }
    batch.jobs.push(job)
    for (const key of keys) {
      const tail = this.#tails.get(key)
      if (tail === batch) continue
      if (tail?.successors.push(batch) !== undefined) batch.awaited++
      batch.keys.push(key)
      this.#tails.set(key, batch)
    }
    if (batch.awaited === 0) void this.#run(batch)
  }

  /**
   * Returns a waiting batch to which the job can be added, if there is one. Sharing a batch saves round trips for
   * commands whose keys partly overlap.
   */
  #batchToJoin(keys: readonly string[], job: Job): Batch | undefined {
    let batch: Batch | undefined
    let newKeys = 0
    for (const key of keys) {
      const tail = this.#tails.get(key)
      if (tail === undefined || tail.awaited === 0) newKeys++
      else if (batch !== undefined && batch !== tail) return undefined
      else batch = tail
    }
    if (batch === undefined || batch.jobs.length >= ATOMIC_MEMBERS_MAX) return undefined
    if (newKeys > 0 && batch.keys.length + newKeys > KEYS_MAX) return undefined
    if (job.isAcross || batch.jobs[0]?.isAcross) return undefined
    return (job.watched ?? batch.jobs[0]?.watched) === undefined ? batch : undefined
  }

  async #run(batch: Batch): Promise<void> {
    await this.#executor.execute(batch.jobs)
    for (const key of batch.keys) if (this.#tails.get(key) === batch) this.#tails.delete(key)
    for (const next of batch.successors) if (--next.awaited === 0) void this.#run(next)
  }
}
