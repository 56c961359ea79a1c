import type { MemoryAccount } from '../../kernel/memory-account.ts'
import type { EntryIndex, EntryTable } from '../entry-table.ts'
import type { EntryList } from './entry-list.ts'
import type { InheritedEntries } from './inherited-entries.ts'

/** Whether an entry's partition is one of those that have to shrink. */
export type Helps = (e: EntryIndex) => boolean

/**
 * Decides which entry of a region is evicted next. It covers the entries of which this node is primary; those of
 * followers are removed only through the log. Calls for one entry take bounded time, or
 * that of a search among the lists of inherited-entries.ts.
 */
export interface EvictionPolicy {
  /** The memory that it has besides the entries, if any. */
  readonly heldBytes?: number
  /** The entry was stored: a new one, or a new value of one that was `removed` just before. */
  inserted(e: EntryIndex): void
  /** This node became primary of a partition with entries of the region. `inherited` follows. */
  tookOver?(): void
  /** Some entries of such a partition, in the order of their writes. */
  inherited(entries: readonly EntryIndex[]): void
  /** The entry was read. */
  touched(e: EntryIndex): void
  /** The entry is removed, or gets a new value. */
  removed(e: EntryIndex): void
  /**
   * The entry to evict now, or NIL. It stays until `removed`. The search may reorder other entries.
   * @param helps default: all entries do
   */
  victim(helps?: Helps): EntryIndex
  /** All entries, in no particular order. */
  entries(): Iterable<EntryIndex>
}

/** A policy that can take over from another one, and hand over to one (changing-policy.ts). */
export interface ReplaceablePolicy extends EvictionPolicy {
  /** Whether the entry is marked as one of this policy. Inherited entries have the mark of LRU and FIFO. */
  holds(e: EntryIndex): boolean
  /** The entry to hand over next; NIL if only inherited ones are left. */
  coldest(): EntryIndex
  /** The entry was handed over. Those that follow it are more valuable. */
  adopted(e: EntryIndex): void
  /** Releases the memory that it has besides the entries. */
  close(): void
}

/** What a region holds on this node. During `inserted` and `removed`, that is without the entry itself. */
export interface RegionFill {
  readonly entries: number
  readonly bytes: number
  /** 0: none. */
  readonly budgetEntries: number
  readonly overBudget: boolean
}

/** What all policies of a region share. */
export interface PolicyParts {
  readonly table: EntryTable
  readonly memory: MemoryAccount
  /** What an entry counts towards budgets. */
  readonly bytesOf: (e: EntryIndex) => number
  readonly fill: RegionFill
  /** The order of LRU and FIFO. */
  readonly list: EntryList
  readonly inherited: InheritedEntries
}

export const EVICTION_POLICIES = ['lru', 'fifo', 's3-fifo', 'w-tinylfu'] as const
export type EvictionPolicyName = (typeof EVICTION_POLICIES)[number]
