/**
 * A node tracks the keys that a client holds in its near cache, and sends a notice when one changes. This class applies
 * the notices of one stream to the entries read over that stream (docs/guide/loading-and-invalidating.md). A notice
 * identifies a key by its `record`, a number that the node assigns.
 *
 * The node writes notices between its results, in the order of events. So once a request is answered, the client knows
 * of every change made before that request was *sent*. Entries are trusted for `maxStaleness` from that moment (R73). A
 * new stream does not report on the entries of an older stream, so those expire after that time (R74).
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { beginFrame, FrameType, finishFrame } from '../../wire/frames.ts'
import { type NearHits, writeNearHits } from '../../wire/near-hits.ts'
import { readTagList, readTracked, Status, TRACKS_NOTHING, type Tracked } from '../../wire/results.ts'
import { HitCounts } from './hit-counts.ts'
import type { EntryStream, Fence, NearEntry } from './near-entry.ts'
import type { TaggedEntries } from './tagged-entries.ts'

/** Reports what happened to entries, for `cache.on('invalidation')`. */
export interface NearEvents {
  onKeyChanged(entry: NearEntry): void
  onTagInvalidated(regionId: number, tag: string): void
  onTrackingEnded(regionId: number | undefined): void
}

/** A new value of an entry. */
export interface Replacement {
  readonly regionId: number
  readonly key: string
  readonly freshMs: number
  readonly tags: readonly string[]
  readonly codec: number
  readonly value: Uint8Array
}

export interface NearStreamOptions {
  readonly events: NearEvents
  /** The index of entries by tag, which all streams share. */
  readonly tagged: TaggedEntries
  /** Returns `atMs`, the send time of a request. Only tests that break R73 return a later time. */
  sentMs(atMs: number): number
  /** Stores the new value. @returns false if the value belongs to another key or cannot be cached */
  replace(entry: NearEntry, replacement: Replacement): boolean
}

const ALL_PARTITIONS = 0xffff_ffff
/** The most records in one usage report. */
const REPORT_RECORDS_MAX = 1024
/** Notices are acknowledged after this many bytes, because a node stops tracking for a client that is 64 KiB behind. */
const UNACKNOWLEDGED_BYTES_MAX = 16 * 1024
/** The size of the id and status with which each notice begins. */
const NOTICE_HEADER_BYTES = 5

export class NearStream implements EntryStream {
  /** When the newest answered request was sent, in monotonic milliseconds. */
  trustedMs: number = Number.NEGATIVE_INFINITY
  /** The send time of the request whose results are being read now. */
  requestSentMs: number = Number.NEGATIVE_INFINITY
  /** Whether any entry of this stream was hit since the last heartbeat. */
  isUsed = false
  readonly hits: HitCounts = new HitCounts()
  readonly #options: NearStreamOptions
  readonly #entries = new Map<number, NearEntry>()
  /** The open fences by region id and partition. A fence is a validity flag that all entries of a partition share. */
  readonly #fences = new Map<number, Map<number, Fence>>()
  /** The records for the next usage report. Holding the entries instead would keep dropped values in memory. */
  readonly #hitRecords: number[] = []
  /** How many notices have arrived, and how many of them this client has acknowledged. */
  #noticeCount = 0
  #acknowledgedCount = 0
  /** Bytes of the changes since the last acknowledgement. */
  #unacknowledgedBytes = 0
  /** Whether the node has granted a lease. Writes in coherent regions then wait for this client's acknowledgements. */
  #hasLeases = false
  #trackingDetails: Tracked | undefined
  #trackedRequestId = -1

  constructor(options: NearStreamOptions) {
    this.#options = options
  }

  /** Called before the results of a request are read, with the time at which that request was sent. */
  beginResults(sentMs: number): void {
    this.requestSentMs = this.#options.sentMs(sentMs)
  }

  /** Records that the request was answered. Every change made before the request was sent has now been reported. */
  onAnswer(): void {
    this.trustedMs = this.requestSentMs
  }

  /** The frame that tells the node which changes were applied; undefined if it need not know yet. */
  takeAcknowledgement(): Uint8Array | undefined {
    const mayWritersWait = this.#hasLeases && this.#noticeCount !== this.#acknowledgedCount
    if (!mayWritersWait && this.#unacknowledgedBytes < UNACKNOWLEDGED_BYTES_MAX) return undefined
    this.#acknowledgedCount = this.#noticeCount
    this.#unacknowledgedBytes = 0
    return acknowledgementFrame(this.#noticeCount)
  }

  /** The frame that tells the node to stop waiting for this client, or undefined if there is no lease to release. */
  get leaseReleaseFrame(): Uint8Array | undefined {
    return this.#hasLeases ? acknowledgementFrame(TRACKS_NOTHING) : undefined
  }

  /** Handles a notice that the node wrote between its results. @throws CacheError PROTOCOL_ERROR */
  applyNotice(status: number, id: number, r: ByteReader): void {
    const start = r.at
    this.#apply(status, id, r)
    if (status === Status.tracked) return
    this.#noticeCount++
    this.#unacknowledgedBytes += NOTICE_HEADER_BYTES + r.at - start
  }

  #apply(status: number, id: number, r: ByteReader): void {
    switch (status) {
      case Status.tracked:
        this.#trackingDetails = readTracked(r)
        this.#trackedRequestId = id
        this.#hasLeases ||= this.#trackingDetails.leaseMs > 0
        return
      case Status.changed:
        this.#onKeyChanged(id)
        return
      case Status.replaced:
        this.#onValueReplaced(id, {
          regionId: r.varint(),
          key: r.text(),
          freshMs: r.varint(),
          tags: readTagList(r),
          codec: r.uint8(),
          value: r.blob(),
        })
        return
      case Status.forgotten: {
        const region = r.varint()
        this.#onTrackingEnded(id, region === 0 ? undefined : region - 1)
        return
      }
      case Status.invalidated:
        this.#onTagInvalidated(id, r.varint(), r.text())
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `a result has the unknown status ${status}`)
    }
  }

  /** Returns the tracking details that preceded this request's result, or undefined if the key is not tracked. */
  takeTracking(requestId: number): Tracked | undefined {
    const tracked = this.#trackedRequestId === requestId ? this.#trackingDetails : undefined
    this.#trackingDetails = undefined
    this.#trackedRequestId = -1
    return tracked
  }

  fence(regionId: number, partition: number): Fence {
    const regionFences = this.#fences.get(regionId) ?? new Map<number, Fence>()
    this.#fences.set(regionId, regionFences)
    let fence = regionFences.get(partition)
    if (fence === undefined) {
      fence = { stream: this, regionId, partition, isOpen: true, entries: 0 }
      regionFences.set(partition, fence)
    }
    return fence
  }

  /** Whether a near cache holds any entry from this stream. */
  get hasEntries(): boolean {
    return this.#entries.size > 0
  }

  add(entry: NearEntry): void {
    entry.fence.entries++
    entry.next = this.#entries.get(entry.record)
    this.#entries.set(entry.record, entry)
    this.#options.tagged.add(entry)
  }

  /** Unregisters an entry that has left its near cache. */
  remove(entry: NearEntry): void {
    entry.fence.entries--
    const first = this.#entries.get(entry.record)
    if (first === entry) {
      if (entry.next === undefined) this.#entries.delete(entry.record)
      else this.#entries.set(entry.record, entry.next)
    } else {
      for (let other = first; other !== undefined; other = other.next)
        if (other.next === entry) other.next = entry.next
    }
    this.#options.tagged.remove(entry)
  }

  /** Adds an entry that was hit to the next usage report. If the report is full, a later hit tries again. */
  used(entry: NearEntry): void {
    if (this.#hitRecords.length === REPORT_RECORDS_MAX) return
    entry.isUsed = true
    this.#hitRecords.push(entry.record)
  }

  /** Builds the usage report: the entries that were hit, so that the node does not evict them, and the hottest keys. */
  takeReport(hits: NearHits): Uint8Array | undefined {
    const used = this.#hitRecords.splice(0)
    if (used.length === 0) return undefined
    const w = new ByteWriter(16 + 4 * used.length)
    beginFrame(w, FrameType.used)
    for (const record of used) {
      for (let entry = this.#entries.get(record); entry !== undefined; entry = entry.next)
        entry.isUsed = false
      w.varint(record)
    }
    writeNearHits(w, hits)
    return finishFrame(w)
  }

  #onKeyChanged(record: number): void {
    for (let entry = this.#entries.get(record); entry !== undefined;) {
      const { next } = entry
      this.#options.events.onKeyChanged(entry)
      entry.store.drop(entry)
      entry = next
    }
  }

  #onValueReplaced(record: number, replacement: Replacement): void {
    for (let entry = this.#entries.get(record); entry !== undefined;) {
      const { next } = entry
      this.#options.events.onKeyChanged(entry)
      this.#options.tagged.remove(entry)
      // Two keys may share a record number. If the new value is for the other key, this entry is dropped.
      if (!this.#options.replace(entry, replacement)) entry.store.drop(entry)
      entry = next
    }
  }

  #onTrackingEnded(partition: number, regionId: number | undefined): void {
    let entryCount = 0
    for (const [id, ofRegion] of this.#fences) {
      if (regionId !== undefined && id !== regionId) continue
      const partitionFence = ofRegion.get(partition)
      const fences =
        partition === ALL_PARTITIONS
          ? [...ofRegion.values()]
          : partitionFence === undefined
            ? []
            : [partitionFence]
      for (const fence of fences) {
        fence.isOpen = false
        entryCount += fence.entries
        ofRegion.delete(fence.partition)
      }
    }
    if (entryCount > 0) this.#options.events.onTrackingEnded(regionId)
  }

  #onTagInvalidated(partition: number, regionId: number, tag: string): void {
    const isInPartition = ({ fence }: NearEntry): boolean =>
      fence.partition === partition && fence.regionId === regionId && fence.stream === this
    const dropped = this.#options.tagged.find(tag, isInPartition)
    for (const entry of dropped) entry.store.drop(entry)
    if (dropped.length > 0) this.#options.events.onTagInvalidated(regionId, tag)
  }
}

function acknowledgementFrame(noticeCount: number): Uint8Array {
  const w = new ByteWriter(16)
  beginFrame(w, FrameType.noticesAck)
  w.varint(noticeCount)
  return finishFrame(w)
}
