/**
 * A lock that this client holds. The client must stop using the lock before the node gives it to another client (R93).
 * So the client counts the ttl from when it sent the request, and treats the lock as lost after 90 % of the ttl.
 *
 * After a pause of the process, application code runs before overdue timers. So the clock is read at each use, and the
 * timer serves only to notify the listeners of the signal (R94).
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { type Attempt, fencingToken, type LockToken } from '../../wire/locks.ts'
import { checkSignal } from '../calls/signals.ts'
import type { CallOptions } from '../options/client-options.ts'

/** A lock that this client holds. It ends when the client releases it, or does not extend it within its `ttl`. */
export interface Lock extends AsyncDisposable {
  readonly key: string
  /**
   * Rises with each grant of the lock, also when nodes fail or the cluster is created anew. Pass it to what the lock
   * guards, which refuses a token that is lower than the highest it has seen. It does not fit into 64 bits or a
   * `number`.
   */
  readonly fencingToken: bigint
  /**
   * Aborted when the lock is lost. Check `signal.aborted` before each step, and pass the signal on to calls that take
   * one.
   */
  readonly signal: AbortSignal
  /** Holds the lock for its whole `ttl` from now on. Rejects with LOCK_LOST if another client may have it. */
  extend(options?: CallOptions): Promise<void>
  /** Gives the lock to the next client. It has no effect if the lock is lost. */
  release(options?: CallOptions): Promise<void>
}

/** The client relies on only this fraction of the ttl, because its clock and the node's may each be off by 5 %. */
export const SAFE_TTL_FRACTION: number = 0.9
/**
 * The monotonic clock stops while a machine is suspended, so elapsed time is also measured by the wall clock. This
 * tolerance is subtracted from that measurement, because the wall clock may be adjusted.
 */
const WALL_CLOCK_TOLERANCE_MS = 500

/** A moment by both clocks of this machine. */
export interface Moment {
  readonly ms: number
  readonly wallMs: number
}

export function now(clock: Clock): Moment {
  return { ms: clock.monotonicMs(), wallMs: clock.wallMs() }
}

export interface HeldLockServices {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Whether the clock is read at each use. It is false only in tests that break R94. */
  readonly readsClock: boolean
  extend(lock: HeldLock, options: CallOptions | undefined): Promise<Moment | undefined>
  release(lock: HeldLock, options: CallOptions | undefined): Promise<void>
}

export class HeldLock implements Lock {
  readonly key: string
  readonly attempt: Attempt
  readonly token: LockToken
  readonly ttlMs: number
  readonly #services: HeldLockServices
  readonly #abort = new AbortController()
  /** The earliest moment at which the node can have started the current ttl. */
  #ttlStart: Moment
  #timer: Timer | undefined
  #state: 'held' | 'lost' | 'released' = 'held'
  #releasePromise: Promise<void> | undefined

  constructor(
    services: HeldLockServices,
    key: string,
    attempt: Attempt,
    token: LockToken,
    ttlMs: number,
    ttlStart: Moment,
  ) {
    this.#services = services
    this.key = key
    this.attempt = attempt
    this.token = token
    this.ttlMs = ttlMs
    this.#ttlStart = ttlStart
    const { signal } = this.#abort
    // A caller may hold only the signal, so its `aborted` and `throwIfAborted` must check the clock too.
    const { get } = Object.getOwnPropertyDescriptor(AbortSignal.prototype, 'aborted') ?? {}
    Object.defineProperty(signal, 'aborted', {
      get: () => {
        this.#checkExpiry()
        return get?.call(signal) === true
      },
    })
    Object.defineProperty(signal, 'throwIfAborted', {
      value: () => {
        if (signal.aborted) throw signal.reason
      },
    })
    this.#armTimer()
  }

  get fencingToken(): bigint {
    return fencingToken(this.token)
  }

  get signal(): AbortSignal {
    this.#checkExpiry()
    return this.#abort.signal
  }

  /** Whether this client has the lock now. */
  get isHeld(): boolean {
    this.#checkExpiry()
    return this.#state === 'held'
  }

  /** Milliseconds until the lock is lost, unless it is extended. */
  get leftMs(): number {
    const { clock } = this.#services
    const spentMs = clock.monotonicMs() - this.#ttlStart.ms
    const wallMs = clock.wallMs() - this.#ttlStart.wallMs
    return this.ttlMs * SAFE_TTL_FRACTION - Math.max(spentMs, wallMs - WALL_CLOCK_TOLERANCE_MS)
  }

  async extend(options?: CallOptions): Promise<void> {
    refuseUnknown(options, ['timeout', 'signal'], 'extend')
    checkSignal(options?.signal)
    if (!this.isHeld) throw this.#lostError()
    const ttlStart = await this.#services.extend(this, options)
    if (ttlStart === undefined) this.lose('another client may have it')
    // A lock that expired before the answer arrived stays lost, because its signal is already aborted.
    if (!this.isHeld || ttlStart === undefined) throw this.#lostError()
    if (ttlStart.ms > this.#ttlStart.ms) this.#ttlStart = ttlStart
    this.#armTimer()
  }

  async release(options?: CallOptions): Promise<void> {
    refuseUnknown(options, ['timeout', 'signal'], 'release')
    checkSignal(options?.signal)
    if (this.#releasePromise !== undefined) return this.#releasePromise
    const released = this.#release(options)
    this.#releasePromise = released
    released.catch(() => {
      // Forget the failed release, so that the caller can try again.
      this.#releasePromise = undefined
    })
    return released
  }

  /** Releases the lock and ignores errors, because the lock expires anyway. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => {})
  }

  /** Marks the lock as lost and aborts its signal. Nothing is sent to the node. */
  lose(reason: string): void {
    if (this.#state !== 'held') return
    this.#state = 'lost'
    this.#timer?.cancel()
    this.#abort.abort(
      new CacheError('LOCK_LOST', `the lock ${quoteKey(this.key)} is lost: ${reason}`, { key: this.key }),
    )
  }

  async #release(options: CallOptions | undefined): Promise<void> {
    this.#checkExpiry()
    if (this.#state === 'held') this.#state = 'released'
    this.#timer?.cancel()
    await this.#services.release(this, options)
  }

  #checkExpiry(): void {
    if (this.#state !== 'held' || !this.#services.readsClock) return
    if (this.leftMs <= 0) this.lose('it was not extended in time')
  }

  #armTimer(): void {
    this.#timer?.cancel()
    if (this.#state !== 'held') return
    this.#timer = this.#services.scheduler.after(Math.max(1, this.leftMs), () => {
      if (this.leftMs <= 0) this.lose('it was not extended in time')
      else this.#armTimer()
    })
  }

  #lostError(): CacheError {
    const { signal } = this.#abort
    if (this.#state === 'lost') return signal.reason as CacheError
    return new CacheError('LOCK_LOST', `the lock ${quoteKey(this.key)} was released`, { key: this.key })
  }
}
