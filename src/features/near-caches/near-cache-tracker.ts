/**
 * Tracks at the primary which clients hold which keys in their near caches (docs/internals/features/near-caches.md).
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

import type { EntryIndex } from '../../engine/entry-table.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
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
  /** Notifies the client that the record's key has changed, or is no longer tracked. */
  changed(record: number): void
  /** Offers the key's new entry. @returns whether the client caches it, so that the key stays tracked */
  offerEntry(record: number, entry: EntryIndex): boolean
  /** The keys of this region in the partition are no longer tracked. An undefined `regionId` means all regions. */
  onKeysUntracked(partition: number, regionId: number | undefined): void
  /** The tag was invalidated, so entries with it are now absent or stale. */
  invalidated(partition: number, regionId: number, tag: Uint8Array): void
}

const RECORDS_MAX = 2 ** 18
const BUCKET_MASK = RECORDS_MAX - 1
const TRACKING_CLIENTS_MAX = 0xffff
/** Once this many clients are gone, one pass removes them from all records. */
const RETIRED_MAX = 1024
/** End of a list. */
const NONE = 0

/** Flag of a record: the key belongs to a coherent region. */
const COHERENT = 1
/** Flag of a record: the key had an entry when it was read. */
const PRESENT = 2

/** The records, and the linked lists of their additional clients. Records and links are numbered from 1. */
class RecordTable {
  readonly buckets: Int32Array = new Int32Array(RECORDS_MAX)
  readonly hashes: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly partitions: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The partition's generation (see `#generations`) when the record was made. */
  readonly generations: Uint32Array = new Uint32Array(RECORDS_MAX + 1)
  /** The next record in the bucket, or in the list of free ones. */
  readonly next: Int32Array = new Int32Array(RECORDS_MAX + 1)
  /** The number of the record's first client, or NONE if the record is free. */
  readonly trackingClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  /** The head of the list of the record's additional clients. */
  readonly firstLink: Int32Array = new Int32Array(RECORDS_MAX + 1)
  readonly flags: Uint8Array = new Uint8Array(RECORDS_MAX + 1)
  readonly linkClients: Uint16Array = new Uint16Array(RECORDS_MAX + 1)
  readonly linkNext: Int32Array = new Int32Array(RECORDS_MAX + 1)
}

export class NearCacheTracker {
  /** Partitions with records. */
  readonly partitions: Set<number> = new Set()
  /** Counts the additions to `partitions`, so that callers can detect a newly tracked partition. */
  partitionsAdded = 0
  #table: RecordTable | undefined
  #recordCount = 0
  #nextUnusedRecord = 1
  #firstFreeRecord = NONE
  #nextUnusedLink = 1
  #freeLink = NONE
  /** The record that is evicted next when the table is full. */
  #nextEvicted = 1
  readonly #trackingClients: (TrackingClient | undefined)[] = [undefined]
  readonly #clientNumbers = new Map<TrackingClient, number>()
  readonly #freeNumbers: number[] = []
  /** The numbers of clients that are gone. Records may still contain them, so they are not reused before `#purge`. */
  readonly #retiredNumbers: number[] = []
  /** A generation counter for each partition. Raising it makes all records of the partition obsolete at once. */
  readonly #generations: number[] = []
  /** Whether any client wants new values. */
  #takesValues = false
  // The next four fields are false only in tests that break a safety rule (kernel/rule-switch.ts).
  readonly #tracksReads: boolean
  /** Whether notifications are written to the client's stream, in order with its results. */
  readonly notifiesInOrder: boolean
  readonly leasesOutlastStreams: boolean
  readonly dropsBeforeMove: boolean
  /** True only in tests that break a safety rule: new values are then pushed in coherent regions too. */
  readonly #pushesCoherentValues: boolean

  readonly #unacknowledged: UnacknowledgedChanges | undefined
  #hasLeases = false

  constructor(unacknowledged?: UnacknowledgedChanges, brokenRules?: BrokenRules) {
    this.#unacknowledged = unacknowledged
    this.#tracksReads = isRuleEnabled(brokenRules, 'near-notes-readers')
    this.notifiesInOrder = isRuleEnabled(brokenRules, 'near-told-in-order')
    this.leasesOutlastStreams = isRuleEnabled(brokenRules, 'coherent-lease-outlasts-stream')
    this.dropsBeforeMove = isRuleEnabled(brokenRules, 'coherent-move-drops')
    this.#pushesCoherentValues = !isRuleEnabled(brokenRules, 'coherent-no-update')
  }

  /** Whether clients have cached answers of coherent regions, which they may use only while they hold a lease. */
  get hasLeases(): boolean {
    return this.#hasLeases
  }

  /**
   * Starts to track a key whose present answer the client puts into its near cache.
   * @param isCoherent whether the region is coherent
   * @returns the record; 0 if there is no room for the client
   */
  track(
    partition: number,
    hash: number,
    trackingClient: TrackingClient,
    isPresent: boolean,
    isCoherent: boolean,
  ): number {
    const number = this.#clientNumbers.get(trackingClient) ?? this.#registerClient(trackingClient)
    if (number === NONE) return 0
    if (!this.#tracksReads) return RECORDS_MAX
    this.#table ??= new RecordTable()
    const table = this.#table
    const found = this.#find(table, partition, hash)
    const record = found || this.#create(table, partition, hash, number)
    // The flags accumulate, because another key with the same hash may share the record.
    const oldFlags = found === NONE ? 0 : (table.flags[record] as number)
    table.flags[record] = oldFlags | (isPresent ? PRESENT : 0) | (isCoherent ? COHERENT : 0)
    this.#hasLeases ||= isCoherent
    if (table.trackingClients[record] === number) return record
    for (let link = table.firstLink[record] as number; link !== NONE; link = table.linkNext[link] as number)
      if (table.linkClients[link] === number) return record
    const link = this.#takeLink(table)
    if (link === NONE) {
      // No link is free. The record's other clients are made to drop the key, which makes room for this client.
      this.#notify(table, record)
      table.trackingClients[record] = number
      return record
    }
    table.linkClients[link] = number
    table.linkNext[link] = table.firstLink[record] as number
    table.firstLink[record] = link
    return record
  }

  /**
   * Notifies the clients that hold the key that it has changed.
   * @param entry the new entry, if it may be pushed to clients that want new values
   */
  changed(partition: number, hash: number, entry?: EntryIndex): void {
    const table = this.#table
    if (this.#recordCount === 0 || table === undefined) return
    const record = this.#find(table, partition, hash)
    if (record === NONE) return
    const isCoherent = ((table.flags[record] as number) & COHERENT) !== 0 && !this.#pushesCoherentValues
    // In a coherent region one client must not see the new value while others still use the old one.
    if (entry !== undefined && this.#takesValues && !isCoherent && this.#replace(table, record, entry)) return
    this.#notify(table, record)
    this.#remove(table, record)
  }

  /** Makes near caches drop an entry that is no longer fresh or visible. A cached absence stays valid. */
  onEntryEnded(partition: number, hash: number): void {
    const table = this.#table
    if (this.#recordCount === 0 || table === undefined) return
    const record = this.#find(table, partition, hash)
    if (record !== NONE && ((table.flags[record] as number) & PRESENT) !== 0) this.changed(partition, hash)
  }

  /** Makes near caches drop the region's keys in the partition, because the region was cleared. */
  onRegionCleared(partition: number, regionId: number): void {
    this.#notifyIfTracked(partition, regionId, (trackingClient) =>
      trackingClient.onKeysUntracked(partition, regionId),
    )
  }

  /**
   * The region was dropped. Clients must forget all its answers, even absences, because a new region may get its name.
   */
  onRegionDropped(regionId: number): void {
    for (const partition of this.partitions) this.onRegionCleared(partition, regionId)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    this.#notifyIfTracked(partition, regionId, (trackingClient) =>
      trackingClient.invalidated(partition, regionId, tag),
    )
  }

  /** Stops tracking the partition and notifies the clients, because this node may no longer see its changes (R72). */
  untrackPartition(partition: number): void {
    if (!this.partitions.delete(partition)) return
    this.#generations[partition] = this.#generationOf(partition) + 1
    this.#notifyEach(partition, undefined, (trackingClient) =>
      trackingClient.onKeysUntracked(partition, undefined),
    )
  }

  /** Forgets a client that no longer uses any answer from this node. */
  removeClient(trackingClient: TrackingClient): void {
    const number = this.#clientNumbers.get(trackingClient)
    if (number === undefined) return
    this.#clientNumbers.delete(trackingClient)
    this.#trackingClients[number] = undefined
    this.#retiredNumbers.push(number)
    if (this.#clientNumbers.size === 0) this.#clear()
    else if (this.#retiredNumbers.length >= RETIRED_MAX) this.#purge()
  }

  /** The partition and hash of a record. Undefined if the record is obsolete or the client is unknown. */
  find(
    record: number,
    trackingClient: TrackingClient,
  ): { readonly partition: number; readonly hash: number } | undefined {
    const table = this.#table
    if (
      table === undefined ||
      !(record > 0 && record < this.#nextUnusedRecord) ||
      table.trackingClients[record] === NONE
    )
      return undefined
    if (!this.#clientNumbers.has(trackingClient) || !this.#isCurrent(table, record)) return undefined
    return { partition: table.partitions[record] as number, hash: table.hashes[record] as number }
  }

  /** Takes the clients that are gone out of all records, which frees their numbers. */
  #purge(): void {
    const table = this.#table
    const isRegistered = (number: number): boolean => this.#trackingClients[number] !== undefined
    for (let record = 1; table !== undefined && record < this.#nextUnusedRecord; record++) {
      const first = table.trackingClients[record] as number
      if (first === NONE || (table.firstLink[record] === NONE && isRegistered(first))) continue
      if (!this.#keepOnly(table, record, isRegistered)) this.#remove(table, record)
    }
    this.#freeNumbers.push(...this.#retiredNumbers.splice(0))
  }

  #registerClient(trackingClient: TrackingClient): number {
    const number = this.#freeNumbers.pop() ?? this.#trackingClients.length
    if (number > TRACKING_CLIENTS_MAX) return NONE
    this.#trackingClients[number] = trackingClient
    this.#clientNumbers.set(trackingClient, number)
    this.#takesValues ||= trackingClient.takesValues
    return number
  }

  #find(table: RecordTable, partition: number, hash: number): number {
    let record = table.buckets[bucketOf(partition, hash)] as number
    while (record !== NONE) {
      if (table.hashes[record] === (hash | 0) && table.partitions[record] === partition) {
        if (this.#isCurrent(table, record)) return record
        this.#remove(table, record)
        return NONE
      }
      record = table.next[record] as number
    }
    return NONE
  }

  #create(table: RecordTable, partition: number, hash: number, trackingClient: number): number {
    if (this.#firstFreeRecord === NONE && this.#nextUnusedRecord > RECORDS_MAX) this.#evictRecord(table)
    let record = this.#firstFreeRecord
    if (record === NONE) record = this.#nextUnusedRecord++
    else this.#firstFreeRecord = table.next[record] as number
    const bucket = bucketOf(partition, hash)
    table.hashes[record] = hash
    table.partitions[record] = partition
    table.generations[record] = this.#generationOf(partition)
    table.trackingClients[record] = trackingClient
    table.firstLink[record] = NONE
    table.next[record] = table.buckets[bucket] as number
    table.buckets[bucket] = record
    this.#recordCount++
    if (!this.partitions.has(partition)) {
      this.partitions.add(partition)
      this.partitionsAdded++
    }
    return record
  }

  /** Evicts one record, chosen round-robin. All records must be in use. */
  #evictRecord(table: RecordTable): void {
    const record = this.#nextEvicted
    this.#nextEvicted = (record % RECORDS_MAX) + 1
    if (this.#isCurrent(table, record)) this.#notify(table, record)
    this.#remove(table, record)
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
    for (const trackingClient of this.#clientNumbers.keys()) {
      const before = trackingClient.noticeCount
      notify(trackingClient)
      if (
        trackingClient.hasLease(regionId) &&
        (trackingClient.noticeCount !== before || trackingClient.isOver)
      )
        this.#unacknowledged?.addNotice(
          partition,
          undefined,
          trackingClient,
          trackingClient.noticeCount,
          trackingClient.leaseUntilMs,
        )
    }
  }

  /** Notifies all clients of the record, and frees its links. */
  #notify(table: RecordTable, record: number): void {
    this.#notifyOne(table, record, table.trackingClients[record] as number)
    for (let link = table.firstLink[record] as number; link !== NONE; link = table.linkNext[link] as number)
      this.#notifyOne(table, record, table.linkClients[link] as number)
    this.#freeLinks(table, record)
  }

  #notifyOne(table: RecordTable, record: number, number: number): void {
    const trackingClient = this.#trackingClients[number]
    if (trackingClient === undefined) return
    trackingClient.changed(record)
    if (((table.flags[record] as number) & COHERENT) === 0) return
    const partition = table.partitions[record] as number
    this.#unacknowledged?.addNotice(
      partition,
      table.hashes[record],
      trackingClient,
      trackingClient.noticeCount,
      trackingClient.leaseUntilMs,
    )
  }

  /** Offers the new entry to all clients of the record. @returns whether any client caches it */
  #replace(table: RecordTable, record: number, entry: EntryIndex): boolean {
    return this.#keepOnly(table, record, (number) => {
      const trackingClient = this.#trackingClients[number]
      if (trackingClient?.offerEntry(record, entry) === true) return true
      trackingClient?.changed(record)
      return false
    })
  }

  /** Removes the clients for which `stays` is false from the record. @returns whether any client is left */
  #keepOnly(table: RecordTable, record: number, stays: (number: number) => boolean): boolean {
    const trackingClients = [table.trackingClients[record] as number]
    for (let link = table.firstLink[record] as number; link !== NONE; link = table.linkNext[link] as number)
      trackingClients.push(table.linkClients[link] as number)
    const remaining = trackingClients.filter(stays)
    if (remaining.length === trackingClients.length) return true
    this.#freeLinks(table, record)
    table.trackingClients[record] = remaining[0] ?? NONE
    for (const number of remaining.slice(1)) {
      const link = this.#takeLink(table)
      table.linkClients[link] = number
      table.linkNext[link] = table.firstLink[record] as number
      table.firstLink[record] = link
    }
    return remaining.length > 0
  }

  #remove(table: RecordTable, record: number): void {
    const bucket = bucketOf(table.partitions[record] as number, table.hashes[record] as number)
    let at = table.buckets[bucket] as number
    if (at === record) table.buckets[bucket] = table.next[record] as number
    else {
      while (table.next[at] !== record) at = table.next[at] as number
      table.next[at] = table.next[record] as number
    }
    this.#freeLinks(table, record)
    table.trackingClients[record] = NONE
    table.next[record] = this.#firstFreeRecord
    this.#firstFreeRecord = record
    this.#recordCount--
  }

  #takeLink(table: RecordTable): number {
    const link = this.#freeLink
    if (link === NONE) return this.#nextUnusedLink > RECORDS_MAX ? NONE : this.#nextUnusedLink++
    this.#freeLink = table.linkNext[link] as number
    return link
  }

  #freeLinks(table: RecordTable, record: number): void {
    for (let link = table.firstLink[record] as number; link !== NONE;) {
      const next = table.linkNext[link] as number
      table.linkNext[link] = this.#freeLink
      this.#freeLink = link
      link = next
    }
    table.firstLink[record] = NONE
  }

  #isCurrent(table: RecordTable, record: number): boolean {
    return table.generations[record] === this.#generationOf(table.partitions[record] as number)
  }

  #generationOf(partition: number): number {
    return this.#generations[partition] ?? 0
  }

  /** Frees the memory, once the last client is gone. */
  #clear(): void {
    this.#table = undefined
    this.#recordCount = 0
    this.#nextUnusedRecord = 1
    this.#firstFreeRecord = NONE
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
  return (hash ^ Math.imul(partition, 0x9e3779b1)) & BUCKET_MASK
}
