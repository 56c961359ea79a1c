/**
 * Writes the filler entries ("pages") that keep the nodes full. Each entry is written once and may be evicted, but any
 * value that is read back must be intact.
 */

import assert from 'node:assert/strict'
import type { Cache } from '../../src/client/cache.ts'
import { resultsOfMset } from '../../src/client/operations/mset-results.ts'
import type { SetOptions } from '../../src/client/options/client-options.ts'
import { PATIENT } from '../support/runner/patience.ts'
import type { Plan } from './plan.ts'
import type { Refusals } from './refusals.ts'
import { MB, type Values } from './values.ts'

export interface PourOptions {
  readonly cache?: Cache<Uint8Array>
  readonly valueBytes?: number
  readonly set?: Pick<SetOptions, 'ttl' | 'durability'>
}

/** The approximate memory that an entry uses in addition to its value. */
const OVERHEAD_BYTES = 80

export class Pages {
  readonly #cache: Cache<Uint8Array>
  readonly #plan: Plan
  readonly #values: Values
  readonly #refusals: Refusals
  /** The value size of each entry generated so far, indexed by the number in its key. */
  readonly #sizes: number[] = []
  /** The total number of bytes generated so far for each value size in the plan. */
  readonly #madeBytes: number[]

  constructor(cache: Cache<Uint8Array>, plan: Plan, values: Values, refusals: Refusals) {
    this.#cache = cache
    this.#plan = plan
    this.#values = values
    this.#refusals = refusals
    this.#madeBytes = plan.valueBytes.map(() => 0)
  }

  get meanValueBytes(): number {
    const sizes = this.#plan.valueBytes
    return sizes.length / sizes.reduce((sum, size) => sum + 1 / size, 0)
  }

  /**
   * Generates new entries that total at least `bytes` bytes. Without `valueBytes`, each value size in the plan gets an
   * equal share of the bytes over time.
   */
  make(bytes: number, valueBytes?: number): [string, Buffer][] {
    const entries: [string, Buffer][] = []
    for (let left = bytes; left > 0;) {
      const size = valueBytes ?? this.#nextSize()
      const key = `page:${this.#sizes.push(size) - 1}`
      entries.push([key, this.#values.make(key, size)])
      left -= size + OVERHEAD_BYTES
    }
    return entries
  }

  /** Returns the keys of the newest entries that total at least `bytes` bytes. */
  newest(bytes: number): string[] {
    const keys: string[] = []
    for (let at = this.#sizes.length - 1, left = bytes; at >= 0 && left > 0; at--) {
      keys.push(`page:${at}`)
      left -= (this.#sizes[at] as number) + OVERHEAD_BYTES
    }
    return keys
  }

  async read(keys: readonly string[], cache: Cache<Uint8Array> = this.#cache): Promise<void> {
    const found = await this.#refusals.tolerate(cache.mget(keys))
    for (const [at, key] of keys.entries()) this.#values.check(key, found?.[at])
  }

  /** Writes new entries in one call. @returns the bytes that were acknowledged */
  async write(bytes: number, { cache = this.#cache, valueBytes, set }: PourOptions = {}): Promise<number> {
    const entries = this.make(bytes, valueBytes)
    const results = await this.#refusals.tolerate(resultsOfMset(cache.mset(entries, set)))
    let storedBytes = 0
    for (const [key, value] of entries) {
      const result = results?.get(key)
      if (result instanceof Error) this.#refusals.count(result)
      else if (result !== undefined) storedBytes += value.length + OVERHEAD_BYTES
    }
    return storedBytes
  }

  /** Keeps writing until the acknowledged bytes reach the fraction `share` of `memory.limit`. */
  async writeShareOfLimit(share: number, options?: PourOptions): Promise<void> {
    let progressMs = performance.now()
    for (let left = share * this.#plan.limitBytes; left > 0;) {
      const storedBytes = await this.write(MB, options)
      if (storedBytes > 0) progressMs = performance.now()
      assert(performance.now() - progressMs < PATIENT.timeout, 'writes make no progress')
      left -= storedBytes
    }
  }

  /** Fills the nodes by writing in rounds until two rounds have caused evictions. */
  async fill(): Promise<void> {
    let before = await this.#cache.stats()
    for (let evictingCount = 0; evictingCount < 2;) {
      await this.writeShareOfLimit(1 / 64)
      const after = await this.#cache.stats()
      if (after.evictions > before.evictions) evictingCount++
      before = after
    }
  }

  #nextSize(): number {
    const least = Math.min(...this.#madeBytes)
    const at = this.#madeBytes.indexOf(least)
    const size = this.#plan.valueBytes[at] as number
    this.#madeBytes[at] = least + size
    return size
  }
}
