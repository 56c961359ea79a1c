/** Acquires, extends and releases the locks of one client. A lock granted after its caller gave up is released. */

import { CacheError } from '../../kernel/errors.ts'
import { randomHex } from '../../kernel/random.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { type Attempt, type LockToken, NO_TOKEN } from '../../wire/locks.ts'
import { submitCall } from '../calls/call.ts'
import type { ClientCore } from '../client-core.ts'
import { HeldLock, type HeldLockServices, type Moment, now } from './lock.ts'
import { extendCall, type Grant, type LockAddress, lockCall, unlockCall } from './lock-calls.ts'

export interface LockSettings {
  readonly ttlMs: number
  readonly waitMs: number
  readonly timeoutMs: number
  readonly signal: AbortSignal | undefined
}

/** The longest wait of one request. A client that waits longer asks again, and keeps its place in the queue. */
const WAIT_MS_MAX = 86_400_000
/** Clocks run at different rates, so only this fraction of the wait that a node reports has surely passed here. */
const SAFE_WAIT_FRACTION = 0.9

export class Locking {
  readonly #core: ClientCore
  readonly #clientId: string
  #attemptCount = 0
  #isClosed = false
  readonly #heldLocks = new Map<HeldLock, LockAddress>()
  /** These three flags are false only in tests that break their rules. */
  readonly #readsClock: boolean
  readonly #countsFromSend: boolean
  readonly #releasesUnwantedGrants: boolean

  constructor(core: ClientCore) {
    this.#core = core
    this.#clientId = randomHex(core.random, 16)
    this.#readsClock = isRuleEnabled(core.brokenRules, 'lock-reads-clock')
    this.#countsFromSend = isRuleEnabled(core.brokenRules, 'lock-from-send')
    this.#releasesUnwantedGrants = isRuleEnabled(core.brokenRules, 'lock-unwanted-released')
  }

  /** Acquires a lock. Resolves to undefined if other clients hold it for all of `waitMs`. */
  async acquire(
    operation: string,
    address: LockAddress,
    settings: LockSettings,
  ): Promise<HeldLock | undefined> {
    const { clock } = this.#core.ports
    const untilMs = clock.monotonicMs() + settings.waitMs
    let attempt = this.#nextAttempt()
    for (;;) {
      const grant = await this.#requestGrant(operation, address, settings, attempt, untilMs)
      if (grant !== undefined) {
        const ttlStart = await this.#establishTtlStart(grant, address, attempt, settings)
        const lock = ttlStart && this.#createHeldLock(address, attempt, grant.token, settings.ttlMs, ttlStart)
        if (lock?.isHeld === true) return lock
        // The grant arrived too late to be relied on, so release it and begin a new attempt.
        void lock?.release().catch(() => {})
        attempt = this.#nextAttempt()
      }
      if (clock.monotonicMs() >= untilMs) return undefined
    }
  }

  /** Whether this client has the lock. */
  holds({ region, key }: LockAddress): boolean {
    return [...this.#heldLocks.values()].some((held) => held.key === key && held.region.name === region.name)
  }

  clusterReplaced(): void {
    for (const lock of [...this.#heldLocks.keys()]) lock.lose('the cluster was created anew')
  }

  close(): void {
    this.#isClosed = true
    for (const lock of this.#heldLocks.keys()) lock.lose('the client was closed')
    this.#heldLocks.clear()
  }

  #nextAttempt(): Attempt {
    return { client: this.#clientId, number: ++this.#attemptCount }
  }

  async #requestGrant(
    operation: string,
    address: LockAddress,
    { ttlMs, timeoutMs, signal }: LockSettings,
    attempt: Attempt,
    untilMs: number,
  ): Promise<Grant | undefined> {
    const { clock } = this.#core.ports
    const endMs = Math.min(untilMs, clock.monotonicMs() + WAIT_MS_MAX)
    const onUnwantedGrant = (token: LockToken): void => this.#cancelAttempt(address, attempt, token)
    const call = lockCall(
      { operation, ...address, clock, deadlineMs: endMs + timeoutMs },
      { attempt, ttlMs, untilMs: endMs, onUnwantedGrant },
    )
    this.#core.meter.traceRequest(call)
    try {
      return await submitCall(this.#core, call, signal)
    } catch (error) {
      // The node may have queued or granted the request, so cancel the attempt.
      if (call.wasSent) this.#cancelAttempt(address, attempt, NO_TOKEN)
      throw error
    }
  }

  /** Cancels an unwanted attempt or grant, so that other clients need not wait for it to expire (R95). */
  #cancelAttempt(address: LockAddress, attempt: Attempt, token: LockToken): void {
    if (!this.#releasesUnwantedGrants) return
    void this.#unlock('lock', address, attempt, token, this.#core.settings.timeoutMs, undefined).catch(
      () => {},
    )
  }

  /**
   * Returns the moment from which the ttl counts. Because of clock drift, the grant is assumed to be earlier than the
   * node reports, by a tenth of the wait (R93). After a long wait that would use up much of the ttl, so the lock is
   * extended first.
   * @returns undefined if the lock is lost already
   */
  async #establishTtlStart(
    { token, waitedMs, sentAt }: Grant,
    address: LockAddress,
    attempt: Attempt,
    { ttlMs, timeoutMs, signal }: LockSettings,
  ): Promise<Moment | undefined> {
    const ttlStart = this.#earliestGrantTime(sentAt, waitedMs)
    if (waitedMs < ttlMs) return ttlStart
    const { router } = this.#core
    const { clusterId } = router.topology
    try {
      return await this.#extend(address, token, Math.min(timeoutMs, ttlMs), signal)
    } catch (error) {
      if (signal?.aborted !== true && !this.#isClosed)
        return router.topology.clusterId === clusterId ? ttlStart : undefined
      this.#cancelAttempt(address, attempt, token)
      throw new CacheError(this.#isClosed ? 'CLOSED' : 'ABORTED', 'the wait for the lock was ended', {
        cause: error,
      })
    }
  }

  /** Returns the earliest moment at which the node can have granted the lock. */
  #earliestGrantTime(sentAt: Moment, waitedMs: number): Moment {
    if (!this.#countsFromSend) return now(this.#core.ports.clock)
    const safeWaitMs = waitedMs * SAFE_WAIT_FRACTION
    return { ms: sentAt.ms + safeWaitMs, wallMs: sentAt.wallMs + safeWaitMs }
  }

  #createHeldLock(
    address: LockAddress,
    attempt: Attempt,
    token: LockToken,
    ttlMs: number,
    ttlStart: Moment,
  ): HeldLock {
    const { clock, scheduler } = this.#core.ports
    const services: HeldLockServices = {
      clock,
      scheduler,
      readsClock: this.#readsClock,
      extend: (lock, options) =>
        this.#extend(
          address,
          token,
          Math.min(this.#core.timeoutMs(options), Math.max(1, lock.leftMs)),
          options?.signal,
        ),
      release: async (lock, options) => {
        this.#heldLocks.delete(lock)
        const timeoutMs = this.#core.timeoutMs(options)
        await this.#core.removals.track(
          this.#unlock('release', address, attempt, token, timeoutMs, options?.signal),
        )
      },
    }
    const lock = new HeldLock(services, address.key, attempt, token, ttlMs, ttlStart)
    this.#heldLocks.set(lock, address)
    lock.signal.addEventListener('abort', () => this.#heldLocks.delete(lock), { once: true })
    return lock
  }

  /** Resolves to when the extension began, or to undefined if the lock is lost. */
  async #extend(
    address: LockAddress,
    token: LockToken,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<Moment | undefined> {
    const { clock } = this.#core.ports
    const deadlineMs = clock.monotonicMs() + timeoutMs
    const call = extendCall({ operation: 'extend', ...address, clock, deadlineMs }, token)
    return await submitCall(this.#core, call, signal)
  }

  async #unlock(
    operation: string,
    address: LockAddress,
    attempt: Attempt,
    token: LockToken,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const { clock } = this.#core.ports
    const deadlineMs = clock.monotonicMs() + timeoutMs
    const call = unlockCall({ operation, ...address, clock, deadlineMs }, attempt, token)
    await submitCall(this.#core, call, signal)
  }
}
