/**
 * Runs the requests of one client's stream, from the handshake on.
 *
 * The operations of a request frame run in the order in which they were written. Immediate results are sent in one
 * RESPONSE to the frame, the others by session-results.ts.
 *
 * Bounds: the stream is not read while more than `operationsMax` operations or `creditBytes` of responses are
 * outstanding, or the node's budget for connections is short, so that flow control slows the client.
 * A frame runs in slices, so that no client blocks the event loop.
 */

import type { NodeOptions } from '../control/node-options.ts'
import { ByteReader, type ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { ALLOWANCE_BYTES, type ConnectionShare, type Holder } from '../kernel/memory/connection-budget.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { StreamSlice } from '../kernel/timing/stream-slice.ts'
import { QUIET_MS, STEP_ENTRIES, type WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import { FrameType } from '../wire/frames.ts'
import type { Hello } from '../wire/handshake.ts'
import { specOf } from '../wire/operation-specs.ts'
import type { Operation } from '../wire/operations.ts'
import { Flag, Opcode } from '../wire/operations.ts'
import { Status, writeErrorResult, writeResult } from '../wire/results.ts'
import type { FrameStream } from '../wire/transport.ts'
import type { CallerAccess } from './caller-access.ts'
import type { DataPlane } from './data-plane.ts'
import type { CallObserver, StreamPorts } from './feature-ports.ts'
import { FollowedRequests } from './followed-requests.ts'
import type { OperationContext } from './operation-context.ts'
import { RequestQueue } from './request-queue.ts'
import { ResponseWriter } from './response-writer.ts'
import { route, type SessionHandlers } from './route.ts'
import type { SendScheduler } from './send-scheduler.ts'
import { SessionResults } from './session-results.ts'
import { SessionWrites } from './session-writes.ts'
import { TracedCalls } from './traced-calls.ts'
import { UploadedWrites } from './uploaded-writes.ts'

export interface RunnerPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly options: NodeOptions
  readonly work: WorkScheduler
  readonly sends: SendScheduler
  /** Creates the features' part of a stream. */
  openFeatures(connection: EstablishedStream, responses: ResponseWriter): StreamPorts
  readonly brokenRules?: BrokenRules | undefined
  /** Undefined until a topology is committed. */
  dataPlane(): DataPlane | undefined
  /** Whether the node accepts no more operations because another node is about to take over. */
  isStopping(): boolean
}

/** A stream whose handshake is over. */
export interface EstablishedStream {
  readonly stream: FrameStream
  readonly share: ConnectionShare
  readonly hello: Hello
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
export interface PendingWork {
  readonly hasQueuedFrames: boolean
  readonly operations: number
  readonly resultBytes: number
  readonly uploads: number
  readonly downloads: number
}

/** The name of the client in the node's own process through which a restore writes. */
export const RESTORE_CLIENT = 'restore'
/** Most operations take about a microsecond, so the clock is not read after each. Smaller frames count as short calls. */
const OPERATIONS_PER_CHECK = 16
const OPERATION_MS_MIN = 0.0005
const NO_BODY = new Uint8Array(0)

export class RequestRunner implements SessionHandlers, Holder {
  readonly features: StreamPorts
  readonly calls: CallObserver
  readonly #ports: RunnerPorts
  readonly #connection: EstablishedStream
  readonly #stream: FrameStream
  readonly #share: ConnectionShare
  readonly #isBulk: boolean
  /** Whether long work makes way for the stream's requests. Large values and restores are long work themselves. */
  readonly #hasCalls: boolean
  readonly #defaultTimeoutMs: number
  readonly #access: CallerAccess
  readonly #requests: RequestQueue
  readonly #responses: ResponseWriter
  /** The open frame of `#responses`, where results are written. */
  readonly #out: ByteWriter
  readonly #slice: StreamSlice
  readonly #tracedCalls: TracedCalls
  readonly #results: SessionResults
  readonly #writes: SessionWrites
  readonly #uploadedWrites: UploadedWrites
  readonly #followedRequests = new FollowedRequests()
  /**
   * False if the current write must take effect after an earlier write that was not logged. The current write may then
   * complete only if it changes nothing.
   */
  #mayChangeData = true
  readonly #context: OperationContext
  /** Whether the last operation of the frame has its result, and is yet to be reported to `calls`. */
  #isLastUnreported = false
  /** The operations of the present frame so far. */
  #frameCount = 0
  /** The operations since the clock was last read. */
  #uncheckedCount = 0
  /** When the client last sent a frame with many operations. */
  #batchMs = Number.NEGATIVE_INFINITY
  /** Whether operations are running. It keeps a completion callback from running the queue re-entrantly. */
  #isBusy = false
  /** Whether the next operations wait until the budget has room for them. */
  #awaitsRoom = false
  #paused = false
  /** Whether the stream only waits for its next slice. */
  #isPausedBriefly = false
  #isClosed = false

  constructor(connection: EstablishedStream, ports: RunnerPorts) {
    const { stream, hello, address, host, access } = connection
    const { clock, scheduler, options, sends, work } = ports
    this.#ports = ports
    this.#connection = connection
    this.#stream = stream
    this.#share = connection.share
    this.#isBulk = hello.lane === 'bulk'
    this.#hasCalls = !this.#isBulk && (stream.isNetwork === true || hello.clientName !== RESTORE_CLIENT)
    this.#defaultTimeoutMs = hello.timeoutMs
    this.#access = access
    this.#slice = new StreamSlice(work, 'batches', () => this.runQueue())
    this.#requests = new RequestQueue(options.operationsMax)
    this.#responses = new ResponseWriter(stream, sends, () => this.features.flush())
    this.features = ports.openFeatures(connection, this.#responses)
    this.calls = this.features.calls
    this.#out = this.#responses.results
    this.#tracedCalls = new TracedCalls(clock, this.#out)
    this.#results = new SessionResults({
      stream,
      budget: connection.share.budget,
      responses: this.#responses,
      calls: this.calls,
      traced: this.#tracedCalls,
      isBulk: this.#isBulk,
      mediumBytesMax: connection.mediumBytesMax ?? 0,
      runner: this,
    })
    this.#writes = new SessionWrites(clock, this.#results, host, hello.session)
    this.#context = {
      op: this.#requests.op,
      body: NO_BODY,
      requestId: 0,
      timeoutMs: 0,
      nowMs: 0,
      canWait: false,
      isLast: false,
      afterResponse: undefined,
      largeResults: this.#results,
      results: this.#out,
      sink: this.#results.readSink,
      stream: this.features,
      client: { name: hello.clientName, address },
      access,
      takeUpload: (op) => this.#uploadedWrites.take(op),
    }
    this.#uploadedWrites = new UploadedWrites({
      clock,
      scheduler,
      work,
      valueBytesMax: options.valueBytesMax,
      dataPlane: () => ports.dataPlane(),
      timeoutMs: (op) => this.#timeoutMs(op),
      write: (plane, op, body, requestId, staged) => {
        // The access rules may have changed while the value was copied to the replicas.
        access.check(op, body)
        this.#writes.write(plane, op, body, requestId, clock.monotonicMs() + this.#timeoutMs(op), staged)
      },
      onRefused: (requestId, error) => this.#results.sendError(requestId, error),
      onUploadUsed: (requestId, bytes, sinceMs) => this.calls.recordLargeValue(requestId, bytes, sinceMs),
      onPauseEnded: () => this.#pauseOrResumeStream(),
    })
    this.#share.add(this)
  }

  /** The bytes of waiting requests and uploads, of unsent results, and of values whose reads wait for other nodes. */
  get heldBytes(): number {
    const resultBytes = this.#responses.borrowedBytes + this.#results.heldValueBytes
    return this.#requests.heldBytes + this.#uploadedWrites.bufferBytes + resultBytes
  }

  get writeBytes(): number {
    return this.#results.writeBytes
  }

  /** An upload stays until the client sends the write that uses it. */
  get awaitsPeer(): boolean {
    return this.#uploadedWrites.bufferBytes > 0 && this.#requests.isEmpty
  }

  /**
   * Whether every operation has its outcome. Downloads do not count: their values are already read, so sending them
   * cannot conflict with the next primary.
   */
  get isSettled(): boolean {
    return this.#results.waitingCount === 0 && this.#uploadedWrites.waitingCount === 0
  }

  /** Whether a large value is still to be sent. */
  get isSending(): boolean {
    return this.#results.downloads.count > 0
  }

  get pending(): PendingWork {
    return {
      hasQueuedFrames: !this.#requests.isEmpty,
      operations: this.#results.waitingCount + this.#uploadedWrites.waitingCount,
      resultBytes: this.#results.heldBytes,
      uploads: this.#uploadedWrites.uploadCount,
      downloads: this.#results.downloads.count,
    }
  }

  /** @throws CacheError PROTOCOL_ERROR */
  receive(body: Uint8Array): void {
    switch (body[0]) {
      // Uploads are queued with the requests, because a set must run after the chunks of its value.
      case FrameType.upload:
        if (this.#canRunAtOnce()) {
          this.#receiveChunk(this.#requests.reader.reset(body, 1))
          return
        }
        this.#requests.push(body)
        this.runQueue()
        return
      case FrameType.request: {
        const nowMs = this.#ports.clock.monotonicMs()
        const arrivedMs = this.calls.recordArrival(nowMs)
        if (this.#requests.isEmpty && !this.#isBusy) {
          this.#requests.borrow(body, arrivedMs)
          this.#beginRequest(nowMs)
        } else this.#requests.push(body, arrivedMs)
        this.runQueue(nowMs)
        if (this.#requests.leaveSocket()) this.#share.update()
        if (this.#hasCalls) this.#ports.work.recordCall(nowMs, nowMs - this.#batchMs > QUIET_MS)
        return
      }
      case FrameType.uploadDrop:
        this.#requests.push(body)
        this.runQueue()
        return
      case FrameType.cancel:
        this.#cancel(new ByteReader(body, 1))
        return
      default:
        this.features.receive(body)
    }
  }

  onDrain(): void {
    this.#results.downloads.drained()
    this.features.onDrain()
    this.runQueue()
  }

  /** Runs the queue until it is empty or blocked, or the slice is used up. */
  runQueue(nowMs: number = this.#ports.clock.monotonicMs()): void {
    if (this.#isClosed || this.#isBusy) return
    if (this.#slice.isOver) {
      this.#pauseOrResumeStream()
      return
    }
    this.calls.begin(nowMs)
    this.#slice.begin(nowMs)
    this.#isBusy = true
    this.#context.nowMs = nowMs
    try {
      while (!this.#requests.isEmpty && !this.#slice.isOver && !this.#isBlocked()) {
        if (this.#requests.body === undefined && !this.#nextRequest()) break
        this.#runOperations()
        if (!this.#requests.isEmpty) this.#context.nowMs = this.#ports.clock.monotonicMs()
      }
    } catch (error) {
      this.#connection.refuse(toCacheError(error))
      return
    } finally {
      this.#isBusy = false
    }
    this.#results.downloads.pump()
    if (this.#share.bytes > 0 || this.#results.heldValueBytes > 0) this.#share.update()
    this.#pauseOrResumeStream()
  }

  proceed(): void {
    this.#awaitsRoom = false
    this.resume()
  }

  /** Continues with the queue if the stream was paused. */
  resume(): void {
    if (this.#paused) this.runQueue()
    else if (this.#share.bytes > 0) this.#share.update()
  }

  /** Sends the results that are ready. */
  flush(): void {
    this.#responses.flush(0)
  }

  /** Drops uploads that have stalled, and forgets idle sessions. */
  sweep(): void {
    const { clock, options } = this.#ports
    const nowMs = clock.monotonicMs()
    this.#uploadedWrites.sweep(nowMs - options.timeoutMaxMs)
    this.#writes.sweep(nowMs)
    this.calls.sweep(nowMs)
  }

  close(): void {
    this.#isClosed = true
    this.#share.remove(this)
    this.#results.close()
    this.#requests.clear()
    this.#uploadedWrites.close()
    this.features.close()
  }

  readAndRecord(plane: DataPlane): void {
    const { op, requestId } = this.#context
    const isRecorded = plane.dispatcher.readAndRecord(this.#context, this.#writes.sessionOfRead(plane, op))
    if (!isRecorded) this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
  }

  write(plane: DataPlane): void {
    const { op, body, requestId, timeoutMs, nowMs } = this.#context
    const effect = this.#writes.write(
      plane,
      op,
      body,
      requestId,
      nowMs + timeoutMs,
      undefined,
      this.#mayChangeData,
    )
    if (effect === 'notExecuted') this.#askToResend(requestId)
    else if (effect === 'unchanged') this.#followedRequests.recordUnlogged(requestId, effect)
    else if (effect === 'postponed') this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
  }

  uploadedWrite(plane: DataPlane): void {
    const { op, body, requestId } = this.#context
    this.#uploadedWrites.set(plane, op, body, requestId)
  }

  /** Whether a frame that arrives now can run at once. */
  #canRunAtOnce(): boolean {
    return this.#requests.isEmpty && !this.#slice.isOver && !this.#isBusy && !this.#isBlocked()
  }

  #isBlocked(): boolean {
    const { creditBytes, operationsMax } = this.#ports.options
    const results = this.#results
    const { queuedBytes } = this.#stream
    if (
      results.heldBytes + queuedBytes > creditBytes ||
      (results.heldValueBytes + queuedBytes > ALLOWANCE_BYTES && this.#isCongested())
    ) {
      // These limits may be less than the stream can buffer, and then no call of `drained` would follow by itself.
      this.#stream.awaitDrain()
      return true
    }
    // Each operation of a bulk stream exceeds the allowance.
    this.#awaitsRoom ||= (this.#isBulk || results.writeBytes > ALLOWANCE_BYTES) && !this.#share.mayGrow()
    return this.#awaitsRoom || results.waitingCount + this.#uploadedWrites.waitingCount >= operationsMax
  }

  #isCongested(): boolean {
    this.#share.update()
    return this.#share.budget.isCongested
  }

  #pauseOrResumeStream(): void {
    const paused = this.#uploadedWrites.isResting || !this.#requests.isEmpty
    const isBrief = paused && this.#slice.isOver
    if (paused === this.#paused && isBrief === this.#isPausedBriefly) return
    this.#paused = paused
    this.#isPausedBriefly = isBrief
    if (paused) this.#stream.pause(isBrief)
    else this.#stream.resume()
  }

  /** Moves to the next request and handles the frames before it. @returns whether there is one */
  #nextRequest(): boolean {
    const requests = this.#requests
    for (;;) {
      switch (requests.nextFrame()) {
        case undefined:
          return false
        case FrameType.request:
          this.#beginRequest(this.#context.nowMs)
          return true
        case FrameType.upload:
          this.#receiveChunk(requests.reader)
          break
        case FrameType.uploadDrop:
          while (requests.hasNext) this.#uploadedWrites.drop(requests.reader.uint32())
      }
    }
  }

  #beginRequest(nowMs: number): void {
    const { firstIncomplete, arrivedMs } = this.#requests
    const plane = this.#ports.dataPlane()
    if (plane !== undefined && firstIncomplete > 0)
      this.#writes.advanceWatermark(plane, firstIncomplete, nowMs)
    this.calls.arrivedMs = arrivedMs
    this.#frameCount = 0
  }

  /** Runs operations of the present request until the slice is over. */
  #runOperations(): void {
    const requests = this.#requests
    const { op } = requests
    const context = this.#context
    const { clock, work } = this.#ports
    this.#ports.dataPlane()?.replicator.selfFencing.refresh(context.nowMs)
    while (requests.hasNext && !this.#slice.isOver) {
      const isOperation = requests.nextOperation()
      if (++this.#frameCount === OPERATIONS_PER_CHECK) this.#batchMs = requests.arrivedMs
      if (++this.#uncheckedCount === OPERATIONS_PER_CHECK) {
        this.#uncheckedCount = 0
        this.#slice.check(OPERATIONS_PER_CHECK * OPERATION_MS_MIN)
        context.nowMs = clock.monotonicMs()
        // These operations take about as long as a call that has a frame of its own.
        if (this.#hasCalls) work.recordCall(context.nowMs, false)
      }
      const { requestId } = requests
      this.#followedRequests.begin(requestId)
      if (!isOperation) {
        this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
        continue
      }
      if (requests.takeCancellation()) {
        this.#dropUploadOf(op)
        writeErrorResult(this.#out, requestId, 'ABORTED', 'cancelled before it was carried out')
        this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
        continue
      }
      if (!this.#mayRun(op)) {
        this.#askToResend(requestId)
        continue
      }
      const spec = specOf(op.opcode)
      if (spec.keepsFrame) requests.copyIfBorrowed()
      this.features.copies?.feed.deferNotices()
      this.#execute(op, requests.body ?? NO_BODY, requestId)
      this.features.copies?.feed.releaseNotices()
      if (spec.isSlow || work.uncheckedRemovals >= STEP_ENTRIES) this.#slice.check(OPERATION_MS_MIN)
      if (!requests.hasNext) break
      // A read must not use a time before that of an earlier write.
      if (spec.kind !== 'read') context.nowMs = clock.monotonicMs()
      if (this.#responses.bytes + this.#results.heldBytes <= ALLOWANCE_BYTES) continue
      if (this.#responses.isFull || this.#isBlocked() || this.#share.budget.isCongested) {
        this.#responses.flush(0)
        this.#slice.check(0)
        if (this.#isBlocked()) break
        this.#awaitsRoom = !this.#share.mayGrow()
        if (this.#awaitsRoom) break
      }
    }
    if (!requests.hasNext) this.#finishRequest()
    else if (this.#responses.borrowedBytes > 0 && this.#isCongested()) this.#responses.flush(0)
  }

  /** Sends the response. Only then does it do the bookkeeping of the last operation, so that a single call returns sooner. */
  #finishRequest(): void {
    const context = this.#context
    const { op, body, requestId, afterResponse } = context
    const endedMs = this.#isLastUnreported ? this.#ports.clock.monotonicMs() : undefined
    this.#isLastUnreported = false
    context.afterResponse = undefined
    // An idle session must not keep its last frame in memory.
    context.body = NO_BODY
    this.#requests.finish()
    this.features.copies?.beforeResponse()
    this.#responses.flush(this.#requests.frameNumber)
    afterResponse?.()
    if (endedMs !== undefined) this.calls.onExecuted(op, body, requestId, undefined, false, endedMs)
  }

  /**
   * Whether the operation may run now. A client can require it to take effect after earlier requests. If one of those
   * was not logged, its retry could break that order, so the client usually has to resend the operation (R155).
   */
  #mayRun(op: Operation): boolean {
    const { followedDistances } = this.#requests
    const unloggedReason =
      followedDistances.length === 0 ? undefined : this.#followedRequests.worstOf(followedDistances)
    this.#mayChangeData =
      unloggedReason === undefined || !isRuleEnabled(this.#ports.brokenRules, 'follows-logged')
    return this.#mayChangeData || (unloggedReason === 'unchanged' && specOf(op.opcode).kind === 'write')
  }

  #askToResend(requestId: number): void {
    writeResult(this.#out, requestId, Status.early)
    this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
  }

  #execute(op: Operation, body: Uint8Array, requestId: number): void {
    const resultStart = this.#out.length
    const { waitingCount, tooLargeCount } = this.#results
    const downloads = this.#results.downloads.count
    const { isTimed, arrivedMs } = this.#requests
    if (isTimed) this.#tracedCalls.begin(requestId, arrivedMs)
    let refusal: CacheError | undefined
    try {
      const plane = this.#ports.dataPlane()
      if (plane === undefined) {
        throw new CacheError('NOT_READY', 'the cluster is still starting: no topology is committed yet')
      }
      // A node that stops waits until its subscribers have moved, which they report with UNSUBSCRIBE.
      if (this.#ports.isStopping() && op.opcode !== Opcode.unsubscribe)
        throw new CacheError('NOT_READY', 'this node is stopping: another one takes over in a moment')
      this.#access.check(op, body)
      const context = this.#context
      context.body = body
      context.isLast = !this.#requests.hasNext
      context.requestId = requestId
      context.timeoutMs = this.#timeoutMs(op)
      context.canWait = this.#results.waitingCount < this.#ports.options.operationsMax / 2
      route(plane, context, this)
    } catch (error) {
      // Removes a partly written result before the error.
      this.#out.length = resultStart
      const cacheError = toCacheError(error)
      if (cacheError.code === 'INTERNAL') {
        this.#ports.log.error('an operation failed unexpectedly', { error: cacheError })
      }
      writeErrorResult(this.#out, requestId, cacheError.code, cacheError.message)
      refusal = cacheError
      this.#dropUploadOf(op)
    }
    if (refusal !== undefined || this.#results.tooLargeCount > tooLargeCount)
      this.#followedRequests.recordUnlogged(requestId, 'notExecuted')
    // New output alone does not show that the result is written: a waiting write may have added near cache notices.
    const isUnanswered = this.#results.waitingCount > waitingCount || this.#out.length === resultStart
    if (isTimed && !isUnanswered) this.#tracedCalls.appendTimes(requestId)
    const waits = isUnanswered || this.#results.downloads.count > downloads
    if (!this.#requests.hasNext && !waits && refusal === undefined) this.#isLastUnreported = true
    else this.calls.onExecuted(op, body, requestId, refusal, waits)
  }

  /** Frees the uploaded value of a write that will not run. */
  #dropUploadOf(op: Operation): void {
    if (
      specOf(op.opcode).kind === 'uploaded-write' ||
      (op.opcode === Opcode.publish && op.flags & Flag.uploadedMessage)
    )
      this.#uploadedWrites.drop(op.uploadId)
  }

  #timeoutMs(op: Operation): number {
    const requestedMs = op.timeoutMs > 0 ? op.timeoutMs : this.#defaultTimeoutMs
    const { timeoutMaxMs } = this.#ports.options
    return requestedMs > 0 ? Math.min(requestedMs, timeoutMaxMs) : timeoutMaxMs
  }

  #receiveChunk(r: ByteReader): void {
    this.#uploadedWrites.receiveChunk(r, this.#isBulk)
    if (this.#uploadedWrites.isResting) this.#pauseOrResumeStream()
  }

  /** Cancels calls, but keeps timing them. A client cancels each call that times out, and the metrics must show those. */
  #cancel(r: ByteReader): void {
    const hasQueued = !this.#requests.isEmpty
    while (r.remaining > 0) {
      const requestId = r.uint32()
      this.#uploadedWrites.cancel(requestId)
      this.#results.downloads.cancel(requestId)
      if (hasQueued) this.#requests.cancel(requestId)
      this.features.cancel(requestId)
    }
  }
}
