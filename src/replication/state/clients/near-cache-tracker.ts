/**
 * Which clients keep which answers in their near caches, at the primary (docs/internals/replication.md, "Near caches").
 *
 * A *record* stands for the answer about one key, present or absent, and lists the clients that keep it. It is made in the
 * event-loop turn in which the answer is read (R70). The first change of the key tells these clients and ends it.
 *
 * Keys are told apart by their hash. Two keys with one hash share a record: a change of one drops both.
 *
 * Bounds: RECORDS_MAX records and as many further clients of records. The memory is allocated with the first record. When
 * it is full, the oldest records end, which drops the answers from the near caches.
 */

import type { EntryIndex } from '../../../engine/entry-table.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import type { NotifiedClient, UnacknowledgedChanges } from './unacknowledged-changes.ts'

/** A client that keeps answers. It is told in the turn of the change. */
export interface TrackingClient extends NotifiedClient {
  /** Until when it may use answers of coherent regions at most, in monotonic milliseconds. */
  readonly leaseUntilMs: number
  /** Changes that were written to its stream. */
  readonly told: number
  /** It is told nothing more, but may use what it keeps until its lease is over. */
  readonly isOver: boolean
  /** Whether it wants new values instead of dropping the old ones. */
  readonly takesValues: boolean
  /** Whether it has kept an answer of this coherent region. Undefined: of any. */
  hasLease(regionId: number | undefined): boolean
  /** The answer has changed, or is no longer watched. */
  changed(record: number): void
  /** The answer is now this entry. @returns whether the client keeps that, too */
  replaced(record: number, entry: EntryIndex): boolean
  /** Nothing that the client was told about the partition, or one region in it, is watched any more. */
  forgotten(partition: number, regionId: number | undefined): void
  /** Entries with the tag are absent, or stale. */
  invalidated(partition: number, regionId: number, tag: Uint8Array): void
}

const RECORDS_MAX = 2 ** 18
const MASK = RECORDS_MAX - 1
const TRACKING_CLIENTS_MAX = 0xffff
/** So many clients that are gone are taken out of the records in one pass. */
const RETIRED_MAX = 1024
/** End of a list. */
const NONE = 0

/** The answer is of a coherent region. */
const LEASED = 1
/** The answer is an entry. */
const PRESENT = 2

/** Records and links to further keepers, both numbered from 1. */
class RecordTable {
  readonly buckets: Int32Array = new Int32Array(RECORDS_MAX)
  readonly hashes: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly partitions: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The partition's term in which the record was made. */
  readonly terms: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The next record in the bucket, or in the list of free ones. */
  readonly next: Int32Array = new Int32Array(RECORDS_MAX + 1)
  /** The first keeper; NONE: the record is free. */
  readonly trackingClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  /** Link to the next keeper. */
  readonly more: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly flags: Uint8Array = new Uint8Array(RECORDS_MAX + 1)
  readonly linkClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  readonly linkNext: Int32Array = new Int32Array(RECORDS_MAX + 1)
}

export class NearCacheTracker {
  /** Partitions with records. */
  readonly partitions: Set<number> = new Set()
  /** Rises with each partition that is added to them. */
  begun = 0
  #table: RecordTable | undefined
  #count = 0
  #fresh = 1
  #free = NONE
  #freshLink = 1
  #freeLink = NONE
  /** The record that ends next when there is no room. */
  #oldest = 1
  readonly #trackingClients: (TrackingClient | undefined)[] = [undefined]
  readonly #numbers = new Map<TrackingClient, number>()
  readonly #freeNumbers: number[] = []
  /** Of clients that are gone. Records may still name them, so no other client gets them. */
  readonly #retired: number[] = []
  /** By partition: rises when all its records end. */
  readonly #terms: number[] = []
  /** Whether any client wants new values. */
  #takesValues = false
  readonly #notesReaders: boolean
  /** Test switch: changes are told between the results. Otherwise they are not told. */
  readonly tellsInOrder: boolean
  /** Test switches for coherent regions: see kernel/rule-switch.ts. */
  readonly leasesOutlastStreams: boolean
  readonly dropsBeforeMove: boolean
  readonly #updatesLeased: boolean

  readonly #unacknowledged: UnacknowledgedChanges | undefined
  /** Whether any answer is of a coherent region. */
  #hasLeases = false

  constructor(unacknowledged?: UnacknowledgedChanges, brokenRules?: BrokenRules) {
    this.#unacknowledged = unacknowledged
    this.#notesReaders = keeps(brokenRules, 'near-notes-readers')
    this.tellsInOrder = keeps(brokenRules, 'near-told-in-order')
    this.leasesOutlastStreams = keeps(brokenRules, 'coherent-lease-outlasts-stream')
    this.dropsBeforeMove = keeps(brokenRules, 'coherent-move-drops')
    this.#updatesLeased = !keeps(brokenRules, 'coherent-no-update')
  }

  /** Whether clients keep answers of coherent regions. */
  get hasLeases(): boolean {
    return this.#hasLeases
  }

  /**
   * The client keeps the present answer about a key.
   * @param isLeased whether the region is coherent
   * @returns the record; 0 if there is no room for the client
   */
  keep(
    partition: number,
    hash: number,
    trackingClient: TrackingClient,
    isPresent: boolean,
    isLeased: boolean,
  ): number {
    const number = this.#numbers.get(trackingClient) ?? this.#admit(trackingClient)
    if (number === NONE) return 0
    if (!this.#notesReaders) return RECORDS_MAX
    this.#table ??= new RecordTable()
    const t = this.#table
    const found = this.#find(t, partition, hash)
    const record = found || this.#create(t, partition, hash, number)
    // Another key may have the same hash.
    const former = found === NONE ? 0 : (t.flags[record] as number)
    t.flags[record] = former | (isPresent ? PRESENT : 0) | (isLeased ? LEASED : 0)
    this.#hasLeases ||= isLeased
    if (t.trackingClients[record] === number) return record
    for (let link = t.more[record] as number; link !== NONE; link = t.linkNext[link] as number)
      if (t.linkClients[link] === number) return record
    const link = this.#takeLink(t)
    if (link === NONE) {
      // Its other clients lose the answer, so that there is room for this one.
      this.#tell(t, record)
      t.trackingClients[record] = number
      return record
    }
    t.linkClients[link] = number
    t.linkNext[link] = t.more[record] as number
    t.more[record] = link
    return record
  }

  /**
   * The answer about a key has changed.
   * @param entry the new entry, if clients that want values may get it
   */
  changed(partition: number, hash: number, entry?: EntryIndex): void {
    const t = this.#table
    if (this.#count === 0 || t === undefined) return
    const record = this.#find(t, partition, hash)
    if (record === NONE) return
    const isLeased = ((t.flags[record] as number) & LEASED) !== 0 && !this.#updatesLeased
    // In a coherent region one client must not see the new value while others still use the old one.
    if (entry !== undefined && this.#takesValues && !isLeased && this.#replace(t, record, entry)) return
    this.#tell(t, record)
    this.#remove(t, record)
  }

  /** An entry is no longer fresh, or was hidden: clients that keep it must not use it any more. */
  ended(partition: number, hash: number): void {
    const t = this.#table
    if (this.#count === 0 || t === undefined) return
    const record = this.#find(t, partition, hash)
    if (record !== NONE && ((t.flags[record] as number) & PRESENT) !== 0) this.changed(partition, hash)
  }

  /** Entries of the region were removed. */
  cleared(partition: number, regionId: number): void {
    this.#tellAll(partition, regionId, (trackingClient) => trackingClient.forgotten(partition, regionId))
  }

  /** The region is gone. Another one may get its name, where what clients keep is wrong, even that there is no entry. */
  dropped(regionId: number): void {
    for (const partition of this.partitions) this.cleared(partition, regionId)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    this.#tellAll(partition, regionId, (trackingClient) =>
      trackingClient.invalidated(partition, regionId, tag),
    )
  }

  /** This node no longer knows what changes in the partition (R72). */
  left(partition: number): void {
    if (!this.partitions.delete(partition)) return
    this.#terms[partition] = this.#termOf(partition) + 1
    this.#tellEach(partition, undefined, (trackingClient) => trackingClient.forgotten(partition, undefined))
  }

  /** The client keeps nothing any more. */
  gone(trackingClient: TrackingClient): void {
    const number = this.#numbers.get(trackingClient)
    if (number === undefined) return
    this.#numbers.delete(trackingClient)
    this.#trackingClients[number] = undefined
    this.#retired.push(number)
    if (this.#numbers.size === 0) this.#clear()
    else if (this.#retired.length >= RETIRED_MAX) this.#purge()
  }

  /** The partition and hash of a record that the client keeps. */
  find(
    record: number,
    trackingClient: TrackingClient,
  ): { readonly partition: number; readonly hash: number } | undefined {
    const t = this.#table
    if (t === undefined || !(record > 0 && record < this.#fresh) || t.trackingClients[record] === NONE)
      return undefined
    if (!this.#numbers.has(trackingClient) || !this.#isCurrent(t, record)) return undefined
    return { partition: t.partitions[record] as number, hash: t.hashes[record] as number }
  }

  /** Takes the clients that are gone out of all records, which frees their numbers. */
  #purge(): void {
    const t = this.#table
    const isThere = (number: number): boolean => this.#trackingClients[number] !== undefined
    for (let record = 1; t !== undefined && record < this.#fresh; record++) {
      const first = t.trackingClients[record] as number
      if (first === NONE || (t.more[record] === NONE && isThere(first))) continue
      if (!this.#keepOnly(t, record, isThere)) this.#remove(t, record)
    }
    this.#freeNumbers.push(...this.#retired.splice(0))
  }

  #admit(trackingClient: TrackingClient): number {
    const number = this.#freeNumbers.pop() ?? this.#trackingClients.length
    if (number > TRACKING_CLIENTS_MAX) return NONE
    this.#trackingClients[number] = trackingClient
    this.#numbers.set(trackingClient, number)
    this.#takesValues ||= trackingClient.takesValues
    return number
  }

  #find(t: RecordTable, partition: number, hash: number): number {
    let record = t.buckets[bucketOf(partition, hash)] as number
    while (record !== NONE) {
      if (t.hashes[record] === (hash | 0) && t.partitions[record] === partition) {
        if (this.#isCurrent(t, record)) return record
        this.#remove(t, record)
        return NONE
      }
      record = t.next[record] as number
    }
    return NONE
  }

  #create(t: RecordTable, partition: number, hash: number, trackingClient: number): number {
    if (this.#free === NONE && this.#fresh > RECORDS_MAX) this.#endOldest(t)
    let record = this.#free
    if (record === NONE) record = this.#fresh++
    else this.#free = t.next[record] as number
    const bucket = bucketOf(partition, hash)
    t.hashes[record] = hash
    t.partitions[record] = partition
    t.terms[record] = this.#termOf(partition)
    t.trackingClients[record] = trackingClient
    t.more[record] = NONE
    t.next[record] = t.buckets[bucket] as number
    t.buckets[bucket] = record
    this.#count++
    if (!this.partitions.has(partition)) {
      this.partitions.add(partition)
      this.begun++
    }
    return record
  }

  /** Ends the record after the one that ended last in this way. All are in use. */
  #endOldest(t: RecordTable): void {
    const record = this.#oldest
    this.#oldest = (record % RECORDS_MAX) + 1
    if (this.#isCurrent(t, record)) this.#tell(t, record)
    this.#remove(t, record)
  }

  #tellAll(partition: number, regionId: number, tell: (trackingClient: TrackingClient) => void): void {
    if (this.partitions.has(partition)) this.#tellEach(partition, regionId, tell)
  }

  /** Tells all clients of a change to a region of the partition, or to all regions. Waits for those with a lease there. */
  #tellEach(
    partition: number,
    regionId: number | undefined,
    tell: (trackingClient: TrackingClient) => void,
  ): void {
    for (const trackingClient of this.#numbers.keys()) {
      const before = trackingClient.told
      tell(trackingClient)
      if (trackingClient.hasLease(regionId) && (trackingClient.told !== before || trackingClient.isOver))
        this.#unacknowledged?.wait(
          partition,
          undefined,
          trackingClient,
          trackingClient.told,
          trackingClient.leaseUntilMs,
        )
    }
  }

  /** Tells all clients of the record, and forgets them. */
  #tell(t: RecordTable, record: number): void {
    this.#tellOne(t, record, t.trackingClients[record] as number)
    for (let link = t.more[record] as number; link !== NONE; link = t.linkNext[link] as number)
      this.#tellOne(t, record, t.linkClients[link] as number)
    this.#freeLinks(t, record)
  }

  #tellOne(t: RecordTable, record: number, number: number): void {
    const trackingClient = this.#trackingClients[number]
    if (trackingClient === undefined) return
    trackingClient.changed(record)
    if (((t.flags[record] as number) & LEASED) === 0) return
    const partition = t.partitions[record] as number
    this.#unacknowledged?.wait(
      partition,
      t.hashes[record],
      trackingClient,
      trackingClient.told,
      trackingClient.leaseUntilMs,
    )
  }

  /** Tells all clients of the record the new entry. @returns whether any keeps it */
  #replace(t: RecordTable, record: number, entry: EntryIndex): boolean {
    return this.#keepOnly(t, record, (number) => {
      const trackingClient = this.#trackingClients[number]
      if (trackingClient?.replaced(record, entry) === true) return true
      trackingClient?.changed(record)
      return false
    })
  }

  /** Takes the other clients out of the record. @returns whether any is left */
  #keepOnly(t: RecordTable, record: number, stays: (number: number) => boolean): boolean {
    const trackingClients = [t.trackingClients[record] as number]
    for (let link = t.more[record] as number; link !== NONE; link = t.linkNext[link] as number)
      trackingClients.push(t.linkClients[link] as number)
    const left = trackingClients.filter(stays)
    if (left.length === trackingClients.length) return true
    this.#freeLinks(t, record)
    t.trackingClients[record] = left[0] ?? NONE
    for (const number of left.slice(1)) {
      const link = this.#takeLink(t)
      t.linkClients[link] = number
      t.linkNext[link] = t.more[record] as number
      t.more[record] = link
    }
    return left.length > 0
  }

  #remove(t: RecordTable, record: number): void {
    const bucket = bucketOf(t.partitions[record] as number, t.hashes[record] as number)
    let at = t.buckets[bucket] as number
    if (at === record) t.buckets[bucket] = t.next[record] as number
    else {
      while (t.next[at] !== record) at = t.next[at] as number
      t.next[at] = t.next[record] as number
    }
    this.#freeLinks(t, record)
    t.trackingClients[record] = NONE
    t.next[record] = this.#free
    this.#free = record
    this.#count--
  }

  #takeLink(t: RecordTable): number {
    const link = this.#freeLink
    if (link === NONE) return this.#freshLink > RECORDS_MAX ? NONE : this.#freshLink++
    this.#freeLink = t.linkNext[link] as number
    return link
  }

  #freeLinks(t: RecordTable, record: number): void {
    for (let link = t.more[record] as number; link !== NONE; ) {
      const next = t.linkNext[link] as number
      t.linkNext[link] = this.#freeLink
      this.#freeLink = link
      link = next
    }
    t.more[record] = NONE
  }

  #isCurrent(t: RecordTable, record: number): boolean {
    return t.terms[record] === this.#termOf(t.partitions[record] as number)
  }

  #termOf(partition: number): number {
    return this.#terms[partition] ?? 0
  }

  /** Nobody keeps anything: frees the memory. */
  #clear(): void {
    this.#table = undefined
    this.#count = 0
    this.#fresh = 1
    this.#free = NONE
    this.#freshLink = 1
    this.#freeLink = NONE
    this.#oldest = 1
    this.#takesValues = false
    this.#hasLeases = false
    this.partitions.clear()
    this.#purge()
  }
}

function bucketOf(partition: number, hash: number): number {
  return (hash ^ Math.imul(partition, 0x9e3779b1)) & MASK
}
