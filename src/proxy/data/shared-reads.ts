/**
 * Lets concurrent reads of one key share a fetch, because each fetch of a hash transfers all its fields.
 *
 * The first few reads of a key are sent at once. Further reads wait until one of those fetches ends, and share the next
 * fetch.
 *
 * Invariants:
 * - A read gets only the result of a fetch that was sent after the read began. So it sees every write that had
 *   completed by then.
 * - A key is remembered only while it is being fetched.
 */

import type { Value } from './values.ts'

type Fetch = Promise<Value | undefined>

interface Reads {
  fetchCount: number
  readonly waiting: ((fetch: Fetch) => void)[]
}

/**
 * Once this many fetches of a key are in flight, further reads wait and share a fetch. A short pipeline stays below
 * this number, and so takes only one round trip.
 */
const BUSY_FETCH_COUNT = 4
/**
 * The maximum number of reads that share one fetch. The limit is needed because all their replies are built without
 * yielding to the event loop, and each reply can be as large as the whole Redis hash.
 */
const WAITING_MAX = 64

export class SharedReads {
  readonly #fetch: (key: string) => Fetch
  readonly #byKey = new Map<string, Reads>()

  constructor(fetch: (key: string) => Fetch) {
    this.#fetch = fetch
  }

  get(key: string): Fetch {
    const reads = this.#byKey.get(key) ?? { fetchCount: 0, waiting: [] }
    if (reads.fetchCount < BUSY_FETCH_COUNT || reads.waiting.length >= WAITING_MAX)
      return this.#send(key, reads)
    return new Promise((resolve) => reads.waiting.push(resolve))
  }

  /**
   * Sends the waiting reads of these keys now. Call this method before any other operation on the keys, so that the
   * operation cannot overtake those reads.
   */
  flush(keys: readonly string[]): void {
    if (this.#byKey.size === 0) return
    for (const key of keys) {
      const reads = this.#byKey.get(key)
      if (reads !== undefined && reads.waiting.length > 0) void this.#send(key, reads)
    }
  }

  #send(key: string, reads: Reads): Fetch {
    const fetch = this.#fetch(key)
    if (reads.fetchCount++ === 0) this.#byKey.set(key, reads)
    for (const resolve of reads.waiting.splice(0)) resolve(fetch)
    const ended = (): void => {
      if (reads.waiting.length > 0) void this.#send(key, reads)
      if (--reads.fetchCount === 0) this.#byKey.delete(key)
    }
    fetch.then(ended, ended)
    return fetch
  }
}
