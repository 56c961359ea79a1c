/**
 * A ledger detects lost writes. It overwrites a set of keys in rotation as their only writer, and numbers the values of
 * each key. A read must return the last acknowledged value, or a newer value whose write has been sent.
 */

import assert from 'node:assert/strict'
import type { Cache } from '../../src/client/cache.ts'
import type { Values } from './values.ts'

export interface LedgerOptions {
  readonly name: string
  readonly keyCount: number
  readonly valueBytes: number
  /** Whether a key may be missing, as in a region without a memory budget, whose entries can be evicted. */
  readonly isEvictable?: boolean
}

interface Row {
  readonly key: string
  sent: number
  acknowledged: number
}

export class Ledger {
  readonly cache: Cache<Uint8Array>
  readonly #values: Values
  readonly #options: LedgerOptions
  readonly #rows: readonly Row[]
  #turn = 0

  constructor(cache: Cache<Uint8Array>, values: Values, options: LedgerOptions) {
    this.cache = cache
    this.#values = values
    this.#options = options
    this.#rows = Array.from({ length: options.keyCount }, (_, at) => ({
      key: `${options.name}:${at}`,
      sent: 0,
      acknowledged: 0,
    }))
  }

  /** Overwrites the next key. The key is checked first, so that the new write cannot hide a lost write. */
  async advance(): Promise<void> {
    const row = this.#rows[this.#turn++ % this.#rows.length] as Row
    await this.#check(row, this.cache)
    const revision = ++row.sent
    await this.cache.set(row.key, this.#values.make(row.key, this.#options.valueBytes, revision))
    row.acknowledged = revision
  }

  /** Checks that no key has lost a write. Reads from `source`, which is the cache or a database. */
  async audit(source: Source = this.cache): Promise<void> {
    for (let at = 0; at < this.#rows.length; at += 32)
      await Promise.all(this.#rows.slice(at, at + 32).map((row) => this.#check(row, source)))
  }

  async #check(row: Row, source: Source): Promise<void> {
    const { key, acknowledged } = row
    if (acknowledged === 0) return
    const value = await source.get(key, { read: 'linearizable' })
    if (value === undefined && this.#options.isEvictable) return
    const revision = this.#values.check(key, value)
    const state = value === undefined ? 'is missing' : `has revision ${revision}`
    assert(
      revision >= acknowledged && revision <= row.sent,
      `${key} ${state}, but revision ${acknowledged} was acknowledged`,
    )
  }
}

interface Source {
  get(
    key: string,
    options: { read: 'linearizable' },
  ): Promise<Uint8Array | undefined> | Uint8Array | undefined
}
