/** What the regions of a cluster hold, from the metrics of its nodes. Each entry is counted once, at its primary. */

import type { GetMetricsReply } from '../../wire/admin.ts'

export interface RegionContents {
  readonly entries: number
  /** Keys, values and bookkeeping, as limits count them. */
  readonly bytes: number
}

/** @returns by the name of the region; one without entries may be missing */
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
