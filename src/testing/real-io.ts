/**
 * Notices loaders, stores and functions of `withLock` that wait for real I/O. Virtual time would otherwise
 * reach their timeouts within milliseconds.
 *
 * A promise does not tell what it waits for. So a call counts as real if the process gains a timer, a request or a handle
 * while it runs, or has an open TCP connection, as a database pool has. A call that begins by arming a virtual timer is not
 * judged before that timer is due. Other loaders that wait for virtual time, or hang on purpose, can be mistaken for real ones.
 * That changes no event of the run, and costs little time: after `DOUBT_MS`, a call is waited for only while the process still
 * has more resources than before it.
 */

import type { Clock } from '../kernel/clock.ts'

/** A test may replace the global function with a fake timer. */
const realTimeout: typeof setTimeout = setTimeout

/** Below the default time limit of a test in Jest and Vitest. */
const DOUBT_MS = 3000

export class RealIo {
  readonly #virtualClock: Clock
  /** Each with the virtual time from which it is judged. */
  readonly #undecided = new Map<object, number>()
  readonly #real = new Map<object, { readonly sinceMs: number; readonly countBefore: number }>()
  #resourceCount = 0
  #waitedMs = 0
  /** When the virtual timer that was armed last is due. */
  lastDueMs = 0

  constructor(virtualClock: Clock) {
    this.#virtualClock = virtualClock
  }

  /** Call it after each event, because a loader may begin its I/O after a call of the cache. */
  isAwaited(): boolean {
    this.#decide()
    for (const [call, { sinceMs, countBefore }] of this.#real)
      if (this.#waitedMs - sinceMs >= DOUBT_MS && resources().length <= countBefore) this.#real.delete(call)
    return this.#real.size > 0
  }

  /** Lets real time pass. */
  wait(ms: number): Promise<void> {
    this.#waitedMs += ms
    return new Promise((resolve) => realTimeout(resolve, ms))
  }

  /** Returns the promise of `run` itself, so that the order of continuations stays the same. */
  watch<T>(run: () => Promise<T>): Promise<T> {
    if (this.#undecided.size === 0) this.#resourceCount = resources().length
    let dueMs = 0
    // A loader starts at once or in the next microtask. These two microtasks enclose that one, so they see only its timers.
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

/** Leaves out immediates, which virtual time uses itself. */
function resources(): string[] {
  return process.getActiveResourcesInfo().filter((kind) => kind !== 'Immediate')
}
