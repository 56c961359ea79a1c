/**
 * Notifies one client of changes to the keys that it holds in its near cache. The tracker identifies each tracked key
 * by a record number. In a coherent region the client holds a lease, and a write waits until the client has
 * acknowledged its change or the lease has ended.
 *
 * Each change is written as a notice between the results of the client's stream, in the event-loop turn of the change.
 * So a notice arrives after every answer with the old value, and before every later answer (R71).
 *
 * A client that sends nothing while UNREAD_BYTES_MAX of changes are written to it is ordered to empty its near cache,
 * and the feed ends.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { writeEntryValue } from '../../replication/primary/entry-result.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { May } from '../../security/access.ts'
import type { CallerAccess } from '../../server/caller-access.ts'
import { isAbsence } from '../../wire/absences.ts'
import { HITS_FOLLOW } from '../../wire/near-hits.ts'
import { Status, TRACKS_NOTHING, writeResult, writeTracked } from '../../wire/results.ts'
import type { HitCurves } from '../inspection/hit-curves.ts'
import type { NearCacheTracker, TrackingClient } from './near-cache-tracker.ts'
import { NEAR_LEASE_MS, type UnacknowledgedChanges } from './unacknowledged-changes.ts'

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
const PUSHED_VALUE_BYTES_MAX = 1024
/** The most records that are read from one report of used keys. */
const REPORTED_KEYS_MAX = 1024
/** If a write had to wait for a client's lease to end, the client may not cache coherent keys for this long. */
const PENALTY_MS = 10_000
/** Stands for every partition. */
const ALL_PARTITIONS = 0xffff_ffff

export class NearFeed implements TrackingClient {
  /** Whether the client wants the new value with each change, instead of only dropping the key. */
  takesValues = false
  /** The number of changes that were written to the stream. */
  noticeCount: number
  readonly #ports: NearFeedPorts
  /** The notices of changes that happened while a result was being written. */
  readonly #deferredNotices = new ByteWriter(64)
  #isDeferring = false
  #unreadBytes = 0
  #noticeOffset = 0
  #tracksTaggedKeys = false
  /** The number of changes that the client has acknowledged. */
  #acknowledgedCount = 0
  #leaseUntilMs = Number.NEGATIVE_INFINITY
  /** The coherent regions of which the client has cached keys. */
  readonly #leasedRegions = new Set<number>()
  /** Whether the feed has ended, because the stream has closed or the client has to empty its near cache. */
  #isOver = false
  /** Until this time the client may not cache keys of coherent regions (see PENALTY_MS). */
  #penaltyUntilMs = Number.NEGATIVE_INFINITY

  /** The previous feed of the same stream, until the client has acknowledged all its changes. */
  #previousFeed: NearFeed | undefined

  constructor(ports: NearFeedPorts, previousFeed?: NearFeed) {
    this.#ports = ports
    this.#previousFeed = previousFeed
    this.noticeCount = previousFeed?.noticeCount ?? 0
    // The client counts its lease from earlier responses of the stream too, so assume that a lease is running.
    this.renewLease()
  }

  /**
   * Tracks the key whose answer is about to be written, and permits the client to cache that answer.
   * @param entry NO_ENTRY if the key is absent
   * @param freshMs how long the entry stays fresh, or 0 if it does not expire
   * @param coherentRegionId the id of the region, if it is coherent
   */
  track(
    replica: Replica,
    hash: number,
    requestId: number,
    entry: EntryIndex,
    freshMs: number,
    coherentRegionId: number | undefined,
  ): void {
    const { clock, engine, tracker, results } = this.#ports
    const isCoherent = coherentRegionId !== undefined
    if (this.#isOver || (isCoherent && clock.monotonicMs() < this.#penaltyUntilMs)) return
    const record = tracker.track(replica.partition, hash, this, entry >= 0, isCoherent)
    if (record === 0) return
    if (isCoherent) this.#leasedRegions.add(coherentRegionId)
    writeResult(results, requestId, Status.tracked)
    writeTracked(results, replica.partition, record, freshMs, isCoherent ? NEAR_LEASE_MS : 0)
    this.#writeTags(results, engine, entry)
  }

  /** A result is about to be written: changes wait until it is complete. */
  deferNotices(): void {
    this.#isDeferring = true
  }

  releaseNotices(): void {
    if (!this.#ports.tracker.notifiesInOrder) return
    this.#isDeferring = false
    const notices = this.#deferredNotices
    if (notices.length === 0) return
    this.#ports.results.raw(notices.bytes, 0, notices.length)
    notices.clear()
  }

  /** Called for each frame from the client, which is taken as a sign that it still reads its stream. */
  onFrame(): void {
    this.#unreadBytes = 0
  }

  /**
   * Handles a report of the keys that the client read from its near cache. Their entries count as used, so that they
   * are not evicted.
   * @returns whether counts of hits follow
   */
  touchReportedKeys(records: ByteReader): boolean {
    const { engine, tracker, curves } = this.#ports
    for (let left = REPORTED_KEYS_MAX; records.remaining > 0; left--) {
      const record = records.varint()
      if (record === HITS_FOLLOW) return true
      if (left === 0) break
      const trackedKey = tracker.find(record, this)
      if (trackedKey === undefined || !engine.isPrimary(trackedKey.partition)) continue
      for (const entry of engine.withHash(trackedKey.partition, trackedKey.hash)) {
        engine.touch(entry)
        curves?.recordTouch(entry)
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
    return this.#isOver && this.#acknowledgedCount >= this.noticeCount
      ? Number.NEGATIVE_INFINITY
      : this.#leaseUntilMs
  }

  hasLease(regionId: number | undefined): boolean {
    return regionId === undefined ? this.#leasedRegions.size > 0 : this.#leasedRegions.has(regionId)
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /**
   * Notes that the client has applied the first `count` changes. TRACKS_NOTHING means that it has emptied its cache.
   */
  onAcknowledgement(count: number): void {
    const appliedCount = count === TRACKS_NOTHING ? Number.POSITIVE_INFINITY : count
    if (this.#previousFeed !== undefined) {
      this.#previousFeed.onAcknowledgement(count)
      if (appliedCount >= this.#previousFeed.noticeCount) this.#previousFeed = undefined
    }
    this.#acknowledgedCount = appliedCount
    this.#ports.unacknowledged.acknowledge(this, appliedCount)
    if (count !== TRACKS_NOTHING || this.#isOver) return
    this.#isOver = true
    this.#leaseUntilMs = Number.NEGATIVE_INFINITY
    this.#leaveTracker()
  }

  onAckOverdue(): void {
    this.#penaltyUntilMs = this.#ports.clock.monotonicMs() + PENALTY_MS
  }

  changed(record: number): void {
    const w = this.#beginNotice(Status.changed, record)
    if (w !== undefined) this.#finishNotice(w)
  }

  offerEntry(record: number, entry: EntryIndex): boolean {
    const { clock, engine } = this.#ports
    if (!this.takesValues || engine.valueBytes(entry) > PUSHED_VALUE_BYTES_MAX) return false
    if (isAbsence(engine.codec(entry)) || !this.#mayRead(entry)) return false
    const w = this.#beginNotice(Status.replaced, record)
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
    this.#finishNotice(w)
    return true
  }

  onKeysUntracked(partition: number, regionId: number | undefined): void {
    const w = this.#beginNotice(Status.forgotten, partition)
    if (w === undefined) return
    w.varint(regionId === undefined ? 0 : regionId + 1)
    this.#finishNotice(w)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    const grants = this.#ports.access?.keys(regionId)
    if (grants !== undefined && (grants.everywhere & May.read) === 0) {
      // The tag may belong to entries that the client must not see. So the client is not sent the tag, and drops all
      // its keys of this region and partition instead.
      if (this.#tracksTaggedKeys) this.onKeysUntracked(partition, regionId)
      return
    }
    const w = this.#tracksTaggedKeys ? this.#beginNotice(Status.invalidated, partition) : undefined
    if (w === undefined) return
    w.varint(regionId)
    w.blob(tag)
    this.#finishNotice(w)
  }

  /** Orders the client to drop all keys of this feed, and tracks no further keys. */
  end(): void {
    if (this.#isOver) return
    this.onKeysUntracked(ALL_PARTITIONS, undefined)
    this.#isOver = true
    this.#leaveTracker()
  }

  /**
   * Called when the stream has ended. The client may still use cached keys of coherent regions until its lease ends.
   */
  close(): void {
    this.#previousFeed = undefined
    if (this.#isOver) return
    this.#isOver = true
    // No acknowledgement can arrive any more, so the lease has to run out.
    this.#acknowledgedCount = Number.NEGATIVE_INFINITY
    this.#leaveTracker()
  }

  #leaveTracker(): void {
    const { clock, tracker, scheduler } = this.#ports
    const leftMs = this.#leaseUntilMs - clock.monotonicMs()
    const unregister = (): void => tracker.removeClient(this)
    if (leftMs > 0 && tracker.hasLeases && tracker.leasesOutlastStreams) scheduler.after(leftMs, unregister)
    // Wait for the next turn, because the tracker may be iterating over the clients of a key right now.
    else scheduler.nextTurn(unregister)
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
    engine.copyTagsWithoutRoles(entry, w)
  }

  /** Writes the header of a notice. @returns the writer for the rest, or undefined if the feed has ended */
  #beginNotice(status: number, id: number): ByteWriter | undefined {
    if (this.#isOver) return undefined
    this.noticeCount++
    const w = this.#isDeferring ? this.#deferredNotices : this.#ports.results
    this.#noticeOffset = w.length
    writeResult(w, id, status)
    return w
  }

  #finishNotice(w: ByteWriter): void {
    this.#unreadBytes += w.length - this.#noticeOffset
    if (!this.#isDeferring) this.#ports.flushSoon()
    if (this.#unreadBytes <= UNREAD_BYTES_MAX) return
    // `end` writes one more notice, which must not trigger this limit again.
    this.#unreadBytes = Number.NEGATIVE_INFINITY
    this.end()
  }
}
