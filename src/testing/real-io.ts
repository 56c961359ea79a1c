/**
 * Notices loaders, stores and functions of `withLock` that wait for real I/O. Virtual time would otherwise
 * reach their timeouts within milliseconds.
 *
 * A promise does not tell what it waits for. So a call counts as real if the process gains a timer, a request or a handle
 * while it runs, or has an open TCP connection, as a database pool has. A loader that waits for virtual time, or hangs on
 * purpose, does neither. Taking it for a real one only makes the run slower, and changes none of its events.
 */

export class RealIo {
  readonly #undecided = new Set<object>()
  readonly #real = new Set<object>()
  #resourceCount = 0

  /** Call it after each event, because a loader may begin its I/O after a call of the cache. */
  isAwaited(): boolean {
    this.#decide()
    return this.#real.size > 0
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
      for (const call of this.#undecided) this.#real.add(call)
      this.#undecided.clear()
    }
    this.#resourceCount = kinds.length
  }
}

/** Leaves out immediates, which virtual time uses itself. */
function resources(): string[] {
  return process.getActiveResourcesInfo().filter((kind) => kind !== 'Immediate')
}
