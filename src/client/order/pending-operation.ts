/** One operation on keys, from when it is submitted until it has its outcome. */

import type { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { slotOf } from '../../kernel/key-table.ts'
import { BEFORE_ALL, RECORD_VERSION, writeBefore, writeFollows, writeRecord } from '../../wire/operations.ts'
import type { OperationIds } from '../calls/operation-ids.ts'
import type { Call, Link, PendingRing } from '../calls/pending.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { QueueEntry, RegionQueues } from './key-queue.ts'
import { type LaterInvalidation, PendingWrite, type StoredEntry } from './pending-writes.ts'

/** A call as the order sees it. One that has none of these members concerns no key. */
export interface OrderedCall extends Call {
  pendingOf?(slot: number): PendingOperation | undefined
  /** The entries that a write may store. */
  entriesOf?(slot: number): readonly StoredEntry[]
  /** Of a write of one key. */
  mutationOf?(slot: number): { readonly isDroppable: boolean; drop(replaced?: Version): void }
}

/** A call that reads keys. Each of its reads has a ticket while it is alone with its key, and otherwise an operation. */
export interface Reader extends OrderedCall {
  readonly region: RegionHandle
  keyOf(slot: number): string | undefined
  /** Ends the ticket of the read. @param make creates its operation, unless it has one */
  promote(slot: number, make: () => PendingOperation): PendingOperation
}

/** `fetch` is a read that may wait at the node for a loader. */
export type Access = 'read' | 'fetch' | 'write'

/** Only writes are listed for invalidations. Of its base class, a read uses the outcome and the count of attempts. */
export class PendingOperation extends PendingWrite {
  /** A write of several steps passes its operation on to the call of each step. */
  call: OrderedCall
  readonly slot: number
  readonly access: Access
  /** Rises with each operation of the client. */
  readonly number: number
  readonly region: RegionQueues<PendingOperation>
  /** Its first key, with the prefix. */
  readonly key: string
  readonly keySlot: number
  /** In the queue of a key. An atomic group has several. Undefined while it is alone with its key. */
  entry: QueueEntry<PendingOperation> | undefined
  /** What it has reserved in the budget. */
  bytes = 0
  /** Its index among the held operations, or −1. */
  heldAt = -1
  /** When it was first held, in monotonic milliseconds; −1: never. */
  heldSinceMs = -1
  /** Of a read: a ReadCode, with the default of the region resolved. 0 until the read is routed. */
  readKind = 0
  /** Of a read or a fetch: whether the client has issued a later write of its key. */
  isOvertaken = false
  /** Of a write: whether it goes on after its answer, so that nothing may be sent behind it. */
  hasSteps = false
  wasSentBack = false
  /** Whether the node is asked to log its answer, even if it changes nothing. */
  isRecorded = false
  /** The unanswered operations on the same stream that its next attempt names. */
  follows: PendingOperation[] | undefined

  /** Where the last attempt went. */
  link: Link | undefined
  ring: PendingRing | undefined
  requestId = 0
  partition = 0
  partitionEpoch = 0
  /** The operation id of a recorded read. */
  #id: { readonly ids: OperationIds; readonly session: string; readonly counter: number } | undefined

  constructor(
    region: RegionQueues<PendingOperation>,
    key: string,
    call: OrderedCall,
    slot: number,
    access: Access,
    number: number,
  ) {
    super(region.writes)
    this.region = region
    this.key = key
    this.keySlot = slotOf(key)
    this.call = call
    this.slot = slot
    this.access = access
    this.number = number
  }

  /** Whether it waits in the client for earlier operations. */
  get isHeld(): boolean {
    return this.heldAt >= 0
  }

  /** Whether it is in a frame, and waits for its answer. */
  get isUnderWay(): boolean {
    return this.ring?.find(this.requestId)?.state === 'awaited'
  }

  override get isDroppable(): boolean {
    return this.call.mutationOf?.(this.slot).isDroppable === true && !this.call.wasLost(this.slot)
  }

  /** Has it sent as a deletion if an invalidation has made it pointless, and no node can have received it (R158). */
  dropIfInvalidated(): void {
    const invalidation = this.concernedBy?.find(({ hasTakenEffect }) => hasTakenEffect)
    if (invalidation === undefined || !this.isDroppable) return
    this.droppedBy = invalidation
    this.call.mutationOf?.(this.slot).drop()
  }

  /** An upload is not ordered with the stream of operations. */
  override isLate(attemptsBefore: number): boolean {
    return this.attempts > attemptsBefore || this.call.lane === 'bulk'
  }

  protected override findEntries(): readonly StoredEntry[] {
    return this.call.entriesOf?.(this.slot) ?? []
  }

  /** Writes the prefixes of the attempt that gets this request id. @throws CacheError UNAVAILABLE */
  encode(w: ByteWriter, requestId: number, link: Link, partition: number): void {
    for (const earlier of this.follows ?? NO_OPERATIONS) writeFollows(w, requestId, earlier.requestId)
    this.follows = undefined
    if (!this.isRecorded && this.overtakenBy === undefined && this.droppedBy === undefined) return
    // The version that an earlier attempt has named would be a plain condition without its prefix.
    if (this.droppedBy !== undefined) this.call.mutationOf?.(this.slot).drop()
    // Without its id, the retry of a recorded read could show a later write.
    if (link.streamVersion === 0 && this.#id !== undefined)
      throw new CacheError('UNAVAILABLE', `${link.name} has not answered yet`, { node: link.name })
    if (link.streamVersion < RECORD_VERSION) {
      this.isRecorded = false
      return
    }
    if (this.isRecorded) {
      if (this.access === 'read')
        this.#id ??= { ids: link.ids, session: link.ids.session, counter: link.ids.next() }
      writeRecord(w, this.#id)
    }
    const { droppedBy, overtakenBy } = this
    const before =
      droppedBy === undefined ? overtakenBy?.stampOrTag(partition) : this.#aimDeletion(droppedBy, partition)
    if (before !== undefined) writeBefore(w, before)
  }

  /** The node has answered it after its call had given up. */
  answeredLate(outcome: unknown): void {
    if (this.hasEnded && !this.hasSteps) this.setOutcome(outcome)
  }

  /** The attempt was written into a frame. */
  queued(link: Link, ring: PendingRing, requestId: number, target: Target): void {
    this.attempts++
    this.link = link
    this.ring = ring
    this.requestId = requestId
    this.partition = target.partition
    this.partitionEpoch = target.partitionEpoch
  }

  /** The node did not carry it out, because of an operation that it follows. */
  sentBack(): void {
    this.wasSentBack = true
    if (!this.hasEnded) this.region.events.sentBack(this)
  }

  /** The operation has its outcome, and is never sent again. */
  override end(outcome: unknown): void {
    if (this.hasEnded) return
    super.end(outcome)
    this.#id?.ids.finish(this.#id.counter)
    this.region.events.ended(this)
  }

  /**
   * The deletion of a dropped `set` removes an entry that is older than the invalidation, or that an earlier write of this client
   * has stored. If the version of that one is not known, it removes any entry, just as the `set` would have replaced any.
   * @returns the lowest stamp that it spares
   */
  #aimDeletion(invalidation: LaterInvalidation, partition: number): number | undefined {
    const unanswered = this.entry?.earlierWrite?.operation
    const own =
      unanswered !== undefined && unanswered.droppedBy === undefined
        ? 'unknown'
        : this.lateEntries?.get(this.key)
    if (own === 'unknown') return BEFORE_ALL
    const mark = invalidation.sparesFrom(partition)
    if (mark !== undefined) this.call.mutationOf?.(this.slot).drop(own)
    return mark
  }
}

const NO_OPERATIONS: readonly PendingOperation[] = []
