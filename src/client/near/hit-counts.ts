/** Sampled hits on the answers of one stream, until they are reported to its node (wire/near-hits.ts). */

import type { Topology } from '../../topology/topology.ts'
import { HIT_KEYS_MAX, type KeyHits } from '../../wire/near-hits.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import type { NearEntry } from './near-entry.ts'

/** About as many as there are samples between two reports. */
const COUNTS_MAX = 4096

export class HitCounts {
  /** By key rather than by entry: each change of a key makes a new entry. */
  readonly #counts = new Map<string, { readonly region: RegionHandle; readonly key: string; hits: number }>()

  add({ region, key, fence }: NearEntry, weight: number): void {
    const name = `${fence.regionId} ${key}`
    const count = this.#counts.get(name)
    if (count !== undefined) count.hits += weight
    else if (this.#counts.size < COUNTS_MAX) this.#counts.set(name, { region, key, hits: weight })
  }

  /** The keys with the most hits since the last call. */
  take(topology: Topology): KeyHits[] {
    if (this.#counts.size === 0) return []
    const top = [...this.#counts.values()].sort((a, b) => b.hits - a.hits).slice(0, HIT_KEYS_MAX)
    this.#counts.clear()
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
