/**
 * Chooses the few hot keys that the workers operate on. The keys are replaced at fixed intervals ("periods"), so that
 * the history of each key stays short enough for the linearizability checker. All clients derive the same keys from the
 * clock.
 *
 * An operation with an unknown outcome may take effect at any later time, and the checker has to try every possibility.
 * After several such operations on a key, this client therefore avoids the key for the rest of the period.
 */

import { integerBetween, type Random } from '../../../src/kernel/random.ts'

export interface HotKey {
  readonly key: string
  readonly kind: 'value' | 'counter'
  /**
   * Whether the key is in the coherent region, where writes wait until near caches are invalidated. Such a key is
   * mostly read with `get`, so that the read can be served by a near cache.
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
  #period = -1
  #keys: HotKey[] = []

  constructor(count: number, periodMs: number, startNs: number) {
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
      const isCoherent = at % 2 === 0
      return { key: `hot-${period}-${at}`, kind, isCoherent, unknowns: 0, version: undefined }
    })
  }
}
