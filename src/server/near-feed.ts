/**
 * Tells one client of changes to the answers that it keeps in its near cache.
 *
 * Changes are written between the results of the client's stream, in the event-loop turn in which they happen. So they
 * arrive after the answers that they concern, and before every later one (R71).
 *
 * A client that sends nothing while UNREAD_BYTES_MAX of changes are written to it keeps nothing any more, and is told so.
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
import { KEEPS_NOTHING, Status, writeResult, writeTracked } from '../wire/results.ts'
import type { CallerAccess } from './caller-access.ts'

export interface NearFeedPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly engine: Engine
  readonly tracker: NearCacheTracker
  readonly curves?: HitCurves
  readonly unacknowledged: UnacknowledgedChanges
  /** What the client may see. Undefined: everything. */
  readonly access?: Pick<CallerAccess, 'roles' | 'keys'>
  /** Where the results of the stream are written. */
  readonly results: ByteWriter
  /** Sends what was written, at the latest in the next turn. */
  flushSoon(): void
}

const UNREAD_BYTES_MAX = 64 * 1024
/** Larger values are not sent to those who did not ask for them. */
const REPLACED_BYTES_MAX = 1024
/** Records in one report of a client. */
const USED_MAX = 1024
/** A client whose lease had to run out keeps no answers of coherent regions for so long. */
const LATE_MS = 10_000
/** Stands for every partition. */
const ALL_PARTITIONS = 0xffff_ffff

export class NearFeed implements TrackingClient {
  takesValues = false
  /** Changes written to the stream. */
  told: number
  readonly #ports: NearFeedPorts
  /** Changes that happen while a result is being written. */
  readonly #held = new ByteWriter(64)
  #isHeld = false
  #unreadBytes = 0
  #begunAt = 0
  #keepsTagged = false
  /** How many of them the client has acknowledged. */
  #acknowledged = 0
  #leaseUntilMs = Number.NEGATIVE_INFINITY
  /** The coherent regions of which it has kept answers. */
  readonly #leasedRegions = new Set<number>()
  /** Nothing more is written: the stream has ended, or the client was told to drop everything. */
  #isOver = false
  /** Until then it keeps no answers of coherent regions. */
  #lateUntilMs = Number.NEGATIVE_INFINITY

  /** An earlier feed of the same stream, until the client has acknowledged all that it told. */
  #former: NearFeed | undefined

  constructor(ports: NearFeedPorts, former?: NearFeed) {
    this.#ports = ports
    this.#former = former
    this.told = former?.told ?? 0
    // Earlier responses of the stream have renewed what the client keeps from now on.
    this.promised()
  }

  /**
   * Notes that the client keeps the answer that is about to be written.
   * @param entry NO_ENTRY if there is none
   * @param freshMs 0: the entry does not expire
   * @param coherentRegion the id of the region, if it is coherent
   */
  keep(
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
    const record = tracker.keep(replica.partition, hash, this, entry >= 0, isCoherent)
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
    if (!this.#ports.tracker.tellsInOrder) return
    this.#isHeld = false
    const held = this.#held
    if (held.length === 0) return
    this.#ports.results.raw(held.bytes, 0, held.length)
    held.clear()
  }

  /** The client sent something, so it reads. */
  heard(): void {
    this.#unreadBytes = 0
  }

  /**
   * The client read these answers from its near cache: the entries count as used, so that they are not evicted.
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

  /** A response is about to be sent that renews what the client keeps. */
  promised(): void {
    this.#leaseUntilMs = this.#ports.clock.monotonicMs() + NEAR_LEASE_MS
  }

  get leaseUntilMs(): number {
    // Who was told to drop everything has done so.
    return this.#isOver && this.#acknowledged >= this.told ? Number.NEGATIVE_INFINITY : this.#leaseUntilMs
  }

  hasLease(regionId: number | undefined): boolean {
    return regionId === undefined ? this.#leasedRegions.size > 0 : this.#leasedRegions.has(regionId)
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /** The client has dropped what the first `item` changes concern. KEEPS_NOTHING: all that it kept. */
  acknowledged(item: number): void {
    const known = item === KEEPS_NOTHING ? Number.POSITIVE_INFINITY : item
    if (this.#former !== undefined) {
      this.#former.acknowledged(item)
      if (known >= this.#former.told) this.#former = undefined
    }
    this.#acknowledged = known
    this.#ports.unacknowledged.told(this, known)
    if (item !== KEEPS_NOTHING || this.#isOver) return
    this.#isOver = true
    this.#leaseUntilMs = Number.NEGATIVE_INFINITY
    this.#leave()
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
      // The tag may be one of entries that the client must not know.
      if (this.#keepsTagged) this.forgotten(partition, regionId)
      return
    }
    const w = this.#keepsTagged ? this.#begin(Status.invalidated, partition) : undefined
    if (w === undefined) return
    w.varint(regionId)
    w.blob(tag)
    this.#written(w)
  }

  /** The client has to drop all that it keeps, and may keep nothing more through this feed. */
  end(): void {
    if (this.#isOver) return
    this.forgotten(ALL_PARTITIONS, undefined)
    this.#isOver = true
    this.#leave()
  }

  /** The stream has ended. The client may use answers of coherent regions until its lease is over. */
  close(): void {
    this.#former = undefined
    if (this.#isOver) return
    this.#isOver = true
    // What was told is not acknowledged any more.
    this.#acknowledged = Number.NEGATIVE_INFINITY
    this.#leave()
  }

  #leave(): void {
    const { clock, tracker, scheduler } = this.#ports
    const leftMs = this.#leaseUntilMs - clock.monotonicMs()
    const gone = (): void => tracker.gone(this)
    if (leftMs > 0 && tracker.hasLeases && tracker.leasesOutlastStreams) scheduler.after(leftMs, gone)
    // Not at once: a record may be telling its clients of a change.
    else scheduler.nextTurn(gone)
  }

  /** By the rules of this moment. The entry may be another than the one that was asked for: keys can have the same hash. */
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
    this.#keepsTagged = true
    engine.copyShownTags(entry, w)
  }

  /** Begins to write a change. @returns undefined if none are written any more */
  #begin(status: number, id: number): ByteWriter | undefined {
    if (this.#isOver) return undefined
    this.told++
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
