/**
 * Estimates the hit ratio that each region would have at other cache sizes. For each region, a sample of the keys runs
 * through simulated caches of those sizes (region-sample.ts). This class owns the samples, and limits their memory and
 * CPU time. Callers report what happens to the entries of which this node is primary. Reporting a key that is not
 * sampled costs only a comparison or two.
 *
 * A region gets its sample with its first read or write, and loses it after an hour without one.
 */

import { type Engine, type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { RegionTable } from '../../replication/state/regions/region-table.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { RegionRecord } from '../../topology/topology.ts'
import type { HitCurveMessage } from '../../wire/services/admin.ts'
import { SLOT_BYTES, TAGS_MAX } from './miniature-caches.ts'
import { RegionSample, SampledEntry, SLOTS_MIN } from './region-sample.ts'

const SLOTS_MAX = 8192
/** The fixed memory of a sample, besides its slots: its objects, and the misses and invalidations that it remembers. */
const SAMPLE_BYTES = 64 * 1024
/** The memory limit of all samples together. */
const BYTES_MAX = 16 * 1024 * 1024
/** Samples grow only within this share of the limit. The rest is reserved for regions that have no sample yet. */
const GROWTH_SHARE = 3 / 4
/** The sampling rates are adjusted at the end of each period. */
const PERIOD_MS = 5000
/** The limit of sampled reads and writes per period. Reaching it lowers the sampling rates of the busiest regions. */
const CALLS_MAX = 50_000
/** Above this many sampled calls per period, a region lowers its rate until `PRESENT_KEYS_ENOUGH` keys remain. */
const BUSY_REGION_CALLS = 5000
/** For a good estimate, this many keys are enough in the simulated cache of the region's present size. */
const PRESENT_KEYS_ENOUGH = 512
const RATE_FACTOR_MIN = 1 / 16
/**
 * With fewer keys in the simulated cache of the present size, the estimate is poor. To keep this many keys, a sampling
 * rate may be up to four times as high as `CALLS_MAX` allows.
 */
const PRESENT_KEYS_LOW = 64
/** A sample with fewer keys doubles its rate, if the limits on calls leave room. */
const SPARSE_SAMPLE_KEYS = 1024
/** The counts decay with this half-life, so that the estimate follows the recent workload. */
const HALF_LIFE_MS = 5 * 60_000
const IDLE_MS = 60 * 60_000

interface SampledRegion {
  readonly sample: RegionSample
  region: RegionRecord
  /** The number of sampled reads and writes in the current period. */
  calls: number
  lastUsedMs: number
}

export class HitCurves {
  readonly #engine: Engine
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #regions: Pick<RegionTable, 'get'>
  readonly #bytesMax: number
  /** Indexed by region id. */
  readonly #byId: (SampledRegion | undefined)[] = []
  readonly #sampledRegions = new Set<SampledRegion>()
  readonly #scratchEntry = new SampledEntry()
  readonly #tags = new ByteWriter(64)
  readonly #tagReader = new ByteReader(new Uint8Array(0))
  /** The hash of the last entry above `maxEntryBytes`. It is evicted at once, whatever the size of its region. */
  #oversizedHash: number | undefined
  #bytes = 0
  #calls = 0
  #periodSinceMs: number

  constructor(
    engine: Engine,
    clock: Pick<Clock, 'monotonicMs'>,
    regions: Pick<RegionTable, 'get'>,
    memoryLimitBytes: number,
  ) {
    this.#engine = engine
    this.#clock = clock
    this.#regions = regions
    this.#bytesMax = Math.min(BYTES_MAX, Math.max(1024 * 1024, memoryLimitBytes / 32))
    this.#periodSinceMs = clock.monotonicMs()
  }

  /** An upper bound of the memory that the samples use now. */
  get bytes(): number {
    return this.#bytes
  }

  /**
   * Records a read. Reads at followers are ignored, since they do not change what is evicted.
   * @param entry NO_ENTRY for a miss
   */
  read(replica: Pick<Replica, 'role'>, regionId: number, hash: number, entry: EntryIndex): void {
    const sampledRegion =
      replica.role === 'primary' ? (this.#byId[regionId] ?? this.#createSample(regionId)) : undefined
    if (sampledRegion === undefined) return
    const { sample } = sampledRegion
    sample.counts.reads++
    if (entry !== NO_ENTRY) sample.counts.hits++
    if (!sample.includes(hash)) return
    const nowMs = this.#clock.monotonicMs()
    sample.read(hash | 0, entry === NO_ENTRY ? undefined : this.#toSampledEntry(entry, nowMs), nowMs)
    this.#countCall(sampledRegion, nowMs)
  }

  recordWrite(regionId: number, hash: number, entry: EntryIndex): void {
    const sampledRegion = this.#byId[regionId] ?? this.#createSample(regionId)
    if (sampledRegion === undefined || !sampledRegion.sample.includes(hash)) return
    const bytesMax = this.#regions.get(regionId)?.maxEntryBytes
    if (bytesMax && this.#engine.keyBytes(entry) + this.#engine.valueBytes(entry) > bytesMax) {
      this.#oversizedHash = hash
      sampledRegion.sample.recordDelete(hash | 0)
      return
    }
    const nowMs = this.#clock.monotonicMs()
    sampledRegion.sample.recordWrite(hash | 0, this.#toSampledEntry(entry, nowMs), nowMs)
    this.#countCall(sampledRegion, nowMs)
  }

  /** Records that a near cache has used the entry. */
  recordTouch(entry: EntryIndex): void {
    const hash = this.#engine.hash(entry)
    this.#sampleOf(this.#engine.regionId(entry), hash)?.recordTouch(hash | 0, undefined)
  }

  recordExpiryChange(regionId: number, hash: number, entry: EntryIndex): void {
    this.#sampleOf(regionId, hash)?.recordTouch(hash | 0, this.#expiryMs(entry))
  }

  /** Records an eviction. Call it before removing the entry, while the engine still shows which limit was exceeded. */
  recordEviction(regionId: number, hash: number): void {
    const sample = this.#sampleOf(regionId, hash)
    if (sample === undefined) return
    if (hash === this.#oversizedHash) {
      this.#oversizedHash = undefined
      return
    }
    if (this.#engine.overBudget(regionId)) sample.counts.budgetEvictions++
    else sample.counts.memoryEvictions++
    sample.recordRemoval(hash | 0)
  }

  /**
   * Records an expiry. Call it before removing the entry. If a cleanup or an invalidation made the entry expire early,
   * it counts as deleted, because that would happen at any cache size.
   */
  recordExpiry(regionId: number, hash: number, entry: EntryIndex): void {
    const sample = this.#sampleOf(regionId, hash)
    if (sample === undefined) return
    if (this.#expiryMs(entry) <= this.#clock.monotonicMs() + 1) sample.recordRemoval(hash | 0)
    else sample.recordDelete(hash | 0)
  }

  /**
   * Records a delete. Call it even if the key has no entry, because a larger simulated cache may still hold the key.
   */
  recordDelete(regionId: number, hash: number): void {
    this.#sampleOf(regionId, hash)?.recordDelete(hash | 0)
  }

  /** The region was cleared in one partition. The whole sample is emptied, since the other partitions will follow. */
  recordClear(regionId: number): void {
    this.#byId[regionId]?.sample.recordClear()
  }

  recordInvalidation(regionId: number, tagHash: number): void {
    this.#byId[regionId]?.sample.recordInvalidation(tagHash | 0, this.#clock.monotonicMs())
  }

  /** Ends the current period if it is over. Call it at least every few seconds. */
  tick(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#periodSinceMs >= PERIOD_MS) this.#endPeriod(nowMs)
  }

  /** The region's estimated hits at each cache size, or undefined if the region has no sample. */
  curve(regionId: number): HitCurveMessage | undefined {
    this.tick()
    const sampledRegion = this.#byId[regionId]
    if (sampledRegion === undefined || !this.#adoptSettings(sampledRegion)) return undefined
    const { sample, region } = sampledRegion
    const { reads, hits, sampledReads, unseenHits } = sample.counts
    return {
      region: region.name,
      reads,
      hits,
      gains: sample.gains,
      unseenHits,
      rate: sample.rate,
      sampledReads,
      sampledKeys: sample.presentKeys,
      limit: sample.limit,
      bytes: this.#engine.regionStats(regionId).bytes,
    }
  }

  #sampleOf(regionId: number, hash: number): RegionSample | undefined {
    const sample = this.#byId[regionId]?.sample
    return sample?.includes(hash) ? sample : undefined
  }

  #createSample(regionId: number): SampledRegion | undefined {
    const region = this.#regions.get(regionId)
    if (region === undefined || !this.#reserveBytes(SAMPLE_BYTES + SLOTS_MIN * SLOT_BYTES, 1))
      return undefined
    const sample = new RegionSample({
      share: () => this.#engine.regionStats(regionId),
      mayGrow: (slots) => slots < SLOTS_MAX && this.#reserveBytes(slots * SLOT_BYTES, GROWTH_SHARE),
    })
    sample.isLru = region.policy !== 'fifo'
    const sampledRegion = { sample, region, calls: 0, lastUsedMs: this.#clock.monotonicMs() }
    this.#byId[regionId] = sampledRegion
    this.#sampledRegions.add(sampledRegion)
    return sampledRegion
  }

  #reserveBytes(bytes: number, share: number): boolean {
    if (this.#bytes + bytes > share * this.#bytesMax) return false
    this.#bytes += bytes
    return true
  }

  #countCall(sampledRegion: SampledRegion, nowMs: number): void {
    sampledRegion.calls++
    if (++this.#calls === CALLS_MAX) this.#endPeriod(nowMs)
  }

  #endPeriod(nowMs: number): void {
    const elapsedMs = nowMs - this.#periodSinceMs
    const hitCallLimitEarly = this.#calls === CALLS_MAX && elapsedMs < PERIOD_MS
    const meanCalls = this.#calls / this.#sampledRegions.size
    for (const sampledRegion of this.#sampledRegions) {
      const { sample, calls } = sampledRegion
      sampledRegion.calls = 0
      if (calls > 0) sampledRegion.lastUsedMs = nowMs
      if (nowMs - sampledRegion.lastUsedMs >= IDLE_MS || !this.#adoptSettings(sampledRegion)) {
        this.#dropSample(sampledRegion)
        continue
      }
      sample.counts.scale(0.5 ** (elapsedMs / HALF_LIFE_MS))
      const isSparse = sample.rate < 1 && sample.keys < Math.min(SPARSE_SAMPLE_KEYS, sample.slots / 2)
      const keysToTargetRatio = sample.presentKeys / PRESENT_KEYS_ENOUGH
      const mayRise =
        this.#calls < CALLS_MAX / 4 && (calls < BUSY_REGION_CALLS / 2 || keysToTargetRatio < 0.5)
      if (hitCallLimitEarly && calls >= meanCalls) {
        const allowedFactor = (0.75 * elapsedMs) / PERIOD_MS
        const neededFactor = PRESENT_KEYS_LOW / sample.presentKeys
        sample.scaleRate(
          Math.max(
            RATE_FACTOR_MIN,
            allowedFactor,
            neededFactor <= 4 * allowedFactor ? Math.min(1, neededFactor) : 0,
          ),
        )
      } else if (calls > BUSY_REGION_CALLS && keysToTargetRatio > 1.5) sample.scaleRate(1 / keysToTargetRatio)
      else if (isSparse && mayRise) sample.scaleRate(2)
    }
    this.#calls = 0
    this.#periodSinceMs = nowMs
  }

  /**
   * Adopts the region's current settings. A new size or policy resets the counts, which no longer apply.
   * @returns false if the region was dropped
   */
  #adoptSettings(sampledRegion: SampledRegion): boolean {
    const { sample, region: before } = sampledRegion
    const region = this.#regions.get(before.regionId)
    if (region === undefined) return false
    const { sizeBytes, maxEntries, policy } = region
    if (sizeBytes !== before.sizeBytes || maxEntries !== before.maxEntries || policy !== before.policy)
      sample.counts.scale(0)
    sample.isLru = policy !== 'fifo'
    sampledRegion.region = region
    return true
  }

  #dropSample(sampledRegion: SampledRegion): void {
    this.#sampledRegions.delete(sampledRegion)
    this.#byId[sampledRegion.region.regionId] = undefined
    this.#bytes -= SAMPLE_BYTES + sampledRegion.sample.slots * SLOT_BYTES
  }

  #expiryMs(entry: EntryIndex): number {
    const engine = this.#engine
    const expiresAtMs = engine.expiresAtMs(entry)
    if (expiresAtMs === 0) return Number.POSITIVE_INFINITY
    return Math.max(1, expiresAtMs - engine.clock(engine.partition(entry)).offsetMs)
  }

  #toSampledEntry(entry: EntryIndex, nowMs: number): SampledEntry {
    const engine = this.#engine
    const sampledEntry = this.#scratchEntry
    const expiresAtMs = engine.expiresAtMs(entry)
    const tagCount = Math.min(TAGS_MAX, engine.tagCount(entry))
    sampledEntry.bytes = engine.entryBytes(entry)
    sampledEntry.expiryMs = this.#expiryMs(entry)
    sampledEntry.lifeMs =
      expiresAtMs === 0 ? Number.POSITIVE_INFINITY : expiresAtMs - engine.createdAtMs(entry)
    sampledEntry.graceMs = engine.graceMs(entry)
    sampledEntry.isStale =
      sampledEntry.graceMs > 0 && !engine.isFresh(entry, engine.clock(engine.partition(entry)).nowMs(nowMs))
    if (sampledEntry.tags[0] !== 0) sampledEntry.tags.fill(0)
    if (tagCount === 0) return sampledEntry
    this.#tags.clear()
    engine.copyTagsWithoutRoles(entry, this.#tags)
    const tags = this.#tagReader.reset(this.#tags.bytes, 0, this.#tags.length)
    for (let at = 0; at < tagCount && tags.remaining > 0; at++) {
      const end = tags.varint() + tags.at
      sampledEntry.tags[at] = engine.hashTag(engine.regionId(entry), this.#tags.bytes, tags.at, end)
      tags.at = end
    }
    return sampledEntry
  }
}
