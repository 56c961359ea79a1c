/**
 * Elects one synchronizer in a site by a lock (X4). Two at a time do no harm, and one that stops loses its queues. So the
 * elected one goes on while its cluster does not answer, and stops only once another has the lock.
 */

import { CacheClient } from '../client/cache-client.ts'
import type { Lock } from '../client/locks/lock.ts'
import { rest, type Services, type SiteClient } from './site-client.ts'

const LOCK_KEY = 'ringcache:sites'
const LOCK_MS = 2000
const STEP_MS = 500
/** A lock that this process has lost ends at the node within this time. */
const TAKEN_MS = 1.5 * LOCK_MS

export class Election {
  isElected = false
  readonly #client: SiteClient
  readonly #services: Services
  readonly #changed: () => void
  #lock: Lock | undefined
  /** Since when the lock has been in other hands. */
  #takenMs: number | undefined

  constructor(client: SiteClient, services: Services, changed: () => void) {
    this.#client = client
    this.#services = services
    this.#changed = changed
  }

  /** Runs until the signal fires. `changed` is called after each step. */
  async run(): Promise<void> {
    const { signal, report } = this.#services
    while (!signal.aborted) {
      await this.#step().catch((error: unknown) => {
        if (!signal.aborted) report(error)
      })
      this.#changed()
      await rest(this.#services, STEP_MS)
    }
    // It runs out otherwise.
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
    // A partition that has started over grants no lock for half a minute. Changes can't wait so long.
    const isTaken = this.#lock === undefined && (await cache.locks.find(LOCK_KEY)) !== undefined
    const nowMs = core.clock.nowMs()
    this.#takenMs = isTaken ? (this.#takenMs ?? nowMs) : undefined
    this.isElected = this.#takenMs === undefined || (this.isElected && nowMs - this.#takenMs < TAKEN_MS)
  }
}

/** Says so if no synchronizer has the lock. Returns undefined if one has it, or if the cluster does not tell. */
export function missingSynchronizer({ core, calls }: SiteClient): Promise<string | undefined> {
  const text = `no synchronizer of the region ${calls.region.name} is active in this site: start one with \`ringcache site sync\``
  return new CacheClient(core, calls.region).locks.find(LOCK_KEY).then(
    (lock) => (lock === undefined ? text : undefined),
    () => undefined,
  )
}
