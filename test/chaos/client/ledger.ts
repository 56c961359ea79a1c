/**
 * A workload that detects lost writes. Each write goes to a new key, and the ledger records which writes were
 * acknowledged. Random acknowledged keys are read back during the run, and all of them at the end. A key that is then
 * missing or has a different value is a lost write.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type Random, SeededRandom } from '../../../src/kernel/random.ts'
import { codeOf } from '../../harness/dist.ts'
import type { CallOutcome, OpenLoopCall } from '../../harness/open-loop.ts'
import type { LedgerCounts, LedgerVerdict } from './messages.ts'

const BATCH = 100
const READ_ATTEMPTS = 10
const STALE_KEPT = 100

export class Ledger {
  readonly #cache: Cache
  readonly #random: Random
  readonly #client: number
  readonly #acknowledged: number[] = []
  readonly #staleReads: string[] = []
  #written = 0
  #calls = 0
  #unknown = 0
  #refused = 0

  constructor(cache: Cache, client: number, seed: number) {
    this.#cache = cache
    this.#client = client
    this.#random = new SeededRandom(seed + 7919 * (client + 1))
  }

  get counts(): LedgerCounts {
    return {
      acknowledged: this.#acknowledged.length,
      unknown: this.#unknown,
      refused: this.#refused,
      staleReads: this.#staleReads,
    }
  }

  /** Returns the next call of the workload, alternating between writes and reads. */
  readonly next = (): OpenLoopCall => {
    const writes = this.#calls++ % 2 === 0 || this.#acknowledged.length === 0
    return { group: 255, run: (note) => (writes ? this.#write(note) : this.#readOne(note)) }
  }

  /** Reads back every acknowledged write, and reports the lost and unreadable keys. */
  async verify(): Promise<LedgerVerdict> {
    const lost: string[] = []
    const unread: string[] = []
    for (let from = 0; from < this.#acknowledged.length; from += BATCH) {
      const numbers = this.#acknowledged.slice(from, from + BATCH)
      const keys = numbers.map((number) => this.#key(number))
      const values = await this.#readAll(keys)
      if (values === undefined) unread.push(...keys)
      else
        for (const [at, number] of numbers.entries()) if (values[at] !== number) lost.push(keys[at] as string)
    }
    return { checked: this.#acknowledged.length, lost, unread }
  }

  async #readAll(keys: readonly string[]): Promise<readonly unknown[] | undefined> {
    for (let attempt = 0; attempt < READ_ATTEMPTS; attempt++) {
      try {
        return await this.#cache.mget(keys, { read: 'linearizable' })
      } catch {
        await sleep(500)
      }
    }
    return undefined
  }

  async #write(note: (error: string) => void): Promise<CallOutcome> {
    const number = this.#written++
    try {
      await this.#cache.set(this.#key(number), number, { durability: 'quorum' })
      this.#acknowledged.push(number)
      return 'ok'
    } catch (error) {
      note(codeOf(error))
      if ((error as Partial<CacheError>).outcome === 'none') {
        this.#refused++
        return 'failed'
      }
      this.#unknown++
      return 'unknown'
    }
  }

  async #readOne(note: (error: string) => void): Promise<CallOutcome> {
    const number = this.#acknowledged[
      integerBetween(this.#random, 0, this.#acknowledged.length - 1)
    ] as number
    const key = this.#key(number)
    try {
      const value = await this.#cache.get(key, { read: 'linearizable' })
      if (value !== number && this.#staleReads.length < STALE_KEPT)
        this.#staleReads.push(`${key}: ${JSON.stringify(value)} instead of ${number}`)
      return 'ok'
    } catch (error) {
      note(codeOf(error))
      return 'failed'
    }
  }

  #key(number: number): string {
    return `ledger-${this.#client}-${number}`
  }
}
