/** Acquires, extends and releases the locks of one client. A lock granted after its caller gave up is released. */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { type Random, randomHex } from '../../kernel/random.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { type Attempt, type LockToken, NO_TOKEN } from '../../wire/locks.ts'
import { type CallServices, watchSignal } from '../calls/call.ts'
import type { ClientMeter } from '../observing/client-meter.ts'
import { type CallOptions, parseTimeoutMs } from '../options/client-options.ts'
import { HeldLock, type HeldLockServices, type Moment } from './lock.ts'
import { ExtendCall, type Grant, type LockAddress, LockCall, UnlockCall } from './lock-calls.ts'

export interface LockingPorts {
  readonly core: CallServices & { readonly meter: ClientMeter }
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly timeoutMs: number
  readonly brokenRules: BrokenRules | undefined
}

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
  readonly #ports: LockingPorts
  readonly #clientId: string
  #attemptCount = 0
  #isClosed = false
  readonly #heldLocks = new Map<HeldLock, LockAddress>()
  /** These three flags are false only in tests that break their rules. */
  readonly #readsClock: boolean
  readonly #countsFromSend: boolean
  readonly #releasesUnwantedGrants: boolean

  constructor(ports: LockingPorts) {
    this.#ports = ports
    this.#clientId = randomHex(ports.random, 16)
    this.#readsClock = isRuleEnabled(ports.brokenRules, 'lock-reads-clock')
    this.#countsFromSend = isRuleEnabled(ports.brokenRules, 'lock-from-send')
    this.#releasesUnwantedGrants = isRuleEnabled(ports.brokenRules, 'lock-unwanted-released')
  }

  /** Acquires a lock. Resolves to undefined if other clients hold it for all of `waitMs`. */
  async acquire(
    operation: string,
    address: LockAddress,
    settings: LockSettings,
  ): Promise<HeldLock | undefined> {
    const { clock } = this.#ports
    const untilMs = clock.monotonicMs() + settings.waitMs
    let attempt = this.#nextAttempt()
    for (;;) {
      const call = this.#createLockCall(operation, address, settings, attempt, untilMs)
      const grant = await this.#requestGrant(call, address, attempt, settings.signal)
      if (grant !== undefined) {
        const ttlStart = await this.#establishTtlStart(call, grant, address, attempt, settings)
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

  #createLockCall(
    operation: string,
    address: LockAddress,
    { ttlMs, timeoutMs }: LockSettings,
    attempt: Attempt,
    untilMs: number,
  ): LockCall {
    const { clock } = this.#ports
    const endMs = Math.min(untilMs, clock.monotonicMs() + WAIT_MS_MAX)
    return new LockCall(operation, address, clock, endMs + timeoutMs, {
      attempt,
      ttlMs,
      untilMs: endMs,
      onUnwantedGrant: (token) => this.#cancelAttempt(address, attempt, token),
    })
  }

  async #requestGrant(
    call: LockCall,
    address: LockAddress,
    attempt: Attempt,
    signal: AbortSignal | undefined,
  ): Promise<Grant | undefined> {
    const { core } = this.#ports
    if (signal !== undefined) watchSignal(call, signal, core)
    core.meter.traceRequest(call)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    try {
      return await call.promise
    } catch (error) {
      // The node may have queued or granted the request, so cancel the attempt.
      if (call.sentAt !== undefined) this.#cancelAttempt(address, attempt, NO_TOKEN)
      throw error
    }
  }

  /** Cancels an unwanted attempt or grant, so that other clients need not wait for it to expire (R95). */
  #cancelAttempt(address: LockAddress, attempt: Attempt, token: LockToken): void {
    if (!this.#releasesUnwantedGrants) return
    void this.#unlock('lock', address, attempt, token, this.#ports.timeoutMs, undefined).catch(() => {})
  }

  /**
   * Returns the moment from which the ttl counts. Because of clock drift, the grant is assumed to be earlier than the
   * node reports, by a tenth of the wait (R93). After a long wait that would use up much of the ttl, so the lock is
   * extended first.
   * @returns undefined if the lock is lost already
   */
  async #establishTtlStart(
    call: LockCall,
    { token, waitedMs }: Grant,
    address: LockAddress,
    attempt: Attempt,
    { ttlMs, timeoutMs, signal }: LockSettings,
  ): Promise<Moment | undefined> {
    const ttlStart = this.#earliestGrantTime(call, waitedMs)
    if (waitedMs < ttlMs) return ttlStart
    const { router } = this.#ports.core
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
  #earliestGrantTime(call: LockCall, waitedMs: number): Moment {
    const { clock } = this.#ports
    const { sentAt } = call
    if (sentAt === undefined || !this.#countsFromSend)
      return { ms: clock.monotonicMs(), wallMs: clock.wallMs() }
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
    const { clock, scheduler } = this.#ports
    const services: HeldLockServices = {
      clock,
      scheduler,
      readsClock: this.#readsClock,
      extend: (lock, options) =>
        this.#extend(
          address,
          token,
          Math.min(this.#timeoutMs(options), Math.max(1, lock.leftMs)),
          options?.signal,
        ),
      release: async (lock, options) => {
        this.#heldLocks.delete(lock)
        await this.#unlock('release', address, attempt, token, this.#timeoutMs(options), options?.signal)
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
    const { clock, core } = this.#ports
    const call = new ExtendCall('extend', address, clock, clock.monotonicMs() + timeoutMs, token)
    if (signal !== undefined) watchSignal(call, signal, core)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    return (await call.promise) ? call.sentAt : undefined
  }

  async #unlock(
    operation: string,
    address: LockAddress,
    attempt: Attempt,
    token: LockToken,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const { clock, core } = this.#ports
    const call = new UnlockCall(operation, address, clock, clock.monotonicMs() + timeoutMs, attempt, token)
    if (signal !== undefined) watchSignal(call, signal, core)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    await call.promise
  }

  #timeoutMs(options: CallOptions | undefined): number {
    return options?.timeout === undefined ? this.#ports.timeoutMs : parseTimeoutMs(options.timeout)
  }
}
