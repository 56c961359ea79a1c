/**
 * Defines calls, the limits on a client's pending operations, and the table of one stream's pending operations.
 *
 * A call is what the application awaits. It may consist of many operations, and a `slot` is the index of one of them.
 * Request ids rise by one per operation, so the table is a ring buffer, which is faster than a map.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodePart } from '../../observability/call-observer.ts'
import type { PendingByPartition } from '../connection/pending-places.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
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
  /** Allocates the operation ids of writes to this node. */
  readonly ids: OperationIds
  /** The protocol version of the last stream. Before the first WELCOME it is 0, and calls are encoded for the lowest. */
  readonly protocolVersion: number
  /** Receives the node's notifications on the current stream about keys that this client holds in its near cache. */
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
  /** Whether the call's message is on its way to a node. Only that node can tell whether it may be sent again. */
  readonly mayBePublished?: boolean
  /** Identifies the channel to which the call publishes messages. */
  readonly channel?: string | undefined
  /** Whether the call has exactly one operation, and can be sent before the end of its event-loop turn. */
  readonly mayBeSentAtOnce?: boolean
  /** `bulk` if the value may be too large for an operations stream. */
  readonly lane: 'operations' | 'bulk'
  /** A ReadCode that says which replicas may answer. */
  readonly readKind: number
  /** The node to ask regardless of the topology, if any. */
  readonly link: Link | undefined
  /** Set if the call is traced: gets the times that nodes report for its operations. */
  timed?: ((part: NodePart) => void) | undefined
  /** Fills in the target of the operation. @throws CacheError when it has none. */
  locate(slot: number, target: Target): void
  /** If a call has this method, the router calls it once the target is known, and sends nothing. */
  onLocated?(): void
  /** Appends the operation. */
  encode(slot: number, w: ByteWriter, target: Target, link: Link): void
  /**
   * Handles a result that is not an error. Must consume its payload exactly, even when the slot has settled: the next
   * result follows it. @throws CacheError PROTOCOL_ERROR when the payload is malformed.
   */
  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void
  /**
   * Consumes a result and ignores it, because the operation was rerouted to another node, whose answer counts (R67).
   */
  lateResult(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void
  /** The operation failed and will not be retried. */
  reject(slot: number, error: CacheError): void
  /** Counts a retry and returns the number of retries so far. */
  nextAttempt(slot: number): number
  /** Whether this slot already has its result. */
  isSettled(slot: number): boolean
  /**
   * Removes the keys of a write from the near caches.
   * @param answeringStream the stream on which the write was answered, or undefined before it is sent
   */
  forget?(near: NearCaches, slot: number, answeringStream: NearStream | undefined): void
  /** Records that an attempt got no answer. That attempt may have taken effect, whatever a retry returns. */
  lost(slot: number): void
  wasLost(slot: number): boolean
}

/** An operation of a call. */
export interface CallSlot {
  readonly call: Call
  readonly slot: number
}

/** An operation that is to be sent to another node. */
export interface ReroutedOperation extends CallSlot {
  /** Whether it may have taken effect. */
  readonly wasSent: boolean
}

/** The number of pending operations of one client, shared by all its streams. */
export interface PendingBudget {
  count: number
  readonly max: number
  /** The total size of the values of pending writes. */
  bytes: number
  /** Counts the pending operations per partition. It is set only if the client reads from a node in its own process. */
  readonly places?: PendingByPartition | undefined
}

/** Counts one more operation. @throws CacheError OVERLOADED at the limit. */
export function reserve(budget: PendingBudget): void {
  if (budget.count >= budget.max) throw overloadedError(budget)
  budget.count++
}

/** The values of pending writes may take this size times `maxPending`, but at least VALUE_BUDGET_BYTES_MIN. */
const BYTES_PER_OPERATION = 16 * 1024
const VALUE_BUDGET_BYTES_MIN = 1024 ** 3

/** Counts the value of a write until the caller subtracts it. @throws CacheError OVERLOADED at the limit. */
export function reserveBytes(budget: PendingBudget, bytes: number): void {
  const bytesMax = Math.max(VALUE_BUDGET_BYTES_MIN, budget.max * BYTES_PER_OPERATION)
  if (budget.bytes + bytes > bytesMax)
    throw new CacheError(
      'OVERLOADED',
      `the values of pending writes take ${budget.bytes} bytes: wait for some before issuing more, or raise maxPending`,
    )
  budget.bytes += bytes
}

export function overloadedError({ max }: PendingBudget): CacheError {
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
  /** How many of the frame's operations have not finished yet. */
  pendingCount = 0
  hasOnlyWrites = true
  /** The earliest deadline of its operations. */
  deadlineMs: number = Number.POSITIVE_INFINITY
  state: 'open' | 'queued' | 'sent' = 'open'
  /** The encoded frame, from closing until it is sent. */
  message: Uint8Array | undefined
  /** The pooled buffer that holds `message`, if the frame is large. */
  copy: { readonly bytes: Uint8Array; release(): void } | undefined
  /** The size of the frame's header and its unanswered operations, which counts against the stream's flow control. */
  bytes = 0

  constructor(number: number, firstId: number) {
    this.number = number
    this.firstId = firstId
  }
}

/**
 * An operation in a frame. It is a class because, after one long burst, V8 would allocate an object literal directly in
 * the old generation of the heap, where it is expensive to collect.
 */
export class Request implements CallSlot {
  readonly id: number
  readonly call: Call
  readonly slot: number
  readonly partition: number
  readonly frame: Frame
  /** The operation occupies the bytes [start, end) of the frame. */
  readonly start: number
  readonly end: number
  /**
   * An operation that was sent stays in the ring until its answer has been read. `abandoned`: its call has given it up.
   * `rerouted`: it was sent to another node, so this answer must have no effect.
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

const RING_LENGTH_MIN = 1024
const RING_LENGTH_MAX = 1 << 20
/**
 * The most operations in the overflow map, which holds long waits (such as for a lock) so that the ring need not grow.
 */
const OVERFLOW_MAX = 1024

export class PendingRing {
  #ring = new Array<Request | undefined>(RING_LENGTH_MIN).fill(undefined)
  #mask = RING_LENGTH_MIN - 1
  /** Old operations whose position in the ring was needed for a newer one, by request id. */
  readonly #overflow = new Map<number, Request>()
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
    return request?.id === id ? request : this.#overflow.get(id)
  }

  /** @returns false if it was removed before */
  remove(request: Request): boolean {
    const index = request.id & this.#mask
    if (this.#ring[index] === request) this.#ring[index] = undefined
    else if (!this.#overflow.delete(request.id)) return false
    this.size--
    return true
  }

  /** Yields the operations in no particular order, except those that are added or removed during the iteration. */
  *all(): Generator<Request> {
    for (const request of [...this.#ring, ...this.#overflow.values()])
      if (request !== undefined && this.find(request.id) === request) yield request
  }

  /**
   * Frees the operation's position: moves it to the overflow map if the ring is mostly empty, and otherwise grows the
   * ring.
   */
  #displace(request: Request): void {
    if (4 * this.size > this.#ring.length || this.#overflow.size === OVERFLOW_MAX) {
      this.#grow()
      return
    }
    this.#overflow.set(request.id, request)
    this.#ring[request.id & this.#mask] = undefined
  }

  #grow(): void {
    if (this.#ring.length === RING_LENGTH_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'an operation has been pending while a million followed it; wait for it to end',
      )
    }
    const requests = [...this.all()]
    this.#ring = new Array<Request | undefined>(2 * this.#ring.length).fill(undefined)
    this.#mask = this.#ring.length - 1
    this.#overflow.clear()
    this.size = 0
    for (const request of requests) this.put(request)
  }
}
