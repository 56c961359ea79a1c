/**
 * Tracks at the primary which clients hold which keys in their near caches (docs/internals/replication.md, "Near
 * caches").
 *
 * A *record* stands for one tracked key, and lists the clients that hold its *answer*: the entry, or the fact that
 * there is none. It is made in the event-loop turn of the read, so that no change is missed (R70). The first change of
 * the key notifies these clients and removes the record.
 *
 * Keys are identified by their hash. Two keys with one hash share a record, so a change of either invalidates both.
 *
 * Bounds: RECORDS_MAX records, and as many links to additional clients. The memory is allocated with the first record.
 * When it is full, old records are evicted, which drops their keys from the near caches.
 */

import type { EntryIndex } from '../../../engine/entry-table.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import type { NotifiedClient, UnacknowledgedChanges } from './unacknowledged-changes.ts'

/** A client with a near cache. It is notified in the event-loop turn of the change. */
export interface TrackingClient extends NotifiedClient {
  /** The monotonic time after which the client may no longer use answers of coherent regions. */
  readonly leaseUntilMs: number
  /** The number of notifications that were written to the client's stream. */
  readonly noticeCount: number
  /** Whether the client gets no more notifications. It may still use its near cache until its lease ends. */
  readonly isOver: boolean
  /** Whether it wants new values instead of dropping the old ones. */
  readonly takesValues: boolean
  /** Whether the client has cached an answer of this coherent region, or of any if `regionId` is undefined. */
  hasLease(regionId: number | undefined): boolean
  /** The key has changed, or is no longer tracked. */
  changed(record: number): void
  /** Offers the key's new entry. @returns whether the client caches it, so that the key stays tracked */
  replaced(record: number, entry: EntryIndex): boolean
  /** The keys of this region in the partition are no longer tracked. An undefined `regionId` means all regions. */
  forgotten(partition: number, regionId: number | undefined): void
  /** The tag was invalidated, so entries with it are now absent or stale. */
  invalidated(partition: number, regionId: number, tag: Uint8Array): void
}

const RECORDS_MAX = 2 ** 18
const MASK = RECORDS_MAX - 1
const TRACKING_CLIENTS_MAX = 0xffff
/** Once this many clients are gone, one pass removes them from all records. */
const RETIRED_MAX = 1024
/** End of a list. */
const NONE = 0

/** Flag of a record: the key belongs to a coherent region. */
const LEASED = 1
/** Flag of a record: the key had an entry when it was read. */
const PRESENT = 2

/** The records, and the linked lists of their additional clients. Records and links are numbered from 1. */
class RecordTable {
  readonly buckets: Int32Array = new Int32Array(RECORDS_MAX)
  readonly hashes: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly partitions: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The partition's term (see `#terms`) when the record was made. */
  readonly terms: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The next record in the bucket, or in the list of free ones. */
  readonly next: Int32Array = new Int32Array(RECORDS_MAX + 1)
  /** The number of the record's first client, or NONE if the record is free. */
  readonly trackingClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  /** The head of the list of the record's additional clients. */
  readonly more: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly flags: Uint8Array = new Uint8Array(RECORDS_MAX + 1)
  readonly linkClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  readonly linkNext: Int32Array = new Int32Array(RECORDS_MAX + 1)
}

export class NearCacheTracker {
  /** Partitions with records. */
  readonly partitions: Set<number> = new Set()
  /** Counts the additions to `partitions`, so that callers can detect a newly tracked partition. */
  begun = 0
  #table: RecordTable | undefined
  #count = 0
  #nextUnusedRecord = 1
  #free = NONE
  #nextUnusedLink = 1
  #freeLink = NONE
  /** The record that is evicted next when the table is full. */
  #nextEvicted = 1
  readonly #trackingClients: (TrackingClient | undefined)[] = [undefined]
  readonly #numbers = new Map<TrackingClient, number>()
  readonly #freeNumbers: number[] = []
  /** The numbers of clients that are gone. Records may still contain them, so they are not reused before `#purge`. */
  readonly #retired: number[] = []
  /** A generation counter for each partition. Raising it makes all records of the partition obsolete at once. */
  readonly #terms: number[] = []
  /** Whether any client wants new values. */
  #takesValues = false
  // The next four fields are false only in tests that break a safety rule (kernel/rule-switch.ts).
  readonly #notesReaders: boolean
  /** Whether notifications are written to the client's stream, in order with its results. */
  readonly notifiesInOrder: boolean
  readonly leasesOutlastStreams: boolean
  readonly dropsBeforeMove: boolean
  /** True only in tests that break a safety rule: new values are then pushed in coherent regions too. */
  readonly #updatesLeased: boolean

  readonly #unacknowledged: UnacknowledgedChanges | undefined
  #hasLeases = false

  constructor(unacknowledged?: UnacknowledgedChanges, brokenRules?: BrokenRules) {
    this.#unacknowledged = unacknowledged
    this.#notesReaders = keeps(brokenRules, 'near-notes-readers')
    this.notifiesInOrder = keeps(brokenRules, 'near-told-in-order')
    this.leasesOutlastStreams = keeps(brokenRules, 'coherent-lease-outlasts-stream')
    this.dropsBeforeMove = keeps(brokenRules, 'coherent-move-drops')
    this.#updatesLeased = !keeps(brokenRules, 'coherent-no-update')
  }

  /** Whether clients have cached answers of coherent regions. */
  get hasLeases(): boolean {
    return this.#hasLeases
  }

  /**
   * Starts to track a key whose present answer the client puts into its near cache.
   * @param isLeased whether the region is coherent
   * @returns the record; 0 if there is no room for the client
   */
  track(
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
    // The flags accumulate, because another key with the same hash may share the record.
    const former = found === NONE ? 0 : (t.flags[record] as number)
    t.flags[record] = former | (isPresent ? PRESENT : 0) | (isLeased ? LEASED : 0)
    this.#hasLeases ||= isLeased
    if (t.trackingClients[record] === number) return record
    for (let link = t.more[record] as number; link !== NONE; link = t.linkNext[link] as number)
      if (t.linkClients[link] === number) return record
    const link = this.#takeLink(t)
    if (link === NONE) {
      // No link is free. The record's other clients are made to drop the key, which makes room for this client.
      this.#notify(t, record)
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
    this.#notify(t, record)
    this.#remove(t, record)
  }

  /** An entry is no longer fresh, or was hidden, so near caches must drop it. A cached absence stays valid. */
  ended(partition: number, hash: number): void {
    const t = this.#table
    if (this.#count === 0 || t === undefined) return
    const record = this.#find(t, partition, hash)
    if (record !== NONE && ((t.flags[record] as number) & PRESENT) !== 0) this.changed(partition, hash)
  }

  /** Entries of the region were removed. */
  cleared(partition: number, regionId: number): void {
    this.#notifyIfTracked(partition, regionId, (trackingClient) =>
      trackingClient.forgotten(partition, regionId),
    )
  }

  /**
   * The region was dropped. Clients must forget all its answers, even absences, because a new region may get its name.
   */
  dropped(regionId: number): void {
    for (const partition of this.partitions) this.cleared(partition, regionId)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    this.#notifyIfTracked(partition, regionId, (trackingClient) =>
      trackingClient.invalidated(partition, regionId, tag),
    )
  }

  /** Stops tracking the partition and notifies the clients, because this node may no longer see its changes (R72). */
  left(partition: number): void {
    if (!this.partitions.delete(partition)) return
    this.#terms[partition] = this.#termOf(partition) + 1
    this.#notifyEach(partition, undefined, (trackingClient) => trackingClient.forgotten(partition, undefined))
  }

  /** Forgets a client that no longer uses any answer from this node. */
  gone(trackingClient: TrackingClient): void {
    const number = this.#numbers.get(trackingClient)
    if (number === undefined) return
    this.#numbers.delete(trackingClient)
    this.#trackingClients[number] = undefined
    this.#retired.push(number)
    if (this.#numbers.size === 0) this.#clear()
    else if (this.#retired.length >= RETIRED_MAX) this.#purge()
  }

  /** The partition and hash of a record. Undefined if the record is obsolete or the client is unknown. */
  find(
    record: number,
    trackingClient: TrackingClient,
  ): { readonly partition: number; readonly hash: number } | undefined {
    const t = this.#table
    if (
      t === undefined ||
      !(record > 0 && record < this.#nextUnusedRecord) ||
      t.trackingClients[record] === NONE
    )
      return undefined
    if (!this.#numbers.has(trackingClient) || !this.#isCurrent(t, record)) return undefined
    return { partition: t.partitions[record] as number, hash: t.hashes[record] as number }
  }

  /** Takes the clients that are gone out of all records, which frees their numbers. */
  #purge(): void {
    const t = this.#table
    const isThere = (number: number): boolean => this.#trackingClients[number] !== undefined
    for (let record = 1; t !== undefined && record < this.#nextUnusedRecord; record++) {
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
    if (this.#free === NONE && this.#nextUnusedRecord > RECORDS_MAX) this.#evictRecord(t)
    let record = this.#free
    if (record === NONE) record = this.#nextUnusedRecord++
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

  /** Evicts one record, chosen round-robin. All records must be in use. */
  #evictRecord(t: RecordTable): void {
    const record = this.#nextEvicted
    this.#nextEvicted = (record % RECORDS_MAX) + 1
    if (this.#isCurrent(t, record)) this.#notify(t, record)
    this.#remove(t, record)
  }

  #notifyIfTracked(
    partition: number,
    regionId: number,
    notify: (trackingClient: TrackingClient) => void,
  ): void {
    if (this.partitions.has(partition)) this.#notifyEach(partition, regionId, notify)
  }

  /**
   * Notifies all clients of a change to one region of the partition, or to all regions. Clients with a lease on the
   * region must acknowledge it.
   */
  #notifyEach(
    partition: number,
    regionId: number | undefined,
    notify: (trackingClient: TrackingClient) => void,
  ): void {
    for (const trackingClient of this.#numbers.keys()) {
      const before = trackingClient.noticeCount
      notify(trackingClient)
      if (
        trackingClient.hasLease(regionId) &&
        (trackingClient.noticeCount !== before || trackingClient.isOver)
      )
        this.#unacknowledged?.wait(
          partition,
          undefined,
          trackingClient,
          trackingClient.noticeCount,
          trackingClient.leaseUntilMs,
        )
    }
  }

  /** Notifies all clients of the record, and frees its links. */
  #notify(t: RecordTable, record: number): void {
    this.#notifyOne(t, record, t.trackingClients[record] as number)
    for (let link = t.more[record] as number; link !== NONE; link = t.linkNext[link] as number)
      this.#notifyOne(t, record, t.linkClients[link] as number)
    this.#freeLinks(t, record)
  }

  #notifyOne(t: RecordTable, record: number, number: number): void {
    const trackingClient = this.#trackingClients[number]
    if (trackingClient === undefined) return
    trackingClient.changed(record)
    if (((t.flags[record] as number) & LEASED) === 0) return
    const partition = t.partitions[record] as number
    this.#unacknowledged?.wait(
      partition,
      t.hashes[record],
      trackingClient,
      trackingClient.noticeCount,
      trackingClient.leaseUntilMs,
    )
  }

  /** Offers the new entry to all clients of the record. @returns whether any client caches it */
  #replace(t: RecordTable, record: number, entry: EntryIndex): boolean {
    return this.#keepOnly(t, record, (number) => {
      const trackingClient = this.#trackingClients[number]
      if (trackingClient?.replaced(record, entry) === true) return true
      trackingClient?.changed(record)
      return false
    })
  }

  /** Removes the clients for which `stays` is false from the record. @returns whether any client is left */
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
    if (link === NONE) return this.#nextUnusedLink > RECORDS_MAX ? NONE : this.#nextUnusedLink++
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

  /** Frees the memory, once the last client is gone. */
  #clear(): void {
    this.#table = undefined
    this.#count = 0
    this.#nextUnusedRecord = 1
    this.#free = NONE
    this.#nextUnusedLink = 1
    this.#freeLink = NONE
    this.#nextEvicted = 1
    this.#takesValues = false
    this.#hasLeases = false
    this.partitions.clear()
    this.#purge()
  }
}

function bucketOf(partition: number, hash: number): number {
  return (hash ^ Math.imul(partition, 0x9e3779b1)) & MASK
}
