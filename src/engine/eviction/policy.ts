import type { EntryIndex } from '../entry-table.ts'

/**
 * Decides which entry of a region is evicted next. It covers the entries of which this node is primary; those of
 * followers are removed only through the log. Calls for one entry take constant time, or
 * that of a search among the partitions while there are inherited entries.
 */
export interface EvictionPolicy {
  /** The entry was stored: a new one, or a new value of one that was `removed` just before. */
  inserted(e: EntryIndex): void
  /** This node became primary of a partition with these entries. They are in the order of their writes. */
  inherited(entries: readonly EntryIndex[]): void
  /** The entry was read. */
  touched(e: EntryIndex): void
  /** The entry is removed, or gets a new value. */
  removed(e: EntryIndex): void
  /**
   * The entry to evict next, or NIL. It stays until `removed`.
   * @param helps whether an entry's partition is one of those that have to shrink. Default: all are.
   */
  victim(helps?: (e: EntryIndex) => boolean): EntryIndex
  /** All entries, in no particular order. */
  entries(): Iterable<EntryIndex>
}

export const EVICTION_POLICIES = ['lru', 'fifo'] as const
export type EvictionPolicyName = (typeof EVICTION_POLICIES)[number]
