/**
 * Notifies one client of changes to the keys that it holds in its near cache. The tracker identifies each tracked key
 * by a record number. In a coherent region the client holds a lease, and a write waits until the client has
 * acknowledged its change or the lease has ended.
 *
 * Changes are written between the results of the client's stream, in the event-loop turn in which they happen. So they
 * arrive after the answers that they concern, and before every later one (R71).
 *
 * A client that sends nothing while UNREAD_BYTES_MAX of changes are written to it is ordered to empty its near cache,
 * and the feed ends.
 */

import type { Engine, EntryIndex } from '../engine/engine.ts'
import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { writeEntryValue } from '../replication/primary/entry-result.ts'
import type { NearCacheTracker, TrackingClient } from '../replication/state/clients/near-cache-tracker.ts'
import {
  NEAR_LEASE_MS,
  type UnacknowledgedChanges,
} from '../replication/state/clients/unacknowledged-changes.ts'
import type { HitCurves } from '../replication/state/curves/hit-curves.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { May } from '../security/access.ts'
import { HITS_FOLLOW } from '../wire/near-hits.ts'
import { Status, TRACKS_NOTHING, writeResult, writeTracked } from '../wire/results.ts'
import type { CallerAccess } from './caller-access.ts'

export interface NearFeedPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly engine: Engine
  readonly tracker: NearCacheTracker
  readonly curves?: HitCurves
  readonly unacknowledged: UnacknowledgedChanges
  /** The client's permissions, or undefined if it may see everything. */
  readonly access?: Pick<CallerAccess, 'roles' | 'keys'>
  /** Where the results of the stream are written. */
  readonly results: ByteWriter
  /** Sends what was written, at the latest in the next turn. */
  flushSoon(): void
}

const UNREAD_BYTES_MAX = 64 * 1024
/** The largest new value that is sent along with a change. For a larger value, the client only drops the key. */
const REPLACED_BYTES_MAX = 1024
/** The most records that are read from one report of used keys. */
const USED_MAX = 1024
/** If a write had to wait for a client's lease to end, the client may not cache coherent keys for this long. */
const LATE_MS = 10_000
/** Stands for every partition. */
const ALL_PARTITIONS = 0xffff_ffff

export class NearFeed implements TrackingClient {
  takesValues = false
  /** The number of changes that were written to the stream. */
  noticeCount: number
  readonly #ports: NearFeedPorts
  /** Changes that happen while a result is being written. */
  readonly #held = new ByteWriter(64)
  #isHeld = false
  #unreadBytes = 0
  #begunAt = 0
  #tracksTaggedKeys = false
  /** The number of changes that the client has acknowledged. */
  #acknowledged = 0
  #leaseUntilMs = Number.NEGATIVE_INFINITY
  /** The coherent regions of which the client has cached keys. */
  readonly #leasedRegions = new Set<number>()
  /** Whether the feed has ended, because the stream has closed or the client has to empty its near cache. */
  #isOver = false
  /** Until this time the client may not cache keys of coherent regions (see LATE_MS). */
  #lateUntilMs = Number.NEGATIVE_INFINITY

  /** The previous feed of the same stream, until the client has acknowledged all its changes. */
  #former: NearFeed | undefined

  constructor(ports: NearFeedPorts, former?: NearFeed) {
    this.#ports = ports
    this.#former = former
    this.noticeCount = former?.noticeCount ?? 0
    // The client counts its lease from earlier responses of the stream too, so assume that a lease is running.
    this.renewLease()
  }

  /**
   * Tracks the key whose answer is about to be written, and permits the client to cache that answer.
   * @param entry NO_ENTRY if the key is absent
   * @param freshMs how long the entry stays fresh, or 0 if it does not expire
   * @param coherentRegion the id of the region, if it is coherent
   */
  track(
    replica: Replica,
    hash: number,
    requestId: number,
    entry: EntryIndex,
    freshMs: number,
    coherentRegion: number | undefined,
  ): void {
    const { clock, engine, tracker, results } = this.#ports
    const isCoherent = coherentRegion !== undefined
    if (this.#isOver || (isCoherent && clock.monotonicMs() < this.#lateUntilMs)) return
    const record = tracker.track(replica.partition, hash, this, entry >= 0, isCoherent)
    if (record === 0) return
    if (isCoherent) this.#leasedRegions.add(coherentRegion)
    writeResult(results, requestId, Status.tracked)
    writeTracked(results, replica.partition, record, freshMs, isCoherent ? NEAR_LEASE_MS : 0)
    this.#writeTags(results, engine, entry)
  }

  /** A result is about to be written: changes wait until it is complete. */
  hold(): void {
    this.#isHeld = true
  }

  release(): void {
    if (!this.#ports.tracker.notifiesInOrder) return
    this.#isHeld = false
    const held = this.#held
    if (held.length === 0) return
    this.#ports.results.raw(held.bytes, 0, held.length)
    held.clear()
  }

  /** Called for each frame from the client, which is taken as a sign that it still reads its stream. */
  frameReceived(): void {
    this.#unreadBytes = 0
  }

  /**
   * Handles a report of the keys that the client read from its near cache. Their entries count as used, so that they
   * are not evicted.
   * @returns whether counts of hits follow
   */
  used(records: ByteReader): boolean {
    const { engine, tracker, curves } = this.#ports
    const entries: EntryIndex[] = []
    for (let left = USED_MAX; records.remaining > 0; left--) {
      const record = records.varint()
      if (record === HITS_FOLLOW) return true
      if (left === 0) break
      const found = tracker.find(record, this)
      if (found === undefined || !engine.isPrimary(found.partition)) continue
      entries.length = 0
      engine.collectFrom(found.partition, found.hash >>> 0, entries)
      for (const entry of entries) {
        if (engine.hash(entry) >>> 0 !== found.hash >>> 0) continue
        engine.touch(entry)
        curves?.touched(entry)
      }
    }
    return false
  }

  /** Called before a response is sent, because the response renews the lease of the client's near cache. */
  renewLease(): void {
    this.#leaseUntilMs = this.#ports.clock.monotonicMs() + NEAR_LEASE_MS
  }

  get leaseUntilMs(): number {
    // A client that has acknowledged the end of the feed caches nothing, so its lease no longer matters.
    return this.#isOver && this.#acknowledged >= this.noticeCount
      ? Number.NEGATIVE_INFINITY
      : this.#leaseUntilMs
  }

  hasLease(regionId: number | undefined): boolean {
    return regionId === undefined ? this.#leasedRegions.size > 0 : this.#leasedRegions.has(regionId)
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /** Notes that the client has applied the first `item` changes. KEEPS_NOTHING means that it has emptied its cache. */
  acknowledged(item: number): void {
    const known = item === TRACKS_NOTHING ? Number.POSITIVE_INFINITY : item
    if (this.#former !== undefined) {
      this.#former.acknowledged(item)
      if (known >= this.#former.noticeCount) this.#former = undefined
    }
    this.#acknowledged = known
    this.#ports.unacknowledged.acknowledge(this, known)
    if (item !== TRACKS_NOTHING || this.#isOver) return
    this.#isOver = true
    this.#leaseUntilMs = Number.NEGATIVE_INFINITY
    this.#leaveTracker()
  }

  late(): void {
    this.#lateUntilMs = this.#ports.clock.monotonicMs() + LATE_MS
  }

  changed(record: number): void {
    const w = this.#begin(Status.changed, record)
    if (w !== undefined) this.#written(w)
  }

  replaced(record: number, entry: EntryIndex): boolean {
    const { clock, engine } = this.#ports
    if (!this.takesValues || engine.valueBytes(entry) > REPLACED_BYTES_MAX) return false
    if (!this.#mayRead(entry)) return false
    const w = this.#begin(Status.replaced, record)
    if (w === undefined) return false
    w.varint(engine.regionId(entry))
    w.varint(engine.keyBytes(entry))
    engine.copyKey(entry, w)
    const expiresAtMs = engine.expiresAtMs(entry)
    const nowMs = engine.clock(engine.partition(entry)).nowMs(clock.monotonicMs())
    const freshMs = expiresAtMs - engine.graceMs(entry) - nowMs
    w.varint(expiresAtMs === 0 ? 0 : Math.max(1, Math.floor(freshMs)))
    this.#writeTags(w, engine, entry)
    w.uint8(engine.codec(entry))
    writeEntryValue(engine, entry, w)
    this.#written(w)
    return true
  }

  forgotten(partition: number, regionId: number | undefined): void {
    const w = this.#begin(Status.forgotten, partition)
    if (w === undefined) return
    w.varint(regionId === undefined ? 0 : regionId + 1)
    this.#written(w)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    const grants = this.#ports.access?.keys(regionId)
    if (grants !== undefined && (grants.everywhere & May.read) === 0) {
      // The tag may belong to entries that the client must not see. So the client is not sent the tag, and drops all
      // its keys of this region and partition instead.
      if (this.#tracksTaggedKeys) this.forgotten(partition, regionId)
      return
    }
    const w = this.#tracksTaggedKeys ? this.#begin(Status.invalidated, partition) : undefined
    if (w === undefined) return
    w.varint(regionId)
    w.blob(tag)
    this.#written(w)
  }

  /** Orders the client to drop all keys of this feed, and tracks no further keys. */
  end(): void {
    if (this.#isOver) return
    this.forgotten(ALL_PARTITIONS, undefined)
    this.#isOver = true
    this.#leaveTracker()
  }

  /** The stream has ended. The client may use answers of coherent regions until its lease is over. */
  close(): void {
    this.#former = undefined
    if (this.#isOver) return
    this.#isOver = true
    // No acknowledgement can arrive any more, so the lease has to run out.
    this.#acknowledged = Number.NEGATIVE_INFINITY
    this.#leaveTracker()
  }

  #leaveTracker(): void {
    const { clock, tracker, scheduler } = this.#ports
    const leftMs = this.#leaseUntilMs - clock.monotonicMs()
    const gone = (): void => tracker.gone(this)
    if (leftMs > 0 && tracker.hasLeases && tracker.leasesOutlastStreams) scheduler.after(leftMs, gone)
    // Wait for the next turn, because the tracker may be iterating over the clients of a key right now.
    else scheduler.nextTurn(gone)
  }

  /**
   * Whether the current rules let the client read the entry. Keys are tracked by hash, so the entry may belong to
   * another key than the client asked for.
   */
  #mayRead(entry: EntryIndex): boolean {
    const { access, engine } = this.#ports
    if (!engine.admits(entry, access?.roles)) return false
    const grants = access?.keys(engine.regionId(entry))
    if (grants === undefined) return true
    const key = new ByteWriter(engine.keyBytes(entry))
    engine.copyKey(entry, key)
    return grants.allow(May.read, key.bytes, 0, key.length)
  }

  #writeTags(w: ByteWriter, engine: Engine, entry: EntryIndex): void {
    const count = entry < 0 ? 0 : engine.tagCount(entry) - engine.roleCount(entry)
    w.varint(count)
    if (count === 0) return
    this.#tracksTaggedKeys = true
    engine.copyShownTags(entry, w)
  }

  /** Begins to write a change. @returns undefined if none are written any more */
  #begin(status: number, id: number): ByteWriter | undefined {
    if (this.#isOver) return undefined
    this.noticeCount++
    const w = this.#isHeld ? this.#held : this.#ports.results
    this.#begunAt = w.length
    writeResult(w, id, status)
    return w
  }

  #written(w: ByteWriter): void {
    this.#unreadBytes += w.length - this.#begunAt
    if (!this.#isHeld) this.#ports.flushSoon()
    if (this.#unreadBytes <= UNREAD_BYTES_MAX) return
    this.#unreadBytes = Number.NEGATIVE_INFINITY
    this.end()
  }
}
