/**
 * Elects one synchronizer per site by means of a lock (X4). The elected synchronizer steps down only once another
 * process holds the lock, and keeps running if the cluster merely does not answer. This is the safer choice: two active
 * synchronizers do no harm, whereas a synchronizer that stops loses its queued changes.
 */

import { CacheClient } from '../client/cache-client.ts'
import type { Lock } from '../client/locks/lock.ts'
import { rest, type Services, type SiteClient } from './site-client.ts'

const LOCK_KEY = 'ringcache:sites'
const LOCK_MS = 2000
const STEP_MS = 500
/**
 * How long the election lock must appear to have another holder before this process steps down. The delay exceeds the
 * lock's TTL, because the apparent holder may be this process's own earlier lock, which has not expired yet.
 */
const TAKEN_MS = 1.5 * LOCK_MS

export class Election {
  isElected = false
  readonly #client: SiteClient
  readonly #services: Services
  readonly #changed: () => void
  #lock: Lock | undefined
  /** The time since which the lock has appeared to be held by another process. */
  #takenMs: number | undefined

  constructor(client: SiteClient, services: Services, changed: () => void) {
    this.#client = client
    this.#services = services
    this.#changed = changed
  }

  /**
   * Takes part in the election until the signal aborts. Calls `changed` after each attempt to acquire or extend the
   * lock.
   */
  async run(): Promise<void> {
    const { signal, report } = this.#services
    while (!signal.aborted) {
      await this.#step().catch((error: unknown) => {
        if (!signal.aborted) report(error)
      })
      this.#changed()
      await rest(this.#services, STEP_MS)
    }
    // A failure to release the lock is ignored, because the lock then expires by itself.
    await this.#lock?.release({ timeout: STEP_MS }).catch(() => {})
  }

  async #step(): Promise<void> {
    const { core, calls, membership } = this.#client
    const { signal } = this.#services
    if (this.#lock?.signal.aborted === false) return this.#lock.extend({ signal })
    this.#lock = undefined
    if (membership === undefined) return
    const cache = new CacheClient(core, calls.region)
    this.#lock = await cache.tryLock(LOCK_KEY, { ttl: LOCK_MS })
    // Step down only if some process really holds the lock. For 30 s after the lock's partition has lost its data,
    // `tryLock` fails although nobody holds the lock. This process then acts as elected, because replication to other
    // sites cannot pause for that long.
    const isTaken = this.#lock === undefined && (await cache.locks.find(LOCK_KEY)) !== undefined
    const nowMs = core.clock.nowMs()
    this.#takenMs = isTaken ? (this.#takenMs ?? nowMs) : undefined
    this.isElected = this.#takenMs === undefined || (this.isElected && nowMs - this.#takenMs < TAKEN_MS)
  }
}

/**
 * Returns a message for the operator if no synchronizer holds the lock. Returns undefined if the lock is held or the
 * query fails.
 */
export function missingSynchronizer({ core, calls }: SiteClient): Promise<string | undefined> {
  const text = `no synchronizer of the region ${calls.region.name} is active in this site: start one with \`ringcache site sync\``
  return new CacheClient(core, calls.region).locks.find(LOCK_KEY).then(
    (lock) => (lock === undefined ? text : undefined),
    () => undefined,
  )
}
