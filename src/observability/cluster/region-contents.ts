/**
 * Computes the entries and bytes of each region from the nodes' metrics. Each entry is counted once, at its primary.
 */

import type { GetMetricsReply } from '../../wire/services/admin.ts'

export interface RegionContents {
  readonly entries: number
  /** The size of keys, values and per-entry overhead, as counted towards the region's limits. */
  readonly bytes: number
}

/** Returns the contents by region name. A region without entries may be missing from the map. */
export function regionContents(replies: readonly GetMetricsReply[]): ReadonlyMap<string, RegionContents> {
  const contents = new Map<string, RegionContents>()
  const add = (region: string | undefined, entries: number, bytes: number): void => {
    if (region === undefined) return
    const known = contents.get(region) ?? { entries: 0, bytes: 0 }
    contents.set(region, { entries: known.entries + entries, bytes: known.bytes + bytes })
  }
  for (const { name, samples } of replies.flatMap(({ families }) => families)) {
    for (const { labels, value } of samples) {
      if (name === 'ringcache_region_entries') add(labels['region'], value, 0)
      if (name === 'ringcache_region_bytes') add(labels['region'], 0, value)
    }
  }
  return contents
}
