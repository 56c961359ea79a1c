/**
 * Keeps the order of commands on each key, for all connections that share a client.
 *
 * The client orders single calls by itself, but a transaction takes several, and so may an increment.
 *
 * Invariants:
 * - A job begins only after every earlier job that shares a key with it has made its last call.
 * - Jobs on other keys never wait for it.
 * - A job joins a batch only if that has not begun, has the same keys, and is the last one for all of them.
 */

import { ATOMIC_MEMBERS_MAX } from '../../wire/atomic.ts'
import type { Executor, Job } from './executor.ts'

interface Batch {
  readonly keys: readonly string[]
  readonly jobs: Job[]
  readonly successors: Batch[]
  /** Earlier batches that have not ended, counted once for each shared key. 0: it has begun. */
  awaited: number
}

export class KeyQueue {
  readonly #executor: Executor
  /** The last batch of each key that has one. */
  readonly #tails = new Map<string, Batch>()

  constructor(executor: Executor) {
    this.#executor = executor
  }

  isIdle(key: string): boolean {
    return this.#tails.size === 0 || !this.#tails.has(key)
  }

  /** @param keys those of the job, each once */
  add(keys: readonly string[], job: Job): void {
    const tail = this.#tails.get(keys[0] ?? '')
    if (tail !== undefined && this.#mayJoin(tail, keys, job)) {
      tail.jobs.push(job)
      return
    }
    const batch: Batch = { keys, jobs: [job], successors: [], awaited: 0 }
    for (const key of keys) {
      if (this.#tails.get(key)?.successors.push(batch) !== undefined) batch.awaited++
      this.#tails.set(key, batch)
    }
    if (batch.awaited === 0) void this.#run(batch)
  }

  #mayJoin(batch: Batch, keys: readonly string[], job: Job): boolean {
    if (batch.awaited === 0 || batch.jobs.length >= ATOMIC_MEMBERS_MAX) return false
    if ((job.watched ?? batch.jobs[0]?.watched) !== undefined) return false
    return keys.length === batch.keys.length && keys.every((key) => this.#tails.get(key) === batch)
  }

  async #run(batch: Batch): Promise<void> {
    await this.#executor.execute(batch.jobs)
    for (const key of batch.keys) if (this.#tails.get(key) === batch) this.#tails.delete(key)
    for (const next of batch.successors) if (--next.awaited === 0) void this.#run(next)
  }
}
