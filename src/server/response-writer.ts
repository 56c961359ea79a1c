/**
 * Writes the results of one client's stream. The immediate results of a request frame are sent together in one RESPONSE
 * frame. Delayed results share a RESPONSE frame if they become ready in the same event-loop turn.
 *
 * Every result is appended to the open frame, `results`, and sent from there without copying. A frame that reaches its
 * target size is sent at once. Medium values (over 64 KiB) are not copied into the frame, and stay pinned until the
 * socket has taken them.
 */

import type { LargeValue } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import { OWN_BUFFER_BYTES_MAX, SPARES } from '../kernel/memory/spare-buffers.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { Outcome } from '../replication/state/clients/outcome.ts'
import {
  beginFrame,
  FRAME_HEADROOM,
  FrameType,
  RESPONSE_FRAME_BYTES_TARGET,
  sealFrame,
  sendFrame,
} from '../wire/frames.ts'
import { specOf } from '../wire/operation-specs.ts'
import { Status, writeResult } from '../wire/results.ts'
import type { FrameStream } from '../wire/transport.ts'

const FRAME_NUMBER_OFFSET = FRAME_HEADROOM + 1
const EMPTY_FRAME_BYTES = FRAME_NUMBER_OFFSET + 4
/** Initial size; grows as needed. */
const WRITER_BYTES = 1024

export class ResponseWriter {
  /** The open frame. */
  readonly results: ByteWriter = new ByteWriter(WRITER_BYTES, SPARES)
  readonly #stream: FrameStream
  readonly #scheduler: Pick<Scheduler, 'nextTurn'>
  readonly #beforeSend: () => void
  /** Values that belong into the open frame, each at an offset of `results`. */
  readonly #attachments: { readonly at: number; readonly value: LargeValue }[] = []
  #attachedBytes = 0
  #isFlushScheduled = false
  #closed = false
  readonly #runScheduledFlush = (): void => {
    this.#isFlushScheduled = false
    if (!this.#closed) this.flush(0)
  }

  /** @param beforeSend sends the frames that a response must not overtake */
  constructor(stream: FrameStream, scheduler: Pick<Scheduler, 'nextTurn'>, beforeSend: () => void) {
    this.#beforeSend = beforeSend
    this.#stream = stream
    this.#scheduler = scheduler
    this.#begin()
  }

  /** Size of the open frame. */
  get bytes(): number {
    return this.results.length + this.#attachedBytes
  }

  /** The size of the pooled buffer that the open frame occupies. */
  get borrowedBytes(): number {
    const { length } = this.results.bytes
    return length > OWN_BUFFER_BYTES_MAX ? length : 0
  }

  /** Whether the open frame has reached its target size. */
  get isFull(): boolean {
    return this.bytes >= RESPONSE_FRAME_BYTES_TARGET
  }

  /** Appends the bytes of a value to the results. */
  attach(value: LargeValue): void {
    this.#attachments.push({ at: this.results.length, value: value.retain() })
    this.#attachedBytes += value.totalBytes
  }

  /** Writes the result of an operation. */
  outcome(outcome: Outcome): void {
    const w = this.results
    writeResult(w, outcome.requestId, outcome.status)
    const { status, payload } = outcome
    const { result } = specOf(outcome.opcode)
    if (
      result === 'answer' ||
      status === Status.conditionFailed ||
      (result === 'bytes' && status === Status.ok)
    ) {
      if (payload !== undefined) w.raw(payload)
      if (outcome.invalidationStamp !== undefined) w.varint(outcome.invalidationStamp)
      return
    }
    if (status !== Status.ok) return
    if (result === 'version' || result === 'grant') {
      w.varint(outcome.partitionEpoch)
      w.varint(outcome.sequence)
    }
    // `outcome.number` is NaN for a retried write whose original count is not in the log. The count is then sent as 0.
    if (result === 'count' || result === 'grant') w.varint(outcome.number || 0)
    if (result === 'float') w.float64(outcome.number)
  }

  /** Sends the results written so far. `frameNumber` names the request frame that they complete, or is 0. */
  flush(frameNumber: number): void {
    const w = this.results
    if (frameNumber === 0 && w.length === EMPTY_FRAME_BYTES) return
    this.#beforeSend()
    w.patchUint32(FRAME_NUMBER_OFFSET, frameNumber)
    if (this.#attachedBytes === 0) sendFrame(this.#stream, w)
    else this.#sendWithAttachments()
    w.release()
    this.#begin()
  }

  flushSoon(): void {
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    // Acknowledgements of several replicas may be ready to read. Waiting a turn lets their results share a frame.
    this.#scheduler.nextTurn(this.#runScheduledFlush)
  }

  /** Disables delayed sending. */
  close(): void {
    this.#closed = true
    for (const { value } of this.#attachments.splice(0)) value.release()
    this.#attachedBytes = 0
  }

  #sendWithAttachments(): void {
    const attachments = this.#attachments.splice(0)
    const message = this.results.take()
    sealFrame(message, this.#attachedBytes)
    this.#attachedBytes = 0
    const parts: Uint8Array[] = []
    for (const [i, { at, value }] of attachments.entries()) {
      parts.push(...value.views(0, value.totalBytes))
      const resultsAfterValue = message.subarray(at, attachments[i + 1]?.at)
      if (resultsAfterValue.length > 0) parts.push(resultsAfterValue)
    }
    this.#stream.sendParts(message.subarray(0, attachments[0]?.at), parts, () => {
      for (const { value } of attachments) value.release()
    })
  }

  #begin(): void {
    beginFrame(this.results, FrameType.response)
    this.results.uint32(0)
  }
}
