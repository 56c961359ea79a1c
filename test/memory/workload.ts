/** The reads and writes that go on during all operations, and the promises about their data. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache, StoredCache } from '../../src/client/cache.ts'
import { type MemoryDataStore, memoryStore } from '../../src/testing/memory-data-store.ts'
import { PATIENT } from '../support/patience.ts'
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
  /** Its writes stay pending until `finish`. */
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
    // Flushes are meant to fail until `finish`, which reports its own failure.
    cache.on('storeError', () => {})
    const size = { keyCount: 128, valueBytes: Math.min(...plan.valueBytes, 8000) }
    this.#ledgers = [
      new Ledger(cache.region('budgeted'), this.values, { name: 'budgeted', ...size }),
      new Ledger(this.#behind, this.values, { name: 'pending', ...size }),
      new Ledger(cache, this.values, { name: 'evictable', ...size, isEvictable: true }),
    ]
  }

  /**
   * Reads and writes until the work has ended and each writer has succeeded once more. It then checks all ledgers.
   * @param addsPages false for work that counts the entries
   * @returns the longest time in which one of the writers made no progress, in milliseconds
   */
  async during(work: Promise<void>, addsPages: boolean): Promise<number> {
    let endedMs = Number.POSITIVE_INFINITY
    const ended = work.finally(() => {
      endedMs = performance.now()
    })
    let stallMsMax = 0
    const repeat = async (turn: () => Promise<number | undefined>): Promise<void> => {
      for (let sinceMs = performance.now(); ; ) {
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
    if (addsPages) writers.push(repeat(() => this.#turnPages()))
    await Promise.all([ended, ...writers])
    for (const ledger of this.#ledgers) await ledger.audit()
    return stallMsMax
  }

  /** Adds so many bytes of pending writes, which the later operations must keep. */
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

  /** @returns the bytes that were written, or undefined if all were refused */
  async #turnPages(): Promise<number | undefined> {
    await this.pages.read(this.pages.newest(PAGE_BYTES_PER_TURN))
    return (await this.pages.write(PAGE_BYTES_PER_TURN)) || undefined
  }
}
