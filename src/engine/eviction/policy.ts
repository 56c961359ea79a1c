import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import type { EntryIndex, EntryTable } from '../entry-table.ts'
import type { EntryList } from './entry-list.ts'
import type { InheritedEntries } from './inherited-entries.ts'

/** Returns whether evicting the entry would help, because it belongs to a partition that must shrink. */
export type IsUsefulVictim = (e: EntryIndex) => boolean

/**
 * Decides which entry of a region is evicted next. The policy tracks only the entries for which this node is primary,
 * because followers remove entries only as the replication log dictates. Methods that handle a single entry take
 * bounded time, with one exception: they may search the lists of inherited entries, which are the entries that already
 * existed when this node became primary (inherited-entries.ts).
 */
export interface EvictionPolicy {
  /** The memory that the policy has allocated for its own data structures, if any. */
  readonly heldBytes?: number
  /** Called when an entry is stored. If an existing entry gets a new value, `removed` is called just before. */
  inserted(e: EntryIndex): void
  /**
   * Called when this node becomes primary of a partition that has entries of the region. Those entries are then passed
   * to `inherited` in batches.
   */
  tookOver?(): void
  /**
   * Adds a batch of a partition's existing entries after this node has become its primary. The oldest entry comes
   * first.
   */
  inherited(entries: readonly EntryIndex[]): void
  /** Called when the entry is read. */
  touched(e: EntryIndex): void
  /** Called when the entry is removed, and before it gets a new value. */
  removed(e: EntryIndex): void
  /**
   * Returns the entry to evict next, or NIL. The policy keeps the entry until `removed` is called. The search may
   * reorder other entries.
   * @param helps identifies the entries whose eviction is useful, by default all entries
   */
  victim(helps?: IsUsefulVictim): EntryIndex
  /** All entries, in no particular order. */
  entries(): Iterable<EntryIndex>
}

/** An eviction policy that can exchange entries with another policy when a region switches (changing-policy.ts). */
export interface ReplaceablePolicy extends EvictionPolicy {
  /**
   * Returns whether this policy holds the entry, judging by the entry's queue id. Entries inherited from a previous
   * primary count as held by LRU and FIFO.
   */
  holds(e: EntryIndex): boolean
  /**
   * Returns the least valuable entry, which moves to the new policy next when a region switches policies. Returns NIL
   * if nothing is left to move. Entries inherited from a previous primary do not move, because both policies share
   * them.
   */
  coldest(): EntryIndex
  /** Adds an entry from the former policy. Entries arrive coldest first, so later entries are more valuable. */
  adopted(e: EntryIndex): void
  /** Releases the memory of the policy's own data structures. */
  close(): void
}

/** The current size of a region on this node. During `inserted` and `removed`, the size excludes the affected entry. */
export interface RegionFill {
  readonly entries: number
  readonly bytes: number
  /** The limit on the number of entries, or 0 if there is no limit. */
  readonly budgetEntries: number
  readonly overBudget: boolean
}

/** The state and services that all eviction policies of a region share. */
export interface PolicyParts {
  readonly table: EntryTable
  readonly memory: MemoryAccount
  /** Returns the bytes that an entry counts towards budgets. */
  readonly bytesOf: (e: EntryIndex) => number
  /** Lets the next primary know of a use. Unless `isDue` is set, that is skipped if it knows of a recent one. */
  readonly noteUse: (e: EntryIndex, isDue: boolean) => void
  readonly fill: RegionFill
  /** The list in which the LRU and FIFO policies keep their eviction order. */
  readonly list: EntryList
  readonly inherited: InheritedEntries
}

export const EVICTION_POLICIES = ['lru', 'fifo', 's3-fifo', 'w-tinylfu'] as const
export type EvictionPolicyName = (typeof EVICTION_POLICIES)[number]
