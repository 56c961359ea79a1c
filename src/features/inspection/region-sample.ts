/**
 * Estimates the hits that one region would have on this node at other sizes (decision 0034).
 *
 * A key is sampled if its hash is below a threshold, which falls when the sample is full: fixed-size SHARDS
 * (Waldspurger et al., FAST 2015). The sampled keys pass through a cache of each size, scaled down by the sampling
 * rate. A sampled read counts, with the weight 1 / rate, only where such a cache answers otherwise than the real one.
 * So it does not matter whether a hot key falls into the sample, which is the purpose of the adjustment in SHARDS.
 *
 * Invariants: each key with a slot is below the threshold and in at least one cache. A cache is within its scaled
 * limits after a key was put into it. Times are monotonic.
 */

import type { RegionStats } from '../../engine/engine.ts'
import { CURRENT_SIZE_INDEX, SIZE_FACTORS } from '../../wire/services/admin-curves.ts'
import { CACHE_COUNT, MiniatureCaches, NO_SLOT, TAGS_MAX } from './miniature-caches.ts'

/** An entry of the real cache. */
export class SampledEntry {
  bytes = 0
  /** Infinity if the entry never expires. */
  expiryMs = 0
  /** The time from the entry's write to its expiry. */
  lifeMs = 0
  graceMs = 0
  isStale = false
  /** The hashes of the entry's tags. Unused positions are 0. */
  readonly tags: Int32Array = new Int32Array(TAGS_MAX)
}

/** This node's share of the region: the bytes that it holds, and its budgets. A budget of 0 means no limit. */
type Share = Pick<RegionStats, 'bytes' | 'budgetBytes' | 'budgetEntries'>

export interface SamplePorts {
  share(): Share
  /** Whether the sample may double its slots. */
  mayGrow(slots: number): boolean
}

/**
 * The counts of a sample. `reads` and `hits` count all keys, and the other fields only sampled keys. A weighted count
 * is divided by the sampling rate, so it estimates the count over all keys.
 */
export class SampleCounts {
  reads = 0
  hits = 0
  sampledReads = 0
  weightedHits = 0
  weightedMisses = 0
  /** For each simulated cache, its weighted hits minus those of the real cache. */
  readonly gains: Float64Array = new Float64Array(CACHE_COUNT)
  /** Weighted hits of entries whose write the sample did not see, such as entries from a snapshot. */
  unseenHits = 0
  budgetEvictions = 0
  memoryEvictions = 0

  scale(factor: number): void {
    this.reads *= factor
    this.hits *= factor
    this.sampledReads *= factor
    this.weightedHits *= factor
    this.weightedMisses *= factor
    this.unseenHits *= factor
    this.budgetEvictions *= factor
    this.memoryEvictions *= factor
    for (let cache = 0; cache < CACHE_COUNT; cache++)
      this.gains[cache] = (this.gains[cache] as number) * factor
  }
}

export const SLOTS_MIN = 256
/** Hashes are compared by their upper 30 bits, which keeps them small integers. */
const HASH_SPACE_SIZE = 2 ** 30
const RATE_STEP = 7 / 8
/**
 * The size of the table of recent misses, which is indexed by the low bits of the hash. A write of a key in that table
 * is a fill: the application stores what it has missed.
 */
const MISS_SLOTS = 1024
const INVALIDATIONS_MAX = 1024
/** Limits the cost of sweeps: a sweep visits at most this many slots per sampled call since the previous sweep. */
const SWEPT_PER_CALL = 16
const NEARLY_FULL = 0.9

/** Flag of a slot: the real cache holds the key. */
const RESIDENT = 1
/** Flag of a slot: the key was written after a miss. */
const FILLED = 2

export class RegionSample {
  readonly counts: SampleCounts = new SampleCounts()
  /** Whether a hit makes an entry the newest: false for FIFO. */
  isLru = true
  readonly #ports: SamplePorts
  readonly #caches = new MiniatureCaches(SLOTS_MIN)
  #threshold = HASH_SPACE_SIZE
  readonly #recentMisses = new Int32Array(MISS_SLOTS)
  /** Misses minus twice the fills, clamped to ±MISS_SLOTS. It is positive if most misses lead to no write. */
  #unfilledMissScore = 0
  /**
   * Maps a tag's hash to the number of its last invalidation, counted since the last sweep. Each slot stores the count
   * at the time of its key's write, so a higher number here means that the key was invalidated.
   */
  readonly #lastInvalidationByTag = new Map<number, number>()
  #invalidationCount = 0
  #hasTags = false
  #nextExpiryMs = Number.POSITIVE_INFINITY
  #callsSinceSweep = 0

  constructor(ports: SamplePorts) {
    this.#ports = ports
  }

  get rate(): number {
    return this.#threshold / HASH_SPACE_SIZE
  }

  get keys(): number {
    return this.#caches.keyCount
  }

  get slots(): number {
    return this.#caches.slots
  }

  /** The number of keys in the simulated cache that has the region's present size. */
  get presentKeys(): number {
    return this.#caches.heldEntries[CURRENT_SIZE_INDEX] as number
  }

  /** What has made the region evict lately. */
  get limit(): 'budget' | 'memory' | 'none' {
    const { budgetEvictions, memoryEvictions } = this.counts
    if (budgetEvictions + memoryEvictions < 0.5) return 'none'
    return memoryEvictions > budgetEvictions ? 'memory' : 'budget'
  }

  /**
   * For each simulated cache, its estimated hits minus the real hits. By chance, a small sample has more or fewer keys
   * than its rate implies, so its weighted misses and hits differ from the real totals. Each gain is corrected by that
   * error, in proportion to its share of the total, and by no more than chance can explain.
   */
  get gains(): number[] {
    const { reads, hits, weightedHits, weightedMisses, gains } = this.counts
    const samplingErrorMax = 2 / Math.sqrt(this.keys + 1)
    return Array.from(gains, (gain) => {
      if (gain === 0) return 0
      const [realTotal, estimatedTotal] = gain > 0 ? [reads - hits, weightedMisses] : [hits, weightedHits]
      const error = Math.max(-samplingErrorMax, Math.min(samplingErrorMax, realTotal / estimatedTotal - 1))
      return gain * (1 + (error * Math.abs(gain)) / estimatedTotal)
    })
  }

  /** Whether the key is sampled. The methods below accept only hashes of sampled keys, as signed integers. */
  includes(hash: number): boolean {
    return hash >>> 2 < this.#threshold
  }

  /** Multiplies the sampling rate. Keys that a higher rate adds enter the sample with their next hit or write. */
  scaleRate(factor: number): void {
    const caches = this.#caches
    this.#threshold = Math.max(1, Math.min(HASH_SPACE_SIZE, Math.floor(this.#threshold * factor)))
    for (let slot = 1; slot < caches.slots; slot++)
      if (!this.includes(caches.hash(slot))) caches.dropEverywhere(slot)
  }

  /** @param entry undefined if the real cache missed */
  read(hash: number, entry: SampledEntry | undefined, nowMs: number): void {
    const caches = this.#caches
    let slot = this.#find(hash, nowMs)
    this.counts.sampledReads++
    if (entry === undefined) {
      this.counts.weightedMisses += 1 / this.rate
      if (this.#recentMisses[hash & (MISS_SLOTS - 1)] !== hash)
        this.#unfilledMissScore = Math.min(MISS_SLOTS, this.#unfilledMissScore + 1)
      this.#recentMisses[hash & (MISS_SLOTS - 1)] = hash
      // A resident key was not evicted, so whatever removed or hid it would have done so at any cache size.
      if (this.#hasFlag(slot, RESIDENT)) caches.dropEverywhere(slot)
      else if (slot !== NO_SLOT) this.#compare(slot, undefined, nowMs)
      return
    }
    this.counts.weightedHits += 1 / this.rate
    if (slot !== NO_SLOT) this.#compare(slot, entry, nowMs)
    else if (!entry.isStale) {
      // The largest cache evicts nothing while it has room. An unknown key was then never written here, but arrived
      // with a copied partition or a snapshot.
      const isUnseen = this.#hasRoom(CACHE_COUNT - 1)
      if (isUnseen) this.counts.unseenHits += 1 / this.rate
      for (let cache = 0; cache < CACHE_COUNT; cache++)
        if (!isUnseen || (cache < CURRENT_SIZE_INDEX && !this.#hasRoom(cache))) this.#addGain(cache, -1)
      slot = this.#add(hash)
      if (slot === NO_SLOT) return
      this.#storeMetadata(slot, entry)
      for (let cache = 0; cache < CACHE_COUNT; cache++) this.#put(slot, cache, entry.expiryMs)
      this.#evict(slot)
    }
  }

  recordWrite(hash: number, entry: SampledEntry, nowMs: number): void {
    const slot = this.#find(hash, nowMs) || this.#add(hash)
    if (slot === NO_SLOT) return
    const isFill = this.#recentMisses[hash & (MISS_SLOTS - 1)] === hash
    if (isFill) {
      this.#recentMisses[hash & (MISS_SLOTS - 1)] = 0
      this.#unfilledMissScore = Math.max(-MISS_SLOTS, this.#unfilledMissScore - 2)
      this.#setFlag(slot, FILLED, true)
    }
    const freshIfAfterMs = nowMs + (this.#caches.graceMs[slot] as number)
    this.#storeMetadata(slot, entry)
    // After a hit the application would not have written the key, so a cache that had a hit keeps its old expiry.
    for (let cache = 0; cache < CACHE_COUNT; cache++)
      if (!isFill || this.#caches.expiryMs(slot, cache) <= freshIfAfterMs)
        this.#put(slot, cache, entry.expiryMs)
    this.#evict(slot)
  }

  /** The entry was used without a read. @param expiryMs undefined if the expiry is unchanged */
  recordTouch(hash: number, expiryMs: number | undefined): void {
    const caches = this.#caches
    const slot = caches.find(hash)
    for (let cache = 0; cache < CACHE_COUNT; cache++) {
      const oldExpiryMs = caches.expiryMs(slot, cache)
      if (oldExpiryMs === 0) continue
      if (this.isLru) caches.put(slot, cache, expiryMs ?? oldExpiryMs)
      else caches.setExpiry(slot, cache, expiryMs ?? oldExpiryMs)
    }
    this.#nextExpiryMs = Math.min(this.#nextExpiryMs, expiryMs ?? Number.POSITIVE_INFINITY)
  }

  /** Records that the key was evicted or has expired in the real cache. The simulated caches may still hold it. */
  recordRemoval(hash: number): void {
    this.#setFlag(this.#caches.find(hash), RESIDENT, false)
  }

  recordDelete(hash: number): void {
    this.#caches.dropEverywhere(this.#caches.find(hash))
  }

  recordClear(): void {
    const caches = this.#caches
    for (let cache = 0; cache < CACHE_COUNT; cache++)
      while (caches.oldest(cache) !== NO_SLOT) caches.drop(caches.oldest(cache), cache)
  }

  recordInvalidation(tagHash: number, nowMs: number): void {
    if (!this.#hasTags || tagHash === 0) return
    this.#lastInvalidationByTag.set(tagHash, ++this.#invalidationCount)
    if (this.#invalidationCount === INVALIDATIONS_MAX) this.#sweep(nowMs)
  }

  /**
   * Counts the simulated caches that answer differently from the real one, and refills those that missed, as the
   * application would.
   */
  #compare(slot: number, entry: SampledEntry | undefined, nowMs: number): void {
    const caches = this.#caches
    const freshIfAfterMs = entry?.isStale ? nowMs : nowMs + (caches.graceMs[slot] as number)
    let isFilled = false
    for (let cache = 0; cache < CACHE_COUNT; cache++) {
      const expiryMs = caches.expiryMs(slot, cache)
      if (expiryMs > freshIfAfterMs) {
        if (entry === undefined) this.#addGain(cache, 1)
        if (this.isLru) caches.put(slot, cache, expiryMs)
      } else if (entry !== undefined) {
        this.#addGain(cache, -1)
        if (this.#unfilledMissScore > 0 && !this.#hasFlag(slot, FILLED)) continue
        this.#put(slot, cache, nowMs + entry.lifeMs)
        isFilled = true
      }
    }
    if (isFilled) this.#evict(slot)
  }

  #find(hash: number, nowMs: number): number {
    const isDue = nowMs >= this.#nextExpiryMs || this.#invalidationCount > 0
    if (++this.#callsSinceSweep * SWEPT_PER_CALL >= this.slots && isDue) this.#sweep(nowMs)
    const slot = this.#caches.find(hash)
    if (slot === NO_SLOT || !this.#isInvalidated(slot)) return slot
    this.#caches.dropEverywhere(slot)
    return NO_SLOT
  }

  /** @returns NO_SLOT if the key has left the sample to make room */
  #add(hash: number): number {
    const caches = this.#caches
    if (caches.isFull && this.#ports.mayGrow(caches.slots)) caches.grow(2 * caches.slots)
    while (caches.isFull) this.scaleRate(RATE_STEP)
    if (!this.includes(hash)) return NO_SLOT
    const slot = caches.add(hash)
    caches.flags[slot] = 0
    return slot
  }

  #storeMetadata(slot: number, { bytes, graceMs, tags }: SampledEntry): void {
    const caches = this.#caches
    caches.setBytes(slot, bytes)
    caches.graceMs[slot] = graceMs
    caches.invalidationsAtWrite[slot] = this.#invalidationCount
    for (let at = 0; at < TAGS_MAX; at++) caches.tags[slot * TAGS_MAX + at] = tags[at] as number
    this.#hasTags ||= tags[0] !== 0
    this.#setFlag(slot, RESIDENT, true)
  }

  #put(slot: number, cache: number, expiryMs: number): void {
    this.#caches.put(slot, cache, expiryMs)
    if (expiryMs < this.#nextExpiryMs) this.#nextExpiryMs = expiryMs
  }

  /** Brings each cache back within its limits, after the key was put. */
  #evict(slot: number): void {
    const caches = this.#caches
    const share = this.#ports.share()
    for (let cache = 0; cache < CACHE_COUNT; cache++) {
      const bytesMax = this.#bytesMax(share, cache)
      const entriesMax = this.#entriesMax(share, cache)
      // A value that is larger than the scaled-down cache is dropped, so that it does not evict everything else.
      if (caches.bytes(slot) > bytesMax) caches.drop(slot, cache)
      while (
        (caches.heldBytes[cache] as number) > bytesMax ||
        (caches.heldEntries[cache] as number) > entriesMax
      )
        caches.drop(caches.oldest(cache), cache)
    }
  }

  #hasRoom(cache: number): boolean {
    const share = this.#ports.share()
    return (
      (this.#caches.heldBytes[cache] as number) < NEARLY_FULL * this.#bytesMax(share, cache) &&
      (this.#caches.heldEntries[cache] as number) < NEARLY_FULL * this.#entriesMax(share, cache)
    )
  }

  /** The byte limit of a simulated cache. If no budget limits the region, its current bytes serve as its size. */
  #bytesMax({ bytes, budgetBytes, budgetEntries }: Share, cache: number): number {
    const isSmallerWithoutBudget = cache < CURRENT_SIZE_INDEX && budgetBytes === 0 && budgetEntries === 0
    const presentBytes =
      isSmallerWithoutBudget || this.limit === 'memory' ? bytes : budgetBytes || Number.POSITIVE_INFINITY
    return presentBytes * (SIZE_FACTORS[cache] as number) * this.rate
  }

  #entriesMax({ budgetEntries }: Share, cache: number): number {
    if (budgetEntries === 0) return Number.POSITIVE_INFINITY
    return Math.round(budgetEntries * (SIZE_FACTORS[cache] as number) * this.rate)
  }

  /** Frees the room of expired and invalidated entries, as the real cache does. */
  #sweep(nowMs: number): void {
    const caches = this.#caches
    let nextMs = Number.POSITIVE_INFINITY
    for (let slot = 1; slot < caches.slots; slot++) {
      if (this.#isInvalidated(slot)) caches.dropEverywhere(slot)
      for (let cache = 0; cache < CACHE_COUNT; cache++) {
        const expiryMs = caches.expiryMs(slot, cache)
        if (expiryMs === 0) continue
        if (expiryMs <= nowMs) caches.drop(slot, cache)
        else if (expiryMs < nextMs) nextMs = expiryMs
      }
    }
    caches.invalidationsAtWrite.fill(0)
    this.#lastInvalidationByTag.clear()
    this.#invalidationCount = 0
    this.#nextExpiryMs = nextMs
    this.#callsSinceSweep = 0
  }

  #isInvalidated(slot: number): boolean {
    if (this.#invalidationCount === 0) return false
    const { tags, invalidationsAtWrite } = this.#caches
    for (let at = slot * TAGS_MAX; at < (slot + 1) * TAGS_MAX && tags[at] !== 0; at++)
      if ((this.#lastInvalidationByTag.get(tags[at] as number) ?? 0) > (invalidationsAtWrite[slot] as number))
        return true
    return false
  }

  #addGain(cache: number, hits: number): void {
    this.counts.gains[cache] = (this.counts.gains[cache] as number) + hits / this.rate
  }

  #hasFlag(slot: number, flag: number): boolean {
    return slot !== NO_SLOT && ((this.#caches.flags[slot] as number) & flag) !== 0
  }

  #setFlag(slot: number, flag: number, isSet: boolean): void {
    const { flags } = this.#caches
    flags[slot] = isSet ? (flags[slot] as number) | flag : (flags[slot] as number) & ~flag
  }
}
