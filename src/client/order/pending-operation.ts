/**
 * One operation on keys, from when it is submitted until it has its outcome.
 *
 * It holds the state that keeps calls in order (call-order.ts). Ordering constraints reach the node as *prefixes*,
 * which are fields in front of the encoded operation.
 */

import type { ByteWriter } from '../../kernel/bytes.ts'
import type { Version } from '../../kernel/ids.ts'
import { slotOf } from '../../kernel/key-table.ts'
import { BEFORE_ALL, writeBefore, writeFollows, writeRecord } from '../../wire/operations.ts'
import { OperationId } from '../calls/operation-ids.ts'
import type { Call, Link, PendingRing } from '../calls/pending.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import type { QueueEntry, RegionQueues } from './key-queue.ts'
import { type LaterInvalidation, PendingWrite, type StoredEntry } from './pending-writes.ts'

/** The methods that `CallOrder` needs of a call. A call that concerns no key has none of them. */
export interface OrderedCall extends Call {
  pendingOf?(slot: number): PendingOperation | undefined
  /** The entries that a write may store. */
  entriesOf?(slot: number): readonly StoredEntry[]
  /** Returns the mutation of a single-key write, so that an invalidation can turn it into a deletion. */
  mutationOf?(slot: number): {
    readonly isDroppable: boolean
    readonly readPoint?: unknown
    drop(replaced?: Version): void
  }
}

/**
 * A call that reads keys. Each read has a cheap ticket while its key is uncontended, and otherwise a PendingOperation.
 */
export interface Reader extends OrderedCall {
  readonly region: RegionHandle
  /** Whether the call's result follows from the stored value alone, so that `receiveStored` can answer the read. */
  readonly needsOnlyValue?: boolean
  keyOf(slot: number): string | undefined
  /** Answers a read that was never sent with a value in its stored form, or with undefined for no entry. */
  receiveStored?(slot: number, stored: RawValue | undefined): void
  /** Replaces the read's ticket with a PendingOperation, which is created only if the read has none yet. */
  promote(slot: number, createOperation: () => PendingOperation): PendingOperation
}

export function readsKeys(call: Call): call is Reader {
  return 'promote' in call
}

/** `fetch` is a read that may wait at the node for a loader. */
export type Access = 'read' | 'fetch' | 'write'

/**
 * Despite the name of the base class, reads use this class too. They use only its outcome and its count of attempts.
 */
export class PendingOperation extends PendingWrite {
  /** The call that sends the operation. In a write of several steps, it changes with each step. */
  call: OrderedCall
  readonly slot: number
  readonly access: Access
  /** The sequence number among all operations of the client. */
  readonly number: number
  readonly region: RegionQueues<PendingOperation>
  /** The operation's first key, including the client's key prefix. */
  readonly key: string
  readonly keySlot: number
  /**
   * The operation's entry in its key's queue, or undefined while nothing else is pending for the key. A write of
   * several keys has an entry for each, linked by `nextKeyEntry`.
   */
  entry: QueueEntry<PendingOperation> | undefined
  /** The bytes that the operation's values count against the client's limit for pending writes. */
  bytes = 0
  /** Its index among the held operations, or −1. */
  heldIndex = -1
  /** When the operation was first held, in monotonic milliseconds, or −1 if it never was. */
  heldSinceMs = -1
  /** The ReadCode that says which replicas may answer, with the region's default resolved. It is 0 until routing. */
  readKind = 0
  /** Whether the client has issued a write of the key after this read or fetch. */
  isOvertaken = false
  /** Whether this write continues with another request after its answer, so that nothing may be sent behind it. */
  hasSteps = false
  wasSentBack = false
  /** Whether the node is asked to log the answer even if nothing changes, so that a retry gets the same answer. */
  isRecorded = false
  /** The unanswered operations on the same stream that the node must carry out before the next attempt of this one. */
  predecessors: PendingOperation[] | undefined

  /** This field and the next four say where the last attempt was sent. */
  link: Link | undefined
  ring: PendingRing | undefined
  requestId = 0
  partition = 0
  partitionEpoch = 0
  /** The operation id under which the node logs a read's answer, if `isRecorded` is set. */
  #readOperationId: OperationId | undefined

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
    return this.heldIndex >= 0
  }

  /** Whether it is in a frame, and waits for its answer. */
  get isUnderWay(): boolean {
    return this.ring?.find(this.requestId)?.state === 'awaited'
  }

  get hasReadPoint(): boolean {
    return this.call.mutationOf?.(this.slot).readPoint !== undefined
  }

  override get isDroppable(): boolean {
    return this.call.mutationOf?.(this.slot).isDroppable === true && !this.call.wasLost(this.slot)
  }

  /**
   * Turns the write into a deletion if a later invalidation has made its value obsolete. This is safe only while no
   * node can have applied the write (R158).
   */
  dropIfInvalidated(): void {
    const invalidation = this.matchingInvalidations?.find(({ hasTakenEffect }) => hasTakenEffect)
    if (invalidation === undefined || !this.isDroppable) return
    this.droppedBy = invalidation
    this.call.mutationOf?.(this.slot).drop()
  }

  /** An uploaded write always counts as late, because requests on the operations stream can overtake it. */
  override mayBeOvertaken(attemptsBefore: number): boolean {
    return this.attempts > attemptsBefore || this.call.lane === 'bulk'
  }

  protected override findEntries(): readonly StoredEntry[] {
    return this.call.entriesOf?.(this.slot) ?? []
  }

  /**
   * Writes the ordering prefixes (FOLLOWS, RECORD and BEFORE) that must precede this operation in the request frame.
   * @param requestId the request id of this attempt to send the operation
   */
  encode(w: ByteWriter, requestId: number, link: Link, partition: number): void {
    for (const earlier of this.predecessors ?? NO_OPERATIONS) writeFollows(w, requestId, earlier.requestId)
    this.predecessors = undefined
    if (!this.isRecorded && this.overtakenBy === undefined && this.droppedBy === undefined) return
    // An earlier attempt may have put a version into the deletion (`#limitDeletion`). Clear that version, because
    // without the BEFORE prefix the node would take it for a condition.
    if (this.droppedBy !== undefined) this.call.mutationOf?.(this.slot).drop()
    if (this.isRecorded) {
      if (this.access === 'read') this.#readOperationId ??= new OperationId(link.ids)
      writeRecord(w, this.#readOperationId)
    }
    const { droppedBy, overtakenBy } = this
    const stampOrTag =
      droppedBy === undefined ? overtakenBy?.stampOrTag(partition) : this.#limitDeletion(droppedBy, partition)
    if (stampOrTag !== undefined) writeBefore(w, stampOrTag)
  }

  /** Records an answer that arrived after the call had given up, so that an invalidation learns what was stored. */
  recordLateAnswer(outcome: unknown): void {
    if (this.hasEnded && !this.hasSteps) this.setOutcome(outcome)
  }

  /** The attempt was written into a frame. */
  recordAttempt(link: Link, ring: PendingRing, requestId: number, target: Target): void {
    this.attempts++
    this.link = link
    this.ring = ring
    this.requestId = requestId
    this.partition = target.partition
    this.partitionEpoch = target.partitionEpoch
  }

  /**
   * The node returned the operation unexecuted, because it could not guarantee its order behind an earlier operation.
   */
  onSentBack(): void {
    this.wasSentBack = true
    if (!this.hasEnded) this.region.events.onSentBack(this)
  }

  /** The operation has its outcome, and is never sent again. */
  override end(outcome: unknown): void {
    if (this.hasEnded) return
    super.end(outcome)
    this.#readOperationId?.finish()
    this.region.events.ended(this)
  }

  /**
   * Decides what to remove when a `set` was turned into a deletion. The deletion removes an entry that is older than
   * the invalidation, or that an earlier write of this client has stored. If the version of that earlier write is not
   * known, it removes any entry, just as the `set` would have replaced any.
   * @returns the lowest write stamp (a Lamport timestamp) that the deletion spares
   */
  #limitDeletion(invalidation: LaterInvalidation, partition: number): number | undefined {
    const earlierWrite = this.entry?.earlierWrite?.operation
    const ownVersion =
      earlierWrite !== undefined && earlierWrite.droppedBy === undefined
        ? 'unknown'
        : this.lateEntries?.get(this.key)
    if (ownVersion === 'unknown') return BEFORE_ALL
    const lowestSparedStamp = invalidation.lowestSparedStamp(partition)
    if (lowestSparedStamp !== undefined) this.call.mutationOf?.(this.slot).drop(ownVersion)
    return lowestSparedStamp
  }
}

const NO_OPERATIONS: readonly PendingOperation[] = []
