/** Counts client operations per region on this node. */

import { specOf } from '../wire/operation-specs.ts'

export interface RegionCounts {
  hits: number
  misses: number
  sets: number
  deletes: number
  /** The entries that this node evicted, or removed as expired, while it was their primary. */
  evictions: number
  expirations: number
  /** The reads that near caches answered, and how many of them found the key absent (wire/near-hits.ts). */
  nearHits: number
  nearAbsent: number
}

const ZERO_COUNTS: Readonly<RegionCounts> = {
  hits: 0,
  misses: 0,
  sets: 0,
  deletes: 0,
  evictions: 0,
  expirations: 0,
  nearHits: 0,
  nearAbsent: 0,
}

export class RegionCounters {
  /** The counts, indexed by region id. Only existing regions are counted. */
  readonly #counts: (RegionCounts | undefined)[] = []

  recordHit(regionId: number): void {
    this.#countsOf(regionId).hits++
  }

  recordMiss(regionId: number): void {
    this.#countsOf(regionId).misses++
  }

  recordNearHits(regionId: number, hits: number, absent: number): void {
    const counts = this.#countsOf(regionId)
    counts.nearHits += hits
    counts.nearAbsent += absent
  }

  recordWrite(regionId: number, opcode: number): void {
    const { statistic } = specOf(opcode)
    if (statistic !== undefined) this.#countsOf(regionId)[statistic]++
  }

  recordRemoval(regionId: number, reason: 'evicted' | 'expired'): void {
    if (reason === 'evicted') this.#countsOf(regionId).evictions++
    else this.#countsOf(regionId).expirations++
  }

  counts(regionId: number): Readonly<RegionCounts> {
    return this.#counts[regionId] ?? ZERO_COUNTS
  }

  #countsOf(regionId: number): RegionCounts {
    let counts = this.#counts[regionId]
    if (counts === undefined) {
      counts = { ...ZERO_COUNTS }
      this.#counts[regionId] = counts
    }
    return counts
  }
}
