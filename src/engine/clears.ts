/**
 * Implements the clear operation, which removes a region's entries with a given key prefix from one partition. If few
 * entries are affected, they are removed immediately. Otherwise they are first hidden from reads, and the primary then
 * finds and removes them, one range of key hashes at a time.
 */

import type { RoleTags } from '../kernel/role-tags.ts'
import type { Catalog } from './catalog.ts'
import type { EntryReader } from './entry-reader.ts'
import type { EntryIndex } from './entry-table.ts'
import type { EntryWriter } from './entry-writer.ts'
import { HASH_END, type KeyIndex } from './key-index.ts'
import { type PendingClear, TagInvalidations } from './tag-invalidations.ts'

const NOTHING = new Uint8Array(0)
const NO_CLEARS: readonly PendingClear[] = []

export class Clears {
  readonly #entries: EntryReader
  readonly #writer: EntryWriter
  readonly #catalog: Catalog
  readonly #index: KeyIndex

  constructor(entries: EntryReader, writer: EntryWriter, catalog: Catalog, index: KeyIndex) {
    this.#entries = entries
    this.#writer = writer
    this.#catalog = catalog
    this.#index = index
  }

  /** Whether a caller with these roles may remove every entry whose key has the prefix. */
  admits(
    partition: number,
    regionId: number,
    prefix: Uint8Array,
    start: number,
    end: number,
    roles: RoleTags,
  ): boolean {
    const entries = this.#entries
    if (roles === undefined || !entries.hasReserved) return true
    return this.#matching(partition, regionId, prefix, start, end).every(
      (e) => entries.admits(e, roles) || entries.isCleared(e),
    )
  }

  /** Immediately removes all entries whose keys have the prefix, and returns their number. */
  removeImmediately(partition: number, regionId: number, prefix: Uint8Array = NOTHING): number {
    const matching = this.#matching(partition, regionId, prefix, 0, prefix.length)
    for (const e of matching) this.#writer.remove(e)
    return matching.length
  }

  /**
   * Starts a clear operation. The affected entries are hidden from reads until `remove` deletes them.
   * @returns the number of hidden entries, or 0 if counting them would need a scan
   */
  begin(partition: number, clear: PendingClear): number {
    const p = this.#catalog.partition(partition)
    this.#catalog.mayBeStale = true
    p.invalidations ??= new TagInvalidations()
    const { clears } = p.invalidations
    const isAll = clear.prefix.length === 0 && clears.every(({ regionId }) => regionId !== clear.regionId)
    clears.push(clear)
    return isAll ? this.#catalog.region(clear.regionId).storedEntries(p.slot) : 0
  }

  /** Returns the partition's unfinished clear operations, oldest first. */
  pending(partition: number): readonly PendingClear[] {
    return this.#catalog.partition(partition).invalidations?.clears ?? NO_CLEARS
  }

  /**
   * Searches for entries that a clear operation must remove. One call examines about `entriesMax` entries, starting at
   * the key hash `hash`.
   * @returns the examined range of hashes. If the range holds nothing to remove, `fromHash` is set to `nextHash`.
   */
  find(
    partition: number,
    clear: PendingClear,
    hash: number,
    entriesMax: number,
  ): { readonly fromHash: number; readonly nextHash: number; readonly work: number } {
    const p = this.#catalog.partition(partition)
    if (!this.#catalog.findRegion(clear.regionId)?.storedEntries(p.slot))
      return { fromHash: HASH_END, nextHash: HASH_END, work: 1 }
    const entries: EntryIndex[] = []
    const { nextHash, work } = this.#index.collectSlice(p.directory, hash, entriesMax, entries)
    return {
      fromHash: entries.some((e) => this.#entries.isClearedBy(e, clear)) ? hash : nextHash,
      nextHash,
      work,
    }
  }

  /**
   * Carries out a clear operation for the key hashes in [fromHash, nextHash). If `nextHash` is HASH_END, this call also
   * marks the oldest pending clear operation as finished.
   * @returns the number of removed entries
   */
  remove(partition: number, clear: PendingClear, fromHash: number, nextHash: number): number {
    const p = this.#catalog.partition(partition)
    const entries: EntryIndex[] = []
    for (let hash = fromHash; hash < nextHash;) hash = this.#index.collectFrom(p.directory, hash, entries)
    const cleared = entries.filter(
      (e) => this.#entries.hash(e) >>> 0 < nextHash && this.#entries.isClearedBy(e, clear),
    )
    for (const e of cleared) this.#writer.remove(e)
    if (nextHash === HASH_END) p.invalidations?.clears.shift()
    return cleared.length
  }

  #matching(
    partition: number,
    regionId: number,
    prefix: Uint8Array,
    start: number,
    end: number,
  ): EntryIndex[] {
    const region = this.#catalog.region(regionId)
    const p = this.#catalog.partition(partition)
    const entries: EntryIndex[] = region.isPinned ? [...region.pinned(p.slot)] : []
    if (!region.isPinned && region.storedEntries(p.slot) > 0) this.#index.collect(p.directory, entries)
    return entries.filter(
      (e) => this.#catalog.regionOf(e) === region && this.#entries.hasPrefix(e, prefix, start, end),
    )
  }
}
