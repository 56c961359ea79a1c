/**
 * Runs workers that hold locks for a while, and records the holding times for the linearizability checker. The checker
 * verifies that each lock has one holder at a time, and that fencing tokens increase. Failed attempts are left out of
 * the check, because no other worker can observe whether such an attempt briefly held the lock.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { type Random, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { HistoryRecorder } from '../../../src/testing/history.ts'
import { nowNs } from '../../harness/monotonic.ts'
import type { WorkloadSettings } from './messages.ts'

const WORKERS = 2
/** The number of locks that all clients compete for at a time. The lock names change every `periodMs`. */
const LOCKS = 2
const TTL_MS = 1000
const STEP_MS = 5
/**
 * The offset of the lock workers' logical process ids in the linearizability history. The offset keeps these ids apart
 * from the ids of the client's other workers.
 */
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
  /** The number of locks that this client has acquired. */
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
        // The client has lost the lock. Record the unlock with an unknown outcome, because the client cannot tell when
        // the cluster releases the lock.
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

  /**
   * Holds the lock, usually for a moment and occasionally for longer than its time to live.
   * @returns the last time at which the lock was known to be held
   */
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
