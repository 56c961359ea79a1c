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

const NONE: Readonly<RegionCounts> = {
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

  hit(regionId: number): void {
    this.#of(regionId).hits++
  }

  miss(regionId: number): void {
    this.#of(regionId).misses++
  }

  answeredNear(regionId: number, hits: number, absent: number): void {
    const counts = this.#of(regionId)
    counts.nearHits += hits
    counts.nearAbsent += absent
  }

  written(regionId: number, opcode: number): void {
    const { statistic } = specOf(opcode)
    if (statistic !== undefined) this.#of(regionId)[statistic]++
  }

  removed(regionId: number, why: 'evicted' | 'expired'): void {
    if (why === 'evicted') this.#of(regionId).evictions++
    else this.#of(regionId).expirations++
  }

  counts(regionId: number): Readonly<RegionCounts> {
    return this.#counts[regionId] ?? NONE
  }

  #of(regionId: number): RegionCounts {
    let counts = this.#counts[regionId]
    if (counts === undefined) {
      counts = { ...NONE }
      this.#counts[regionId] = counts
    }
    return counts
  }
}
