/**
 * The queue of frames that one client sent, with a cursor over the operations of the current REQUEST.
 *
 * Chunks of uploads share the queue, because a set must run after the chunks of its value. The operations of a frame
 * have consecutive request ids. A cancellation that arrives before its operation runs is remembered until the current
 * frame is finished.
 *
 * `op` is reused for each operation, and keys and values stay in `body`, so an operation allocates no object. The queue
 * has no limit of its own, because request-runner.ts pauses the stream while frames wait.
 *
 * A frame arrives in the buffer of the socket, and is usually finished at once. Only a frame that has to wait is copied
 * and queued. Large copies use pooled buffers, because on a busy node they would reach V8's old generation, and become
 * garbage that only a full collection frees.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { OWN_BUFFER_BYTES_MAX, SPARES } from '../kernel/memory/spare-buffers.ts'
import { readAtomicMember } from '../wire/atomic.ts'
import { FrameType } from '../wire/frames.ts'
import {
  BEFORE,
  FOLLOWS,
  Opcode,
  Operation,
  READ_AT,
  RECORD,
  readBefore,
  readOperation,
  readRecord,
  readUpdate,
  TICKET,
  TIMED,
  UPDATE,
} from '../wire/operations.ts'

interface QueuedFrame {
  readonly bytes: Uint8Array
  readonly arrivedMs: number
}

export class RequestQueue {
  /** The bytes of the frames that have been copied for waiting. */
  heldBytes = 0
  /** The operation that was read last. */
  readonly op: Operation = new Operation()
  requestId = 0
  /** Whether the client wants the queueing and running times of `op`, for tracing. */
  isTimed = false
  /** The earlier operations that `op` must follow, each as its distance from `requestId`. */
  readonly followedDistances: number[] = []
  /** Number of the current REQUEST. */
  frameNumber = 0
  /** When the current REQUEST arrived, in monotonic milliseconds. */
  arrivedMs = 0
  /** The client's lowest unfinished operation number (its watermark) in the current REQUEST, or 0 if it gave none. */
  firstIncomplete = 0
  /** Positioned in the current frame, after the part already read. */
  readonly reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #cancelledMax: number
  readonly #frames: QueuedFrame[] = []
  /** Whether the current REQUEST is in a buffer that will be reused, which is the socket's or a pooled one. */
  #isBorrowed = false
  /** The current frame, if it has been copied for waiting. */
  #copy: Uint8Array | undefined
  readonly #atomicMember: Operation = new Operation()
  #body: Uint8Array | undefined
  #nextRequestId = 0
  /** Requests cancelled before they ran. */
  #cancelledIds: Set<number> | undefined

  constructor(cancelledMax: number) {
    this.#cancelledMax = cancelledMax
  }

  get isEmpty(): boolean {
    return this.#body === undefined && this.#frames.length === 0
  }

  /** The current REQUEST. */
  get body(): Uint8Array | undefined {
    return this.#body
  }

  /** Whether the current frame has more operations. */
  get hasNext(): boolean {
    return this.reader.remaining > 0
  }

  /** Queues a copy of the frame. */
  push(frame: Uint8Array, arrivedMs = 0): void {
    this.#frames.push({ bytes: copyOf(frame), arrivedMs })
    this.heldBytes += frame.length
  }

  /**
   * Makes a REQUEST the current frame of an empty queue, without copying it. Call `leaveSocket` before the frame's
   * buffer is reused.
   */
  borrow(frame: Uint8Array, arrivedMs: number): void {
    this.#begin(frame, arrivedMs)
    this.#isBorrowed = true
  }

  /**
   * Copies the current frame out of the socket's buffer, unless the frame is finished or already copied.
   * @returns whether any frame waits
   */
  leaveSocket(): boolean {
    if (this.#isBorrowed && this.#body !== undefined && this.#copy === undefined) {
      this.#copy = copyOf(this.#body)
      this.heldBytes += this.#copy.length
      this.#moveTo(this.#copy)
    }
    return this.heldBytes > 0
  }

  /** Gives the current frame a buffer that is never reused, for an operation that refers to the frame after it has run. */
  copyIfBorrowed(): void {
    if (!this.#isBorrowed || this.#body === undefined) return
    this.#isBorrowed = false
    this.#moveTo(new Uint8Array(this.#body))
  }

  /**
   * Moves to the next frame, and returns its type. Read a REQUEST with `nextOperation`, and other frames with `reader`.
   */
  nextFrame(): number | undefined {
    this.#releaseCopy()
    const queued = this.#frames.shift()
    if (queued === undefined) return undefined
    this.#copy = queued.bytes
    this.#isBorrowed = queued.bytes.length > OWN_BUFFER_BYTES_MAX
    const type = queued.bytes[0]
    if (type === FrameType.request) this.#begin(queued.bytes, queued.arrivedMs)
    else this.reader.reset(queued.bytes, 1)
    return type
  }

  /**
   * Reads the next operation into `op`. For an atomic group, `valueStart..valueEnd` is the range of its members.
   * @returns false when the operation was replaced by a no-op
   * @throws CacheError PROTOCOL_ERROR when it is malformed
   */
  nextOperation(): boolean {
    const { op, reader } = this
    this.requestId = this.#nextRequestId
    this.#nextRequestId = (this.requestId + 1) >>> 0
    this.#readPrefixes()
    readOperation(reader, op)
    if (op.opcode === Opcode.atomic) this.#skipMembers(op)
    return op.opcode !== Opcode.none
  }

  /** Cancels a request that has not run yet. */
  cancel(requestId: number): void {
    this.#cancelledIds ??= new Set()
    if (this.#cancelledIds.size < this.#cancelledMax) this.#cancelledIds.add(requestId)
  }

  /** Whether the operation just read was cancelled. Clears the cancellation. */
  takeCancellation(): boolean {
    return this.#cancelledIds?.delete(this.requestId) === true
  }

  /** Ends the current REQUEST. */
  finish(): void {
    this.#releaseCopy()
    this.#isBorrowed = false
    this.#body = undefined
    this.#cancelledIds = undefined
  }

  clear(): void {
    this.#frames.length = 0
    this.finish()
    this.heldBytes = 0
  }

  #moveTo(body: Uint8Array): void {
    this.#body = body
    this.reader.reset(body, this.reader.at)
  }

  #releaseCopy(): void {
    const copy = this.#copy
    if (copy === undefined) return
    this.#copy = undefined
    this.heldBytes -= copy.length
    if (copy.length > OWN_BUFFER_BYTES_MAX) SPARES.give(new Uint8Array(copy.buffer))
  }

  #begin(frame: Uint8Array, arrivedMs: number): void {
    const r = this.reader.reset(frame, 1)
    this.arrivedMs = arrivedMs
    this.#body = frame
    this.frameNumber = r.uint32()
    this.#nextRequestId = r.uint32()
    this.firstIncomplete = r.varint()
  }

  #readPrefixes(): void {
    const { op, reader } = this
    if (this.followedDistances.length > 0) this.followedDistances.length = 0
    this.isTimed = false
    op.isRecorded = false
    op.beforeStamp = -1
    op.beforeTag = undefined
    op.ticket = 0
    op.turn = -1
    op.readStamp = -1
    while (reader.remaining > 0) {
      const prefix = reader.bytes[reader.at] as number
      // Optional prefixes precede the opcode. Their codes range from READ_AT to TIMED.
      if (prefix < READ_AT || prefix > TIMED) return
      reader.skip(1)
      if (prefix === FOLLOWS) this.followedDistances.push(reader.varint())
      else if (prefix === RECORD) readRecord(reader, op)
      else if (prefix === BEFORE) readBefore(reader, op)
      else if (prefix === TICKET) op.ticket = reader.varint()
      else if (prefix === UPDATE) readUpdate(reader, op)
      else if (prefix === READ_AT) op.readStamp = reader.varint()
      else this.isTimed = true
    }
  }

  #skipMembers(op: Operation): void {
    op.valueStart = this.reader.at
    for (let i = 0; i < op.count; i++) {
      readAtomicMember(this.reader, this.#atomicMember)
      op.roleCount += this.#atomicMember.roleCount
    }
    op.valueEnd = this.reader.at
  }
}

function copyOf(frame: Uint8Array): Uint8Array {
  const { length } = frame
  if (length <= OWN_BUFFER_BYTES_MAX) return new Uint8Array(frame)
  const buffer = SPARES.take(length)
  buffer.set(frame)
  return buffer.subarray(0, length)
}
