/**
 * Finds the keys with the most requests in a stream of weighted samples, in bounded memory.
 *
 * Each period of 5 s has a Space-Saving summary (Metwally et al., ICDT 2005). A full summary drops the half of its keys
 * with the lowest counts. A key is counted only while it is in the summary, so its count may be too low. Past periods
 * keep only their top keys, and after two minutes they are merged into periods of one minute. A query adds up the
 * periods of its window.
 *
 * On a busy node one sample stands for many requests, so a rarely used key looks hot if it happens to be sampled. A
 * query therefore leaves out the keys whose count is not statistically significant.
 *
 * Keys are identified by their 32-bit hash. Bounds: COUNTERS_MAX keys in the current period, and TOP_KEYS_MAX keys in
 * each of about 90 past periods.
 */

import { HOT_WINDOW_MS_MAX } from '../../wire/services/admin-inspection.ts'

export type RequestKind = 'reads' | 'writes' | 'nearHits'

export interface KeyCount extends Record<RequestKind, number> {
  readonly hash: number
  readonly regionId: number
  /** The key with one character for each byte, which takes less memory than an array. */
  readonly key: string
  /**
   * The candidate of a Boyer-Moore majority vote. If one client sent over half of the requests, this is that client.
   */
  client: string
  /** The number of votes by which `client` leads. */
  lead: number
  /** How many requests the key may have had before it entered the summary. */
  readonly missed: number
  samples: number
  /** The variance of the estimated number of requests. It is 0 if each request was counted. */
  variance: number
}

interface Period {
  readonly startMs: number
  endMs: number
  counts: Map<number, KeyCount>
}

const PERIOD_MS = 5000
const MINUTE_MS = 60_000
const COUNTERS_MAX = 2048
const TOP_KEYS_MAX = 128
/** A key is hot with at least 1,000 reads per minute and HOT_SAMPLES samples. `nearCache: 'hot'` caches these keys. */
const HOT_READS = (1000 * PERIOD_MS) / MINUTE_MS
const HOT_SAMPLES = 4
const HOT_KEYS_MAX = 1024
/** A key is listed only if its count is at least this multiple of its standard error. About ten samples suffice. */
const STANDARD_ERRORS_MIN = 3

export class HotKeys {
  readonly #startMs: number
  #currentPeriod: Period
  #pastPeriods: Period[] = []
  /** The highest count that was dropped in this period. */
  #highestDroppedCount = 0
  /** Hashes of the keys that became hot in this period, and in the one before. */
  #hotHashes = new Set<number>()
  #previousHotHashes = new Set<number>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
    this.#currentPeriod = { startMs: nowMs, endMs: nowMs + PERIOD_MS, counts: new Map() }
  }

  get hasHotKeys(): boolean {
    return this.#hotHashes.size + this.#previousHotHashes.size > 0
  }

  isHot(hash: number): boolean {
    return this.#hotHashes.has(hash | 0) || this.#previousHotHashes.has(hash | 0)
  }

  /** Adds a sample that stands for `weight` requests. Call `advance` first, so that it goes to the right period. */
  count(
    hash: number,
    regionId: number,
    key: Uint8Array,
    kind: RequestKind,
    weight: number,
    client: string,
  ): void {
    const count = this.#currentPeriod.counts.get(hash | 0) ?? this.#addCounter(hash | 0, regionId, key)
    count[kind] += weight
    vote(count, client, weight)
    if (kind !== 'nearHits') count.variance += weight * (weight - 1)
    // A report of near cache hits sums up many reads, so it counts as enough samples by itself.
    count.samples += kind === 'nearHits' ? HOT_SAMPLES : 1
    const isHot = count.reads + count.nearHits >= HOT_READS && count.samples >= HOT_SAMPLES
    if (isHot && this.#hotHashes.size < HOT_KEYS_MAX) this.#hotHashes.add(count.hash)
  }

  /** Ends the present period if its time is over. */
  advance(nowMs: number): void {
    const endedPeriod = this.#currentPeriod
    if (nowMs < endedPeriod.endMs) return
    const skippedPeriods = Math.floor((nowMs - endedPeriod.endMs) / PERIOD_MS)
    const startMs = endedPeriod.endMs + skippedPeriods * PERIOD_MS
    this.#currentPeriod = { startMs, endMs: startMs + PERIOD_MS, counts: new Map() }
    this.#highestDroppedCount = 0
    this.#previousHotHashes = skippedPeriods === 0 ? this.#hotHashes : new Set()
    this.#hotHashes = new Set()
    endedPeriod.counts = topOf(endedPeriod.counts)
    if (endedPeriod.counts.size > 0) this.#pastPeriods.push(endedPeriod)
    this.#compact(nowMs)
  }

  /**
   * Requests per minute over the window, the hottest key first. A window that reaches back before the node's start is
   * shortened, but not below a minute, because the first seconds say little about a rate.
   */
  rates(windowMs: number, nowMs: number): KeyCount[] {
    this.advance(nowMs)
    const fromMs = Math.max(this.#startMs, nowMs - windowMs)
    const minutes = Math.max(Math.min(windowMs, MINUTE_MS), nowMs - fromMs) / MINUTE_MS
    const sums = new Map<number, KeyCount>()
    for (const { startMs, endMs, counts } of [...this.#pastPeriods, this.#currentPeriod]) {
      const untilMs = Math.min(endMs, nowMs)
      // The requests of a period are taken as evenly spread.
      const share = startMs >= fromMs ? 1 : (untilMs - fromMs) / (untilMs - startMs)
      if (share > 0) addTo(sums, counts, share / minutes)
    }
    return hottestFirst(sums).filter(
      (sum) => requestsOf(sum) >= STANDARD_ERRORS_MIN * Math.sqrt(sum.variance),
    )
  }

  #addCounter(hash: number, regionId: number, bytes: Uint8Array): KeyCount {
    const { counts } = this.#currentPeriod
    if (counts.size >= COUNTERS_MAX) this.#dropLowerHalf()
    const count: KeyCount = {
      hash,
      regionId,
      key: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1'),
      reads: 0,
      writes: 0,
      nearHits: 0,
      client: '',
      lead: 0,
      missed: this.#highestDroppedCount,
      samples: 0,
      variance: 0,
    }
    counts.set(hash, count)
    return count
  }

  #dropLowerHalf(): void {
    const { counts } = this.#currentPeriod
    const upperBounds = new Float64Array(counts.size)
    let at = 0
    for (const count of counts.values()) upperBounds[at++] = count.missed + requestsOf(count)
    this.#highestDroppedCount = upperBounds.sort()[counts.size >> 1] ?? 0
    for (const count of counts.values())
      if (count.missed + requestsOf(count) <= this.#highestDroppedCount) counts.delete(count.hash)
  }

  #compact(nowMs: number): void {
    const periods: Period[] = []
    for (const period of this.#pastPeriods) {
      if (period.endMs <= nowMs - HOT_WINDOW_MS_MAX) continue
      const last = periods.at(-1)
      const isOld = period.endMs <= nowMs - 2 * MINUTE_MS
      if (last === undefined || !isOld || period.endMs - last.startMs > MINUTE_MS) {
        periods.push(period)
        continue
      }
      addTo(last.counts, period.counts, 1)
      last.counts = topOf(last.counts)
      last.endMs = period.endMs
    }
    this.#pastPeriods = periods
  }
}

export function requestsOf({ reads, writes, nearHits }: KeyCount): number {
  return reads + writes + nearHits
}

function hottestFirst(counts: Map<number, KeyCount>): KeyCount[] {
  return [...counts.values()].sort((a, b) => requestsOf(b) - requestsOf(a))
}

function topOf(counts: Map<number, KeyCount>): Map<number, KeyCount> {
  const top = hottestFirst(counts).slice(0, TOP_KEYS_MAX)
  return new Map(top.map((count) => [count.hash, count]))
}

function addTo(sums: Map<number, KeyCount>, counts: Map<number, KeyCount>, factor: number): void {
  for (const count of counts.values()) {
    const sum = sums.get(count.hash) ?? { ...count, reads: 0, writes: 0, nearHits: 0, variance: 0, lead: 0 }
    sums.set(count.hash, sum)
    sum.reads += count.reads * factor
    sum.writes += count.writes * factor
    sum.nearHits += count.nearHits * factor
    sum.variance += count.variance * factor ** 2
    vote(sum, count.client, count.lead * factor)
  }
}

function vote(count: KeyCount, client: string, weight: number): void {
  count.lead += count.client === client ? weight : -weight
  if (count.lead >= 0) return
  count.client = client
  count.lead = -count.lead
}
