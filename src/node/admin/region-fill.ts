/**
 * Finds regions that evict far below their size limit. Each node enforces its share of the limit, so that happens when
 * the entries are spread unevenly, usually because many keys have the same hash tag.
 */

import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import { type EntryIndex, HASH_END } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { hashTagOf } from '../../kernel/key.ts'
import { escapeControlCharacters, shortened } from '../../kernel/text/one-line.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import type { RegionRecord } from '../../topology/topology.ts'

/** What one node holds of a region that has a size limit, in the partitions of which the node is primary. */
export interface RegionFill {
  readonly regionId: number
  readonly bytes: number
  readonly entries: number
  /** Whether the node has filled its share of the limit, and has evicted entries. */
  readonly isEvicting: boolean
  /** The hash tag of most keys in the node's largest partition, if there is such a tag. */
  readonly hashTag?: string | undefined
}

/** A node counts as having filled its share from this fraction on, because an eviction leaves some room. */
const FULL_SHARE = 0.85
/** A region is reported if it evicts while it holds less than this fraction of its limit. */
const EARLY_SHARE = 0.7
/** A partition is searched for a hash tag if it has this many times the entries of the node's average partition. */
const CROWDED_RATIO = 1.5
/** The number of entries that a search for a hash tag visits. */
const SAMPLED_ENTRIES = 512
const SHOWN_TAG_LENGTH = 80

export function regionFillsOf(plane: DataPlane): RegionFill[] {
  return plane.topology.regions.flatMap(({ regionId }) => {
    const { bytes, entries, budgetBytes, budgetEntries, evicted } = plane.engine.regionStats(regionId)
    const share = filledShare({ bytes, entries }, { sizeBytes: budgetBytes, maxEntries: budgetEntries })
    if (share === 0) return []
    const isEvicting = evicted > 0 && share >= FULL_SHARE
    return {
      regionId,
      bytes,
      entries,
      isEvicting,
      hashTag: isEvicting ? commonHashTag(plane, regionId) : undefined,
    }
  })
}

/** @param fills the reports of all primaries */
export function checkRegionFills(regions: readonly RegionRecord[], fills: readonly RegionFill[]): Finding[] {
  const byRegion = new Map<number, RegionFill[]>()
  for (const fill of fills) byRegion.set(fill.regionId, [...(byRegion.get(fill.regionId) ?? []), fill])
  const early = regions.flatMap((region) => {
    const ofRegion = byRegion.get(region.regionId) ?? []
    const total = (field: 'bytes' | 'entries'): number => ofRegion.reduce((sum, fill) => sum + fill[field], 0)
    const share = filledShare({ bytes: total('bytes'), entries: total('entries') }, region)
    if (share >= EARLY_SHARE || !ofRegion.some(({ isEvicting }) => isEvicting)) return []
    return { name: region.name, share, hashTag: ofRegion.find(({ hashTag }) => hashTag)?.hashTag }
  })
  const first = early.find(({ hashTag }) => hashTag) ?? early[0]
  if (first === undefined) return []
  const { name, share, hashTag } = first
  const symptom = `the region ${name} evicts although it holds only ${Math.round(100 * share)} % of its limit`
  const others = early.length > 1 ? ` (${early.length} regions evict early)` : ''
  const [cause, advice] =
    hashTag === undefined
      ? [
          'its entries are spread unevenly over the nodes',
          'look for a few very large values, or raise the limit',
        ]
      : [
          `many of its keys have the hash tag {${escapeControlCharacters(shortened(hashTag, SHOWN_TAG_LENGTH))}}`,
          'keys with the same text between the first { and the next } share a partition, so hash or encode that text',
        ]
  return findingIfAny('region-evicts-early', early.length, `${symptom}, because ${cause}${others}`, advice)
}

function filledShare(
  { bytes, entries }: Pick<RegionFill, 'bytes' | 'entries'>,
  { sizeBytes, maxEntries }: Pick<RegionRecord, 'sizeBytes' | 'maxEntries'>,
): number {
  return Math.max(sizeBytes && bytes / sizeBytes, maxEntries && entries / maxEntries)
}

function commonHashTag({ engine, replicator }: DataPlane, regionId: number): string | undefined {
  const counts = replicator.primaries.map(({ partition }) => engine.regionEntries(partition, regionId))
  const most = counts.reduce((a, b) => Math.max(a, b), 0)
  const partition = replicator.primaries[counts.indexOf(most)]?.partition
  const average = engine.regionStats(regionId).entries / counts.length
  if (partition === undefined || (counts.length > 1 && most < CROWDED_RATIO * average)) return undefined
  const visited: EntryIndex[] = []
  for (let hash = 0; hash < HASH_END && visited.length < SAMPLED_ENTRIES;)
    hash = engine.collectFrom(partition, hash, visited)
  const sample = visited.filter((entry) => engine.regionId(entry) === regionId)
  const keysByTag = new Map<string, number>()
  const key = new ByteWriter(256)
  for (const entry of sample) {
    key.clear()
    engine.copyKey(entry, key)
    const tag = hashTagOf(Buffer.from(key.toBytes()).toString())
    if (tag !== undefined) keysByTag.set(tag, (keysByTag.get(tag) ?? 0) + 1)
  }
  return [...keysByTag].find(([, keys]) => keys > 1 && 3 * keys > sample.length)?.[0]
}
