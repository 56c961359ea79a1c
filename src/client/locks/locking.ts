/**
 * The locks of one client: asks for them, extends and releases them, and gives back those that nobody wants any more.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { type Random, randomHex } from '../../kernel/random.ts'
import { type BrokenRules, keeps } from '../../kernel/rule-switch.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { type Attempt, type LockToken, NO_TOKEN } from '../../wire/locks.ts'
import { type CallServices, watchSignal } from '../calls/call.ts'
import type { ClientMeter } from '../observing/client-meter.ts'
import { type CallOptions, parseTimeoutMs } from '../options/client-options.ts'
import { HeldLock, type HeldLockServices, type Moment } from './lock.ts'
import { ExtendCall, type Grant, LockCall, type LockPlace, UnlockCall } from './lock-calls.ts'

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
const WAITED_SHARE = 0.9

export class Locking {
  readonly #ports: LockingPorts
  readonly #client: string
  #attempts = 0
  #isClosed = false
  readonly #held = new Map<HeldLock, LockPlace>()
  /** These three flags are false only in tests that break their rules. */
  readonly #readsClock: boolean
  readonly #countsFromSend: boolean
  readonly #returnsUnwanted: boolean

  constructor(ports: LockingPorts) {
    this.#ports = ports
    this.#client = randomHex(ports.random, 16)
    this.#readsClock = keeps(ports.brokenRules, 'lock-reads-clock')
    this.#countsFromSend = keeps(ports.brokenRules, 'lock-from-send')
    this.#returnsUnwanted = keeps(ports.brokenRules, 'lock-unwanted-released')
  }

  /** Acquires a lock. Resolves to undefined if other clients hold it for all of `waitMs`. */
  async acquire(operation: string, place: LockPlace, settings: LockSettings): Promise<HeldLock | undefined> {
    const { clock } = this.#ports
    const untilMs = clock.monotonicMs() + settings.waitMs
    let attempt = this.#nextAttempt()
    for (;;) {
      const call = this.#call(operation, place, settings, attempt, untilMs)
      const grant = await this.#ask(call, place, attempt, settings.signal)
      if (grant !== undefined) {
        const since = await this.#heldSince(call, grant, place, attempt, settings)
        const lock = since && this.#hold(place, attempt, grant.token, settings.ttlMs, since)
        if (lock?.isHeld === true) return lock
        // The grant arrived too late to be relied on, so release it and begin a new attempt.
        void lock?.release().catch(() => {})
        attempt = this.#nextAttempt()
      }
      if (clock.monotonicMs() >= untilMs) return undefined
    }
  }

  /** Whether this client has the lock. */
  holds({ region, key }: LockPlace): boolean {
    return [...this.#held.values()].some((held) => held.key === key && held.region.name === region.name)
  }

  clusterReplaced(): void {
    for (const lock of [...this.#held.keys()]) lock.lose('the cluster was created anew')
  }

  close(): void {
    this.#isClosed = true
    for (const lock of this.#held.keys()) lock.lose('the client was closed')
    this.#held.clear()
  }

  #nextAttempt(): Attempt {
    return { client: this.#client, number: ++this.#attempts }
  }

  #call(
    operation: string,
    place: LockPlace,
    { ttlMs, timeoutMs }: LockSettings,
    attempt: Attempt,
    untilMs: number,
  ): LockCall {
    const { clock } = this.#ports
    const endMs = Math.min(untilMs, clock.monotonicMs() + WAIT_MS_MAX)
    return new LockCall(operation, place, clock, endMs + timeoutMs, {
      attempt,
      ttlMs,
      untilMs: endMs,
      unwanted: (token) => this.#giveBack(place, attempt, token),
    })
  }

  async #ask(
    call: LockCall,
    place: LockPlace,
    attempt: Attempt,
    signal: AbortSignal | undefined,
  ): Promise<Grant | undefined> {
    const { core } = this.#ports
    if (signal !== undefined) watchSignal(call, signal, core)
    core.meter.sends(call)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    try {
      return await call.promise
    } catch (error) {
      // The node may have queued or granted the request, so cancel the attempt.
      if (call.sent !== undefined) this.#giveBack(place, attempt, NO_TOKEN)
      throw error
    }
  }

  /** Cancels an unwanted attempt or grant, so that other clients need not wait for it to expire (R95). */
  #giveBack(place: LockPlace, attempt: Attempt, token: LockToken): void {
    if (!this.#returnsUnwanted) return
    void this.#unlock('lock', place, attempt, token, this.#ports.timeoutMs, undefined).catch(() => {})
  }

  /**
   * Returns the moment from which the ttl counts. To allow for clock drift, a tenth of the wait is deducted from the
   * ttl (R93). A long wait would leave little time, so the lock is then extended first.
   * @returns undefined if the lock is lost already
   */
  async #heldSince(
    call: LockCall,
    { token, waitedMs }: Grant,
    place: LockPlace,
    attempt: Attempt,
    { ttlMs, timeoutMs, signal }: LockSettings,
  ): Promise<Moment | undefined> {
    const since = this.#since(call, waitedMs)
    if (waitedMs < ttlMs) return since
    const { router } = this.#ports.core
    const { clusterId } = router.topology
    try {
      return await this.#extend(place, token, Math.min(timeoutMs, ttlMs), signal)
    } catch (error) {
      if (signal?.aborted !== true && !this.#isClosed)
        return router.topology.clusterId === clusterId ? since : undefined
      this.#giveBack(place, attempt, token)
      throw new CacheError(this.#isClosed ? 'CLOSED' : 'ABORTED', 'the wait for the lock was ended', {
        cause: error,
      })
    }
  }

  /** Returns the earliest moment at which the node can have granted the lock. */
  #since(call: LockCall, waitedMs: number): Moment {
    const { clock } = this.#ports
    const { sent } = call
    if (sent === undefined || !this.#countsFromSend)
      return { ms: clock.monotonicMs(), wallMs: clock.wallMs() }
    const laterMs = waitedMs * WAITED_SHARE
    return { ms: sent.ms + laterMs, wallMs: sent.wallMs + laterMs }
  }

  #hold(place: LockPlace, attempt: Attempt, token: LockToken, ttlMs: number, since: Moment): HeldLock {
    const { clock, scheduler } = this.#ports
    const services: HeldLockServices = {
      clock,
      scheduler,
      readsClock: this.#readsClock,
      extend: (lock, options) =>
        this.#extend(
          place,
          token,
          Math.min(this.#timeoutMs(options), Math.max(1, lock.leftMs)),
          options?.signal,
        ),
      release: async (lock, options) => {
        this.#held.delete(lock)
        await this.#unlock('release', place, attempt, token, this.#timeoutMs(options), options?.signal)
      },
    }
    const lock = new HeldLock(services, place.key, attempt, token, ttlMs, since)
    this.#held.set(lock, place)
    lock.signal.addEventListener('abort', () => this.#held.delete(lock), { once: true })
    return lock
  }

  /** Resolves to when the extension began, or to undefined if the lock is lost. */
  async #extend(
    place: LockPlace,
    token: LockToken,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<Moment | undefined> {
    const { clock, core } = this.#ports
    const call = new ExtendCall('extend', place, clock, clock.monotonicMs() + timeoutMs, token)
    if (signal !== undefined) watchSignal(call, signal, core)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    return (await call.promise) ? call.sent : undefined
  }

  async #unlock(
    operation: string,
    place: LockPlace,
    attempt: Attempt,
    token: LockToken,
    timeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const { clock, core } = this.#ports
    const call = new UnlockCall(operation, place, clock, clock.monotonicMs() + timeoutMs, attempt, token)
    if (signal !== undefined) watchSignal(call, signal, core)
    if (!call.isSettled(0)) core.router.submit(call, 0)
    await call.promise
  }

  #timeoutMs(options: CallOptions | undefined): number {
    return options?.timeout === undefined ? this.#ports.timeoutMs : parseTimeoutMs(options.timeout)
  }
}
