/** The accepting end of an Exchange stream on node:http2. */

import type { ServerHttp2Stream } from 'node:http2'
import type { AcceptedCarrier } from './carrier.ts'
import { DATA_FRAME_BYTES_MAX } from './channel-options.ts'
import { Http2Carrier } from './http2-carrier.ts'
import { Status } from './status.ts'

const RESPONSE_HEADERS = { ':status': 200, 'content-type': 'application/grpc' }

export class AcceptedHttp2 extends Http2Carrier implements AcceptedCarrier {
  readonly #stream: ServerHttp2Stream

  /** @param isAlone whether this is the only stream that its connection has had */
  constructor(stream: ServerHttp2Stream, isAlone: () => boolean) {
    super(stream, isAlone)
    this.#stream = stream
    // The headers tell the peer that the stream is accepted.
    stream.respond(RESPONSE_HEADERS, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': String(Status.OK) }))
  }

  /** Widens the windows of the stream and of its connection. */
  widen(windowBytes: number): void {
    const { session } = this.#stream
    if (session === undefined || session.destroyed) return
    session.setLocalWindowSize(windowBytes)
    session.settings({ initialWindowSize: windowBytes, maxFrameSize: DATA_FRAME_BYTES_MAX })
  }
}
