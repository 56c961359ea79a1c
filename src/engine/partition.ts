import { DIGEST_BUCKETS } from './digest.ts'
import type { Directory } from './key-index.ts'
import { PartitionClock } from './partition-clock.ts'
import type { TagFilter } from './tag-filter.ts'
import type { TagIndex } from './tag-index.ts'
import type { TagInvalidations } from './tag-invalidations.ts'

/**
 * An observer of changes to a partition. The watcher is called in the middle of a change, so it must do nothing but
 * note the changed key's hash.
 */
export interface PartitionWatcher {
  /** Called when an entry whose key has this hash is stored, changed or removed. */
  changed(hash: number): void
}

/** This node's replica of one partition: its index, digest and size. */
export class Partition {
  /** The number that identifies the partition throughout the cluster. */
  readonly number: number
  /**
   * The partition's index in the engine's array of partitions. Stored entries refer to their partition by this index.
   */
  readonly slot: number
  readonly directory: Directory
  readonly digest: Uint32Array = new Uint32Array(DIGEST_BUCKETS * 2)
  readonly clock: PartitionClock = new PartitionClock()
  /**
   * Whether this node is the primary. If so, the entries count towards budgets, and belong in the eviction lists and
   * the timing wheel (index-builder.ts).
   */
  primary = false
  entries = 0
  bytes = 0
  /** The part of `bytes` that belongs to regions that have a size limit or are never evicted. */
  budgetedBytes = 0
  /** The time of the latest known read, by `clock`, or 0 if none is known. */
  lastReadMs = 0
  /** The partition's tag invalidations, or undefined if no tag was ever invalidated. */
  invalidations: TagInvalidations | undefined = undefined
  /** The index from tags to entries. It exists only on the primary, once an entry has tags. */
  tags: TagIndex | undefined = undefined
  /** The Bloom filter of the partition's tags. It exists on every replica, once an entry has tags. */
  tagFilter: TagFilter | undefined = undefined
  /** The observers of changes to the partition, or undefined if there are no observers. */
  watchers: readonly PartitionWatcher[] | undefined = undefined

  constructor(number: number, slot: number, directory: Directory) {
    this.number = number
    this.slot = slot
    this.directory = directory
  }
}
