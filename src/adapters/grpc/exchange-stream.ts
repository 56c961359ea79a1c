/**
 * The base class for both ends of an Exchange stream. The class sends and receives ringcache's frames as gRPC messages
 * over an HTTP/2 transport (carrier.ts).
 *
 * On the wire this is gRPC, so any gRPC implementation can be the peer. These streams bypass grpc-js, because its
 * layers add CPU time to each message, and message handling is the main cost of reads and writes. The round trip of a
 * small message costs a client about 1.5 times as much CPU time with grpc-js as with node:http2.
 *
 * gRPC's framing has only five bytes. The other features of grpc-js, such as interceptors, deadlines, retries and load
 * balancing, are of no use to one long-lived stream. grpc-js serves unary calls, health checks and reflection on the
 * same port. Sharing the port needs one private member of grpc-js (server/http2-server.ts), so its version is pinned.
 * The contract tests also use Exchange through a grpc-js stub.
 *
 * Subclasses define how each end begins and ends a stream.
 */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { ConnectionShare, Holder } from '../../kernel/memory/connection-budget.ts'
import { isLent, openFrame } from '../../wire/frames.ts'
import type { FrameHandler, FrameStream } from '../../wire/transport.ts'
import { noteAllocated, noteTraffic } from '../system/allocated-bytes.ts'
import type { Carrier, CarrierEvents, Outlet } from './carrier.ts'
import { QUEUE_HIGH_BYTES } from './channel-options.ts'
import { MessageReader } from './message-reader.ts'
import { PING_BYTES } from './stream-pings.ts'

/**
 * How long a graceful close may take before the stream is reset. The limit is needed because the peer may have stopped
 * reading.
 */
const CLOSE_TIMEOUT_MS = 2_000

/**
 * The state of a stream:
 * - `connecting`: the peer has not accepted the stream yet.
 * - `closing`: the end of the stream is queued behind the outgoing frames.
 * - `aborted`: the stream was reset, and the handler will be notified.
 * - `closed`: the handler has been notified.
 */
type State = 'connecting' | 'open' | 'closing' | 'aborted' | 'closed'

export abstract class ExchangeStream extends MessageReader implements FrameStream, CarrierEvents, Holder {
  readonly copies = true
  readonly isNetwork = true
  protected state: State
  protected handler: FrameHandler | undefined
  /** Whether data has arrived since the keepalive check last reset this flag. */
  protected hasReceived = false
  /** Whether nothing has arrived since the last frame was sent. */
  protected isUnanswered = false
  /**
   * The reason why this end aborted the stream. The handler receives this error instead of any errors that the abort
   * itself causes.
   */
  protected failure: CacheError | undefined
  /**
   * The destination of outgoing frames: the HTTP/2 transport, or a buffer that holds the frames until the connection is
   * ready.
   */
  #outlet: Outlet
  #carrier: Carrier | undefined
  #timer: NodeJS.Timeout | undefined
  #share: ConnectionShare | undefined
  #paused = false
  /** Whether the next message waits until the budget has room for it. */
  #awaitsRoom = false
  #isPausedBriefly = false
  #aboveMark = false
  /**
   * Whether the peer has finished sending. If the stream is paused, the call of `remoteEnded` waits until the stream
   * resumes.
   */
  #remoteEnded = false

  protected constructor(state: 'connecting' | 'open', outlet: Outlet, messageBytesMax: number) {
    super(messageBytesMax)
    this.state = state
    this.#outlet = outlet
  }

  get isClosing(): boolean {
    return this.state === 'closing'
  }

  get queuedBytes(): number {
    return this.state === 'closed' || this.state === 'aborted' ? 0 : this.#outlet.queuedBytes
  }

  get heldBytes(): number {
    if (this.state === 'aborted') return 0
    return this.assemblingBytes + (this.#carrier?.heldBytes ?? 0)
  }

  get awaitsPeer(): boolean {
    return this.queuedBytes > 0 || (this.assemblingBytes > 0 && this.isReading())
  }

  limitBy(share: ConnectionShare): void {
    if (!this.#isOpen() || this.#share !== undefined) return
    this.#share = share
    share.add(this)
    this.#carrier?.limitBy?.(share)
  }

  proceed(): void {
    this.#awaitsRoom = false
    if (this.#paused) this.#carrier?.pause(this.#isPausedBriefly)
    else this.#resumeCarrier()
  }

  cancel(error: CacheError): void {
    this.abort(error)
  }

  send(message: Uint8Array): boolean {
    if (!this.#isOpen()) return true
    noteTraffic(message.length)
    this.#outlet.send(message)
    return this.#hasRoomAfterWrite()
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void = () => {}): boolean {
    if (!this.#isOpen() || parts.length === 0) {
      const mayGoOn = this.send(head)
      sent()
      return mayGoOn
    }
    this.#outlet.sendParts(head, parts, sent)
    return this.#hasRoomAfterWrite()
  }

  awaitDrain(): void {
    this.#aboveMark = true
  }

  join(): void {
    this.#outlet.join?.()
  }

  pause(isBrief = false): void {
    if (!this.#isOpen()) return
    this.#paused = true
    this.#isPausedBriefly = isBrief
    this.#carrier?.pause(isBrief)
  }

  resume(): void {
    if (!this.#paused) return
    this.#paused = false
    // Resume on the next tick, so that no frame is delivered synchronously from inside this call.
    process.nextTick(() => this.#resumeCarrier())
  }

  close(abort = false): void {
    if (abort) this.abort(undefined)
    else if (this.#isOpen()) this.endOrderly()
  }

  data(bytes: Uint8Array, start: number, end: number): number {
    if (end - start > PING_BYTES || this.#carrier?.pings === undefined) this.hasReceived = true
    this.isUnanswered = false
    try {
      const position = this.readMessages(bytes, start, end)
      if (this.assemblingBytes > 0 || this.#share?.bytes) this.#share?.update()
      if (this.#isOpen()) return position
    } catch (error) {
      this.rejected(toCacheError(error))
    }
    return end
  }

  drained(): void {
    if (this.#share?.bytes) this.#share.update()
    if (!this.#aboveMark) return
    this.#aboveMark = false
    if (this.#isOpen()) this.handler?.drained()
  }

  ended(): void {
    this.#remoteEnded = true
    this.#checkRemoteEnd()
  }

  closed(): void {
    this.finish()
  }

  /** Called when the peer has ended its side of the stream normally. */
  protected abstract remoteEnded(): void
  /** Returns the error to report to the handler, if any, after the stream has ended. */
  protected abstract reason(): CacheError | undefined
  /** Releases the subclass's resources. Called just before the handler is told that the stream has closed. */
  protected abstract released(): void
  /** Called when a received frame is malformed, or when the handler has thrown an error. */
  protected abstract rejected(error: CacheError): void

  protected isReading(): boolean {
    return !this.#paused && !this.#awaitsRoom && this.#isOpen()
  }

  protected mayAssemble(): boolean {
    if (this.#share?.mayGrow() !== false) return true
    this.#awaitsRoom = true
    this.#carrier?.pause(true)
    return false
  }

  protected receiveMessage(bytes: Uint8Array, start: number, end: number, isInChunk: boolean): void {
    const carrier = this.#carrier
    const body = openFrame(bytes, start, end)
    const type = body[0]
    if (carrier === undefined || carrier.pings?.takes(type) === true) return
    const isKept = !isLent(type)
    if (isKept) noteAllocated(body.length)
    else noteTraffic(body.length)
    if (isKept && !isInChunk) this.giveUpBuffer()
    this.handler?.frame(isKept && isInChunk ? carrier.keep(body) : body)
  }

  /**
   * Attaches the HTTP/2 transport (`carrier`). From now on, the stream sends through this transport and delivers
   * incoming frames to the handler.
   */
  protected attach(carrier: Carrier): void {
    this.#outlet = carrier
    this.#carrier = carrier
    if (this.#paused) carrier.pause()
    carrier.start(this)
  }

  protected endOrderly(): void {
    this.state = 'closing'
    this.startTimer(CLOSE_TIMEOUT_MS, () => this.abort(this.failure))
    this.#outlet.end()
    // Resume reading. Further data is discarded, but must be read to reach the end of the stream.
    this.#paused = false
    this.#awaitsRoom = false
    process.nextTick(() => this.#resumeCarrier())
  }

  protected abort(failure: CacheError | undefined): void {
    if (this.state === 'aborted' || this.state === 'closed') return
    this.state = 'aborted'
    this.failure = failure
    this.stopTimer()
    this.#outlet.abort()
    process.nextTick(() => this.finish())
  }

  /** Marks the stream as closed and notifies the handler. Further calls do nothing. */
  protected finish(): void {
    if (this.state === 'closed') return
    const error = this.reason()
    this.state = 'closed'
    this.stopTimer()
    this.#carrier?.pings?.stop()
    this.#share?.remove(this)
    this.released()
    const { handler } = this
    this.handler = undefined
    handler?.closed(error)
  }

  protected startTimer(delayMs: number, task: () => void): void {
    this.stopTimer()
    this.#timer = setTimeout(task, delayMs)
  }

  protected stopTimer(): void {
    clearTimeout(this.#timer)
  }

  #isOpen(): boolean {
    return this.state === 'open' || this.state === 'connecting'
  }

  /** Returns whether the send queue has room for more data. Call this method after each write. */
  #hasRoomAfterWrite(): boolean {
    this.isUnanswered = true
    const { queuedBytes } = this.#outlet
    if (queuedBytes === 0) return true
    this.#share?.update()
    if (queuedBytes <= QUEUE_HIGH_BYTES && this.#share?.budget.isCongested !== true) return true
    this.#aboveMark = true
    return false
  }

  #resumeCarrier(): void {
    if (!this.#paused && !this.#awaitsRoom) this.#carrier?.resume()
    this.#checkRemoteEnd()
  }

  #checkRemoteEnd(): void {
    if (this.#remoteEnded && this.isReading()) this.remoteEnded()
  }
}
