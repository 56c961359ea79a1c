/**
 * Packs operations into request frames.
 *
 * An operation is written into the open frame when it is issued, and the frame is sent at the end of the event-loop
 * turn, whatever is in flight. The frame keeps filling until the next response only if the node is nearby and busy, or
 * if its answer is overdue (kernel/round-trips.ts). So batches grow with the load, and no call waits for the network
 * twice. Results that wait at the node (for a quorum) arrive later, in any order.
 *
 * A node responds to each numbered frame at once. For a frame of writes that wait for a quorum, that response would be
 * empty. Unless the node is near and busy, such a frame has no number and gets only its results. It does not count as
 * in flight. If no result arrives for a while, an empty frame follows, to tell a slow quorum from a node that hangs.
 *
 * One timer watches all deadlines. An operation abandoned before its frame was sent is overwritten by a no-op; one that
 * was sent is cancelled at the node.
 */

import type { Backoff } from '../../kernel/backoff.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { GrowingLimit } from '../../kernel/growing-limit.ts'
import { onDemand, type Scheduler, type SleepingTimer, type Timer } from '../../kernel/scheduler.ts'
import { FRAME_HEADROOM, finishFrame, sealFrame } from '../../wire/frames.ts'
import { beginRequest, TIMED, unnumberRequest } from '../../wire/operations.ts'
import type { FrameStream } from '../../wire/transport.ts'
import {
  type Call,
  type CallSlot,
  type FailureStage,
  Frame,
  type Link,
  type Moved,
  type PendingBudget,
  PendingRing,
  Request,
  reserve,
} from '../calls/pending.ts'
import { TIMED_VERSION, UNNUMBERED_VERSION } from '../calls/protocol-version.ts'
import type { Target } from '../calls/target.ts'
import type { OrderedCall } from '../order/pending-operation.ts'
import { blank, cancelFrames } from './cancelling.ts'
import { type CopyPool, POOLED_FROM_BYTES } from './copy-pool.ts'
import { FramesInFlight } from './frames-in-flight.ts'
import type { TurnClock } from './turn-clock.ts'

/** Largest body of a frame. With its framing it fits into an HTTP/2 window of 64 KiB. */
const FRAME_BODY_BYTES_MAX = 60 * 1024
/** Deadlines closer together than this are handled together. */
const DEADLINE_GRAIN_MS = 10
/** A frame without an answer for this long, in milliseconds, means that the node hangs. */
const ANSWER_TIMEOUT: Backoff = { firstMs: 5_000, maxMs: 30_000 }
/**
 * How long a raised answer timeout stays in force. Quick answers do not lower it, since only large frames may be slow.
 */
const RAISED_LIMIT_MS = 60_000
/**
 * How long an unnumbered frame may go without results before the node is probed. It is also the interval of that check.
 */
const UNNUMBERED_CHECK_MS = 10
/** Above this latency all frames get numbers, because the results of unnumbered frames would always seem late. */
const UNNUMBERED_LATENCY_MS_MAX = 5
const FIRST_FRAME_BYTES = 1024

export interface BatcherOptions {
  readonly link: Link
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly budget: PendingBudget
  readonly copies: CopyPool
  /** Decides whether a failed operation is retried. */
  failed(call: Call, slot: number, error: CacheError, stage: FailureStage): void
  /** A frame has waited too long for its answer. */
  stuck(): void
}

export class Batcher {
  readonly ring: PendingRing = new PendingRing()
  readonly inFlight: FramesInFlight = new FramesInFlight()
  /**
   * The value of `inFlight.unansweredSinceMs` when the last stream ended, so that the node's silence keeps counting.
   */
  leftUnansweredMs: number = Number.POSITIVE_INFINITY
  readonly #options: BatcherOptions
  readonly #writer = new ByteWriter(FIRST_FRAME_BYTES)
  #stream: FrameStream | undefined
  #creditBytes = 0
  #operationsMax = 0
  /** Unfinished frames, by number; the last one may be open. */
  #frames: Frame[] = []
  #framesDone = 0
  readonly #queue: Frame[] = []
  #open: Frame | undefined
  /** The last frame that was sent, if it has no number. */
  #unnumbered: Frame | undefined
  /** Since when unnumbered frames have waited without any response from the node. */
  #noResponseSinceMs = 0
  readonly #unnumberedCheck: SleepingTimer
  #sentBytes = 0
  #sentLive = 0
  #nextId = 1
  #nextFrame = 1
  #flushScheduled = false
  #timer: Timer | undefined
  #timerMs = Number.POSITIVE_INFINITY
  readonly #answerLimit = new GrowingLimit(ANSWER_TIMEOUT)
  #limitRaisedAtMs = 0
  readonly #flush = (): void => {
    this.#flushScheduled = false
    this.#sendFrames()
  }

  constructor(options: BatcherOptions) {
    this.#options = options
    this.#unnumberedCheck = onDemand(options.scheduler, UNNUMBERED_CHECK_MS, () => {
      if (this.#unnumbered === undefined || this.#unnumbered.live === 0) return false
      if (options.clock.nowMs() - this.#noResponseSinceMs < UNNUMBERED_CHECK_MS) return true
      this.ask()
      // `ask` sends no probe while a numbered frame is in flight. In that case the check has to run again.
      return this.#unnumbered !== undefined
    })
  }

  /** Operations sent and not answered. */
  get sentLive(): number {
    return this.#sentLive
  }

  /** Writes the operation into the open frame. @throws CacheError OVERLOADED, or what encoding it throws. */
  add(call: OrderedCall, slot: number, target: Target): void {
    const { budget, link } = this.#options
    reserve(budget)
    const frame = this.#open ?? this.#begin()
    const w = this.#writer
    const start = w.length
    const id = this.#nextId
    const pending = call.pendingOf?.(slot)
    try {
      pending?.encode(w, id, link, target.partition)
      if (call.timed !== undefined && this.#needsTimings(call, frame)) w.uint8(TIMED)
      call.encode(slot, w, target, link)
      if (w.length - FRAME_HEADROOM > FRAME_BODY_BYTES_MAX && frame.count > 0)
        this.#move(call, slot, target.partition, start)
      else this.#register(call, slot, target.partition, frame, start)
    } catch (error) {
      budget.count--
      if (frame === this.#open) w.length = start
      throw error
    }
    pending?.queued(link, this.ring, id, target)
    if (this.#flushScheduled || this.#stream === undefined) return
    if (this.#queue.length > 0 || !this.inFlight.isBusy) this.#schedule()
  }

  /** The stream is ready: sends what is queued. */
  start(stream: FrameStream, creditBytes: number, operationsMax: number): void {
    this.#stream = stream
    this.#creditBytes = creditBytes
    this.#operationsMax = operationsMax
    this.#schedule()
  }

  /** Stops sending frames until `start` is called again. Frames already sent are still answered. */
  hold(): void {
    this.#stream = undefined
  }

  /** The stream is lost: fails what was sent and keeps the rest. */
  stop(error: CacheError): void {
    this.hold()
    this.leftUnansweredMs = this.inFlight.unansweredSinceMs
    this.inFlight.clear()
    this.#report(
      this.#takeAll((frame) => frame.state === 'sent'),
      error,
      'lost',
    )
  }

  /** Fails what was not sent. */
  failUnsent(error: CacheError): void {
    const failures = this.#takeAll((frame) => frame.state !== 'sent')
    this.#queue.length = 0
    if (this.#open !== undefined) {
      this.#open.state = 'queued'
      this.#open = undefined
      this.#writer.clear()
    }
    this.#report(failures, error, 'unsent')
  }

  /** The response to a frame has been read. */
  answered(frameNumber: number): void {
    this.#noResponseSinceMs = this.#options.clock.nowMs()
    this.inFlight.received(frameNumber, this.#noResponseSinceMs)
    if (this.#stream !== undefined && (this.#queue.length > 0 || this.#open !== undefined)) this.#schedule()
  }

  /** Probes the node with an empty frame, to learn whether it answers. Does nothing if a frame is in flight anyway. */
  ask(): void {
    if (this.#stream === undefined || !this.inFlight.isEmpty) return
    const w = new ByteWriter(32)
    beginRequest(w, this.#takeFrameNumber(), this.#nextId, this.#options.link.ids.firstIncomplete)
    const nowMs = this.#options.clock.nowMs()
    this.inFlight.sent(0, nowMs)
    this.#unnumbered = undefined
    this.#stream.send(finishFrame(w))
    const stuckMs = nowMs + this.#answerLimit.ms
    if (this.#timerMs > stuckMs) this.#arm(stuckMs)
  }

  /** Releases a finished operation's slot. */
  finish(request: Request): void {
    if (!this.ring.remove(request)) return
    const { frame, state } = request
    if (state !== 'rerouted') this.#release(request)
    if (frame.state === 'sent' && state === 'awaited') {
      // The operation's credit is returned now, because others in its frame may wait for hours, such as for a lock.
      const bytes = request.end - request.start
      frame.bytes -= bytes
      this.#sentBytes -= bytes
    }
    this.#retire(frame)
  }

  /** Abandons every operation of a call: removes the unsent ones and cancels the others at the node. */
  abandon(call: Call, error: CacheError): void {
    const cancelled: number[] = []
    for (const request of this.ring.all()) if (request.call === call) this.#giveUp(request, error, cancelled)
    this.cancel(cancelled)
  }

  /**
   * Takes back the operations for which another node is responsible. Their answers have no effect any more.
   * @param isMoved whether the operation now belongs to another node
   */
  takeMoved(isMoved: (call: Call, slot: number) => boolean): Moved[] {
    const moved: Moved[] = []
    const cancelled: number[] = []
    for (const request of this.ring.all()) {
      const { call, slot, frame } = request
      if (request.state !== 'awaited' || !isMoved(call, slot)) continue
      const wasSent = frame.state === 'sent'
      moved.push({ call, slot, wasSent })
      if (wasSent) {
        request.state = 'rerouted'
        this.#release(request)
        cancelled.push(request.id)
      } else this.#withdraw(request)
    }
    this.cancel(cancelled)
    return moved
  }

  close(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#unnumberedCheck.cancel()
    this.hold()
  }

  /**
   * Whether to ask the node for its timings. Among consecutive operations of one call in a frame, only the first asks.
   */
  #needsTimings(call: Call, frame: Frame): boolean {
    // Without a stream the version is unknown, because the node may come back with an earlier release.
    if (this.#stream === undefined || this.#options.link.protocolVersion < TIMED_VERSION) return false
    return frame.count === 0 || this.ring.find((this.#nextId - 1) >>> 0)?.call !== call
  }

  #release({ partition }: Request): void {
    const { budget } = this.#options
    budget.count--
    budget.places?.remove(partition)
  }

  #register(call: Call, slot: number, partition: number, frame: Frame, start: number): void {
    this.ring.put(new Request(this.#nextId, call, slot, partition, frame, start, this.#writer.length))
    this.#options.budget.places?.add(partition)
    this.#nextId = (this.#nextId + 1) >>> 0
    frame.count++
    frame.live++
    if (!call.isWrite) frame.hasOnlyWrites = false
    if (call.deadlineMs < frame.deadlineMs) {
      frame.deadlineMs = call.deadlineMs
      if (call.deadlineMs < this.#timerMs) this.#arm(call.deadlineMs)
    }
  }

  /** Moves the operation just written at `start` into the next frame, because it does not fit. */
  #move(call: Call, slot: number, partition: number, start: number): void {
    const w = this.#writer
    const operation = this.#options.copies.copy(w.bytes.subarray(start, w.length))
    w.length = start
    this.#close()
    const frame = this.#begin()
    const moved = w.length
    w.raw(operation.bytes)
    operation.release()
    this.#register(call, slot, partition, frame, moved)
  }

  #begin(): Frame {
    const frame = new Frame(this.#takeFrameNumber(), this.#nextId)
    beginRequest(this.#writer, frame.number, frame.firstId, this.#options.link.ids.firstIncomplete)
    this.#open = frame
    this.#frames.push(frame)
    return frame
  }

  #takeFrameNumber(): number {
    const number = this.#nextFrame
    this.#nextFrame = number === 0xffff_ffff ? 1 : number + 1
    return number
  }

  /** Closes the open frame and queues it. */
  #close(): void {
    const frame = this.#open
    if (frame === undefined) return
    this.#open = undefined
    frame.state = 'queued'
    frame.bytes = this.#writer.length
    if (frame.bytes >= POOLED_FROM_BYTES) frame.copy = this.#options.copies.copy(this.#writer.lend())
    const message = frame.copy?.bytes ?? this.#writer.take()
    sealFrame(message)
    frame.message = message
    this.#queue.push(frame)
  }

  #schedule(): void {
    if (this.#flushScheduled) return
    this.#flushScheduled = true
    const { scheduler } = this.#options
    // Responses of several nodes may be ready to read. Waiting a turn lets the operations they trigger share a frame. A
    // turn can be long in a CPU-heavy application, so the frame waits only if the node is the bottleneck.
    if (this.inFlight.isBusyWith(this.#sentLive)) scheduler.nextTurn(this.#flush)
    else scheduler.endOfTurn(this.#flush)
  }

  #sendFrames(): void {
    const { inFlight } = this
    const nowMs = this.#options.clock.nowMs()
    if (inFlight.isOverdue(nowMs)) return
    const isFilling = inFlight.isBusy
    const open = this.#open
    if (this.#stream !== undefined && this.#queue.length === 0 && !isFilling && open !== undefined) {
      open.bytes = this.#writer.length
      // Most frames need not wait, so they are sent from the writer, without a copy for the queue.
      if (open.live > 0 && this.#hasCredit(open)) {
        const message = this.#stream.copies === true ? this.#writer.lend() : this.#writer.take()
        sealFrame(message)
        this.#open = undefined
        this.#send(this.#stream, open, message, nowMs)
        return
      }
    }
    for (let stream = this.#stream; stream !== undefined; stream = this.#stream) {
      if (this.#queue.length === 0 && !isFilling) this.#close()
      const frame = this.#queue[0]
      if (frame === undefined || (frame.live > 0 && !this.#hasCredit(frame))) return
      this.#queue.shift()
      const { message, copy } = frame
      frame.message = frame.copy = undefined
      // All its operations may have been abandoned.
      if (frame.live === 0 || message === undefined) continue
      this.#send(stream, frame, message, nowMs)
      // A stream that does not copy the message still uses the buffer, so it cannot return to the pool.
      if (stream.copies === true) copy?.release()
    }
  }

  #send(stream: FrameStream, frame: Frame, message: Uint8Array, nowMs: number): void {
    frame.state = 'sent'
    if (this.#needsNumber(frame)) {
      this.inFlight.sent(frame.count, nowMs)
      this.#unnumbered = undefined
    } else {
      unnumberRequest(message)
      if ((this.#unnumbered?.live ?? 0) === 0) this.#noResponseSinceMs = nowMs
      this.#unnumbered = frame
      this.#unnumberedCheck.wake()
    }
    this.#sentBytes += frame.bytes
    this.#sentLive += frame.live
    stream.send(message)
  }

  #needsNumber(frame: Frame): boolean {
    if (this.inFlight.latencyMs > UNNUMBERED_LATENCY_MS_MAX) return true
    const isBusy = this.inFlight.isBusyWith(this.#sentLive)
    return !frame.hasOnlyWrites || isBusy || this.#options.link.protocolVersion < UNNUMBERED_VERSION
  }

  #hasCredit(frame: Frame): boolean {
    if (this.#sentLive === 0) return true
    return (
      this.#sentBytes + frame.bytes <= this.#creditBytes &&
      this.#sentLive + frame.count <= this.#operationsMax
    )
  }

  /** Records that one operation of the frame has finished, and releases the frame after its last operation. */
  #retire(frame: Frame): void {
    frame.live--
    if (frame.state === 'sent') this.#sentLive--
    if (frame.live > 0) return
    // Further operations may be written into an open frame: the timer must not wait for the deadlines of those that
    // left.
    if (frame.state === 'open') frame.deadlineMs = Number.POSITIVE_INFINITY
    if (frame.state === 'sent') this.#sentBytes -= frame.bytes
    if (frame.state !== 'open') frame.message = frame.copy = undefined
    if (frame.state === 'sent' && this.#frames.at(-1) === frame) this.#frames.pop()
    else if (++this.#framesDone >= 64 && this.#framesDone * 2 >= this.#frames.length) {
      this.#frames = this.#frames.filter((other) => other.live > 0 || other.state === 'open')
      this.#framesDone = 0
    }
  }

  /** Removes every operation of the matching frames from the ring. */
  #takeAll(matches: (frame: Frame) => boolean): CallSlot[] {
    const failures: CallSlot[] = []
    for (const frame of [...this.#frames]) {
      if (frame.live === 0 || !matches(frame)) continue
      for (let n = 0; n < frame.count; n++) {
        const request = this.ring.find((frame.firstId + n) >>> 0)
        if (request?.frame !== frame) continue
        if (request.state === 'awaited') failures.push(request)
        this.finish(request)
      }
    }
    return failures
  }

  #report(failures: readonly CallSlot[], error: CacheError, stage: FailureStage): void {
    for (const { call, slot } of failures) this.#options.failed(call, slot, error, stage)
  }

  #giveUp(request: Request, error: CacheError, cancelled: number[]): void {
    if (request.state !== 'awaited') return
    const wasSent = request.frame.state === 'sent'
    if (wasSent) {
      request.state = 'abandoned'
      cancelled.push(request.id)
    } else this.#withdraw(request)
    this.#options.failed(request.call, request.slot, error, wasSent ? 'lost' : 'unsent')
  }

  /** Replaces an operation that is not sent yet with a no-op. */
  #withdraw(request: Request): void {
    blank(request.frame.message ?? this.#writer.bytes, request.start, request.end)
    this.finish(request)
  }

  /** Tells the node to drop these operations. */
  cancel(ids: readonly number[]): void {
    if (this.#stream === undefined) return
    for (const frame of cancelFrames(ids)) this.#stream.send(frame)
  }

  #arm(deadlineMs: number): void {
    this.#timer?.cancel()
    const nowMs = this.#options.clock.nowMs()
    const dueMs = Math.min(deadlineMs, nowMs + this.#answerLimit.ms)
    this.#timerMs = dueMs
    this.#timer = this.#options.scheduler.after(Math.max(0, dueMs - nowMs) + DEADLINE_GRAIN_MS, () => {
      this.#timer = undefined
      // After a stall of the event loop, timers run before pending input is read. Read it first.
      const { scheduler } = this.#options
      scheduler.nextTurn(() => scheduler.nextTurn(() => this.#expire()))
    })
  }

  #expire(): void {
    this.#timerMs = Number.POSITIVE_INFINITY
    const nowMs = this.#options.clock.nowMs()
    const cancelled: number[] = []
    let nextMs = Number.POSITIVE_INFINITY
    for (const frame of [...this.#frames]) {
      if (frame.live === 0) continue
      if (frame.deadlineMs <= nowMs) this.#expireFrame(frame, nowMs, cancelled)
      nextMs = Math.min(nextMs, frame.deadlineMs)
    }
    this.cancel(cancelled)
    if (nowMs - this.#limitRaisedAtMs > RAISED_LIMIT_MS) this.#answerLimit.reset()
    const stuckMs = this.inFlight.dueSinceMs + this.#answerLimit.ms
    if (nowMs >= stuckMs) {
      this.#answerLimit.timedOut()
      this.#limitRaisedAtMs = nowMs
      this.#options.stuck()
    } else nextMs = Math.min(nextMs, stuckMs)
    if (nextMs < this.#timerMs) this.#arm(nextMs)
  }

  #expireFrame(frame: Frame, nowMs: number, cancelled: number[]): void {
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
      const what = frame.state === 'sent' ? 'did not answer in time' : 'could not be asked in time'
      const error = new CacheError('TIMEOUT', `node ${link.name} ${what}`, { node: link.name })
      this.#giveUp(request, error, cancelled)
    }
    frame.deadlineMs = nextMs
  }
}
