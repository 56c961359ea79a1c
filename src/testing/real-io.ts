/**
 * Detects loaders, stores and `withLock` callbacks that wait for real I/O, so that the simulation can wait for them.
 * Otherwise, virtual time would race ahead, and such calls would time out within milliseconds. The same applies to a
 * request that a test sends to its application, and passes to `cluster.run`.
 *
 * A promise does not reveal what it waits for. A call is therefore assumed to do real I/O if the process gains a timer,
 * a request or a handle during the call, or has an open TCP connection, as with a database pool. A call that begins by
 * arming a virtual timer is not classified before that timer is due.
 *
 * A loader that waits for virtual time, or hangs on purpose, can be wrongly classified as doing real I/O. This changes
 * no simulated event, and costs little time: after `DOUBT_MS`, the simulation keeps waiting only while the process has
 * more active resources than before the call.
 */

import type { Clock } from '../kernel/clock.ts'

/** The real `setTimeout` is captured here, because a test may replace the global function with a fake timer. */
const realTimeout: typeof setTimeout = setTimeout

/**
 * How long the simulation waits for a call that is only suspected of doing real I/O. The limit is below the default
 * test timeout of Jest and Vitest.
 */
const DOUBT_MS = 3000
/** A server that only listens holds the simulation back for this long, in which a request can begin to connect. */
const LISTENER_MS = 20
/** A new real timer extends that only so far, because it may be the deadline of the test. */
const TIMER_MS = 500

export class RealIo {
  readonly #virtualClock: Clock
  /**
   * The running calls that are not yet known to do real I/O. The map's value is the virtual time before which the call
   * is not checked.
   */
  readonly #undecided = new Map<object, number>()
  readonly #real = new Map<object, { readonly sinceMs: number; readonly countBefore: number }>()
  #resourceCount = 0
  /** The real timers that the process had before the current request. */
  #idleTimers = timerCount(resources())
  /** Whether the current request has had a timer of its own. Timers cannot be told apart, so its end is unknown. */
  #hasRequestTimer = false
  #waitedMs = 0
  /** The due time of the most recently armed virtual timer. */
  lastDueMs = 0

  constructor(virtualClock: Clock) {
    this.#virtualClock = virtualClock
  }

  /**
   * Returns whether any watched call is waiting for real I/O. Check this after each event, because a loader may call
   * the cache before it begins its I/O.
   */
  isAwaited(): boolean {
    this.#decide()
    let isAwaited = false
    for (const [call, { sinceMs, countBefore }] of this.#real) {
      const waitedMs = this.#waitedMs - sinceMs
      if (waitedMs >= DOUBT_MS && resources().length <= countBefore) this.#real.delete(call)
      else
        isAwaited ||=
          countBefore !== Number.POSITIVE_INFINITY ||
          waitedMs < LISTENER_MS ||
          this.#isRequestActive(waitedMs)
    }
    return isAwaited
  }

  /** Waits for `ms` of real time. */
  wait(ms: number): Promise<void> {
    this.#waitedMs += ms
    return new Promise((resolve) => realTimeout(resolve, ms))
  }

  /**
   * Calls `run` and watches it for real I/O. The promise of `run` is returned unwrapped, so that the order of
   * continuations stays the same.
   */
  watch<T>(run: () => Promise<T>): Promise<T> {
    if (this.#undecided.size === 0) this.#resourceCount = resources().length
    let dueMs = 0
    // Find out whether the loader arms a virtual timer, either synchronously or in its first microtask. To exclude the
    // timers of other code, `lastDueMs` is reset just before that microtask and read just after it.
    void Promise.resolve().then(() => {
      this.lastDueMs = dueMs
    })
    this.lastDueMs = 0
    const running = run()
    dueMs = this.lastDueMs
    void Promise.resolve().then(() => this.#undecided.set(running, this.lastDueMs))
    const end = (): void => {
      this.#undecided.delete(running)
      this.#real.delete(running)
    }
    running.then(end, end)
    return running
  }

  /**
   * Assumes for up to `DOUBT_MS` that `request` waits for the network, if the process has a TCP connection, or soon gets one.
   * The request has already begun, so the resources that it has added are unknown.
   */
  watchRequest(request: Promise<unknown>): void {
    const kinds = resources()
    this.#hasRequestTimer = timerCount(kinds) > this.#idleTimers
    if (kinds.some((kind) => kind.startsWith('TCP')))
      this.#real.set(request, { sinceMs: this.#waitedMs, countBefore: Number.POSITIVE_INFINITY })
    const end = (): void => {
      this.#real.delete(request)
      this.#idleTimers = timerCount(resources())
    }
    request.then(end, end)
  }

  /** A request may wait for a file or a timer before it connects. */
  #isRequestActive(waitedMs: number): boolean {
    const kinds = resources()
    this.#idleTimers = Math.min(this.#idleTimers, timerCount(kinds))
    this.#hasRequestTimer ||= timerCount(kinds) > this.#idleTimers
    return (
      (waitedMs < TIMER_MS && this.#hasRequestTimer) ||
      kinds.some((kind) => /^(TCPSocket|Connect|GetAddrInfo|FSReq)/.test(kind))
    )
  }

  #decide(): void {
    if (this.#undecided.size === 0) return
    const kinds = resources()
    if (kinds.length > this.#resourceCount || kinds.includes('TCPSocketWrap')) {
      for (const [call, fromMs] of this.#undecided) {
        if (fromMs > this.#virtualClock.monotonicMs()) continue
        this.#real.set(call, { sinceMs: this.#waitedMs, countBefore: this.#resourceCount })
        this.#undecided.delete(call)
      }
    }
    this.#resourceCount = kinds.length
  }
}

/** Returns the active resources of the process, except immediates, which `VirtualTime` uses itself. */
function resources(): string[] {
  return process.getActiveResourcesInfo().filter((kind) => kind !== 'Immediate')
}

function timerCount(kinds: readonly string[]): number {
  return kinds.filter((kind) => kind === 'Timeout').length
}
