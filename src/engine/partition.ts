import { DIGEST_BUCKETS } from './digest.ts'
import type { Directory } from './key-index.ts'
import { PartitionClock } from './partition-clock.ts'
import type { TagFilter } from './tag-filter.ts'
import type { TagIndex } from './tag-index.ts'
import type { TagInvalidations } from './tag-invalidations.ts'

/** Notified during each change to a partition. It may only store the hash. */
export interface PartitionWatcher {
  /** An entry whose key has this hash was stored, changed or removed. */
  changed(hash: number): void
}

/** This node's replica of one partition: its index, digest and size. */
export class Partition {
  /** The cluster-wide number. */
  readonly number: number
  /** Position in the engine's list; stored with each record. */
  readonly slot: number
  readonly directory: Directory
  readonly digest: Uint32Array = new Uint32Array(DIGEST_BUCKETS * 2)
  readonly clock: PartitionClock = new PartitionClock()
  /** Whether its entries count towards budgets, and belong in eviction lists and timing wheel (index-builder.ts). */
  primary = false
  entries = 0
  bytes = 0
  /** The part of `bytes` in regions with a budget. */
  budgetedBytes = 0
  /** Undefined: none was ever invalidated. */
  invalidations: TagInvalidations | undefined = undefined
  /** At the primary, once an entry has tags. */
  tags: TagIndex | undefined = undefined
  /** At every replica, once an entry has tags. */
  tagFilter: TagFilter | undefined = undefined
  /** Undefined: none. */
  watchers: readonly PartitionWatcher[] | undefined = undefined

  constructor(number: number, slot: number, directory: Directory) {
    this.number = number
    this.slot = slot
    this.directory = directory
  }
}
