/**
 * Locks that a client takes for somebody else and then forgets, as the gateway does for its callers. Any client can
 * extend or release such a lock, because the primary knows a grant by its token and not by a connection (R90).
 */

import type { Attempt, LockToken } from '../../wire/locks.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { checkKey, type RegionHandle } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import type { CallOptions } from '../options/client-options.ts'
import type { LockOptions } from '../options/methods.ts'
import { SAFE_TTL_FRACTION } from './lock.ts'
import { extendCall, type LockCallBasis, unlockCall } from './lock-calls.ts'
import { locking, settingsOf } from './locking-calls.ts'

export interface DetachedLock {
  readonly key: string
  /** Identifies the request that took the lock. A release without it would count as breaking the lock. */
  readonly attempt: Attempt
  readonly token: LockToken
  readonly ttlMs: number
}

export class DetachedLocks {
  readonly #calls: RegionCalls

  constructor(core: ClientCore, region: RegionHandle) {
    this.#calls = new RegionCalls(core, region)
  }

  /** Resolves to the lock and its remaining safe time, or to undefined if it stayed taken for all of `waitTimeout`. */
  async acquire(
    key: string,
    options: LockOptions,
  ): Promise<{ lock: DetachedLock; leftMs: number } | undefined> {
    const { core, region } = this.#calls
    checkKey(region, key)
    const heldLock = await core.features
      .get(locking)
      .acquire('lock', { region, key }, settingsOf(core, options))
    if (heldLock === undefined) return undefined
    const { attempt, token, ttlMs, leftMs } = heldLock
    heldLock.lose('it was handed on')
    return { lock: { key, attempt, token, ttlMs }, leftMs: Math.max(0, Math.floor(leftMs)) }
  }

  /** Resolves to how long the lock can be relied on, or to undefined if it is lost. */
  async extend({ key, token, ttlMs }: DetachedLock, options: CallOptions): Promise<number | undefined> {
    const basis = this.#basisOf('extend', key, options)
    const sentAt = await this.#calls.send(extendCall(basis, token), options)
    if (sentAt === undefined) return undefined
    return Math.max(0, Math.floor(sentAt.ms + ttlMs * SAFE_TTL_FRACTION - basis.clock.monotonicMs()))
  }

  /** Resolves to whether the cluster still had this grant. */
  release({ key, attempt, token }: DetachedLock, options: CallOptions): Promise<boolean> {
    return this.#calls.send(unlockCall(this.#basisOf('release', key, options), attempt, token), options)
  }

  #basisOf(operation: string, key: string, options: CallOptions): LockCallBasis {
    const { core, region } = this.#calls
    const { clock } = core.ports
    return { operation, region, key, clock, deadlineMs: clock.monotonicMs() + core.timeoutMs(options) }
  }
}
