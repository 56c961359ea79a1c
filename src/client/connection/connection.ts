/**
 * One stream to one node, reopened whenever it is lost.
 *
 * States: idle → connecting → ready → (draining) → waiting → connecting …, and closed from any state. A node counts as
 * down once two attempts to connect have failed and 200 ms have passed. Operations that wait for the node then fail,
 * and new ones are rejected at once. Reconnecting continues in the background, every 50 ms to 2 s with jitter.
 *
 * An attempt to connect may wait 1 to 8 s for the node's WELCOME frame (connect-limit.ts). Each second of waiting
 * counts as a failed attempt, so a higher limit does not make operations wait longer for a silent node.
 *
 * Each attempt goes to the node's address, or through a relay if `route` says so (route.ts).
 *
 * A malformed frame closes the stream and fails its unanswered operations.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, errorCodeFromWire, toCacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { ConnectLimit } from '../../kernel/timing/connect-limit.ts'
import type { NodePart } from '../../observability/call-observer.ts'
import { FrameType } from '../../wire/frames.ts'
import {
  checkChosenVersion,
  decodeError,
  decodeRefusing,
  decodeWelcome,
  encodeToken,
  type Welcome,
} from '../../wire/handshake.ts'
import { readErrorResult, readTimes, Status } from '../../wire/results.ts'
import type { FrameHandler, FrameStream } from '../../wire/transport.ts'
import { decodeLocated } from '../../wire/tunnel.ts'
import type { Call, Link } from '../calls/pending.ts'
import type { Target } from '../calls/target.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import type { OrderedCall } from '../order/pending-operation.ts'
import { Batcher } from './batcher.ts'
import type { ConnectionEvents, ConnectionPorts } from './connection-ports.ts'
import type { ProvenStream } from './probe.ts'
import { Route, type RoutedConnection } from './route.ts'

const RECONNECT_BACKOFF: Backoff = { firstMs: 50, maxMs: 2_000 }
/** A node counts as down after this many failed attempts to connect, once DOWN_AFTER_MS has passed. */
const DOWN_AFTER_FAILURES = 2
/** The least time from the first failure until a node counts as down. */
const DOWN_AFTER_MS = 200
/** A stream that lasted this long, in milliseconds, is reopened without delay. */
const STABLE_STREAM_MS = 1_000

type State =
  | { readonly kind: 'idle' }
  | { readonly kind: 'connecting'; readonly stream: FrameStream; readonly timer: Timer }
  | { readonly kind: 'ready' | 'draining'; readonly stream: FrameStream }
  | { readonly kind: 'waiting'; readonly timer: Timer }
  | { readonly kind: 'closed' }

/** The last result that was read for a traced call. The node's timings for it come next in the response. */
interface TracedResult {
  readonly requestId: number
  readonly timed: (part: NodePart) => void
  readonly part: Omit<NodePart, 'queueMs' | 'workMs'>
}

export class Connection implements RoutedConnection {
  readonly batcher: Batcher
  readonly route: Route
  /** Receives the node's notifications on the current stream about keys that the client holds in its near cache. */
  near: NearStream | undefined
  readonly #link: Link
  readonly #lane: 'operations' | 'bulk'
  readonly #ports: ConnectionPorts
  readonly #events: ConnectionEvents
  readonly #reader = new ByteReader(new Uint8Array(0))
  readonly #connectTimeout: ConnectLimit
  #state: State = { kind: 'idle' }
  #failedAttempts = 0
  #firstFailureMs = 0
  /** Consecutive streams lost soon after connecting; determines the next delay. */
  #backoffStep = 0
  #openedAtMs = 0
  #readyAtMs = 0
  #lastError: CacheError | undefined
  /** The authentication token that was last sent to the node. */
  #token = ''

  constructor(link: Link, lane: 'operations' | 'bulk', ports: ConnectionPorts, events: ConnectionEvents) {
    this.#link = link
    this.#lane = lane
    this.#ports = ports
    this.#events = events
    this.#connectTimeout = new ConnectLimit(ports.slowAddresses, ports.firstAttemptMs)
    this.route = new Route(this, ports, events.relays)
    this.batcher = new Batcher({
      link,
      clock: ports.clock,
      scheduler: ports.scheduler,
      budget: ports.budget,
      copies: ports.copies,
      onFailure: (call, slot, error, stage) => events.onFailure(call, slot, error, stage),
      onAnswerTimeout: () => this.#reset(this.#unavailableError('stopped answering')),
    })
  }

  /** Whether a stream is open or being opened. */
  get isOpen(): boolean {
    return this.#state.kind === 'connecting' || this.#state.kind === 'ready'
  }

  /** Like `isOpen`, but also true while a stream waits for its last answers. */
  get hasStream(): boolean {
    return 'stream' in this.#state
  }

  get isReady(): boolean {
    return this.#state.kind === 'ready'
  }

  /** The stream, while it is ready. */
  get stream(): FrameStream | undefined {
    return this.#state.kind === 'ready' ? this.#state.stream : undefined
  }

  get isReconnecting(): boolean {
    return this.#state.kind === 'connecting' || this.#state.kind === 'waiting'
  }

  get unansweredSinceMs(): number {
    return Math.min(this.batcher.inFlight.unansweredSinceMs, this.#events.transfersWaitSinceMs())
  }

  /** The reason why the node counts as down, if it does. */
  get downError(): CacheError | undefined {
    if (this.#failedAttempts === 0 || this.#state.kind === 'ready' || this.#state.kind === 'draining')
      return undefined
    if (this.route.isHopeful) return undefined
    const error = this.#lastError
    if (error !== undefined && !error.retryable) return error
    if (this.#failedAttempts < DOWN_AFTER_FAILURES) return undefined
    return this.#ports.clock.nowMs() - this.#firstFailureMs >= DOWN_AFTER_MS ? error : undefined
  }

  /** Why the stream was last lost or could not be opened, until it is open again. */
  get lastError(): CacheError | undefined {
    return this.#lastError
  }

  /** @throws CacheError UNAVAILABLE when the node is down, OVERLOADED when too many operations are pending. */
  submit(call: Call, slot: number, target: Target): void {
    if (this.#state.kind !== 'ready') this.#connectOrThrow()
    this.batcher.add(call, slot, target)
  }

  connect(): void {
    if (this.#state.kind === 'idle') this.#open()
  }

  /**
   * Reconnects at once, because the node is reported to be back. Earlier refusals no longer count. This skips the
   * backoff, and restarts a long attempt that may have begun while the node was down.
   */
  retryNow(): void {
    this.#failedAttempts = 0
    this.route.onNodeReturned()
    const state = this.#state
    if (state.kind === 'connecting' && this.#connectTimeout.peerReturned(this.#ports.clock.nowMs())) {
      this.#state = { kind: 'idle' }
      state.stream.close(true)
    } else if (state.kind !== 'waiting') return
    state.timer.cancel()
    this.#backoffStep = 1
    this.#open()
  }

  /** Connects at once, without effect on the delays of later attempts. */
  skipReconnectDelay(): void {
    const state = this.#state
    if (state.kind !== 'waiting') return
    state.timer.cancel()
    this.#open()
  }

  reconnect(why: string, proven?: ProvenStream): void {
    if (this.#state.kind === 'connecting') {
      // The attempt is abandoned without counting as a failure.
      const { stream, timer } = this.#state
      this.#state = { kind: 'waiting', timer }
      stream.close(true)
    } else this.#reset(this.#unavailableError(why))
    const state = this.#state
    if (state.kind !== 'waiting') {
      proven?.stream.close()
      return
    }
    state.timer.cancel()
    this.#failedAttempts = 0
    this.#open(proven)
  }

  failUnsentIfDown(): void {
    const { downError } = this
    if (downError !== undefined) this.batcher.failUnsent(downError)
  }

  /** Sends the client's new authentication token, if it has one. Without an open stream, reconnects at once instead. */
  renewToken(token: string | undefined): void {
    const state = this.#state
    if (state.kind !== 'ready') this.retryNow()
    else if (token !== undefined) {
      this.#token = token
      state.stream.send(encodeToken(token))
    }
  }

  /** Sends a frame other than a request. @returns false when the caller must wait for `onDrained`. */
  send(message: Uint8Array): boolean {
    const state = this.#state
    return state.kind === 'ready' ? state.stream.send(message) : true
  }

  /** Like `send`, for a frame of `head` and `part`. Neither may change until `onSent` is called. */
  sendPart(head: Uint8Array, part: Uint8Array, onSent: () => void): boolean {
    const state = this.#state
    if (state.kind === 'ready') return state.stream.sendParts(head, [part], onSent)
    onSent()
    return true
  }

  /** Fails all operations, sent or not, and opens a new stream. */
  giveUp(why: string): void {
    const error = new CacheError('UNAVAILABLE', why, { node: this.#link.name })
    this.#reset(error)
    this.batcher.failUnsent(error)
  }

  close(error: CacheError): void {
    const state = this.#state
    this.#state = { kind: 'closed' }
    this.route.close()
    if ('timer' in state) state.timer.cancel()
    if ('stream' in state) state.stream.close()
    this.#events.onStreamEnding()
    this.batcher.stop(error)
    this.batcher.failUnsent(error)
    this.batcher.close()
    this.#events.replaced(this.batcher.ring)
  }

  #connectOrThrow(): void {
    const downError = this.downError
    if (downError !== undefined) throw downError
    if (this.#state.kind === 'closed') throw new CacheError('CLOSED', 'the client is closed')
    if (this.#state.kind === 'draining') throw this.#unavailableError('is going away')
    this.connect()
  }

  /** @param proven a stream that is already known to reach the node. By default, a new stream is dialled. */
  #open(proven?: ProvenStream): void {
    const token = this.#events.token()
    if (typeof token !== 'string') {
      proven?.stream.close()
      this.#onMissingToken(token)
      return
    }
    this.#token = token
    this.#openedAtMs = this.#ports.clock.nowMs()
    const { address, leastMs, ...route } = this.route.beginAttempt(token, proven)
    const connectTimeoutMs = Math.max(
      leastMs,
      this.#connectTimeout.begin(this.#link.address, this.#openedAtMs),
    )
    const timer = this.#awaitWelcome(0, connectTimeoutMs)
    const handler = new StreamHandler(this)
    const options = { service: 'cache', lane: this.#lane, connectTimeoutMs, ...route } as const
    const stream = proven?.handOver(handler) ?? this.#ports.dialer.open(address, options, handler)
    handler.stream = stream
    this.#state = { kind: 'connecting', stream, timer }
    stream.send(this.#events.hello(this.#lane, token))
  }

  /** Waits for the WELCOME frame. Counts a failure every `firstAttemptMs`, and closes the stream after `limitMs`. */
  #awaitWelcome(waitedMs: number, limitMs: number): Timer {
    const { scheduler, firstAttemptMs } = this.#ports
    const untilMs = Math.min(limitMs, waitedMs + firstAttemptMs)
    return scheduler.after(untilMs - waitedMs, () => {
      const state = this.#state
      if (state.kind !== 'connecting') return
      const error = this.#unavailableError(`did not answer within ${untilMs} ms`)
      if (untilMs === limitMs) {
        this.#connectTimeout.timedOut()
        this.#reset(error)
        return
      }
      this.#state = { ...state, timer: this.#awaitWelcome(untilMs, limitMs) }
      this.#countFailure()
      this.#lastError = error
      this.failUnsentIfDown()
    })
  }

  /** Called by the stream's handler. */
  onFrame(stream: FrameStream, body: Uint8Array): void {
    const state = this.#state
    if (!('stream' in state) || state.stream !== stream) return
    try {
      const r = this.#reader.reset(body)
      const type = r.uint8()
      if (type === FrameType.response && state.kind !== 'connecting') this.#onResponse(r)
      else this.#onOtherFrame(type, r, state.kind)
    } catch (error) {
      this.#reset(toCacheError(error))
    }
  }

  onDrained(stream: FrameStream): void {
    const state = this.#state
    if ('stream' in state && state.stream === stream) this.#events.onDrained()
  }

  onClosed(stream: FrameStream, error: CacheError | undefined): void {
    const state = this.#state
    if (!('stream' in state) || state.stream !== stream) return
    if (state.kind === 'connecting' && error?.failure === 'timeout') this.#connectTimeout.timedOut()
    this.#onStreamLost(error ?? this.#unavailableError('closed the stream'))
  }

  #onResponse(r: ByteReader): void {
    const frameNumber = r.uint32()
    const { ring } = this.batcher
    const link = this.#link
    const { near } = this
    near?.beginResults(this.batcher.inFlight.oldestSentAtMs)
    let traced: TracedResult | undefined
    while (r.at < r.end) {
      const requestId = r.uint32()
      const status = r.uint8()
      if (status === Status.timed) {
        const times = readTimes(r)
        if (traced?.requestId === requestId) traced.timed({ ...traced.part, ...times })
        continue
      }
      if (near !== undefined && status >= Status.tracked && status < Status.early) {
        near.applyNotice(status, requestId, r)
        continue
      }
      const request = ring.find(requestId)
      if (request === undefined)
        throw new CacheError(
          'PROTOCOL_ERROR',
          `node ${link.name} answered request ${requestId}, which is not pending`,
        )
      const call: OrderedCall = request.call
      const { slot } = request
      const isAbandoned = request.state !== 'awaited'
      if (isAbandoned) this.#events.answeredLate(ring, requestId)
      if (status === Status.early) {
        const pending = call.pendingOf?.(slot)
        if (pending === undefined)
          throw new CacheError('PROTOCOL_ERROR', `node ${link.name} sent request ${requestId} back`)
        this.batcher.finish(request)
        if (!isAbandoned) pending.onSentBack()
        continue
      }
      if (call.timed !== undefined)
        traced = { requestId, timed: call.timed, part: traceDetailsOf(link, call, status) }
      if (status >= Status.error) {
        const error = readErrorResult(r, status, link.name)
        this.batcher.finish(request)
        if (!isAbandoned) this.#events.onFailure(call, slot, error, 'answered')
        continue
      }
      if (request.state === 'rerouted') call.lateResult(slot, status, r, link, requestId)
      else call.result(slot, status, r, link, requestId)
      if (call.isWrite) this.#events.onWriteAnswered(call, slot, near)
      this.batcher.finish(request)
    }
    if (near !== undefined) {
      if (frameNumber !== 0) near.onAnswer()
      const acknowledgement = near.takeAcknowledgement()
      if (acknowledgement !== undefined) this.send(acknowledgement)
    }
    this.batcher.onResponse(frameNumber)
    if (this.#state.kind === 'draining' && this.batcher.unansweredCount === 0)
      this.#reset(this.#unavailableError('went away'))
  }

  #onOtherFrame(type: number, r: ByteReader, kind: State['kind']): void {
    if (type === FrameType.welcome && kind === 'connecting') {
      this.#onWelcome(decodeWelcome(r))
      return
    }
    if (type === FrameType.error) {
      this.#reset(this.#interpretRefusal(decodeError(r), kind))
      return
    }
    if (kind !== 'connecting') {
      switch (type) {
        case FrameType.value:
          this.#events.onValueChunk(r.uint32(), r.raw(r.remaining))
          return
        case FrameType.topology:
          this.#events.onTopology(r.blob())
          return
        case FrameType.topologyChange:
          this.#events.onTopologyChange(r)
          return
        case FrameType.message:
          this.#events.onMessages(r)
          return
        case FrameType.refusing:
          this.#events.onRefusingChanged(decodeRefusing(r))
          return
        case FrameType.located:
          this.#events.onLocated(decodeLocated(r))
          return
        case FrameType.goAway:
          this.#onGoAway()
          return
      }
    }
    throw new CacheError(
      'PROTOCOL_ERROR',
      `node ${this.#link.name} sent an unexpected frame 0x${type.toString(16)}`,
    )
  }

  /** Interprets the error with which the node ends the stream. It becomes retryable if a new token may resolve it. */
  #interpretRefusal(error: CacheError, kind: State['kind']): CacheError {
    if (error.code === 'WRONG_CLUSTER') return this.#events.onWrongCluster(error)
    if (error.code !== 'UNAUTHENTICATED') return error
    const hasOtherToken = this.#events.onTokenRefused(this.#token)
    if (kind === 'connecting' && !hasOtherToken) return error
    return new CacheError('UNAVAILABLE', `ended the stream: ${error.message}`, { cause: error })
  }

  #onWelcome(welcome: Welcome): void {
    const state = this.#state
    if (state.kind !== 'connecting') return
    checkChosenVersion(welcome.version, welcome.nodeId)
    // This comes first, because the topology in the welcome may lead to `retryNow`.
    this.#connectTimeout.succeeded(this.#ports.clock.nowMs())
    this.route.onWelcome()
    this.#events.onWelcome(welcome)
    // The calls above may have closed this connection.
    if (this.#state !== state) return
    state.timer.cancel()
    this.#state = { kind: 'ready', stream: state.stream }
    this.#failedAttempts = 0
    this.#lastError = undefined
    this.#readyAtMs = this.#ports.clock.nowMs()
    this.route.onReady()
    this.batcher.inFlight.begin(this.#readyAtMs - this.#openedAtMs)
    this.batcher.start(state.stream, welcome.creditBytes, welcome.operationsMax)
    this.#events.replaced(this.batcher.ring)
    this.#events.onReady()
  }

  #onGoAway(): void {
    const state = this.#state
    if (state.kind !== 'ready') return
    this.#state = { kind: 'draining', stream: state.stream }
    this.batcher.pause()
    const error = this.#unavailableError('is going away')
    this.batcher.failUnsent(error)
    // The node has answered all messages that it has passed on, so the others can go to the next primary.
    for (const { call, slot } of this.batcher.takeMoved((sent) => sent.mayBePublished === true))
      this.#events.onFailure(call, slot, error, 'unsent')
    if (this.batcher.unansweredCount === 0) this.#reset(this.#unavailableError('went away'))
  }

  /** Closes the stream from this side. */
  #reset(error: CacheError): void {
    const state = this.#state
    if (!('stream' in state)) return
    state.stream.close(true)
    this.#onStreamLost(error)
  }

  #onStreamLost(cause: CacheError): void {
    const state = this.#state
    if (!('stream' in state)) return
    const error = this.route.onLost(cause.node === this.#link.name ? cause : this.#withNodeName(cause))
    if (state.kind === 'connecting') {
      state.timer.cancel()
      this.#countFailure()
    } else if (this.#ports.clock.nowMs() - this.#readyAtMs >= STABLE_STREAM_MS) {
      this.#backoffStep = 0
    }
    this.#failAndReconnect(error)
  }

  /**
   * Fails an attempt to connect for lack of a token. That counts towards the node being down only if fetching the token
   * has failed, not while it is still under way.
   */
  #onMissingToken(error: CacheError | undefined): void {
    if (error !== undefined) this.#countFailure()
    this.#failAndReconnect(
      this.#withNodeName(error ?? new CacheError('UNAVAILABLE', 'the client is still fetching its token')),
    )
  }

  #countFailure(): void {
    if (this.#failedAttempts === 0) this.#firstFailureMs = this.#ports.clock.nowMs()
    this.#failedAttempts++
  }

  #failAndReconnect(error: CacheError): void {
    this.#lastError = error
    this.#scheduleReconnect()
    this.#events.onStreamEnding()
    this.batcher.stop(error)
    this.failUnsentIfDown()
    this.#events.onStreamLost(error)
  }

  #scheduleReconnect(): void {
    const { scheduler, random } = this.#ports
    const step = this.#backoffStep++
    const delayMs = backoffMs(RECONNECT_BACKOFF, step - 1, random)
    // The first attempt follows at once.
    const timer = scheduler.after(step === 0 ? 0 : delayMs, () => {
      if (this.#state.kind === 'waiting') this.#open()
    })
    this.#state = { kind: 'waiting', timer }
  }

  #withNodeName(error: CacheError): CacheError {
    return new CacheError(error.code, `node ${this.#link.name}: ${error.message}`, {
      node: this.#link.name,
      cause: error,
    })
  }

  #unavailableError(what: string): CacheError {
    const { name, address } = this.#link
    return new CacheError('UNAVAILABLE', `node ${name} (${address}) ${what}`, { node: name })
  }
}

function traceDetailsOf({ name, address }: Link, { isWrite }: Call, status: number): TracedResult['part'] {
  const refusal = status >= Status.error ? errorCodeFromWire(status - Status.error) : undefined
  return { node: name, address, isWrite, refusal }
}

/** Tells the connection's streams apart: an abandoned stream may still report events. */
class StreamHandler implements FrameHandler {
  stream: FrameStream | undefined
  readonly #connection: Connection

  constructor(connection: Connection) {
    this.#connection = connection
  }

  frame(body: Uint8Array): void {
    if (this.stream !== undefined) this.#connection.onFrame(this.stream, body)
  }

  drained(): void {
    if (this.stream !== undefined) this.#connection.onDrained(this.stream)
  }

  closed(error: CacheError | undefined): void {
    if (this.stream !== undefined) this.#connection.onClosed(this.stream, error)
  }
}
