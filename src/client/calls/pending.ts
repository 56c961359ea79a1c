/**
 * The pending operations of one stream, by request id.
 *
 * Ids rise by one per operation, so the table is a ring, which is faster than a map.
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

/** An operation in a frame. After one long burst, V8 would allocate an object literal in the old generation, but not a class. */
export class Request implements CallSlot {
  readonly id: number
  readonly call: Call
  readonly slot: number
  readonly partition: number
  readonly frame: Frame
  /** Its bytes in the frame. */
  readonly start: number
  readonly end: number
  /**
   * An operation that was sent stays until its answer has been read. `abandoned`: its call has given it up. `rerouted`: it was
   * sent to another node, so this answer must have no effect.
   */
  state: 'awaited' | 'abandoned' | 'rerouted' = 'awaited'

  constructor(
    id: number,
    call: Call,
    slot: number,
    partition: number,
    frame: Frame,
    start: number,
    end: number,
  ) {
    this.id = id
    this.call = call
    this.slot = slot
    this.partition = partition
    this.frame = frame
    this.start = start
    this.end = end
  }
}

const SLOTS_MIN = 1024
const SLOTS_MAX = 1 << 20
/** Places for operations that wait for long while many others follow, such as those of a lock. */
const ASIDE_MAX = 1024

export class PendingRing {
  #ring = new Array<Request | undefined>(SLOTS_MIN).fill(undefined)
  #mask = SLOTS_MIN - 1
  /** The operations whose place was needed, by their ids. */
  readonly #aside = new Map<number, Request>()
  size = 0

  /** @throws CacheError OVERLOADED when the ring is at its limit and an old operation still occupies the place. */
  put(request: Request): void {
    for (;;) {
      const occupant = this.#ring[request.id & this.#mask]
      if (occupant === undefined) break
      this.#displace(occupant)
    }
    this.#ring[request.id & this.#mask] = request
    this.size++
  }

  find(id: number): Request | undefined {
    const request = this.#ring[id & this.#mask]
    return request?.id === id ? request : this.#aside.get(id)
  }

  /** @returns false if it was removed before */
  remove(request: Request): boolean {
    const at = request.id & this.#mask
    if (this.#ring[at] === request) this.#ring[at] = undefined
    else if (!this.#aside.delete(request.id)) return false
    this.size--
    return true
  }

  /** Yields the operations in no particular order. Those that are added or removed meanwhile are left out. */
  *all(): Generator<Request> {
    for (const request of [...this.#ring, ...this.#aside.values()])
      if (request !== undefined && this.find(request.id) === request) yield request
  }

  /** Moves the operation aside if most places are free. Otherwise the ring is too small. */
  #displace(request: Request): void {
    if (4 * this.size > this.#ring.length || this.#aside.size === ASIDE_MAX) {
      this.#grow()
      return
    }
    this.#aside.set(request.id, request)
    this.#ring[request.id & this.#mask] = undefined
  }

  #grow(): void {
    if (this.#ring.length === SLOTS_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'an operation has been pending while a million followed it; wait for it to end',
      )
    }
    const requests = [...this.all()]
    this.#ring = new Array<Request | undefined>(2 * this.#ring.length).fill(undefined)
    this.#mask = this.#ring.length - 1
    this.#aside.clear()
    this.size = 0
    for (const request of requests) this.put(request)
  }
}
