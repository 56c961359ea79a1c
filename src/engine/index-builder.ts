/**
 * Links the entries of a partition after this node has become its primary, and unlinks them after it no longer is. A change
 * of the role takes no time that depends on the entries: a walk through the hashes follows it, in slices.
 *
 * Until the walk has passed an entry:
 * - The entry counts towards its region's budget if, and only if, this node is primary.
 * - At a primary it may be missing from the eviction order, the timing wheel and the tag index. A read checks its expiry
 *   and its tags anyway, and a write links it.
 * - At a follower it may still be in the eviction order and the wheel. Neither hands it out.
 *
 * A role that changes again starts the walk again. An entry shows whether it is linked, so none is linked twice.
 */

import type { Catalog } from './catalog.ts'
import type { EntryReader } from './entry-reader.ts'
import { type EntryIndex, type EntryTable, NIL, UNLINKED } from './entry-table.ts'
import type { EntryTags } from './entry-tags.ts'
import type { Helps } from './eviction/policy.ts'
import { HASH_END, type KeyIndex } from './key-index.ts'
import type { Partition } from './partition.ts'
import type { Region } from './region.ts'
import type { TimingWheel } from './timing-wheel.ts'

export interface IndexBuilderParts {
  readonly table: EntryTable
  readonly index: KeyIndex
  readonly wheel: TimingWheel
  readonly tags: EntryTags
  readonly catalog: Catalog
  readonly reader: EntryReader
}

/** Entries that one slice visits, and those of one more page of the index. */
export const LINKED_PER_SLICE: number = 2048
/** Entries of partitions that this node no longer leads, which one search for a victim passes. */
const PASSED_PER_VICTIM = 256

export class IndexBuilder {
  readonly #parts: IndexBuilderParts
  /** The hash at which the walk of each partition goes on, in the order of the changes. */
  readonly #walks = new Map<Partition, number>()
  /** Those that somebody waits for. */
  readonly #urgent = new Set<Partition>()
  /** Whether a search for a victim has done a slice since the last call of `proceed`. */
  #hasVictimLinked = false

  constructor(parts: IndexBuilderParts) {
    this.#parts = parts
  }

  get isIdle(): boolean {
    return this.#walks.size === 0
  }

  isWalking(p: Partition): boolean {
    return this.#walks.has(p)
  }

  /** The role of the partition has changed. */
  begin(p: Partition): void {
    if (p.entries > 0) this.#walks.set(p, 0)
    else this.end(p)
  }

  end(p: Partition): void {
    this.#walks.delete(p)
    this.#urgent.delete(p)
  }

  /** Its walk comes before the others. */
  prioritize(p: Partition): void {
    if (this.#walks.has(p)) this.#urgent.add(p)
  }

  /** Does the slice of one turn. @returns whether there is more to do */
  proceed(): boolean {
    this.#hasVictimLinked = false
    this.slice()
    return !this.isIdle
  }

  /** Does one slice. @param isWanted default: all partitions are */
  slice(isWanted?: (p: Partition) => boolean): void {
    let left = LINKED_PER_SLICE
    for (const partitions of [this.#urgent, this.#walks.keys()]) {
      for (const p of partitions) {
        if (isWanted?.(p) !== false) left -= this.#walk(p, left)
        if (left <= 0) return
      }
    }
  }

  /** The entry that the region's policy evicts now, of a partition of which this node is primary; or NIL. */
  victim(region: Region, helps: Helps | undefined): EntryIndex {
    if (!this.isIdle && !region.hasInherited && !this.#hasVictimLinked) {
      // Otherwise the newest entries might be the only ones to choose from.
      this.#hasVictimLinked = true
      this.slice((p) => p.primary && region.storedEntries(p.slot) > 0)
    }
    for (let passed = 0; passed < PASSED_PER_VICTIM; passed++) {
      const e = region.victim(helps)
      if (e === NIL) break
      if (this.isIdle || this.#parts.catalog.partitionOf(e).primary) return e
      this.unlink(region, e)
    }
    return NIL
  }

  /** Takes the entry out of the eviction order and the wheel, as far as it is there. */
  unlink(region: Region, e: EntryIndex): void {
    const { table, wheel } = this.#parts
    wheel.cancel(e)
    if (region.isPinned || table.next(e) === UNLINKED) return
    region.unlink(e)
    table.setNext(e, UNLINKED)
  }

  /** @returns the work that it took */
  #walk(p: Partition, entriesMax: number): number {
    const entries: EntryIndex[] = []
    const { nextHash, work } = this.#parts.index.collectSlice(
      p.directory,
      this.#walks.get(p) ?? HASH_END,
      entriesMax,
      entries,
    )
    if (p.primary) this.#link(p, entries)
    else for (const e of entries) this.#forget(e)
    if (nextHash < HASH_END) this.#walks.set(p, nextHash)
    else this.end(p)
    return work
  }

  #forget(e: EntryIndex): void {
    const region = this.#parts.catalog.regionOf(e)
    this.unlink(region, e)
    // Its queue says nothing at a later primary.
    if (!region.isPinned) this.#parts.table.setPrevious(e, NIL)
  }

  /** In the order of their versions, since recency is not replicated (eviction/inherited-entries.ts). */
  #link(p: Partition, entries: readonly EntryIndex[]): void {
    const { table, wheel, tags, catalog } = this.#parts
    const byRegion = new Map<Region, EntryIndex[]>()
    for (const e of this.#inWriteOrder(entries)) {
      // It may be scheduled by the partition's clock of an earlier term.
      wheel.cancel(e)
      if (table.expiresAtMs(e) !== 0) wheel.schedule(e)
      tags.index(p, e)
      const region = catalog.regionOf(e)
      if (region.isPinned || table.next(e) !== UNLINKED) continue
      if (byRegion.get(region)?.push(e) === undefined) byRegion.set(region, [e])
    }
    for (const [region, inherited] of byRegion) region.policy.inherited(inherited)
  }

  #inWriteOrder(entries: readonly EntryIndex[]): Uint32Array {
    const { table, reader } = this.#parts
    const epochs = new Float64Array(entries.length)
    const sequences = new Float64Array(entries.length)
    const order = new Uint32Array(entries.length)
    for (let i = 0; i < entries.length; i++) {
      epochs[i] = reader.versionEpoch(entries[i] as number)
      sequences[i] = reader.versionSequence(entries[i] as number)
      order[i] = i
    }
    // The entries of a batch share a version. The hash gives them the same order on each node.
    order.sort(
      (a, b) =>
        (epochs[a] as number) - (epochs[b] as number) ||
        (sequences[a] as number) - (sequences[b] as number) ||
        table.hash(entries[a] as number) - table.hash(entries[b] as number),
    )
    return order.map((i) => entries[i] as number)
  }
}
