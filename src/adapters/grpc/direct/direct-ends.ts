/**
 * The dialling and the accepting end of a direct connection. The two ends differ in the frames with which they begin
 * and finish the stream.
 */

import type { Socket } from 'node:net'
import type { CacheError } from '../../../kernel/errors.ts'
import type { StreamService } from '../../../wire/transport.ts'
import type { AcceptedCarrier, DialledCarrier } from '../carrier.ts'
import { WINDOW_BYTES } from '../channel-options.ts'
import { errorOfConnection } from '../connection-error.ts'
import { DirectCarrier } from './direct-carrier.ts'
import { violation } from './frame-parser.ts'
import { END_OF_DATA, RESPONSE, request, SETTINGS_ACK, STREAM, TRAILERS } from './frames.ts'

export class DialledDirect extends DirectCarrier implements DialledCarrier {
  onAnswer: () => void = () => {}
  protected override readonly lastPeerStream: number = 0
  readonly #address: string
  /**
   * The next control frame expected from the node. The node accepts the stream with SETTINGS_ACK and RESPONSE, and ends
   * it with TRAILERS.
   */
  #awaited: Buffer = SETTINGS_ACK

  constructor(socket: Socket, address: string, service: StreamService, windowBytes: number = WINDOW_BYTES) {
    super(socket, END_OF_DATA)
    this.#address = address
    this.sendControl(request(service))
    this.inflow.widen(windowBytes)
  }

  failure(): CacheError | undefined {
    return this.hasPeerEnded ? undefined : errorOfConnection(this.broken, this.#address)
  }

  override receiveData(bytes: Uint8Array, start: number, end: number): void {
    if (this.#awaited !== TRAILERS) throw violation('data has arrived before the headers')
    super.receiveData(bytes, start, end)
  }

  protected override receiveFrame(frame: Buffer): boolean {
    const awaited = this.#awaited
    if (!frame.equals(awaited)) return false
    this.#awaited = awaited === SETTINGS_ACK ? RESPONSE : TRAILERS
    if (awaited === RESPONSE) this.onAnswer()
    if (awaited === TRAILERS) this.inflow.receiveEnd()
    return true
  }
}

export class AcceptedDirect extends DirectCarrier implements AcceptedCarrier {
  protected override readonly lastPeerStream: number = STREAM

  constructor(socket: Socket) {
    super(socket, TRAILERS, true)
    this.sendControl(Buffer.concat([SETTINGS_ACK, RESPONSE]))
  }

  widen(windowBytes: number): void {
    this.inflow.widen(windowBytes)
  }

  once(event: 'close', listener: () => void): void {
    this.socket.once(event, listener)
  }

  protected override receiveFrame(frame: Buffer): boolean {
    if (!frame.equals(END_OF_DATA)) return false
    this.inflow.receiveEnd()
    return true
  }
}
