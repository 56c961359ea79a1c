/** The entries that fill the nodes. Each is written once and may be evicted, but a value that is read must be whole. */

import assert from 'node:assert/strict'
import type { Cache } from '../../src/client/cache.ts'
import type { SetOptions } from '../../src/client/options/client-options.ts'
import { PATIENT } from '../support/patience.ts'
import type { Plan } from './plan.ts'
import type { Refusals } from './refusals.ts'
import { MB, type Values } from './values.ts'

export interface PourOptions {
  readonly cache?: Cache<Uint8Array>
  readonly valueBytes?: number
  readonly set?: Pick<SetOptions, 'ttl' | 'durability'>
}

/** About what an entry takes besides its value. */
const OVERHEAD_BYTES = 80

export class Pages {
  readonly #cache: Cache<Uint8Array>
  readonly #plan: Plan
  readonly #values: Values
  readonly #refusals: Refusals
  /** The size of the value of each key so far. */
  readonly #sizes: number[] = []
  /** The bytes that were made of each size of the plan. */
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

  /** Makes new entries of at least so many bytes. Without `valueBytes`, each size of the plan gets an equal share over time. */
  make(bytes: number, valueBytes?: number): [string, Buffer][] {
    const entries: [string, Buffer][] = []
    for (let left = bytes; left > 0; ) {
      const size = valueBytes ?? this.#nextSize()
      const key = `page:${this.#sizes.push(size) - 1}`
      entries.push([key, this.#values.make(key, size)])
      left -= size + OVERHEAD_BYTES
    }
    return entries
  }

  /** Returns the keys of the newest entries that together have at least so many bytes. */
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
    const results = await this.#refusals.tolerate(cache.mset(entries, set))
    let storedBytes = 0
    for (const [key, value] of entries) {
      const result = results?.get(key)
      if (result instanceof Error) this.#refusals.count(result)
      else if (result !== undefined) storedBytes += value.length + OVERHEAD_BYTES
    }
    return storedBytes
  }

  /** Writes call after call until this share of `memory.limit` is acknowledged. */
  async pour(share: number, options?: PourOptions): Promise<void> {
    let progressMs = performance.now()
    for (let left = share * this.#plan.limitBytes; left > 0; ) {
      const storedBytes = await this.write(MB, options)
      if (storedBytes > 0) progressMs = performance.now()
      assert(performance.now() - progressMs < PATIENT.timeout, 'writes make no progress')
      left -= storedBytes
    }
  }

  /** Writes until the nodes have evicted in two rounds. */
  async fill(): Promise<void> {
    let before = await this.#cache.stats()
    for (let evictingCount = 0; evictingCount < 2; ) {
      await this.pour(1 / 64)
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
