/** An answer that a near cache keeps. */

import type { RegionHandle } from '../calls/target.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { ValueTemplate } from './value-template.ts'

/** The stream on which answers came, as they see it. */
export interface AnswerSource {
  /** Since when its answers are trusted, in monotonic milliseconds. */
  readonly trustedMs: number
  /** Whether an answer was read since the last heartbeat. */
  isUsed: boolean
  readonly hits: { add(entry: NearEntry, weight: number): void }
  used(entry: NearEntry): void
  remove(entry: NearEntry): void
  add(entry: NearEntry): void
}

/**
 * The answers about one partition and region that came on one stream. It closes when the node no longer says what changes
 * there.
 */
export interface Fence {
  readonly stream: AnswerSource
  readonly regionId: number
  readonly partition: number
  isOpen: boolean
  /** Entries that have these answers. */
  entries: number
}

/** Where the entry lies, so that it can be dropped. */
export interface NearStore {
  drop(entry: NearEntry): void
}

export class NearEntry {
  readonly store: NearStore
  /** The handle that read it. Those with another format may not use it. */
  readonly region: RegionHandle
  readonly key: string
  readonly fence: Fence
  /** Names the answer when it changes. */
  readonly record: number
  /** Monotonic time at which the entry is no longer fresh. */
  freshUntilMs: number
  /** For so long it may be used after its node was last heard, in milliseconds. `Infinity`: as the client wants. */
  readonly leaseMs: number
  tags: readonly string[]
  /** Whether the answer is that there is no entry. */
  isAbsent = false
  /** What hits return. Undefined for a miss, and where each hit gets a copy. */
  value: unknown = undefined
  /** Makes the copy that a hit gets. */
  template: ValueTemplate | undefined
  /** The encoded value: until the first hit, and where each hit decodes it. */
  bytes: Uint8Array | undefined
  codec = 0
  /** Whether the value was decoded for a hit. Most entries are never read again, so nothing is prepared for them. */
  isPrepared = false
  /** Known after `getOrSet`. */
  head: EntryHead | undefined
  /** Whether the next report to its node says that it was read. */
  isUsed = false
  /** Another answer with the same record. */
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
}
