/**
 * Continuously writes increasing numbers to a set of keys, and records when each write was acknowledged. After all
 * nodes are killed, these records show how far back writes were lost.
 *
 * The workload also has keys whose values never change, and keys that expire.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { integerBetween, type Random } from '../../../src/kernel/random.ts'
import { nowMs } from '../../harness/monotonic.ts'

interface Acknowledged {
  readonly number: number
  readonly ms: number
}

interface Counter {
  readonly key: string
  next: number
  /** The acknowledged writes of this key, oldest first. Old writes are dropped once no check needs them. */
  acknowledged: Acknowledged[]
  newest: Version
}

const WORKERS = 8
/**
 * The number of workers that keep rewriting entries without changing their values. These writes give each snapshot
 * plenty of data to save.
 */
const REPEATERS = 2
const KEPT_MS = 60_000
const BATCH = 200
const TTL_MS = 3000
const TTL_KEYS = 50

export interface CounterOptions {
  readonly counters: number
  /** The number of entries whose values never change. */
  readonly still: number
  readonly stillBytes: number
}

export class Counters {
  readonly #cache: Cache
  readonly #random: Random
  readonly #options: CounterOptions
  readonly #counters: Counter[]
  #isWriting = false
  #workers: Promise<void>[] = []
  #expiring: { readonly keys: readonly string[]; readonly goneMs: number } | undefined
  #rounds = 0
  acknowledged = 0
  /** The age of the oldest lost write, measured at the moment when all nodes were killed. */
  lostMsMax = 0
  readonly problems: string[] = []

  constructor(cache: Cache, random: Random, options: CounterOptions) {
    this.#cache = cache
    this.#random = random
    this.#options = options
    this.#counters = Array.from({ length: options.counters }, (_, at) => ({
      key: `counter-${at}`,
      next: 1,
      acknowledged: [],
      newest: { partitionEpoch: 0, sequence: 0 } as Version,
    }))
  }

  /** Writes the entries whose values never change. */
  async fill(): Promise<void> {
    const { still } = this.#options
    for (let from = 0; from < still; from += BATCH) {
      const numbers = numbersFrom(from, Math.min(still, from + BATCH))
      await this.#cache.mset(numbers.map((at) => [`still-${at}`, this.#constantValue(at)] as const))
    }
  }

  start(): void {
    this.#isWriting = true
    this.#workers = [
      ...Array.from({ length: WORKERS }, (_, worker) => this.#work(worker)),
      ...Array.from({ length: REPEATERS }, () => this.#repeat()),
    ]
  }

  /** Stops the workers. No further write is acknowledged after this call resolves. */
  async stop(): Promise<void> {
    this.#isWriting = false
    await Promise.all(this.#workers)
  }

  /** Deletes a third of the constant entries, so that a restore has entries to bring back. */
  async deleteSomeConstantEntries(): Promise<void> {
    const { still } = this.#options
    for (let at = 0; at < still; at += 3) await this.#cache.delete(`still-${at}`)
  }

  /**
   * Writes keys with a short time to live. The next `check` verifies that the keys are gone, if enough time has passed.
   */
  async writeExpiring(): Promise<void> {
    const keys = numbersFrom(0, TTL_KEYS).map((at) => `expiring-${this.#rounds}-${at}`)
    this.#rounds++
    this.#expiring = { keys, goneMs: nowMs() + TTL_MS + 1000 }
    await this.#cache
      .mset(
        keys.map((key) => [key, key] as const),
        { ttl: TTL_MS },
      )
      .catch(() => {})
  }

  /**
   * Reads all keys back, and records any lost or wrong value in `problems`.
   * @param floorMs writes that were acknowledged before this time must be present
   * @param endedMs the time at which all nodes were killed, or undefined if some nodes kept running
   */
  async check(floorMs: number, endedMs: number | undefined): Promise<void> {
    for (let from = 0; from < this.#counters.length; from += BATCH) {
      const counters = this.#counters.slice(from, from + BATCH)
      const values = await this.#read(counters.map(({ key }) => key))
      for (const [at, counter] of counters.entries()) this.#judge(counter, values[at], floorMs, endedMs)
    }
    await this.#checkConstantEntries()
    const expiring = this.#expiring
    if (expiring !== undefined && nowMs() > expiring.goneMs) {
      const values = await this.#read(expiring.keys)
      const left = values.filter((value) => value !== undefined).length
      if (left > 0) this.problems.push(`${left} keys are there that have expired`)
    }
  }

  #judge(counter: Counter, value: unknown, floorMs: number, endedMs: number | undefined): void {
    const { key, acknowledged } = counter
    const number = typeof value === 'number' ? value : 0
    const floor = acknowledged.findLast(({ ms }) => ms <= floorMs)?.number ?? 0
    if (number < floor)
      this.problems.push(
        `${key} is ${number}, and ${floor} was acknowledged ${text(floorMs, acknowledged, floor)}`,
      )
    if (number >= counter.next) this.problems.push(`${key} is ${number}, which was never written`)
    const firstLost = acknowledged.find((one) => one.number > number)
    if (endedMs !== undefined && firstLost !== undefined)
      this.lostMsMax = Math.max(this.lostMsMax, endedMs - firstLost.ms)
    counter.acknowledged = [{ number, ms: Number.NEGATIVE_INFINITY }]
  }

  async #checkConstantEntries(): Promise<void> {
    const { still } = this.#options
    let missing = 0
    for (let from = 0; from < still; from += BATCH) {
      const numbers = numbersFrom(from, Math.min(still, from + BATCH))
      const values = await this.#read(numbers.map((at) => `still-${at}`))
      for (const [i, at] of numbers.entries()) if (values[i] !== this.#constantValue(at)) missing++
    }
    if (missing > 0)
      this.problems.push(`${missing} of ${still} entries that never change are missing or changed`)
  }

  async #read(keys: readonly string[]): Promise<readonly unknown[]> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#cache.mget(keys)
      } catch (error) {
        if (attempt === 10) throw error
        await sleep(500)
      }
    }
  }

  async #work(worker: number): Promise<void> {
    while (this.#isWriting) {
      const at = integerBetween(this.#random, 0, Math.floor(this.#counters.length / WORKERS) - 1)
      const counter = this.#counters[at * WORKERS + worker]
      if (counter === undefined) continue
      const number = counter.next++
      try {
        const version = await this.#cache.set(counter.key, number)
        const ms = nowMs()
        this.acknowledged++
        if (compareVersions(version, counter.newest) <= 0)
          this.problems.push(`${counter.key}: a version that is no higher than one before`)
        counter.newest = version
        counter.acknowledged = counter.acknowledged.filter((one) => ms - one.ms < KEPT_MS)
        counter.acknowledged.push({ number, ms })
      } catch (error) {
        if (!(error instanceof CacheError)) throw error
        await sleep(20)
      }
    }
  }

  async #repeat(): Promise<void> {
    while (this.#isWriting) {
      const at = integerBetween(this.#random, 0, this.#options.still - 1)
      // Errors are ignored here, because `check` later verifies the entry.
      await this.#cache.set(`still-${at}`, this.#constantValue(at)).catch(() => sleep(20))
    }
  }

  /** Returns the value of the constant entry `at`. Half of the value is random, and the other half is compressible. */
  #constantValue(at: number): string {
    const { stillBytes } = this.#options
    let state = at + 1
    let noise = ''
    while (noise.length < stillBytes / 2) {
      state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
      noise += state.toString(36)
    }
    return noise.padEnd(stillBytes, `${at} `)
  }
}

function numbersFrom(from: number, to: number): number[] {
  return Array.from({ length: to - from }, (_, i) => from + i)
}

function text(floorMs: number, acknowledged: readonly Acknowledged[], number: number): string {
  const ms = acknowledged.find((one) => one.number === number)?.ms ?? floorMs
  return `${Math.round(floorMs - ms)} ms before the time from which on writes may be lost`
}
