/** A semaphore that limits a store's concurrent database requests, across all its calls. */

import { abortedError, throwIfAborted } from '../../kernel/errors.ts'

export class Slots {
  #free: number
  /**
   * The waiting callers, in order of arrival. The queue needs no size limit, because a caller is removed when it times
   * out or aborts.
   */
  readonly #waiting = new Set<() => void>()

  constructor(count: number) {
    this.#free = count
  }

  /**
   * Waits for a slot, and holds it until `work` has settled, even if the signal aborts during the work.
   * @throws CacheError ABORTED if the signal aborts before a slot is free
   */
  async use<T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    throwIfAborted(signal)
    if (this.#free > 0) this.#free--
    else await this.#wait(signal)
    try {
      return await work()
    } finally {
      const [next] = this.#waiting
      if (next === undefined) this.#free++
      else next()
    }
  }

  #wait(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#waiting.delete(admit)
        reject(abortedError(signal))
      }
      const admit = (): void => {
        this.#waiting.delete(admit)
        signal.removeEventListener('abort', abort)
        resolve()
      }
      this.#waiting.add(admit)
      signal.addEventListener('abort', abort, { once: true })
    })
  }
}
