/**
 * Finds the keys with the most requests in a stream of weighted samples, in bounded memory.
 *
 * Each period of 5 s has a Space-Saving summary (Metwally et al., ICDT 2005) that drops its lower half at once when it
 * is full. A key's count is what was seen since it entered, so it errs on the low side. Periods that are over keep
 * their top keys, and are merged by the minute after two minutes. A query adds up the periods of its window.
 *
 * On a busy node one sample stands for many requests, also when its key had only that one. So a query leaves out the
 * keys whose count chance could explain.
 *
 * Keys are told apart by their keyed 32-bit hash. Bounds: COUNTERS_MAX counters for the present, and about 90 periods
 * of TOP_KEYS_MAX.
 */

import { HOT_WINDOW_MS_MAX } from '../../wire/admin-inspection.ts'

export type RequestKind = 'reads' | 'writes' | 'nearHits'

export interface KeyCount extends Record<RequestKind, number> {
  readonly hash: number
  readonly regionId: number
  /** The key with one character for each byte, which takes less memory than an array. */
  readonly key: string
  /** The client with most requests, if it has a majority (Boyer and Moore's vote), and its lead. */
  client: string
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
/** A key is hot from 1,000 reads per minute on, given HOT_SAMPLES samples. `nearCache: 'hot'` caches these keys. */
const HOT_READS = (1000 * PERIOD_MS) / MINUTE_MS
const HOT_SAMPLES = 4
const HOT_MAX = 1024
/** A key is listed only if its count is at least this multiple of its standard error. That takes up to ten samples. */
const STANDARD_ERRORS_MIN = 3

export class HotKeys {
  readonly #startMs: number
  #present: Period
  #past: Period[] = []
  /** The highest count that was dropped in this period. */
  #dropped = 0
  /** Hashes of the keys that became hot in this period, and in the one before. */
  #hot = new Set<number>()
  #wereHot = new Set<number>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
    this.#present = { startMs: nowMs, endMs: nowMs + PERIOD_MS, counts: new Map() }
  }

  get hasHot(): boolean {
    return this.#hot.size + this.#wereHot.size > 0
  }

  isHot(hash: number): boolean {
    return this.#hot.has(hash | 0) || this.#wereHot.has(hash | 0)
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
    const count = this.#present.counts.get(hash | 0) ?? this.#enter(hash | 0, regionId, key)
    count[kind] += weight
    vote(count, client, weight)
    if (kind !== 'nearHits') count.variance += weight * (weight - 1)
    // A report of near cache hits sums up many reads, so it counts as enough samples by itself.
    count.samples += kind === 'nearHits' ? HOT_SAMPLES : 1
    const isHot = count.reads + count.nearHits >= HOT_READS && count.samples >= HOT_SAMPLES
    if (isHot && this.#hot.size < HOT_MAX) this.#hot.add(count.hash)
  }

  /** Ends the present period if its time is over. */
  advance(nowMs: number): void {
    const ended = this.#present
    if (nowMs < ended.endMs) return
    const skipped = Math.floor((nowMs - ended.endMs) / PERIOD_MS)
    const startMs = ended.endMs + skipped * PERIOD_MS
    this.#present = { startMs, endMs: startMs + PERIOD_MS, counts: new Map() }
    this.#dropped = 0
    this.#wereHot = skipped === 0 ? this.#hot : new Set()
    this.#hot = new Set()
    ended.counts = topOf(ended.counts)
    if (ended.counts.size > 0) this.#past.push(ended)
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
    for (const { startMs, endMs, counts } of [...this.#past, this.#present]) {
      const untilMs = Math.min(endMs, nowMs)
      // The requests of a period are taken as evenly spread.
      const share = startMs >= fromMs ? 1 : (untilMs - fromMs) / (untilMs - startMs)
      if (share > 0) addTo(sums, counts, share / minutes)
    }
    return hottestFirst(sums).filter(
      (sum) => requestsOf(sum) >= STANDARD_ERRORS_MIN * Math.sqrt(sum.variance),
    )
  }

  #enter(hash: number, regionId: number, bytes: Uint8Array): KeyCount {
    const { counts } = this.#present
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
      missed: this.#dropped,
      samples: 0,
      variance: 0,
    }
    counts.set(hash, count)
    return count
  }

  #dropLowerHalf(): void {
    const { counts } = this.#present
    const bounds = new Float64Array(counts.size)
    let at = 0
    for (const count of counts.values()) bounds[at++] = count.missed + requestsOf(count)
    this.#dropped = bounds.sort()[counts.size >> 1] ?? 0
    for (const count of counts.values())
      if (count.missed + requestsOf(count) <= this.#dropped) counts.delete(count.hash)
  }

  #compact(nowMs: number): void {
    const kept: Period[] = []
    for (const period of this.#past) {
      if (period.endMs <= nowMs - HOT_WINDOW_MS_MAX) continue
      const last = kept.at(-1)
      const isOld = period.endMs <= nowMs - 2 * MINUTE_MS
      if (last === undefined || !isOld || period.endMs - last.startMs > MINUTE_MS) {
        kept.push(period)
        continue
      }
      addTo(last.counts, period.counts, 1)
      last.counts = topOf(last.counts)
      last.endMs = period.endMs
    }
    this.#past = kept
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
