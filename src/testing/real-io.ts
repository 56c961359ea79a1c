/**
 * Notices loaders, stores and functions of `withLock` that wait for real I/O. Virtual time would otherwise
 * reach their timeouts within milliseconds.
 *
 * A promise does not tell what it waits for. So a call counts as real if the process gains a timer, a request or a handle
 * while it runs, or has an open TCP connection, as a database pool has. A loader that waits for virtual time, or hangs on
 * purpose, can be mistaken for a real one, for example because of a timer of the test runner. That changes no event of the run,
 * and costs little time: after `DOUBT_MS`, a call is waited for only while the process still has more resources than before it.
 */

/** Below the default time limit of a test in Jest and Vitest. */
const DOUBT_MS = 3000

export class RealIo {
  readonly #undecided = new Set<object>()
  readonly #real = new Map<object, { readonly sinceMs: number; readonly countBefore: number }>()
  #resourceCount = 0
  #waitedMs = 0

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
    return new Promise((resolve) => setTimeout(resolve, ms))
  }

  /** Returns the promise of `run` itself, so that the order of continuations stays the same. */
  watch<T>(run: () => Promise<T>): Promise<T> {
    if (this.#undecided.size === 0) this.#resourceCount = resources().length
    const running = run()
    const end = (): void => {
      this.#undecided.delete(running)
      this.#real.delete(running)
    }
    this.#undecided.add(running)
    running.then(end, end)
    return running
  }

  #decide(): void {
    if (this.#undecided.size === 0) return
    const kinds = resources()
    if (kinds.length > this.#resourceCount || kinds.includes('TCPSocketWrap')) {
      for (const call of this.#undecided)
        this.#real.set(call, { sinceMs: this.#waitedMs, countBefore: this.#resourceCount })
      this.#undecided.clear()
    }
    this.#resourceCount = kinds.length
  }
}

/** Leaves out immediates, which virtual time uses itself. */
function resources(): string[] {
  return process.getActiveResourcesInfo().filter((kind) => kind !== 'Immediate')
}
