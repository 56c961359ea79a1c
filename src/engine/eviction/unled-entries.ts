/**
 * Evicts from partitions that have no primary yet, such as those that a starting node has loaded. No policy tracks their
 * entries, so this file approximates one: it takes the least recently used entries of the largest region, and turns to
 * the regions with a budget only when the others are empty.
 */

import type { Catalog } from '../catalog.ts'
import type { EntryReader } from '../entry-reader.ts'
import type { EntryIndex } from '../entry-table.ts'
import { RemovalReason } from '../entry-writer.ts'
import { HASH_END } from '../key-index.ts'
import type { Partition } from '../partition.ts'
import type { UseTimes } from './use-times.ts'

/** The cut-off for the time of last use is estimated from about this many entries. */
const SAMPLE_ENTRIES = 4096
/** A round takes at least this share of the largest region, so that regions of equal size need few rounds. */
const ROUND_SHARE_MIN = 1 / 8

interface Engine extends EntryReader {
  readonly uses: UseTimes
  clock(partition: number): Partition['clock']
  hasPartition(partition: number): boolean
  collectFrom(partition: number, hash: number, entries: EntryIndex[], endHash: number): number
  remove(e: EntryIndex, reason: RemovalReason): void
}

interface RegionSize {
  readonly id: number
  readonly isBudgeted: boolean
  readonly entries: number
  readonly bytes: number
}

/** Evicts at least `bytes` bytes, unless nothing evictable is left. The generator yields after each small step. */
export function* evictUnled(
  engine: Engine,
  catalog: Catalog,
  partitions: readonly number[],
  bytes: number,
  nowMs: number,
  onEvicted: () => void,
): Generator<void> {
  const ageOf = (e: EntryIndex): number =>
    engine.clock(engine.partition(e)).nowMs(nowMs) - engine.uses.lastMs(e)
  for (let leftBytes = bytes; leftBytes > 0;) {
    const [region, next] = evictableRegions(catalog, partitions)
    if (region === undefined) break
    const leadBytes = region.bytes - (next?.isBudgeted === region.isBudgeted ? next.bytes : 0)
    let roundBytes = Math.min(leftBytes, Math.max(leadBytes, region.bytes * ROUND_SHARE_MIN))
    const ages: number[] = []
    const sampleEnd = Math.ceil(HASH_END * Math.min(1, SAMPLE_ENTRIES / region.entries))
    yield* visit(engine, partitions, region.id, sampleEnd, (e) => ages.push(ageOf(e)))
    const ageMin = ages.sort((a, b) => b - a)[Math.floor((ages.length * roundBytes) / region.bytes)]
    yield* visit(engine, partitions, region.id, HASH_END, (e) => {
      // Entries beyond the cut-off go even after the round has its bytes. Otherwise the oldest entries of the last
      // partition could be spared.
      const excessMs = ageMin === undefined ? 0 : ageOf(e) - ageMin
      if (excessMs < 0 || (excessMs === 0 && roundBytes <= 0)) return
      const entryBytes = engine.entryBytes(e)
      roundBytes -= entryBytes
      leftBytes -= entryBytes
      onEvicted()
      engine.remove(e, RemovalReason.evicted)
    })
  }
}

/** Returns the regions in the order in which they give up entries. */
function evictableRegions(catalog: Catalog, partitions: readonly number[]): RegionSize[] {
  const slots = partitions.flatMap((partition) => catalog.findPartition(partition)?.slot ?? [])
  return [...catalog.regions]
    .filter(({ isPinned }) => !isPinned)
    .map((region) => ({
      id: region.id,
      isBudgeted: region.isBudgeted,
      entries: slots.reduce((sum, slot) => sum + region.storedEntries(slot), 0),
      bytes: slots.reduce((sum, slot) => sum + region.storedBytes(slot), 0),
    }))
    .filter(({ entries }) => entries > 0)
    .sort((a, b) => Number(a.isBudgeted) - Number(b.isBudgeted) || b.bytes - a.bytes)
}

/** Visits the region's entries whose hashes are below `endHash`. The visitor may remove the entry that it is given. */
function* visit(
  engine: Engine,
  partitions: readonly number[],
  regionId: number,
  endHash: number,
  visitor: (e: EntryIndex) => void,
): Generator<void> {
  for (const partition of partitions)
    for (let hash = 0; hash < endHash && engine.hasPartition(partition);) {
      const entries: EntryIndex[] = []
      hash = engine.collectFrom(partition, hash, entries, endHash)
      for (const e of entries) if (engine.regionId(e) === regionId) visitor(e)
      yield
    }
}
