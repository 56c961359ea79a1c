/** An entry of a near cache: a node's answer about one key, which is a value or the fact that there is none. */

import type { RegionHandle } from '../calls/target.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { ValueTemplate } from './value-template.ts'

/** What entries need of the stream on which they arrived. near-stream.ts implements it. */
export interface EntryStream {
  /** The monotonic time up to which all changes are known. The staleness of entries is measured from it. */
  readonly trustedMs: number
  /** Whether any entry of the stream was hit since the last heartbeat. */
  isUsed: boolean
  readonly hits: { add(entry: NearEntry, weight: number): void }
  /** Adds an entry that was hit to the next usage report, which stops the node from evicting it as unused. */
  used(entry: NearEntry): void
  remove(entry: NearEntry): void
  add(entry: NearEntry): void
}

/**
 * A validity flag that is shared by all entries of one stream, region and partition. It closes when the node stops
 * tracking that partition, which invalidates those entries without visiting them.
 */
export interface Fence {
  readonly stream: EntryStream
  readonly regionId: number
  readonly partition: number
  isOpen: boolean
  /** The number of entries that refer to this fence. */
  entries: number
}

/** The near cache that holds an entry, and can drop it. */
export interface NearStore {
  drop(entry: NearEntry): void
}

export class NearEntry {
  readonly store: NearStore
  /** The handle that read the entry. Handles with another schema, serializer or version must not use the entry. */
  readonly region: RegionHandle
  readonly key: string
  readonly fence: Fence
  /** The number under which the node tracks the key. Change notices carry it instead of the key. */
  readonly record: number
  /** Monotonic time at which the entry is no longer fresh. */
  freshUntilMs: number
  /**
   * How long after its stream's `trustedMs` the entry may be used. It is finite only in coherent regions, where a write
   * waits until each client has acknowledged the change or its lease has expired.
   */
  readonly leaseMs: number
  tags: readonly string[]
  /** Whether the answer is that there is no entry. */
  isAbsent = false
  /** The value that all hits share. Undefined if the key is absent, or if each hit gets a copy. */
  value: unknown = undefined
  /** Makes the copy that a hit gets. */
  template: ValueTemplate | undefined
  /** The encoded value. The first hit replaces it with `value` or `template`, unless each hit has to decode it. */
  bytes: Uint8Array | undefined
  codec = 0
  /** Whether a hit has tried to set `value` or `template`. That is done lazily, because most entries are never hit. */
  isPrepared = false
  /** The entry's metadata, which is known only if `getOrSet` read the entry. */
  head: EntryHead | undefined
  /** Whether the entry is already listed in the next report that tells its node which entries were hit. */
  isUsed = false
  /** The next entry in the linked list of entries that have the same `record`. */
  next: NearEntry | undefined

  constructor(
    store: NearStore,
    region: RegionHandle,
    key: string,
    fence: Fence,
    record: number,
    freshUntilMs: number,
    leaseMs: number,
    tags: readonly string[],
  ) {
    this.store = store
    this.region = region
    this.key = key
    this.fence = fence
    this.record = record
    this.freshUntilMs = freshUntilMs
    this.leaseMs = leaseMs
    this.tags = tags
  }

  /** Whether the answer is an entry whose value is `undefined`. */
  get holdsUndefined(): boolean {
    return (
      !this.isAbsent && this.value === undefined && this.template === undefined && this.bytes === undefined
    )
  }
}
