/**
 * Carries an Exchange stream directly on a socket, once both ends have recognised each other as ringcache (opening.ts).
 * The carrier supports only the HTTP/2 frames that ringcache sends, and any other frame closes the connection. An abort
 * also closes the connection, because the connection has only this one stream.
 *
 * Memory is bounded: received data by the flow-control window (inflow.ts), a frame other than DATA by
 * CONTROL_BYTES_MAX, and the answers queued for a peer that does not read by UNSENT_CONTROL_MAX. The carrier's owner
 * limits outgoing data by watching `queuedBytes`.
 */

import type { Socket } from 'node:net'
import { type CacheError, toCacheError } from '../../../kernel/errors.ts'
import {
  ALLOWANCE_BYTES,
  type ConnectionBudget,
  type ConnectionShare,
  FLOOR_BYTES,
} from '../../../kernel/memory/connection-budget.ts'
import type { Carrier, CarrierEvents } from '../carrier.ts'
import { DirectPings } from './direct-pings.ts'
import { FrameParser, unexpected, violation } from './frame-parser.ts'
import {
  CONNECTION,
  ErrorCode,
  goAway,
  HEADER_BYTES,
  PING,
  PING_ACK,
  SIGN_OF_LIFE,
  STREAM,
  Type,
  windowUpdates,
} from './frames.ts'
import { Inflow } from './inflow.ts'
import { Outflow } from './outflow.ts'
import { copyOfRead, limitReads, READ_BYTES_MAX, readInto } from './socket-reads.ts'

/**
 * The maximum number of control frames that may wait to be written. A ringcache peer never causes this many, because it
 * limits its unanswered pings and respects the flow-control window.
 */
const UNSENT_CONTROL_MAX = 64
/** A read of this size fits into the allowance of a connection. */
const READ_BYTES_MIN = ALLOWANCE_BYTES / 4

export abstract class DirectCarrier extends FrameParser implements Carrier {
  /** The first error on the connection. Later errors are only its consequences. */
  protected broken: Error | undefined
  /** Whether the peer has finished sending, and all its data has been delivered. */
  protected hasPeerEnded = false
  /** The id of the last stream that the peer has opened, which is reported in a GOAWAY frame. */
  protected abstract readonly lastPeerStream: number
  protected readonly socket: Socket
  protected readonly inflow: Inflow
  readonly #outflow: Outflow
  readonly #lastFrame: Buffer
  readonly #pings: DirectPings
  #events: CarrierEvents | undefined
  #unsentControlCount = 0
  #hasEnded = false
  #share: ConnectionShare | undefined
  #isPausedBriefly = false
  #isReading = true
  /** Whether the last read has filled its buffer, so that more data is probably there. */
  #hasMore = false
  #hasActivity = true
  #hasSentSinceRead = false
  #queuedBytesAtCheck = 0

  /** @param lastFrame the frame with which this end signals that it has finished sending */
  protected constructor(socket: Socket, lastFrame: Buffer, isAccepted = false) {
    super()
    this.socket = socket
    this.#lastFrame = lastFrame
    const sendSign = (): void => this.sendControl(SIGN_OF_LIFE)
    this.#pings = new DirectPings(socket, () => this.sendControl(PING), isAccepted ? sendSign : undefined)
    this.#outflow = new Outflow(socket, () => this.#events?.drained(), isAccepted)
    // Once the window is spent, a paused stream has to read again, or it would never find the window update.
    this.#outflow.onWindowSpent = () => this.#stopOrStartReading()
    this.inflow = new Inflow(
      (bytes) => this.sendControl(windowUpdates(bytes)),
      () => {
        this.hasPeerEnded = true
        this.#events?.ended()
        if (this.#hasEnded) this.destroy()
      },
    )
    socket.on('error', (error) => {
      this.broken ??= error
    })
    socket.on('end', () => this.destroy())
    socket.on('close', () => {
      this.#stopOrStartReading()
      this.#outflow.drop()
      this.#events?.closed()
    })
  }

  get destroyed(): boolean {
    return this.socket.destroyed
  }

  get queuedBytes(): number {
    return this.socket.destroyed ? 0 : this.#outflow.queuedBytes
  }

  get heldBytes(): number {
    return this.#outflow.heldBytes + this.inflow.heldBytes
  }

  limitBy(share: ConnectionShare): void {
    this.#share = share
    limitReads(this.socket, () => this.#nextReadBytes(share.budget))
  }

  start(events: CarrierEvents): void {
    this.#events = events
    this.inflow.receiver = events
    readInto(this.socket, this.#read.bind(this))
  }

  send(message: Uint8Array): void {
    if (!this.socket.destroyed) this.#outflow.send(message)
    this.#hasSentSinceRead = !this.#outflow.awaitsWindow
    if (!this.#isReading) this.#stopOrStartReading()
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void {
    if (this.socket.destroyed) sent()
    else this.#outflow.sendParts(head, parts, sent)
    if (!this.#isReading) this.#stopOrStartReading()
  }

  join(): void {
    const { socket } = this
    if (socket.writableCorked > 0) return
    socket.cork()
    process.nextTick(() => socket.uncork())
  }

  keep(view: Uint8Array): Uint8Array {
    return copyOfRead(view)
  }

  pause(isBrief = false): void {
    this.#isPausedBriefly = isBrief
    this.inflow.pause()
    this.#stopOrStartReading()
  }

  resume(): void {
    this.#isPausedBriefly = false
    this.inflow.resume()
    this.#stopOrStartReading()
  }

  ping(answered: () => void, mustReturn = false): void {
    if (mustReturn) this.#pings.ping(answered)
    else this.#pings.listen(answered)
  }

  /**
   * Returns whether any data has arrived since this method was last called. While the socket is not read, the peer counts
   * as active unless it has stopped taking what is sent to it.
   */
  takeActivity(): boolean {
    const { writableLength } = this.socket
    const isTaking = writableLength === 0 || writableLength !== this.#queuedBytesAtCheck
    const hasActivity = this.#hasActivity || (!this.#isReading && isTaking)
    this.#hasActivity = false
    this.#queuedBytesAtCheck = writableLength
    return hasActivity
  }

  end(): void {
    // Nobody may resume the stream from now on, and the end of the connection has to be noticed.
    this.#isPausedBriefly = false
    this.#share = undefined
    this.#stopOrStartReading()
    this.#outflow.end(this.#lastFrame, () => {
      this.#hasEnded = true
      if (this.hasPeerEnded) this.destroy()
    })
  }

  abort(): void {
    this.destroy()
  }

  destroy(): void {
    this.socket.destroy()
  }

  protected receiveData(bytes: Uint8Array, start: number, end: number): void {
    // Skip the data if the socket was destroyed while an earlier part of the same read was being handled.
    if (!this.socket.destroyed) this.inflow.receive(bytes, start, end)
  }

  protected receiveControl(frame: Buffer): void {
    if (this.socket.destroyed) return
    const id = frame.readUInt32BE(5)
    if (frame[3] === Type.windowUpdate && frame.length === HEADER_BYTES + 4 && id <= STREAM) {
      if (id === STREAM) this.#outflow.widen(frame.readUInt32BE(HEADER_BYTES))
    } else if (frame[3] === Type.goAway && frame.length >= HEADER_BYTES + 8 && id === CONNECTION) {
      // The GOAWAY frame holds the peer's reason for refusing the connection.
      this.broken ??= new Error(frame.toString('utf8', HEADER_BYTES + 8))
      this.destroy()
    } else if (frame.equals(PING)) this.sendControl(PING_ACK)
    else if (!(frame.equals(PING_ACK) ? this.#pings.takeAnswer() : this.receiveFrame(frame)))
      throw unexpected(frame)
  }

  /**
   * Handles the control frames that only one end of the connection receives, such as the response headers.
   * @returns false if the frame is not expected
   */
  protected abstract receiveFrame(frame: Buffer): boolean

  /** Sends a control frame at once, ahead of any data that waits for the flow-control window. */
  protected sendControl(frame: Buffer): void {
    if (this.socket.destroyed) return
    if (++this.#unsentControlCount > UNSENT_CONTROL_MAX) {
      this.#fail(violation('the peer asks for more answers than it reads'))
      return
    }
    this.socket.write(frame, () => {
      this.#unsentControlCount--
      this.#outflow.checkDrained()
    })
  }

  #read(end: number, bytes: Uint8Array): void {
    this.#hasActivity = true
    this.#hasMore = end === bytes.length
    try {
      this.readFrames(bytes, end)
      this.#pings.arrived(this.#hasSentSinceRead)
      this.#hasSentSinceRead = false
      if (this.inflow.heldBytes > 0) this.#stopOrStartReading()
    } catch (error) {
      this.#fail(toCacheError(error))
    }
  }

  /**
   * What a read brings may have to wait in memory. All connections can get data at the same moment, so their first reads
   * must fit into the budget together.
   */
  #nextReadBytes(budget: ConnectionBudget): number {
    if (!budget.isCongested && this.#hasMore) return READ_BYTES_MAX
    const blocks = budget.isCongested
      ? 1
      : Math.ceil(FLOOR_BYTES / 2 / READ_BYTES_MIN / budget.connectionCount)
    return Math.min(READ_BYTES_MAX, blocks * READ_BYTES_MIN + (this.#events?.missingBytes ?? 0))
  }

  /**
   * Returns whether a paused stream keeps reading its socket. It does so in a long pause, to answer pings. While the budget
   * is congested, it reads only to find the window update that its output waits for.
   */
  #readsAhead(): boolean {
    const share = this.#share
    share?.update()
    if (this.#isPausedBriefly) return false
    return share === undefined || !share.budget.isCongested || (this.#outflow.awaitsWindow && share.mayGrow())
  }

  /** Data that is not read stays in the kernel and with the sender. */
  #stopOrStartReading(): void {
    const isReading = this.inflow.heldBytes === 0 || this.socket.destroyed || this.#readsAhead()
    if (isReading === this.#isReading) return
    this.#isReading = isReading
    this.#pings.setReading(isReading)
    if (isReading) this.socket.resume()
    else this.socket.pause()
  }

  #fail(error: CacheError): void {
    if (this.socket.destroyed) return
    this.broken ??= error
    this.socket.write(goAway(ErrorCode.protocolError, this.lastPeerStream, error.message))
    this.destroy()
  }
}
