/** The requests of an application to a full cache: values of mixed sizes, and keys of a skewed popularity. */

import { randomBytes } from 'node:crypto'
import { SeededRandom, uniform } from '../../src/kernel/random.ts'
import type { Client } from './clients.ts'

const VALUE_COUNT = 4096
const VALUE_BYTES_MAX = 60_000
/** This share of the requests replaces its entry although it was found. */
const UPDATE_SHARE = 1 / 20
const ZIPF_EXPONENT = 0.9
const STORES_AT_ONCE = 64

export class MixedTraffic {
  hitCount = 0
  readonly #random = new SeededRandom(1)
  readonly #values: Buffer[]
  readonly #keyCount: number

  /** @param medianBytes the median of the sizes, which have a log-normal distribution with σ = 1 */
  constructor(keyCount: number, medianBytes: number) {
    const pool = randomBytes(VALUE_BYTES_MAX)
    this.#keyCount = keyCount
    this.#values = Array.from({ length: VALUE_COUNT }, () =>
      pool.subarray(0, Math.ceil(medianBytes * Math.exp(this.#normal()))),
    )
  }

  /** Stores the first `count` keys, and the most popular of them last. */
  async fill(client: Client, count: number): Promise<void> {
    let left = count
    const store = async (): Promise<void> => {
      while (left > 0) await this.#store(client, --left)
    }
    await Promise.all(Array.from({ length: STORES_AT_ONCE }, store))
  }

  /** Reads a key of a Zipf distribution, and stores a value if it is missing. */
  async readAside(client: Client): Promise<void> {
    const key = this.#popularKey()
    const isHit = ((await client.get(`mixed:${key}`)) ?? undefined) !== undefined
    if (isHit) this.hitCount++
    if (!isHit || uniform(this.#random) < UPDATE_SHARE) await this.#store(client, key)
  }

  /** Replaces any entry with a value of another size. */
  overwrite(client: Client): Promise<unknown> {
    return this.#store(client, Math.floor(uniform(this.#random) * this.#keyCount))
  }

  #store(client: Client, key: number): Promise<unknown> {
    const value = this.#values[Math.floor(uniform(this.#random) * VALUE_COUNT)] as Buffer
    return client.set(`mixed:${key}`, value)
  }

  /** Draws a key by inverting the continuous form of Zipf's distribution. Key 0 is the most popular. */
  #popularKey(): number {
    const power = 1 - ZIPF_EXPONENT
    return Math.floor((uniform(this.#random) * (this.#keyCount ** power - 1) + 1) ** (1 / power)) - 1
  }

  /** Draws from the standard normal distribution, by the Box-Muller transform. */
  #normal(): number {
    const radius = Math.sqrt(-2 * Math.log(1 - uniform(this.#random)))
    return radius * Math.cos(2 * Math.PI * uniform(this.#random))
  }
}
