/**
 * Chooses the keys that are currently hot. The small set of keys changes with each period, so that the history of each
 * key stays short enough to check. All clients of a run derive the same set from the clock. After several unknown
 * outcomes on a key, this client avoids the key for the rest of the period, because each such operation may take effect
 * at any later time and the checker has to try every possibility.
 */

import { integerBetween, type Random } from '../../../src/kernel/random.ts'

export interface HotKey {
  readonly key: string
  readonly kind: 'value' | 'counter'
  /**
   * Whether the key is in the coherent region. Such a key is mostly read with `get`, which uses the client's near cache
   * if it has a near cache.
   */
  readonly isCoherent: boolean
  unknowns: number
  /** The last version of the key that this client has seen, for use in conditional writes. */
  version: { readonly partitionEpoch: number; readonly sequence: number } | undefined
}

const UNKNOWNS_MAX = 4
/** One key in this many is a counter. */
const COUNTER_EVERY = 4

export class HotKeys {
  readonly #count: number
  readonly #periodNs: number
  readonly #startNs: number
  readonly #hasCoherent: boolean
  #period = -1
  #keys: HotKey[] = []

  constructor(count: number, periodMs: number, startNs: number, hasCoherent: boolean) {
    this.#hasCoherent = hasCoherent
    this.#count = count
    this.#periodNs = periodMs * 1e6
    this.#startNs = startNs
  }

  /** Returns a random hot key, or undefined if all keys of this period have had too many unknown outcomes. */
  choose(random: Random, nowNs: number): HotKey | undefined {
    const period = Math.floor((nowNs - this.#startNs) / this.#periodNs)
    if (period !== this.#period) this.#begin(period)
    const usable = this.#keys.filter((key) => key.unknowns < UNKNOWNS_MAX)
    return usable[integerBetween(random, 0, Math.max(0, usable.length - 1))]
  }

  #begin(period: number): void {
    this.#period = period
    this.#keys = Array.from({ length: this.#count }, (_, at): HotKey => {
      const kind = at % COUNTER_EVERY === COUNTER_EVERY - 1 ? 'counter' : 'value'
      const isCoherent = this.#hasCoherent && at % 2 === 0
      return { key: `hot-${period}-${at}`, kind, isCoherent, unknowns: 0, version: undefined }
    })
  }
}
