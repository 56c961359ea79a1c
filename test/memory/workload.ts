/**
 * Runs background reads and writes during every operation of the memory test, and checks that the written data is
 * neither lost nor damaged.
 */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache, StoredCache } from '../../src/client/cache.ts'
import { type MemoryDataStore, memoryStore } from '../../src/testing/memory-data-store.ts'
import { PATIENT } from '../support/runner/patience.ts'
import { Ledger } from './ledger.ts'
import { Pages } from './pages.ts'
import type { Plan } from './plan.ts'
import type { Refusals } from './refusals.ts'
import { MB, Values } from './values.ts'

const PAUSE_MS = 40
const PAGE_BYTES_PER_TURN = 64 * 1024
const PAGE_BYTES_PER_MS_MAX = (16 * MB) / 1000

export class Workload {
  readonly values: Values
  readonly pages: Pages
  readonly #refusals: Refusals
  readonly #database: MemoryDataStore<Uint8Array> = memoryStore()
  /** A write-behind region whose writes stay pending until `finish` is called. */
  readonly #behind: StoredCache<Uint8Array>
  readonly #ledgers: Ledger[]
  #isWritable = false

  constructor(cache: Cache<Uint8Array>, plan: Plan, refusals: Refusals) {
    this.values = new Values(plan.content !== 'random')
    this.pages = new Pages(cache, plan, this.values, refusals)
    this.#refusals = refusals
    const store: MemoryDataStore<Uint8Array> = {
      ...this.#database,
      write: (...args) =>
        this.#isWritable
          ? this.#database.write(...args)
          : Promise.reject(new Error('the database is read-only')),
    }
    this.#behind = cache.region('behind', { store, flushInterval: '1h' })
    // Ignore store errors. Flushes are expected to fail until `finish` is called, and `finish` reports its own failure.
    cache.on('storeError', () => {})
    const size = { keyCount: 128, valueBytes: Math.min(...plan.valueBytes, 8000) }
    this.#ledgers = [
      new Ledger(cache.region('budgeted'), this.values, { name: 'budgeted', ...size }),
      new Ledger(this.#behind, this.values, { name: 'pending', ...size }),
      new Ledger(cache, this.values, { name: 'evictable', ...size, isEvictable: true }),
    ]
  }

  /**
   * Runs background reads and writes until `work` has ended and each background writer has completed one more write.
   * Then checks that no acknowledged write was lost.
   * @param addsPages whether to also write the filler entries that keep the nodes full. Pass false if `work` counts the
   * entries.
   * @returns the longest time for which any writer made no progress, in milliseconds
   */
  async during(work: Promise<void>, addsPages: boolean): Promise<number> {
    let endedMs = Number.POSITIVE_INFINITY
    const ended = work.finally(() => {
      endedMs = performance.now()
    })
    let stallMsMax = 0
    const repeat = async (turn: () => Promise<number | undefined>): Promise<void> => {
      for (let sinceMs = performance.now(); ;) {
        const isLast = performance.now() > endedMs
        const bytes = await this.#refusals.tolerate(turn())
        stallMsMax = Math.max(stallMsMax, performance.now() - sinceMs)
        if (bytes !== undefined && isLast) return
        assert(performance.now() - endedMs < 2 * PATIENT.timeout, 'writes make no progress')
        await sleep(Math.max(PAUSE_MS, (bytes ?? 0) / PAGE_BYTES_PER_MS_MAX))
        if (bytes !== undefined) sinceMs = performance.now()
      }
    }
    const writers = this.#ledgers.map((ledger) => repeat(() => ledger.advance().then(() => 0)))
    if (addsPages) writers.push(repeat(() => this.#readAndWritePages()))
    await Promise.all([ended, ...writers])
    for (const ledger of this.#ledgers) await ledger.audit()
    return stallMsMax
  }

  /** Adds `bytes` bytes of pending write-behind writes, which must survive all later operations. */
  async addPending(bytes: number): Promise<void> {
    const valueBytes = 50_000
    const keyCount = Math.ceil(bytes / valueBytes)
    const ledger = new Ledger(this.#behind, this.values, { name: 'backlog', keyCount, valueBytes })
    for (let at = 0; at < keyCount; at++) await this.#refusals.tolerate(ledger.advance())
    this.#ledgers.push(ledger)
  }

  /** Flushes the pending writes, and checks that the database has them all. */
  async finish(): Promise<void> {
    this.#isWritable = true
    await this.#behind.flush()
    for (const ledger of this.#ledgers)
      if (ledger.cache === this.#behind) await ledger.audit(this.#database.rows)
  }

  /**
   * Reads the newest filler entries and writes some more.
   * @returns the number of bytes written, or undefined if every write was refused
   */
  async #readAndWritePages(): Promise<number | undefined> {
    await this.pages.read(this.pages.newest(PAGE_BYTES_PER_TURN))
    return (await this.pages.write(PAGE_BYTES_PER_TURN)) || undefined
  }
}
