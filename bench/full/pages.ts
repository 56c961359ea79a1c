/**
 * A workload of pages of 2 to 60 kB with Zipf popularity. It also computes the hit ratio that an ideal single LRU cache
 * would reach on the same requests.
 */

import { integerBetween, SeededRandom } from '../../src/kernel/random.ts'
import { zipf } from '../peers/workload.ts'

export const PAGE_BYTES_MAX: number = 60_000
const PAGE_BYTES_MIN = 2000

export class Pages {
  readonly #sizes: readonly number[]
  readonly #draw: () => number
  readonly #requests: number[] = []
  readonly #hits: boolean[] = []

  constructor(catalogueBytes: number) {
    const random = new SeededRandom(1)
    const length = Math.ceil((2 * catalogueBytes) / (PAGE_BYTES_MIN + PAGE_BYTES_MAX))
    this.#sizes = Array.from({ length }, () => integerBetween(random, PAGE_BYTES_MIN, PAGE_BYTES_MAX))
    this.#draw = zipf(length, random)
  }

  /** Requests one page. @returns the bytes that were stored */
  async request(
    isCached: (key: string) => Promise<boolean>,
    store: (key: string, bytes: number) => Promise<void>,
  ): Promise<number> {
    const page = this.#draw()
    const at = this.#requests.push(page) - 1
    const isHit = await isCached(`page:${page}`)
    this.#hits[at] = isHit
    if (isHit) return 0
    await store(`page:${page}`, this.#sizeOf(page))
    return this.#sizeOf(page)
  }

  /**
   * Returns the measured hit ratio and the hit ratio of an ideal LRU cache, both over the second half of the requests.
   */
  hitRatios(capacityBytes: number): { readonly measured: number; readonly ideal: number } {
    const from = this.#requests.length >> 1
    const cached = new Set<number>()
    // This iterator always yields the least recently used page, because a Set keeps insertion order and its iterator
    // also sees later additions.
    const oldest = cached.values()
    let heldBytes = 0
    let hits = 0
    for (const [at, page] of this.#requests.entries()) {
      if (!cached.delete(page)) heldBytes += this.#sizeOf(page)
      else if (at >= from) hits++
      cached.add(page)
      while (heldBytes > capacityBytes) {
        const victim = oldest.next().value as number
        cached.delete(victim)
        heldBytes -= this.#sizeOf(victim)
      }
    }
    const count = this.#requests.length - from
    return { measured: this.#hits.slice(from).filter(Boolean).length / count, ideal: hits / count }
  }

  #sizeOf(page: number): number {
    return this.#sizes[page] as number
  }
}
