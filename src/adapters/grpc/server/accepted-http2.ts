/**
 * The server side of an Exchange stream (the gRPC call that carries ringcache's frames), implemented with node:http2.
 */

import type { Http2Session, ServerHttp2Stream } from 'node:http2'
import type { AcceptedCarrier } from '../carrier.ts'
import { DATA_FRAME_BYTES_MAX } from '../channel-options.ts'
import { Http2Carrier } from '../http2-carrier.ts'
import { Status } from '../status.ts'

const RESPONSE_HEADERS = { ':status': 200, 'content-type': 'application/grpc' }
/**
 * While the server is receiving data, it sends an unsolicited PONG at this interval to show that it is alive. The
 * interval is shorter than the silence after which a client turns to a relay.
 */
const PONG_AFTER_MS = 250

/** The flow-control window size in bytes of each connection whose window was widened. */
const windows = new WeakMap<Http2Session, number>()

export class AcceptedHttp2 extends Http2Carrier implements AcceptedCarrier {
  readonly #stream: ServerHttp2Stream

  /**
   * @param isAlone returns whether this stream is the only stream that its connection has ever had
   * @param knowsPings whether the peer has announced support for pings, by sending PINGS_HEADER
   */
  constructor(stream: ServerHttp2Stream, isAlone: () => boolean, knowsPings: boolean) {
    super(stream, isAlone, knowsPings ? PONG_AFTER_MS : undefined)
    this.#stream = stream
    // The headers tell the peer that the stream is accepted.
    stream.respond(RESPONSE_HEADERS, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': String(Status.OK) }))
  }

  /**
   * Widens the flow-control windows of the connection and of all its streams, because node:http2 cannot widen the
   * window of a single stream. A proxy may carry many clients on one connection, so the widest window given to any of
   * these clients applies.
   */
  widen(windowBytes: number): void {
    const { session } = this.#stream
    if (session === undefined || session.destroyed || windowBytes <= (windows.get(session) ?? 0)) return
    windows.set(session, windowBytes)
    session.setLocalWindowSize(windowBytes)
    session.settings({ initialWindowSize: windowBytes, maxFrameSize: DATA_FRAME_BYTES_MAX })
  }
}
