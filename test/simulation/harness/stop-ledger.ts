/**
 * Writes entries while nodes stop, and tracks which values each key may hold afterwards. A key is not written again
 * once a write of it has failed.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { integerBetween, type Random } from '../../../src/kernel/random.ts'

export class StopLedger {
  readonly #cache: Cache
  readonly #name: string
  readonly #random: Random
  /**
   * The possible values of each key: the acknowledged value, followed by the value of a failed write if there is one.
   * `undefined` means that the key has no entry.
   */
  readonly #possible = new Map<string, (number | undefined)[]>()
  /** Keys whose last write was acknowledged. */
  readonly #idle: string[] = []
  #writes = 0
  acknowledged = 0

  constructor(cache: Cache, name: string, random: Random) {
    this.#cache = cache
    this.#name = name
    this.#random = random
  }

  /** Adds, overwrites or deletes an entry. Never rejects. */
  async write(): Promise<void> {
    const dice = integerBetween(this.#random, 0, 9)
    const at = integerBetween(this.#random, 0, Math.max(0, this.#idle.length - 1))
    const number = ++this.#writes
    const [key = `${this.#name}:${number}`] = dice < 3 ? this.#idle.splice(at, 1) : []
    const value = dice === 0 ? undefined : number
    this.#possible.set(key, [this.#possible.get(key)?.[0], value])
    try {
      await (value === undefined ? this.#cache.delete(key) : this.#cache.set(key, value))
    } catch {
      return
    }
    this.#possible.set(key, [value])
    this.#idle.push(key)
    this.acknowledged++
  }

  /** Reads all keys through `reader`, and describes each entry that has none of its possible values. */
  async losses(reader: Cache): Promise<string[]> {
    const values = await reader.mget([...this.#possible.keys()])
    return [...this.#possible].flatMap(([key, possible], i) =>
      possible.some((value) => value === values[i]) ? [] : `${key} is ${values[i]}, not ${possible[0]}`,
    )
  }
}
