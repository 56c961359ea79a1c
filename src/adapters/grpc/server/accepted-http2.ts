/**
 * The server side of an Exchange stream (the gRPC call that carries ringcache's frames), implemented with node:http2.
 */

import type { ServerHttp2Stream } from 'node:http2'
import type { ConnectionShare } from '../../../kernel/memory/connection-budget.ts'
import type { AcceptedCarrier } from '../carrier.ts'
import { Http2Carrier } from '../http2-carrier.ts'
import { Status } from '../status.ts'
import { tlsPortionBytes, tlsWriters } from '../tls-portions.ts'
import { connectionOf } from './call-transfer.ts'
import type { SharedWindows } from './shared-windows.ts'

const RESPONSE_HEADERS = { ':status': 200, 'content-type': 'application/grpc' }
/**
 * While the server is receiving data, it sends an unsolicited PONG at this interval to show that it is alive. The
 * interval is shorter than the silence after which a client turns to a relay.
 */
const PONG_AFTER_MS = 250

export class AcceptedHttp2 extends Http2Carrier implements AcceptedCarrier {
  readonly #stream: ServerHttp2Stream
  readonly #windows: SharedWindows

  /**
   * @param isAlone returns whether this stream is the only stream that its connection has ever had
   * @param knowsPings whether the peer has announced support for pings, by sending PINGS_HEADER
   */
  constructor(
    stream: ServerHttp2Stream,
    isAlone: () => boolean,
    knowsPings: boolean,
    windows: SharedWindows,
  ) {
    super(stream, isAlone, knowsPings ? PONG_AFTER_MS : undefined)
    this.#stream = stream
    this.#windows = windows
    if (stream.session?.encrypted === true) {
      tlsWriters.add(this)
      stream.once('close', () => tlsWriters.delete(this))
    }
    // The headers tell the peer that the stream is accepted.
    stream.respond(RESPONSE_HEADERS, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': String(Status.OK) }))
  }

  protected override get portionBytes(): number {
    return tlsWriters.has(this) ? tlsPortionBytes() : super.portionBytes
  }

  widen(windowBytes: number): void {
    const { session } = this.#stream
    if (session !== undefined && !session.destroyed) this.#windows.widen(session, windowBytes)
  }

  limitBy(share: ConnectionShare): void {
    const { budget } = share
    const { session } = this.#stream
    if (session === undefined || this.#stream.destroyed) return
    share.connection = connectionOf(this.#stream)
    this.#windows.count(session, 1, budget.windowBytesMax)
    this.#stream.once('close', () => this.#windows.count(session, -1, budget.windowBytesMax))
  }
}
