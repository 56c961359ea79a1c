/**
 * What one stream from a node says about the answers that this client keeps (docs/guide/loading-and-invalidating.md).
 *
 * The node writes each change between its results, in the order of events. So when it has answered a request, the client
 * knows of every change up to the moment in which the node read that request, and so of every change before the request was
 * *sent*. From then on the answers are trusted for `maxStaleness` (R73). A new stream says nothing about the answers of an
 * older one, which live out that time (R74).
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { beginFrame, FrameType, finishFrame } from '../../wire/frames.ts'
import { type NearHits, writeNearHits } from '../../wire/near-hits.ts'
import { KEEPS_NOTHING, readTagList, readTracked, Status, type Tracked } from '../../wire/results.ts'
import { HitCounts } from './hit-counts.ts'
import type { AnswerSource, Fence, NearEntry } from './near-entry.ts'
import type { TaggedEntries } from './tagged-entries.ts'

/** What happened to answers, for `cache.on('invalidation')`. */
export interface NearEvents {
  changed(entry: NearEntry): void
  invalidated(regionId: number, tag: string): void
  forgotten(regionId: number | undefined): void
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
  /** Shared by all streams. */
  readonly tagged: TaggedEntries
  /** From when an answer is trusted whose request was sent at this time. */
  sentMs(atMs: number): number
  /** Stores the new value. @returns false if the entry can't have it */
  replace(entry: NearEntry, replacement: Replacement): boolean
}

const ALL_PARTITIONS = 0xffff_ffff
/** Records in one report. */
const USED_MAX = 1024
/** After so many bytes of changes the node hears that they were read. It gives up clients that leave 64 KiB unread. */
const UNCONFIRMED_BYTES_MAX = 16 * 1024
/** A result begins with its id and status. */
const RESULT_BYTES = 5

export class NearStream implements AnswerSource {
  /** When the newest answered request was sent, in monotonic milliseconds. */
  trustedMs: number = Number.NEGATIVE_INFINITY
  /** When the request was sent to which the results that arrive belong. */
  askedMs: number = Number.NEGATIVE_INFINITY
  /** Whether an answer was read since the last heartbeat. */
  isUsed = false
  readonly hits: HitCounts = new HitCounts()
  readonly #options: NearStreamOptions
  readonly #entries = new Map<number, NearEntry>()
  /** By region, then by partition. */
  readonly #fences = new Map<number, Map<number, Fence>>()
  /** Records rather than entries, which may be dropped before the report. */
  readonly #used: number[] = []
  /** Changes that the node has told, and how many of them it knows to be applied. */
  #told = 0
  #acknowledged = 0
  /** Bytes of the changes since the last acknowledgement. */
  #unconfirmedBytes = 0
  /** Whether the node waits for acknowledgements. */
  #hasLeases = false
  #tracked: Tracked | undefined
  #trackingOf = -1

  constructor(options: NearStreamOptions) {
    this.#options = options
  }

  /** Results of the request that was sent at this time begin to arrive. */
  begin(sentMs: number): void {
    this.askedMs = this.#options.sentMs(sentMs)
  }

  /** The request is answered: the client knows of every change before it was sent. */
  answered(): void {
    this.trustedMs = this.askedMs
  }

  /** The frame that tells the node which changes were applied; undefined if it need not know yet. */
  takeAcknowledgement(): Uint8Array | undefined {
    const isAwaited = this.#hasLeases && this.#told !== this.#acknowledged
    if (!isAwaited && this.#unconfirmedBytes < UNCONFIRMED_BYTES_MAX) return undefined
    this.#acknowledged = this.#told
    this.#unconfirmedBytes = 0
    return acknowledgementFrame(this.#told)
  }

  /** The frame that tells the node not to wait for this client any more; undefined if it never does. */
  get farewell(): Uint8Array | undefined {
    return this.#hasLeases ? acknowledgementFrame(KEEPS_NOTHING) : undefined
  }

  /** Handles what the node wrote between its results. @throws CacheError PROTOCOL_ERROR */
  told(status: number, id: number, r: ByteReader): void {
    const start = r.at
    this.#apply(status, id, r)
    if (status === Status.tracked) return
    this.#told++
    this.#unconfirmedBytes += RESULT_BYTES + r.at - start
  }

  #apply(status: number, id: number, r: ByteReader): void {
    switch (status) {
      case Status.tracked:
        this.#tracked = readTracked(r)
        this.#trackingOf = id
        this.#hasLeases ||= this.#tracked.leaseMs > 0
        return
      case Status.changed:
        this.#changed(id)
        return
      case Status.replaced:
        this.#replaced(id, {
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
        this.#forgotten(id, region === 0 ? undefined : region - 1)
        return
      }
      case Status.invalidated:
        this.#invalidated(id, r.varint(), r.text())
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `a result has the unknown status ${status}`)
    }
  }

  /** What the node said about the answer to this request: undefined if it does not say when that changes. */
  take(requestId: number): Tracked | undefined {
    const tracked = this.#trackingOf === requestId ? this.#tracked : undefined
    this.#tracked = undefined
    this.#trackingOf = -1
    return tracked
  }

  fence(regionId: number, partition: number): Fence {
    const ofRegion = this.#fences.get(regionId) ?? new Map<number, Fence>()
    this.#fences.set(regionId, ofRegion)
    let fence = ofRegion.get(partition)
    if (fence === undefined) {
      fence = { stream: this, regionId, partition, isOpen: true, entries: 0 }
      ofRegion.set(partition, fence)
    }
    return fence
  }

  /** Whether any of its answers are kept. */
  get hasEntries(): boolean {
    return this.#entries.size > 0
  }

  add(entry: NearEntry): void {
    entry.fence.entries++
    entry.next = this.#entries.get(entry.record)
    this.#entries.set(entry.record, entry)
    this.#options.tagged.add(entry)
  }

  /** The entry has left its store. */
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

  /** The entry was read, and is not in the next report yet. If that is full, it may be in the one after it. */
  used(entry: NearEntry): void {
    if (this.#used.length === USED_MAX) return
    entry.isUsed = true
    this.#used.push(entry.record)
  }

  /** The frame that tells the node which entries were read, so that it does not evict them, and which most often. */
  takeReport(hits: NearHits, protocolVersion: number): Uint8Array | undefined {
    const used = this.#used.splice(0)
    if (used.length === 0) return undefined
    const w = new ByteWriter(16 + 4 * used.length)
    beginFrame(w, FrameType.used)
    for (const record of used) {
      for (let entry = this.#entries.get(record); entry !== undefined; entry = entry.next)
        entry.isUsed = false
      w.varint(record)
    }
    writeNearHits(w, hits, protocolVersion)
    return finishFrame(w)
  }

  #changed(record: number): void {
    for (let entry = this.#entries.get(record); entry !== undefined; ) {
      const { next } = entry
      this.#options.events.changed(entry)
      entry.store.drop(entry)
      entry = next
    }
  }

  #replaced(record: number, replacement: Replacement): void {
    for (let entry = this.#entries.get(record); entry !== undefined; ) {
      const { next } = entry
      this.#options.events.changed(entry)
      this.#options.tagged.remove(entry)
      // Two keys may share a record: the other one is read again.
      if (!this.#options.replace(entry, replacement)) entry.store.drop(entry)
      entry = next
    }
  }

  #forgotten(partition: number, regionId: number | undefined): void {
    let entries = 0
    for (const [id, ofRegion] of this.#fences) {
      if (regionId !== undefined && id !== regionId) continue
      const only = ofRegion.get(partition)
      const fences = partition === ALL_PARTITIONS ? [...ofRegion.values()] : only === undefined ? [] : [only]
      for (const fence of fences) {
        fence.isOpen = false
        entries += fence.entries
        ofRegion.delete(fence.partition)
      }
    }
    if (entries > 0) this.#options.events.forgotten(regionId)
  }

  #invalidated(partition: number, regionId: number, tag: string): void {
    const isConcerned = ({ fence }: NearEntry): boolean =>
      fence.partition === partition && fence.regionId === regionId && fence.stream === this
    const dropped = this.#options.tagged.find(tag, isConcerned)
    for (const entry of dropped) entry.store.drop(entry)
    if (dropped.length > 0) this.#options.events.invalidated(regionId, tag)
  }
}

function acknowledgementFrame(changes: number): Uint8Array {
  const w = new ByteWriter(16)
  beginFrame(w, FrameType.noticesAck)
  w.varint(changes)
  return finishFrame(w)
}
