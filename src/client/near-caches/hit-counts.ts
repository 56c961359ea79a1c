/** Counts sampled near-cache hits on the entries from one node, until they are reported to it (wire/near-hits.ts). */

import type { Topology } from '../../topology/topology.ts'
import { HIT_KEYS_MAX, type KeyHits, type NearHits } from '../../wire/near-hits.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import type { NearEntry } from './near-entry.ts'

/** The most keys that are counted. It is about the number of samples between two reports. */
const COUNTED_KEYS_MAX = 4096

export class HitCounts {
  /** Hits are counted per key and not per entry, because each change of a key creates a new entry. */
  readonly #hitsByKey = new Map<
    string,
    { readonly region: RegionHandle; readonly key: string; hits: number }
  >()
  readonly #hitsByRegion = new Map<number, { readonly regionId: number; hits: number; absent: number }>()

  /** Records one sampled hit, which stands for `weight` actual hits. */
  add({ region, key, isAbsent, fence: { regionId } }: NearEntry, weight: number): void {
    const total = this.#hitsByRegion.get(regionId) ?? { regionId, hits: 0, absent: 0 }
    this.#hitsByRegion.set(regionId, total)
    total.hits += weight
    if (isAbsent) total.absent += weight
    const name = `${regionId} ${key}`
    const count = this.#hitsByKey.get(name)
    if (count !== undefined) count.hits += weight
    else if (this.#hitsByKey.size < COUNTED_KEYS_MAX) this.#hitsByKey.set(name, { region, key, hits: weight })
  }

  /** Returns the hits since the last call, and resets the counts. */
  take(topology: Topology): NearHits {
    const regions = [...this.#hitsByRegion.values()]
    this.#hitsByRegion.clear()
    return { regions, keys: this.#takeTopKeys(topology) }
  }

  #takeTopKeys(topology: Topology): KeyHits[] {
    if (this.#hitsByKey.size === 0) return []
    const top = [...this.#hitsByKey.values()].sort((a, b) => b.hits - a.hits).slice(0, HIT_KEYS_MAX)
    this.#hitsByKey.clear()
    const target = new Target(topology)
    return top.flatMap(({ region, key, hits }) => {
      try {
        target.setKey(region, key)
      } catch {
        // The region was dropped.
        return []
      }
      return { regionId: target.regionId, key: Uint8Array.from(target.key.subarray(0, target.keyEnd)), hits }
    })
  }
}
