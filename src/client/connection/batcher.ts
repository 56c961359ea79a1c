/**
 * Packs operations into request frames.
 *
 * An operation is written into the open frame when it is issued. Normally that frame is sent at the end of the
 * event-loop turn, even if earlier frames are unanswered. It keeps filling until the next response in two cases
 * (kernel/timing/round-trips.ts): the node has more than a round trip's worth of work, or its answer is overdue. So batches
 * grow with the load without adding a round trip to any call. If the application awaits one call after the other, there is
 * nothing to batch, so a call on one key is sent at once. A write with a signal waits, so that an abort in its turn has a
 * known outcome.
 *
 * Frames are numbered, and a node responds to each numbered frame at once. Results that wait for a quorum follow later,
 * in any order. For a frame of only writes, the immediate response would often be empty. So if the node is nearby and
 * not busy, such a frame is sent without a number: it gets only its results, and does not count as in flight. If no
 * result arrives for a while, an empty frame probes the node, to tell a slow quorum from a node that hangs.
 *
 * One timer watches all deadlines. An operation abandoned before its frame was sent is overwritten by a no-op; one that
 * was sent is cancelled at the node.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { onDemand, type Scheduler, type SleepingTimer, type Timer } from '../../kernel/scheduler.ts'
import type { Backoff } from '../../kernel/timing/backoff.ts'
import { GrowingLimit } from '../../kernel/timing/growing-limit.ts'
import { FRAME_HEADROOM, finishFrame, sealFrame } from '../../wire/frames.ts'
import { beginRequest, TIMED, unnumberRequest } from '../../wire/operations.ts'
import type { FrameStream } from '../../wire/transport.ts'
import {
  type Call,
  type CallSlot,
  type FailureStage,
  Frame,
  type Link,
  type PendingBudget,
  PendingRing,
  Request,
  type ReroutedOperation,
  reserve,
} from '../calls/pending.ts'
import type { Target } from '../calls/target.ts'
import type { OrderedCall } from '../order/pending-operation.ts'
import { readsKeys } from '../order/pending-operation.ts'
import { encodeCancelFrames, overwriteWithNoOp } from './cancelling.ts'
import { type CopyPool, POOLED_BYTES_MIN } from './copy-pool.ts'
import { FramesInFlight } from './frames-in-flight.ts'
import type { TurnClock } from './turn-clock.ts'

/** Largest body of a frame. With its framing it fits into an HTTP/2 window of 64 KiB. */
const FRAME_BODY_BYTES_MAX = 60 * 1024
/** Deadlines closer together than this are handled together. */
const TIMER_RESOLUTION_MS = 10
/** A frame without an answer for this long, in milliseconds, means that the node hangs. */
const ANSWER_TIMEOUT: Backoff = { firstMs: 5_000, maxMs: 30_000 }
/**
 * The answer timeout grows each time it expires, and is reset after this long. Quick answers do not reset it, because a
 * slow network may delay only the large frames.
 */
const RAISED_TIMEOUT_DURATION_MS = 60_000
/**
 * How long an unnumbered frame may go without results before the node is probed. It is also the interval of that check.
 */
const UNNUMBERED_CHECK_MS = 10
/** Above this latency all frames get numbers, because the results of unnumbered frames would always seem late. */
const UNNUMBERED_LATENCY_MS_MAX = 5
/** So many sequential calls suggest that no other call follows in this turn. A wrong guess costs an extra frame. */
const SEQUENTIAL_CALLS = 16
const INITIAL_BUFFER_BYTES = 1024

export interface BatcherOptions {
  readonly link: Link
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly budget: PendingBudget
  readonly copies: CopyPool
  /** Decides whether a failed operation is retried. */
  onFailure(call: Call, slot: number, error: CacheError, stage: FailureStage): void
  /** A frame has waited too long for its answer. */
  onAnswerTimeout(): void
}

export class Batcher {
  readonly ring: PendingRing = new PendingRing()
  readonly inFlight: FramesInFlight = new FramesInFlight()
  /**
   * The value of `inFlight.unansweredSinceMs` when the last stream ended, so that the node's silence keeps counting.
   */
  lastStreamUnansweredSinceMs: number = Number.POSITIVE_INFINITY
  readonly #options: BatcherOptions
  readonly #writer = new ByteWriter(INITIAL_BUFFER_BYTES)
  #stream: FrameStream | undefined
  /** The node's flow control limits the unanswered requests to this many bytes, and to `#operationsMax` operations. */
  #creditBytes = 0
  #operationsMax = 0
  /** Unfinished frames, by number; the last one may be open. */
  #frames: Frame[] = []
  #finishedFrameCount = 0
  readonly #queue: Frame[] = []
  #openFrame: Frame | undefined
  /** The last frame that was sent, if it has no number. */
  #unnumberedFrame: Frame | undefined
  /** Since when unnumbered frames have waited without any response from the node. */
  #noResponseSinceMs = 0
  readonly #unnumberedCheck: SleepingTimer
  #sentBytes = 0
  #unansweredCount = 0
  #nextId = 1
  #nextFrameNumber = 1
  #flushScheduled = false
  /** How many operations in a row were issued while the client had no other one pending. */
  #sequentialCount = 0
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY
  readonly #answerTimeout = new GrowingLimit(ANSWER_TIMEOUT)
  #timeoutRaisedAtMs = 0
  readonly #flush = (): void => {
    this.#flushScheduled = false
    this.#sendFrames()
  }

  constructor(options: BatcherOptions) {
    this.#options = options
    this.#unnumberedCheck = onDemand(options.scheduler, UNNUMBERED_CHECK_MS, () => {
      if (this.#unnumberedFrame === undefined || this.#unnumberedFrame.pendingCount === 0) return false
      if (options.clock.nowMs() - this.#noResponseSinceMs < UNNUMBERED_CHECK_MS) return true
      this.probe()
      // `probe` sends no probe while a numbered frame is in flight. In that case the check has to run again.
      return this.#unnumberedFrame !== undefined
    })
  }

  /** Operations sent and not answered. */
  get unansweredCount(): number {
    return this.#unansweredCount
  }

  /** Whether an operation that was sent and is unanswered could change anything. */
  get hasUnansweredChanges(): boolean {
    for (const frame of this.#frames)
      for (let n = 0; frame.state === 'sent' && n < frame.count; n++) {
        const request = this.ring.find((frame.firstId + n) >>> 0)
        if (request?.frame === frame && !readsKeys(request.call)) return true
      }
    return false
  }

  /** Writes the operation into the open frame. @throws CacheError OVERLOADED, or what encoding it throws. */
  add(call: OrderedCall, slot: number, target: Target): void {
    const { budget, link } = this.#options
    reserve(budget)
    const frame = this.#openFrame ?? this.#beginFrame()
    const w = this.#writer
    const start = w.length
    const id = this.#nextId
    const pending = call.pendingOf?.(slot)
    try {
      pending?.encode(w, id, link, target.partition)
      if (call.timed !== undefined && this.#needsTimings(call, frame)) w.uint8(TIMED)
      call.encode(slot, w, target, link)
      if (w.length - FRAME_HEADROOM > FRAME_BODY_BYTES_MAX && frame.count > 0)
        this.#moveToNextFrame(call, slot, target.partition, start)
      else this.#register(call, slot, target.partition, frame, start)
    } catch (error) {
      budget.count--
      if (frame === this.#openFrame) w.length = start
      throw error
    }
    pending?.recordAttempt(link, this.ring, id, target)
    this.#sequentialCount = budget.count === 1 ? Math.min(this.#sequentialCount + 1, SEQUENTIAL_CALLS) : 0
    if (this.#flushScheduled || this.#stream === undefined) return
    if (this.#sequentialCount === SEQUENTIAL_CALLS && call.mayBeSentAtOnce === true) this.#sendFrames()
    else if (this.#queue.length > 0 || !this.inFlight.isBusy) this.#scheduleFlush()
  }

  /** The stream is ready: sends what is queued. */
  start(stream: FrameStream, creditBytes: number, operationsMax: number): void {
    this.#stream = stream
    this.#creditBytes = creditBytes
    this.#operationsMax = operationsMax
    this.#scheduleFlush()
  }

  /** Stops sending frames until `start` is called again. Frames already sent are still answered. */
  pause(): void {
    this.#stream = undefined
  }

  /**
   * Handles the loss of the stream. Fails the sent but unanswered operations with `error`, and keeps the unsent
   * operations queued for the next stream.
   */
  stop(error: CacheError): void {
    this.pause()
    this.lastStreamUnansweredSinceMs = this.inFlight.unansweredSinceMs
    this.inFlight.clear()
    this.#reportFailures(
      this.#takeAll((frame) => frame.state === 'sent'),
      error,
      'lost',
    )
  }

  /** Fails what was not sent. */
  failUnsent(error: CacheError): void {
    const failures = this.#takeAll((frame) => frame.state !== 'sent')
    this.#queue.length = 0
    if (this.#openFrame !== undefined) {
      this.#openFrame.state = 'queued'
      this.#openFrame = undefined
      this.#writer.clear()
    }
    this.#reportFailures(failures, error, 'unsent')
  }

  /** The response to a frame has been read. */
  onResponse(frameNumber: number): void {
    this.#noResponseSinceMs = this.#options.clock.nowMs()
    this.inFlight.recordResponse(frameNumber, this.#noResponseSinceMs)
    if (this.#stream !== undefined && (this.#queue.length > 0 || this.#openFrame !== undefined))
      this.#scheduleFlush()
  }

  /** Probes the node with an empty frame, to learn whether it answers. Does nothing if a frame is in flight anyway. */
  probe(): void {
    if (this.#stream === undefined || !this.inFlight.isEmpty) return
    const w = new ByteWriter(32)
    beginRequest(w, this.#takeFrameNumber(), this.#nextId, this.#options.link.ids.firstIncomplete)
    const nowMs = this.#options.clock.nowMs()
    this.inFlight.recordSent(0, nowMs)
    this.#unnumberedFrame = undefined
    this.#stream.send(finishFrame(w))
    const answerDeadlineMs = nowMs + this.#answerTimeout.ms
    if (this.#timerDueMs > answerDeadlineMs) this.#setTimer(answerDeadlineMs)
  }

  /** Removes a finished operation, and returns its share of the pending budget and of the flow control credit. */
  finish(request: Request): void {
    if (!this.ring.remove(request)) return
    const { frame, state } = request
    if (state !== 'rerouted') this.#releaseBudget(request)
    if (frame.state === 'sent' && state === 'awaited') {
      // The operation's credit is returned now, because others in its frame may wait for hours, such as for a lock.
      const bytes = request.end - request.start
      frame.bytes -= bytes
      this.#sentBytes -= bytes
    }
    this.#onOperationFinished(frame)
  }

  /** Abandons every operation of a call: removes the unsent ones and cancels the others at the node. */
  abandon(call: Call, error: CacheError): void {
    const cancelledIds: number[] = []
    for (const request of this.ring.all())
      if (request.call === call) this.#giveUp(request, error, cancelledIds)
    this.cancel(cancelledIds)
  }

  /**
   * Takes back the operations for which another node is responsible. Their answers have no effect any more.
   * @param isMoved whether the operation now belongs to another node
   */
  takeMoved(isMoved: (call: Call, slot: number) => boolean): ReroutedOperation[] {
    const moved: ReroutedOperation[] = []
    const cancelledIds: number[] = []
    for (const request of this.ring.all()) {
      const { call, slot, frame } = request
      if (request.state !== 'awaited' || !isMoved(call, slot)) continue
      const wasSent = frame.state === 'sent'
      moved.push({ call, slot, wasSent })
      if (wasSent) {
        request.state = 'rerouted'
        this.#releaseBudget(request)
        cancelledIds.push(request.id)
      } else this.#withdraw(request)
    }
    this.cancel(cancelledIds)
    return moved
  }

  close(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#unnumberedCheck.cancel()
    this.pause()
  }

  /**
   * Whether to ask the node for its timings. Among consecutive operations of one call in a frame, only the first asks.
   */
  #needsTimings(call: Call, frame: Frame): boolean {
    return frame.count === 0 || this.ring.find((this.#nextId - 1) >>> 0)?.call !== call
  }

  #releaseBudget({ partition }: Request): void {
    const { budget } = this.#options
    budget.count--
    budget.places?.remove(partition)
  }

  #register(call: Call, slot: number, partition: number, frame: Frame, start: number): void {
    this.ring.put(new Request(this.#nextId, call, slot, partition, frame, start, this.#writer.length))
    this.#options.budget.places?.add(partition)
    this.#nextId = (this.#nextId + 1) >>> 0
    frame.count++
    frame.pendingCount++
    if (!call.isWrite) frame.hasOnlyWrites = false
    if (call.deadlineMs < frame.deadlineMs) {
      frame.deadlineMs = call.deadlineMs
      if (call.deadlineMs < this.#timerDueMs) this.#setTimer(call.deadlineMs)
    }
  }

  /** Moves the operation just written at `start` into the next frame, because it does not fit. */
  #moveToNextFrame(call: Call, slot: number, partition: number, start: number): void {
    const w = this.#writer
    const operation = this.#options.copies.copy(w.bytes.subarray(start, w.length))
    w.length = start
    this.#closeFrame()
    const frame = this.#beginFrame()
    const moved = w.length
    w.raw(operation.bytes)
    operation.release()
    this.#register(call, slot, partition, frame, moved)
  }

  #beginFrame(): Frame {
    const frame = new Frame(this.#takeFrameNumber(), this.#nextId)
    beginRequest(this.#writer, frame.number, frame.firstId, this.#options.link.ids.firstIncomplete)
    this.#openFrame = frame
    this.#frames.push(frame)
    return frame
  }

  #takeFrameNumber(): number {
    const number = this.#nextFrameNumber
    this.#nextFrameNumber = number === 0xffff_ffff ? 1 : number + 1
    return number
  }

  /** Closes the open frame and queues it. */
  #closeFrame(): void {
    const frame = this.#openFrame
    if (frame === undefined) return
    this.#openFrame = undefined
    frame.state = 'queued'
    frame.bytes = this.#writer.length
    if (frame.bytes >= POOLED_BYTES_MIN) frame.copy = this.#options.copies.copy(this.#writer.lend())
    const message = frame.copy?.bytes ?? this.#writer.take()
    sealFrame(message)
    frame.message = message
    this.#queue.push(frame)
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled) return
    this.#flushScheduled = true
    const { scheduler } = this.#options
    // Responses of several nodes may be ready to read. Waiting a turn lets the operations they trigger share a frame. A
    // turn can be long in a CPU-heavy application, so the frame waits only if the node is the bottleneck.
    if (this.inFlight.isBusyWith(this.#unansweredCount)) scheduler.nextTurn(this.#flush)
    else scheduler.endOfTurn(this.#flush)
  }

  #sendFrames(): void {
    const { inFlight } = this
    const nowMs = this.#options.clock.nowMs()
    if (inFlight.isOverdue(nowMs)) return
    const isFilling = inFlight.isBusy
    const open = this.#openFrame
    if (this.#stream !== undefined && this.#queue.length === 0 && !isFilling && open !== undefined) {
      open.bytes = this.#writer.length
      // Most frames need not wait, so they are sent from the writer, without a copy for the queue.
      if (open.pendingCount > 0 && this.#hasCredit(open)) {
        const message = this.#stream.copies === true ? this.#writer.lend() : this.#writer.take()
        sealFrame(message)
        this.#openFrame = undefined
        this.#send(this.#stream, open, message, nowMs)
        return
      }
    }
    for (let stream = this.#stream; stream !== undefined; stream = this.#stream) {
      if (this.#queue.length === 0 && !isFilling) this.#closeFrame()
      const frame = this.#queue[0]
      if (frame === undefined || (frame.pendingCount > 0 && !this.#hasCredit(frame))) return
      this.#queue.shift()
      const { message, copy } = frame
      frame.message = frame.copy = undefined
      // All its operations may have been abandoned.
      if (frame.pendingCount === 0 || message === undefined) continue
      this.#send(stream, frame, message, nowMs)
      // A stream that does not copy the message still uses the buffer, so it cannot return to the pool.
      if (stream.copies === true) copy?.release()
    }
  }

  #send(stream: FrameStream, frame: Frame, message: Uint8Array, nowMs: number): void {
    frame.state = 'sent'
    if (this.#needsNumber(frame)) {
      this.inFlight.recordSent(frame.count, nowMs)
      this.#unnumberedFrame = undefined
    } else {
      unnumberRequest(message)
      if ((this.#unnumberedFrame?.pendingCount ?? 0) === 0) this.#noResponseSinceMs = nowMs
      this.#unnumberedFrame = frame
      this.#unnumberedCheck.wake()
    }
    this.#sentBytes += frame.bytes
    this.#unansweredCount += frame.pendingCount
    stream.send(message)
  }

  #needsNumber(frame: Frame): boolean {
    if (this.inFlight.latencyMs > UNNUMBERED_LATENCY_MS_MAX) return true
    const isBusy = this.inFlight.isBusyWith(this.#unansweredCount)
    return !frame.hasOnlyWrites || isBusy
  }

  #hasCredit(frame: Frame): boolean {
    if (this.#unansweredCount === 0) return true
    return (
      this.#sentBytes + frame.bytes <= this.#creditBytes &&
      this.#unansweredCount + frame.count <= this.#operationsMax
    )
  }

  /** Records that one operation of the frame has finished, and releases the frame after its last operation. */
  #onOperationFinished(frame: Frame): void {
    frame.pendingCount--
    if (frame.state === 'sent') this.#unansweredCount--
    if (frame.pendingCount > 0) return
    // An open frame may get further operations, so it must forget the deadlines of the finished ones.
    if (frame.state === 'open') frame.deadlineMs = Number.POSITIVE_INFINITY
    if (frame.state === 'sent') this.#sentBytes -= frame.bytes
    if (frame.state !== 'open') frame.message = frame.copy = undefined
    if (frame.state === 'sent' && this.#frames.at(-1) === frame) this.#frames.pop()
    else if (++this.#finishedFrameCount >= 64 && this.#finishedFrameCount * 2 >= this.#frames.length) {
      this.#frames = this.#frames.filter((other) => other.pendingCount > 0 || other.state === 'open')
      this.#finishedFrameCount = 0
    }
  }

  /** Removes every operation of the matching frames from the ring. */
  #takeAll(matches: (frame: Frame) => boolean): CallSlot[] {
    const failures: CallSlot[] = []
    for (const frame of [...this.#frames]) {
      if (frame.pendingCount === 0 || !matches(frame)) continue
      for (let n = 0; n < frame.count; n++) {
        const request = this.ring.find((frame.firstId + n) >>> 0)
        if (request?.frame !== frame) continue
        if (request.state === 'awaited') failures.push(request)
        this.finish(request)
      }
    }
    return failures
  }

  #reportFailures(failures: readonly CallSlot[], error: CacheError, stage: FailureStage): void {
    for (const { call, slot } of failures) this.#options.onFailure(call, slot, error, stage)
  }

  #giveUp(request: Request, error: CacheError, cancelledIds: number[]): void {
    if (request.state !== 'awaited') return
    const wasSent = request.frame.state === 'sent'
    if (wasSent) {
      request.state = 'abandoned'
      cancelledIds.push(request.id)
    } else this.#withdraw(request)
    this.#options.onFailure(request.call, request.slot, error, wasSent ? 'lost' : 'unsent')
  }

  /** Replaces an operation that is not sent yet with a no-op. */
  #withdraw(request: Request): void {
    overwriteWithNoOp(request.frame.message ?? this.#writer.bytes, request.start, request.end)
    this.finish(request)
  }

  /** Tells the node to drop these operations. */
  cancel(ids: readonly number[]): void {
    if (this.#stream === undefined) return
    for (const frame of encodeCancelFrames(ids)) this.#stream.send(frame)
  }

  #setTimer(deadlineMs: number): void {
    this.#timer?.cancel()
    const nowMs = this.#options.clock.nowMs()
    const dueMs = Math.min(deadlineMs, nowMs + this.#answerTimeout.ms)
    this.#timerDueMs = dueMs
    this.#timer = this.#options.scheduler.after(Math.max(0, dueMs - nowMs) + TIMER_RESOLUTION_MS, () => {
      this.#timer = undefined
      // After a stall of the event loop, timers run before pending input is read. Read it first.
      const { scheduler } = this.#options
      scheduler.nextTurn(() => scheduler.nextTurn(() => this.#expire()))
    })
  }

  #expire(): void {
    this.#timerDueMs = Number.POSITIVE_INFINITY
    const nowMs = this.#options.clock.nowMs()
    const cancelledIds: number[] = []
    let nextMs = Number.POSITIVE_INFINITY
    for (const frame of [...this.#frames]) {
      if (frame.pendingCount === 0) continue
      if (frame.deadlineMs <= nowMs) this.#expireFrame(frame, nowMs, cancelledIds)
      nextMs = Math.min(nextMs, frame.deadlineMs)
    }
    this.cancel(cancelledIds)
    if (nowMs - this.#timeoutRaisedAtMs > RAISED_TIMEOUT_DURATION_MS) this.#answerTimeout.reset()
    const answerDeadlineMs = this.inFlight.dueSinceMs + this.#answerTimeout.ms
    if (nowMs >= answerDeadlineMs) {
      this.#answerTimeout.timedOut()
      this.#timeoutRaisedAtMs = nowMs
      this.#options.onAnswerTimeout()
    } else nextMs = Math.min(nextMs, answerDeadlineMs)
    if (nextMs < this.#timerDueMs) this.#setTimer(nextMs)
  }

  #expireFrame(frame: Frame, nowMs: number, cancelledIds: number[]): void {
    const { link } = this.#options
    let nextMs = Number.POSITIVE_INFINITY
    for (let n = 0; n < frame.count; n++) {
      const request = this.ring.find((frame.firstId + n) >>> 0)
      if (request?.frame !== frame || request.state !== 'awaited') continue
      const { deadlineMs } = request.call
      if (deadlineMs > nowMs) {
        nextMs = Math.min(nextMs, deadlineMs)
        continue
      }
      const reason = frame.state === 'sent' ? 'did not answer in time' : 'could not be asked in time'
      const error = new CacheError('TIMEOUT', `node ${link.name} ${reason}`, { node: link.name })
      this.#giveUp(request, error, cancelledIds)
    }
    frame.deadlineMs = nextMs
  }
}
