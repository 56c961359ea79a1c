/** One operation among the calls of its keys, from when it is issued until it has its outcome. */

import type { ByteWriter } from '../../kernel/bytes.ts'
import { writeFollows } from '../../wire/operations.ts'
import type { Mutation } from '../calls/mutation.ts'
import type { Call, Frame, Link, PendingRing } from '../calls/pending.ts'
import type { Target } from '../calls/target.ts'
import type { Place } from './line.ts'
import type { Generation } from './region-writes.ts'

/** `fetch` is a read that may wait at the node for a loader. */
export type Access = 'read' | 'fetch' | 'write'

/** What a turn reports to the order of its client. */
export interface TurnEvents {
  left(turn: Turn): void
  sentBack(turn: Turn): void
}

export class Turn {
  readonly call: Call
  readonly slot: number
  readonly access: Access
  /** Rises with each call of the client. All steps of a long list have the same. */
  readonly rank: number
  /** Rises with each operation. */
  readonly number: number
  /** Its first key. An atomic group has more. */
  place: Place | undefined
  /** What it has reserved in the budget. */
  bytes = 0
  /** Whether it waits in the client for earlier operations. */
  isHeld = false
  hasLeft = false
  /** What the call got, once it has left. */
  outcome: unknown

  /** Of a write of one key. */
  mutation: Mutation | undefined
  /** Of a write: those that were pending together with it. */
  generation: Generation | undefined
  /** Of a read: a ReadCode, with the default of the region resolved. 0 until the read is routed. */
  readKind = 0
  /** Of a read: a write just before it that was still unsent, so that its value is a correct answer. */
  source: Turn | undefined
  /** Of a read: whether a later write was sent before the answer arrived. */
  isOvertaken = false

  /** The last attempt. */
  attempts = 0
  link: Link | undefined
  ring: PendingRing | undefined
  frame: Frame | undefined
  requestId = 0
  partition = 0
  partitionEpoch = 0
  /** The unanswered operations on the same stream that it depends on. */
  follows: Turn[] | undefined
  /** The requests that it followed when the node last sent it back. */
  sentBackAfter: readonly number[] | undefined
  #followed: readonly number[] | undefined
  readonly #events: TurnEvents

  constructor(events: TurnEvents, call: Call, slot: number, access: Access, rank: number, number: number) {
    this.#events = events
    this.call = call
    this.slot = slot
    this.access = access
    this.rank = rank
    this.number = number
  }

  isBefore(other: Turn): boolean {
    return this.rank < other.rank || (this.rank === other.rank && this.number < other.number)
  }

  /** Whether it is in a frame, and waits for its answer. */
  get isUnderWay(): boolean {
    const at = this.ring?.find(this.requestId) ?? -1
    return at >= 0 && this.ring !== undefined && this.ring.start(at) >= 0
  }

  /** Whether no node can have received it yet. */
  get isUnsent(): boolean {
    return this.attempts === 0 || (this.attempts === 1 && this.frame?.state !== 'sent')
  }

  /** Writes the prefixes of the operation, which gets this request id. */
  encode(w: ByteWriter, requestId: number): void {
    this.#followed = this.follows?.map((earlier) => earlier.requestId)
    this.follows = undefined
    if (this.#followed !== undefined) for (const id of this.#followed) writeFollows(w, requestId, id)
  }

  /** The operation was written into a frame. */
  queued(link: Link, ring: PendingRing, frame: Frame | undefined, requestId: number, target: Target): void {
    this.attempts++
    this.link = link
    this.ring = ring
    this.frame = frame
    this.requestId = requestId
    this.partition = target.partition
    this.partitionEpoch = target.partitionEpoch
    this.generation?.late()
  }

  /** The node did not carry it out, because of an operation that it follows. */
  sentBack(): void {
    this.sentBackAfter = this.#followed
    if (!this.hasLeft) this.#events.sentBack(this)
  }

  /** The operation has its outcome, and is never sent again. */
  leave(outcome: unknown): void {
    if (this.hasLeft) return
    this.hasLeft = true
    this.outcome = outcome
    this.#events.left(this)
  }
}
