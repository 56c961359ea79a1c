/**
 * The pending operations of one stream, by request id.
 *
 * Ids rise by one per operation, so the table is a ring of parallel arrays, without a map or an object per operation.
 * One call (what the application awaits) may have many operations, told apart by slot number.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodePart } from '../../observability/call-observer.ts'
import type { PendingPlaces } from '../connection/pending-places.ts'
import type { NearCaches } from '../near/near-caches.ts'
import type { NearStream } from '../near/near-stream.ts'
import type { OperationIds } from './operation-ids.ts'
import type { Target } from './target.ts'

/**
 * When an operation failed: before it was sent, after it was sent but without an answer, or with an error from the
 * node.
 */
export type FailureStage = 'unsent' | 'lost' | 'answered'

/** A node as seen by the calls sent to it. */
export interface Link {
  /** The node's configured name; its address until the name is known. */
  readonly name: string
  readonly address: string
  /** Whether the node is considered down, so that nothing should be sent to it. */
  readonly isDown: boolean
  /** The session that numbers writes to this node. */
  readonly ids: OperationIds
  /** The protocol version of the last stream; 0 before the first WELCOME. */
  readonly protocolVersion: number
  /** The same, but 0 while no stream of operations is open, because the next one may lead to another release. */
  readonly streamVersion: number
  /** What the node tells about answers that this client keeps, on the present stream. */
  readonly near?: NearStream | undefined
  /** @throws CacheError when the operation cannot be sent now. */
  submit(call: Call, slot: number, target: Target): void
}

/** What the application awaits. Implementations hold no resources other than memory. */
export interface Call {
  /** Monotonic milliseconds. */
  readonly deadlineMs: number
  /** Whether an unanswered operation may have changed something. */
  readonly isWrite: boolean
  /** `bulk` if the value may be too large for an operations stream. */
  readonly lane: 'operations' | 'bulk'
  /** Which replicas may answer. */
  readonly readKind: number
  /** The node to ask regardless of the topology, if any. */
  readonly link: Link | undefined
  /** Set if the call is traced: gets the times that nodes report for its operations. */
  timed?: ((part: NodePart) => void) | undefined
  /** Fills in the target of the operation. @throws CacheError when it has none. */
  locate(slot: number, target: Target): void
  /** For a call that only waits until it has a target: called instead of sending it. */
  located?(): void
  /** Appends the operation. */
  encode(slot: number, w: ByteWriter, target: Target, link: Link): void
  /**
   * Handles a result that is not an error. Must consume its payload exactly, even when the slot has settled: the next
   * result follows it. @throws CacheError PROTOCOL_ERROR when the payload is malformed.
   */
  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void
  /**
   * Like `result`, but without effect: the operation was sent to another node meanwhile, whose answer counts (R67).
   */
  lateResult(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void
  /** The operation failed and will not be retried. */
  reject(slot: number, error: CacheError): void
  /** Counts a retry and returns the number of retries so far. */
  nextAttempt(slot: number): number
  /** Whether this slot already has its result. */
  isSettled(slot: number): boolean
  /**
   * Drops what near caches keep about the keys of a write.
   * @param by the stream on which it was answered; undefined before it is sent
   */
  forget?(near: NearCaches, slot: number, by: NearStream | undefined): void
  /** The operation was sent and not answered. It may have taken effect, whatever a retry returns. */
  lost(slot: number): void
  wasLost(slot: number): boolean
}

/** An operation of a call. */
export interface CallSlot {
  readonly call: Call
  readonly slot: number
}

/** An operation that is to be sent to another node. */
export interface Moved extends CallSlot {
  /** Whether it may have taken effect. */
  readonly wasSent: boolean
}

/** The number of pending operations of one client, shared by all its streams. */
export interface PendingBudget {
  count: number
  readonly max: number
  /** Of the values of pending writes. */
  bytes: number
  /** Their partitions, if the client reads from a node in its process. */
  readonly places?: PendingPlaces | undefined
}

/** Counts one more operation. @throws CacheError OVERLOADED at the limit. */
export function reserve(budget: PendingBudget): void {
  if (budget.count >= budget.max) throw overloaded(budget)
  budget.count++
}

/** The values of pending writes may take so many bytes for each operation of `maxPending`, and no fewer than a gibibyte. */
const BYTES_PER_OPERATION = 16 * 1024
const BYTES_MIN = 1024 ** 3

/** Counts the value of a write until the caller subtracts it. @throws CacheError OVERLOADED at the limit. */
export function reserveBytes(budget: PendingBudget, bytes: number): void {
  const bytesMax = Math.max(BYTES_MIN, budget.max * BYTES_PER_OPERATION)
  if (budget.bytes + bytes > bytesMax)
    throw new CacheError(
      'OVERLOADED',
      `the values of pending writes take ${budget.bytes} bytes: wait for some before issuing more, or raise maxPending`,
    )
  budget.bytes += bytes
}

export function overloaded({ max }: PendingBudget): CacheError {
  return new CacheError(
    'OVERLOADED',
    `${max} operations are pending (maxPending): wait for some before issuing more`,
  )
}

/** A request frame: open (accepting operations), queued, or sent. */
export class Frame {
  readonly number: number
  readonly firstId: number
  count = 0
  /** Operations neither answered, cancelled nor failed. */
  live = 0
  hasOnlyWrites = true
  /** The earliest deadline of its operations. */
  deadlineMs: number = Number.POSITIVE_INFINITY
  state: 'open' | 'queued' | 'sent' = 'open'
  /** The encoded frame, from closing until it is sent. */
  message: Uint8Array | undefined
  /** The buffer of a large message. */
  copy: { readonly bytes: Uint8Array; release(): void } | undefined
  /** Those of its unanswered operations, and its header. */
  bytes = 0

  constructor(number: number, firstId: number) {
    this.number = number
    this.firstId = firstId
  }
}

const SLOTS_MIN = 1024
const FORSAKEN = -2
const SLOTS_MAX = 1 << 20
/** Places for operations that wait for long while many others follow, such as those of a lock. */
const ASIDE_MAX = 1024

export class PendingRing {
  #calls: (Call | undefined)[] = new Array<Call | undefined>(SLOTS_MIN + ASIDE_MAX).fill(undefined)
  #frames: (Frame | undefined)[] = new Array<Frame | undefined>(SLOTS_MIN + ASIDE_MAX).fill(undefined)
  #ids: Uint32Array = new Uint32Array(SLOTS_MIN + ASIDE_MAX)
  #slots: Int32Array = new Int32Array(SLOTS_MIN + ASIDE_MAX)
  /** Offset of the operation in its frame; −1 if it was abandoned, FORSAKEN if it was sent to another node. */
  #starts: Int32Array = new Int32Array(SLOTS_MIN + ASIDE_MAX)
  #ends: Int32Array = new Int32Array(SLOTS_MIN + ASIDE_MAX)
  #partitions: Int32Array = new Int32Array(SLOTS_MIN + ASIDE_MAX)
  #mask = SLOTS_MIN - 1
  /** Where operations are whose place was needed, by their ids. */
  readonly #aside = new Map<number, number>()
  readonly #free: number[] = []
  size = 0

  /** @throws CacheError OVERLOADED when the ring is at its limit and an old operation still occupies the slot. */
  put(
    id: number,
    call: Call,
    slot: number,
    partition: number,
    frame: Frame,
    start: number,
    end: number,
  ): void {
    while (this.#calls[id & this.#mask] !== undefined) this.#makeRoom(id & this.#mask)
    const at = id & this.#mask
    this.#calls[at] = call
    this.#frames[at] = frame
    this.#ids[at] = id
    this.#slots[at] = slot
    this.#starts[at] = start
    this.#ends[at] = end
    this.#partitions[at] = partition
    this.size++
  }

  /** The position of a pending operation, or −1. */
  find(id: number): number {
    const at = id & this.#mask
    if (this.#calls[at] !== undefined && this.#ids[at] === id) return at
    return this.#aside.size === 0 ? -1 : (this.#aside.get(id) ?? -1)
  }

  call(at: number): Call {
    return this.#calls[at] as Call
  }

  frame(at: number): Frame {
    return this.#frames[at] as Frame
  }

  slot(at: number): number {
    return this.#slots[at] as number
  }

  partition(at: number): number {
    return this.#partitions[at] as number
  }

  start(at: number): number {
    return this.#starts[at] as number
  }

  end(at: number): number {
    return this.#ends[at] as number
  }

  /** Keeps the place occupied until the answer has been read and discarded. */
  abandon(at: number): void {
    this.#starts[at] = -1
  }

  /** Like `abandon`, for an operation that is sent to another node: the answer must have no effect. */
  forsake(at: number): void {
    this.#starts[at] = FORSAKEN
  }

  isForsaken(at: number): boolean {
    return this.#starts[at] === FORSAKEN
  }

  remove(at: number): void {
    this.#calls[at] = undefined
    this.#frames[at] = undefined
    this.size--
    if (at <= this.#mask) return
    this.#aside.delete(this.#ids[at] as number)
    this.#free.push(at)
  }

  /** The pending ids, in no particular order. */
  ids(): number[] {
    const ids: number[] = []
    for (let at = 0; at < this.#calls.length; at++) {
      if (this.#calls[at] !== undefined) ids.push(this.#ids[at] as number)
    }
    return ids
  }

  /** Moves the operation at `at` aside if most places are free. Otherwise the ring is too small. */
  #makeRoom(at: number): void {
    const size = this.#mask + 1
    if (4 * this.size > size || this.#aside.size === ASIDE_MAX) {
      this.#grow()
      return
    }
    const to = this.#free.pop() ?? size + this.#aside.size
    this.#aside.set(this.#ids[at] as number, to)
    for (const column of [this.#ids, this.#slots, this.#starts, this.#ends, this.#partitions])
      column[to] = column[at] as number
    this.#calls[to] = this.#calls[at]
    this.#frames[to] = this.#frames[at]
    this.#calls[at] = undefined
    this.#frames[at] = undefined
  }

  #grow(): void {
    const size = this.#mask + 1
    if (size === SLOTS_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'an operation has been pending while a million followed it; wait for it to end',
      )
    }
    const calls = this.#calls
    const frames = this.#frames
    const ids = this.#ids
    const slots = this.#slots
    const starts = this.#starts
    const ends = this.#ends
    const partitions = this.#partitions
    this.#calls = new Array<Call | undefined>(size * 2 + ASIDE_MAX).fill(undefined)
    this.#frames = new Array<Frame | undefined>(size * 2 + ASIDE_MAX).fill(undefined)
    this.#ids = new Uint32Array(size * 2 + ASIDE_MAX)
    this.#slots = new Int32Array(size * 2 + ASIDE_MAX)
    this.#starts = new Int32Array(size * 2 + ASIDE_MAX)
    this.#ends = new Int32Array(size * 2 + ASIDE_MAX)
    this.#partitions = new Int32Array(size * 2 + ASIDE_MAX)
    this.#mask = size * 2 - 1
    this.#aside.clear()
    this.#free.length = 0
    this.size = 0
    for (let at = 0; at < calls.length; at++) {
      const call = calls[at]
      if (call === undefined) continue
      const [slot, start, end] = [slots[at] as number, starts[at] as number, ends[at] as number]
      const partition = partitions[at] as number
      this.put(ids[at] as number, call, slot, partition, frames[at] as Frame, start, end)
    }
  }
}
