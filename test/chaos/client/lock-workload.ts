/**
 * Workers that hold locks for a while and note from when until when, for the linearizability checker: one worker at a time has a
 * lock, and the tokens rise. An attempt that failed is left out, because nobody else sees whether it had the lock for a moment.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { nowNs } from '../../../scripts/harness/monotonic.ts'
import type { Cache } from '../../../src/client/cache.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { type Random, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { HistoryRecorder } from '../../../src/testing/history.ts'
import type { WorkloadSettings } from './messages.ts'

const WORKERS = 2
/** Locks that all clients compete for in each period. */
const LOCKS = 2
const TTL_MS = 1000
const STEP_MS = 5
/** Process numbers of these workers are apart from those of a client's others by this. */
const FIRST_PROCESS = 500_000
const PROCESSES_PER_CLIENT = 1_000_000

export class LockWorkload {
  readonly #cache: Cache
  readonly #recorder: HistoryRecorder
  readonly #settings: WorkloadSettings
  readonly #client: number
  readonly #random: Random
  #workers: readonly Promise<void>[] = []
  #isStopping = false
  #owners = 0
  /** Locks that it had. */
  count = 0

  constructor(
    cache: Cache,
    recorder: HistoryRecorder,
    settings: WorkloadSettings,
    client: number,
    seed: number,
  ) {
    this.#cache = cache
    this.#recorder = recorder
    this.#settings = settings
    this.#client = client
    this.#random = new SeededRandom(seed + 7919 * (client + 1))
  }

  start(): void {
    // Earlier releases have no locks.
    if (typeof this.#cache.lock !== 'function') return
    this.#workers = Array.from({ length: WORKERS }, (_, i) => this.#work(i))
  }

  async stop(): Promise<void> {
    this.#isStopping = true
    await Promise.all(this.#workers)
  }

  async #work(worker: number): Promise<void> {
    const process = this.#client * PROCESSES_PER_CLIENT + FIRST_PROCESS + worker
    const { startNs, periodMs, thinkMs } = this.#settings
    while (!this.#isStopping) {
      await sleep(2 * thinkMs * uniform(this.#random))
      const period = Math.floor((nowNs() - startNs) / (periodMs * 1e6))
      const key = `lock-${period}-${Math.floor(LOCKS * uniform(this.#random))}`
      const owner = `${this.#client}.${this.#owners++}`
      const locking = this.#recorder.begin(process, key, 'lock', { owner })
      let lock: Lock
      try {
        lock = await this.#cache.lock(key, { ttl: TTL_MS, waitTimeout: 2 * TTL_MS })
      } catch {
        locking.fail()
        continue
      }
      locking.ok({ applied: true, token: String(lock.fencingToken) })
      this.count++
      const heldNs = await this.#hold(lock)
      const unlocking = this.#recorder.begin(process, key, 'unlock', { owner }, heldNs)
      if (lock.signal.aborted) {
        // The cluster ends it at some later time.
        unlocking.unknown()
        continue
      }
      try {
        await lock.release()
        unlocking.ok({ applied: true })
      } catch {
        unlocking.unknown()
      }
    }
  }

  /** Mostly for a moment, rarely for longer than it may. @returns the last moment at which it had the lock */
  async #hold(lock: Lock): Promise<number> {
    const forMs = uniform(this.#random) < 0.02 ? 2 * TTL_MS : 50 * uniform(this.#random)
    const untilNs = nowNs() + forMs * 1e6
    for (let heldNs = nowNs(); ; await sleep(STEP_MS)) {
      const lookedNs = nowNs()
      if (lock.signal.aborted) return heldNs
      heldNs = lookedNs
      if (lookedNs >= untilNs) return heldNs
    }
  }
}
