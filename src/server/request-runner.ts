/**
 * Runs the requests of one client's stream, from the handshake on.
 *
 * The operations of a request frame run in the order in which they were written. Immediate results are sent in one
 * RESPONSE to the frame, the others by session-results.ts.
 *
 * Bounds: the stream is not read while more than `operationsMax` operations or `creditBytes` of responses are
 * outstanding, so that flow control slows the client. A frame runs in slices, so that no client blocks the event loop.
 */

import type { NodeOptions } from '../control/node-options.ts'
import { ByteReader, type ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, type ErrorCode, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { type BrokenRules, keeps } from '../kernel/rule-switch.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { TaskQueue } from '../kernel/task-queue.ts'
import { FrameType } from '../wire/frames.ts'
import type { Hello } from '../wire/handshake.ts'
import { specOf } from '../wire/operation-specs.ts'
import type { Operation } from '../wire/operations.ts'
import { Status, writeErrorResult, writeResult } from '../wire/results.ts'
import type { FrameStream } from '../wire/transport.ts'
import type { CallerAccess } from './caller-access.ts'
import type { DataPlane } from './data-plane.ts'
import { FollowedRequests } from './followed-requests.ts'
import type { CallMonitor } from './inspection/call-monitor.ts'
import { CallTimer } from './inspection/call-timer.ts'
import { TracedCalls } from './inspection/traced-calls.ts'
import { MessageOutbox } from './messages/message-outbox.ts'
import type { NearFeed } from './near-feed.ts'
import type { OperationContext } from './operation-context.ts'
import { RequestQueue } from './request-queue.ts'
import { ResponseWriter } from './response-writer.ts'
import { route, type SessionParts } from './route.ts'
import { SessionNear } from './session-near.ts'
import { SessionResults } from './session-results.ts'
import { SessionWrites } from './session-writes.ts'
import { type Sends, TimeSlice } from './time-slice.ts'
import { UploadedWrites } from './uploaded-writes.ts'

export interface RunnerPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly options: NodeOptions
  /** Runs the further slices of busy streams in order. All sessions share it. */
  readonly taskQueue: TaskQueue
  readonly sends: Sends
  readonly calls: CallMonitor
  readonly brokenRules?: BrokenRules | undefined
  /** Undefined until a topology is committed. */
  dataPlane(): DataPlane | undefined
  /** Whether the node accepts no more operations because another node is about to take over. */
  isStopping(): boolean
}

/** A stream whose handshake is over. */
export interface GreetedStream {
  readonly stream: FrameStream
  readonly hello: Hello
  readonly version: number
  /**
   * The largest value that travels on this stream instead of a bulk stream. Undefined if the stream carries only inline
   * values.
   */
  readonly mediumBytesMax: number | undefined
  readonly address: string
  readonly host: string
  readonly access: CallerAccess
  /** Ends the stream because of a malformed frame. */
  refuse(error: CacheError): void
}

/** What the node holds for the unfinished operations of a stream. */
export interface PendingOfStream {
  readonly hasQueuedFrames: boolean
  readonly operations: number
  readonly resultBytes: number
  readonly uploads: number
  readonly downloads: number
}

const NO_BODY = new Uint8Array(0)

export class RequestRunner implements SessionParts {
  readonly calls: CallTimer
  readonly near: SessionNear
  readonly #ports: RunnerPorts
  readonly #greeted: GreetedStream
  readonly #stream: FrameStream
  readonly #isBulk: boolean
  readonly #defaultTimeoutMs: number
  /** The client's name, or else its host. */
  readonly #name: string
  readonly #access: CallerAccess
  readonly #requests: RequestQueue
  readonly #responses: ResponseWriter
  /** The open frame of `#responses`, where results are written. */
  readonly #out: ByteWriter
  readonly #slice: TimeSlice
  readonly #traced: TracedCalls
  readonly #results: SessionResults
  readonly #writes: SessionWrites
  readonly #uploaded: UploadedWrites
  /** Messages of the channels that the client has subscribed to. */
  readonly #messages: MessageOutbox
  readonly #followed = new FollowedRequests()
  /**
   * False if the current write follows a write that was not logged. It may then complete only if it changes nothing.
   */
  #mayChange = true
  readonly #context: OperationContext
  #sliceDue = false
  /** Whether operations are running. A completion in the meantime must not start the next ones. */
  #isBusy = false
  #paused = false
  #isClosed = false

  constructor(greeted: GreetedStream, ports: RunnerPorts) {
    const { stream, hello, address, host, access } = greeted
    const { clock, scheduler, options, sends } = ports
    this.#ports = ports
    this.#greeted = greeted
    this.#stream = stream
    this.#isBulk = hello.lane === 'bulk'
    this.#defaultTimeoutMs = hello.timeoutMs
    this.#name = hello.clientName || host
    this.#access = access
    this.#slice = new TimeSlice(clock)
    this.calls = new CallTimer({
      monitor: ports.calls,
      address,
      name: this.#name,
      dataPlane: () => ports.dataPlane(),
    })
    this.#requests = new RequestQueue(options.operationsMax)
    this.#requests.op.clientVersion = greeted.version
    this.#responses = new ResponseWriter(stream, sends)
    this.#out = this.#responses.results
    this.#traced = new TracedCalls(clock, this.#out)
    this.#results = new SessionResults({
      stream,
      responses: this.#responses,
      calls: this.calls,
      traced: this.#traced,
      isBulk: this.#isBulk,
      mediumBytesMax: greeted.mediumBytesMax ?? 0,
      runner: this,
    })
    this.#writes = new SessionWrites(clock, this.#results, host, hello.session)
    this.near = new SessionNear(ports, access, this.#responses)
    this.#messages = new MessageOutbox(stream, sends, host)
    this.#context = {
      op: this.#requests.op,
      body: NO_BODY,
      requestId: 0,
      timeoutMs: 0,
      canWait: false,
      large: this.#results,
      results: this.#out,
      sink: this.#results.reads,
      stream: this,
      client: { name: hello.clientName, address },
      access,
      outbox: this.#messages,
    }
    this.#uploaded = new UploadedWrites({
      clock,
      scheduler,
      valueBytesMax: options.valueBytesMax,
      dataPlane: () => ports.dataPlane(),
      timeoutMs: (op) => this.#timeoutMs(op),
      write: (dispatcher, op, body, requestId, staged) => {
        // The access rules may have changed while the value was copied to the replicas.
        access.check(op, body)
        this.#writes.write(dispatcher, op, body, requestId, this.#timeoutMs(op), staged)
      },
      refused: (requestId, error) => this.#results.refused(requestId, error),
      uploadUsed: (requestId, bytes, sinceMs) => this.calls.transfers(requestId, bytes, sinceMs),
      rested: () => this.#throttle(),
    })
  }

  /**
   * Whether every operation has its outcome. Downloads do not count: their values are already read, so sending them
   * cannot conflict with the next primary.
   */
  get isSettled(): boolean {
    return this.#results.waiting === 0 && this.#uploaded.waiting === 0
  }

  /** Whether a large value is still to be sent. */
  get isSending(): boolean {
    return this.#results.downloads.count > 0
  }

  get pending(): PendingOfStream {
    return {
      hasQueuedFrames: !this.#requests.isEmpty,
      operations: this.#results.waiting + this.#uploaded.waiting,
      resultBytes: this.#results.heldBytes,
      uploads: this.#uploaded.uploadCount,
      downloads: this.#results.downloads.count,
    }
  }

  /** @throws CacheError PROTOCOL_ERROR */
  receive(body: Uint8Array): void {
    switch (body[0]) {
      // Uploads are queued with the requests, because a set follows the chunks it refers to.
      case FrameType.upload:
        if (this.#isFree()) {
          this.#upload(this.#requests.reader.reset(body, 1))
          return
        }
        this.#requests.push(body.slice())
        this.proceed()
        return
      case FrameType.request: {
        const nowMs = this.#ports.clock.monotonicMs()
        if (!this.#isBulk) this.#ports.dataPlane()?.replicator.pace.sawSmall(nowMs)
        const arrivedMs = this.#ports.calls.stalls.arrival(nowMs)
        if (this.#requests.isEmpty && !this.#isBusy) {
          this.#requests.lend(body, arrivedMs)
          this.#beginRequest()
        } else this.#requests.push(new Uint8Array(body), arrivedMs)
        this.proceed(nowMs)
        this.#requests.keep()
        return
      }
      case FrameType.uploadDrop:
        this.#requests.push(body)
        this.proceed()
        return
      case FrameType.cancel:
        this.#cancel(new ByteReader(body, 1))
        return
      case FrameType.used: {
        const plane = this.#ports.dataPlane()
        if (plane !== undefined)
          this.near.used(plane, new ByteReader(body, 1), this.#name, this.#requests.op.clientVersion)
        return
      }
      case FrameType.noticesAck:
        this.near.feed?.acknowledged(new ByteReader(body, 1).varint())
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `unexpected frame type 0x${(body[0] ?? 0).toString(16)}`)
    }
  }

  drained(): void {
    this.#results.downloads.drained()
    this.#messages.drained()
    this.proceed()
  }

  /** Runs the queue until it is empty or blocked, or the slice is used up. */
  proceed(nowMs: number = this.#ports.clock.monotonicMs()): void {
    if (this.#isClosed || this.#sliceDue || this.#isBusy) return
    this.calls.begin(nowMs)
    this.#slice.begin(nowMs)
    this.#isBusy = true
    try {
      while (!this.#requests.isEmpty && !this.#isBlocked()) {
        if (this.#requests.body === undefined && !this.#nextRequest()) break
        this.#carryOut()
        if (this.#slice.isOver) {
          this.#sliceDue = true
          this.#ports.dataPlane()?.replicator.pace.sawWait()
          this.#ports.taskQueue.await(() => {
            this.#sliceDue = false
            this.proceed()
          })
          break
        }
      }
    } catch (error) {
      this.#greeted.refuse(toCacheError(error))
      return
    } finally {
      this.#isBusy = false
    }
    this.#results.downloads.pump()
    this.#throttle()
  }

  /** Continues with the queue if the stream was paused. */
  resume(): void {
    if (this.#paused) this.proceed()
  }

  /** Sends the results that are ready. */
  flush(): void {
    this.#responses.flush(0)
  }

  /** Drops uploads that have stalled. */
  sweep(): void {
    const { clock, options } = this.#ports
    const nowMs = clock.monotonicMs()
    this.#uploaded.sweep(nowMs - options.timeoutMaxMs)
    this.calls.sweep(nowMs)
  }

  close(): void {
    this.#isClosed = true
    this.#results.close()
    this.calls.close()
    this.#requests.clear()
    this.#uploaded.close()
    this.#messages.close()
    this.#ports.dataPlane()?.messages.gone(this.#messages)
    this.near.feed?.close()
    this.#ports.dataPlane()?.replicator.fillLeases.gone(this)
    this.#ports.dataPlane()?.replicator.locks.gone(this)
  }

  nearFeed(plane: DataPlane): NearFeed | undefined {
    return this.#isBulk ? undefined : this.near.feedFor(this.#context.op, this.#context.body, plane)
  }

  readAndRecord(plane: DataPlane): void {
    const { op, requestId } = this.#context
    const isRecorded = plane.dispatcher.readAndRecord(this.#context, this.#writes.sessionOfRead(plane, op))
    if (!isRecorded) this.#followed.note(requestId, 'undone')
  }

  write({ dispatcher }: DataPlane): void {
    const { op, body, requestId, timeoutMs } = this.#context
    const effect = this.#writes.write(dispatcher, op, body, requestId, timeoutMs, undefined, this.#mayChange)
    if (effect === 'undone') this.#sendBack(requestId)
    else if (effect === 'unchanged') this.#followed.note(requestId, effect)
    else if (effect === 'postponed') this.#followed.note(requestId, 'undone')
  }

  widen(): void {
    this.#stream.widen?.('far')
  }

  uploadedWrite(plane: DataPlane): void {
    const { op, body, requestId } = this.#context
    this.#uploaded.set(plane, op, body, requestId)
  }

  /** Whether a frame that arrives now can run at once. */
  #isFree(): boolean {
    return this.#requests.isEmpty && !this.#sliceDue && !this.#isBusy && !this.#isBlocked()
  }

  #isBlocked(): boolean {
    const { options } = this.#ports
    return (
      this.#results.waiting + this.#uploaded.waiting >= options.operationsMax ||
      this.#results.heldBytes + this.#stream.queuedBytes > options.creditBytes
    )
  }

  #throttle(): void {
    const paused = this.#uploaded.isResting || !this.#requests.isEmpty
    if (paused === this.#paused) return
    this.#paused = paused
    if (paused) this.#stream.pause()
    else this.#stream.resume()
  }

  /** Moves to the next request and handles the frames before it. @returns whether there is one */
  #nextRequest(): boolean {
    const requests = this.#requests
    for (;;) {
      switch (requests.take()) {
        case undefined:
          return false
        case FrameType.request:
          this.#beginRequest()
          return true
        case FrameType.upload:
          this.#upload(requests.reader)
          break
        default:
          while (requests.hasNext) this.#uploaded.drop(requests.reader.uint32())
      }
    }
  }

  #beginRequest(): void {
    const { firstIncomplete, arrivedMs } = this.#requests
    const plane = this.#ports.dataPlane()
    if (plane !== undefined && firstIncomplete > 0) this.#writes.advanceWatermark(plane, firstIncomplete)
    this.calls.arrivedMs = arrivedMs
  }

  /** Runs operations of the present request until the slice is over. */
  #carryOut(): void {
    const requests = this.#requests
    const { op } = requests
    this.#ports.dataPlane()?.replicator.selfFencing.refresh()
    while (requests.hasNext && !this.#slice.isOver) {
      const isOperation = requests.next()
      this.#slice.counts()
      const { requestId } = requests
      this.#followed.begin(requestId)
      if (!isOperation) {
        this.#followed.note(requestId, 'undone')
        continue
      }
      if (requests.takeCancellation()) {
        this.#dropUploadOf(op)
        writeErrorResult(this.#out, requestId, 'ABORTED', 'cancelled before it was carried out')
        this.#followed.note(requestId, 'undone')
        continue
      }
      if (!this.#mayRun(op)) {
        this.#sendBack(requestId)
        continue
      }
      if (specOf(op.opcode).keepsFrame) requests.keep()
      this.near.feed?.hold()
      this.#execute(op, requests.body ?? NO_BODY, requestId)
      this.near.feed?.release()
      this.#slice.carriedOut(op.opcode)
      if (this.#responses.isFull && requests.hasNext) {
        this.#messages.flush()
        this.#responses.flush(0)
        if (this.#isBlocked()) break
      }
    }
    if (!requests.hasNext) {
      requests.finish()
      // An idle session must not keep its last frame in memory.
      this.#context.body = NO_BODY
      // The response assures the client that it was notified of every change, and renews the lease of its near cache.
      // So check first that this node can still promise that.
      if (this.near.feed !== undefined) {
        this.#ports.dataPlane()?.replicator.trackingGuard.checkLeases()
        this.near.feed.renewLease()
      }
      this.#messages.flush()
      this.#responses.flush(requests.frameNumber)
    }
  }

  /**
   * Whether the operation may run. If it follows a request that was not logged, a retry of that request could take
   * effect after it, so it is usually sent back instead (R155).
   */
  #mayRun(op: Operation): boolean {
    const { follows } = this.#requests
    const worst = follows.length === 0 ? undefined : this.#followed.worstOf(follows)
    this.#mayChange = worst === undefined || !keeps(this.#ports.brokenRules, 'follows-logged')
    return this.#mayChange || (worst === 'unchanged' && specOf(op.opcode).kind === 'write')
  }

  #sendBack(requestId: number): void {
    writeResult(this.#out, requestId, Status.early)
    this.#followed.note(requestId, 'undone')
  }

  #execute(op: Operation, body: Uint8Array, requestId: number): void {
    const before = this.#out.length
    const { waiting, tooLarge } = this.#results
    const downloads = this.#results.downloads.count
    const { isTimed, arrivedMs } = this.#requests
    if (isTimed) this.#traced.begin(requestId, arrivedMs)
    let refusal: ErrorCode | undefined
    try {
      const plane = this.#ports.dataPlane()
      if (plane === undefined) {
        throw new CacheError('NOT_READY', 'the cluster is still starting: no topology is committed yet')
      }
      if (this.#ports.isStopping())
        throw new CacheError('NOT_READY', 'this node is stopping: another one takes over in a moment')
      this.#access.check(op, body)
      const context = this.#context
      context.body = body
      context.requestId = requestId
      context.timeoutMs = this.#timeoutMs(op)
      context.canWait = this.#results.waiting < this.#ports.options.operationsMax / 2
      route(plane, context, this)
    } catch (error) {
      // Removes a partly written result before the error.
      this.#out.length = before
      const cacheError = toCacheError(error)
      if (cacheError.code === 'INTERNAL') {
        this.#ports.log.error('an operation failed unexpectedly', { error: cacheError })
      }
      writeErrorResult(this.#out, requestId, cacheError.code, cacheError.message)
      refusal = cacheError.code
      this.#dropUploadOf(op)
    }
    if (refusal !== undefined || this.#results.tooLarge > tooLarge) this.#followed.note(requestId, 'undone')
    // New output alone does not show that the result is written: a waiting write may have added near cache notices.
    const isOpen = this.#results.waiting > waiting || this.#out.length === before
    if (isTimed && !isOpen) this.#traced.answered(requestId)
    const waits = isOpen || this.#results.downloads.count > downloads
    this.calls.ran(op, body, requestId, refusal, waits, !this.#requests.hasNext)
  }

  /** A write that does not run must not leave its value in the node. */
  #dropUploadOf(op: Operation): void {
    if (specOf(op.opcode).kind === 'uploaded-write') this.#uploaded.drop(op.uploadId)
  }

  #timeoutMs(op: Operation): number {
    const asked = op.timeoutMs > 0 ? op.timeoutMs : this.#defaultTimeoutMs
    const { timeoutMaxMs } = this.#ports.options
    return asked > 0 ? Math.min(asked, timeoutMaxMs) : timeoutMaxMs
  }

  #upload(r: ByteReader): void {
    this.#uploaded.chunk(r, this.#isBulk)
    if (this.#uploaded.isResting) this.#throttle()
  }

  #cancel(r: ByteReader): void {
    const hasQueued = !this.#requests.isEmpty
    while (r.remaining > 0) {
      const requestId = r.uint32()
      this.#uploaded.cancel(requestId)
      this.#results.downloads.cancel(requestId)
      this.calls.forget(requestId)
      if (hasQueued) this.#requests.cancel(requestId)
    }
  }
}
