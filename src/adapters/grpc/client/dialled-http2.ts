/**
 * The dialling end of an Exchange stream on node:http2. The peer may turn out to be a node, a proxy or an unrelated web
 * server.
 */

import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import type { Socket } from 'node:net'
import type { CacheError } from '../../../kernel/errors.ts'
import type { StreamService } from '../../../wire/transport.ts'
import type { DialledCarrier } from '../carrier.ts'
import { DATA_FRAME_BYTES_MAX, EXCHANGE_PATHS, WINDOW_BYTES } from '../channel-options.ts'
import { errorOfConnection } from '../connection-error.ts'
import { Http2Carrier } from '../http2-carrier.ts'
import { errorOfStatus, Status } from '../status.ts'
import { PINGS_HEADER } from '../stream-pings.ts'
import { errorOfHttp, errorOfOtherProtocol, isGrpc } from './foreign-answer.ts'

/**
 * After receiving data, this end sends a PONG as a sign of life if it has sent nothing else within this time. That is
 * rare, because the keepalive (keepalive.ts) normally sends a PING sooner.
 */
const PONG_AFTER_MS = 2_500

export class DialledHttp2 extends Http2Carrier implements DialledCarrier {
  onAnswer: (refusal?: CacheError) => void = () => {}
  readonly #address: string
  readonly #session: ClientHttp2Session
  /** The status with which the node ended the stream. */
  #status: { readonly code: number; readonly details: string } | undefined
  /** The first error on the connection. Later errors are only its consequences. */
  #broken: NodeJS.ErrnoException | undefined
  /** Whether the peer's first HTTP/2 frame has arrived. */
  #speaksHttp2 = false

  constructor(socket: Socket, address: string, service: StreamService, windowBytes: number = WINDOW_BYTES) {
    const session = connect(`${'encrypted' in socket ? 'https' : 'http'}://${address}`, {
      createConnection: () => socket,
      settings: { enablePush: false, initialWindowSize: windowBytes, maxFrameSize: DATA_FRAME_BYTES_MAX },
    })
    const stream = session.request({
      ':method': 'POST',
      ':path': EXCHANGE_PATHS[service],
      'content-type': 'application/grpc',
      te: 'trailers',
      'user-agent': 'ringcache',
      [PINGS_HEADER]: '1',
    })
    super(stream, () => true, PONG_AFTER_MS)
    this.#address = address
    this.#session = session
    const broke = (error: Error): void => {
      this.#broken ??= error
    }
    session.on('error', broke)
    // A node that refuses a connection gives the reason in its GOAWAY frame.
    session.once('goaway', (_code, _lastStream, reason) => {
      const text = reason?.toString() ?? ''
      if (text !== '') this.#broken = new Error(text)
    })
    session.once('remoteSettings', () => {
      this.#speaksHttp2 = true
    })
    session.once('connect', () => {
      if (!session.destroyed) session.setLocalWindowSize(windowBytes)
    })
    stream.on('error', broke)
    stream.on('response', (headers) => this.#responded(headers))
    stream.on('trailers', (trailers) => this.#recordStatus(trailers))
  }

  ping(answered: () => void): void {
    if (!this.#session.destroyed) this.#session.ping(answered)
  }

  failure(): CacheError | undefined {
    const status = this.#status
    if (status !== undefined)
      return status.code === Status.OK ? undefined : errorOfStatus(status, this.#address)
    if (!this.#speaksHttp2 && this.#broken?.code === 'ERR_HTTP2_ERROR')
      return errorOfOtherProtocol(this.#address)
    return errorOfConnection(this.#broken, this.#address)
  }

  destroy(): void {
    this.#session.destroy()
  }

  /** Handles the response headers, with which a node accepts the stream. */
  #responded(headers: IncomingHttpHeaders & { ':status'?: number | undefined }): void {
    this.#recordStatus(headers)
    const httpStatus = headers[':status'] ?? 0
    const type = headers['content-type'] ?? ''
    const status = this.#status
    if (httpStatus === 200 && isGrpc(type)) this.onAnswer()
    else if (status !== undefined && status.code !== Status.OK)
      this.onAnswer(errorOfStatus(status, this.#address))
    // Report an HTTP error, because the body of this response is a web page and holds no frames.
    else this.onAnswer(errorOfHttp(httpStatus, type, this.#address))
  }

  #recordStatus(headers: IncomingHttpHeaders): void {
    const code = headers['grpc-status']
    if (code === undefined) return
    const details = headers['grpc-message']
    this.#status ??= {
      code: Number(code),
      details: decodeDetails(typeof details === 'string' ? details : ''),
    }
  }
}

/** Decodes the `grpc-message` header, which gRPC percent-encodes. */
function decodeDetails(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}
