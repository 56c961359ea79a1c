/**
 * An HTTP/2 proxy that behaves like Envoy. The proxy answers pings instead of forwarding them, and carries all streams
 * on one connection to the node.
 */

import { once } from 'node:events'
import {
  type ClientHttp2Session,
  connect,
  createServer,
  type Http2Session,
  type Http2Stream,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2'

/** One direction of a stream. */
export class StreamDirection {
  /** The number of bytes forwarded so far. */
  bytes = 0
  readonly #from: Http2Stream
  readonly #to: Http2Stream
  #allowedBytes = Number.POSITIVE_INFINITY

  constructor(from: Http2Stream, to: Http2Stream) {
    this.#from = from
    this.#to = to
    from.on('error', () => {})
    from.on('readable', () => this.#pass())
  }

  /** Forwards up to `bytes` more bytes, and holds back the rest. */
  allow(bytes: number): void {
    this.#allowedBytes = bytes
    this.#pass()
  }

  #pass(): void {
    for (;;) {
      const chunk: Buffer | null = this.#from.read(Math.min(this.#allowedBytes, this.#from.readableLength))
      if (chunk === null) return
      this.#allowedBytes -= chunk.length
      this.bytes += chunk.length
      if (this.#to.writable) this.#to.write(chunk)
    }
  }
}

export class Http2Proxy {
  /** The streams that the proxy has forwarded. The proxy does not forward the closing of a stream. */
  readonly streams: { readonly toNode: StreamDirection; readonly toDialler: StreamDirection }[] = []
  readonly toNode: ClientHttp2Session
  /** The name of a request header that the proxy removes. */
  droppedHeader = ''
  readonly #server = createServer()
  readonly #sessions: Http2Session[] = []

  private constructor(nodeAddress: string) {
    this.toNode = connect(`http://${nodeAddress}`).on('error', () => {})
    this.#server.on('session', (session) => this.#sessions.push(session))
    this.#server.on(
      'stream',
      (near: ServerHttp2Stream, { [this.droppedHeader]: _, ...headers }: IncomingHttpHeaders) => {
        const far = this.toNode.request(headers)
        far.on('response', (answer) => near.respond(answer))
        this.streams.push({
          toNode: new StreamDirection(near, far),
          toDialler: new StreamDirection(far, near),
        })
      },
    )
  }

  static async listen(port: number, nodeAddress: string): Promise<Http2Proxy> {
    const proxy = new Http2Proxy(nodeAddress)
    await once(proxy.#server.listen(port, '127.0.0.1'), 'listening')
    return proxy
  }

  /** Sends GOAWAY and keeps serving the open streams, as nginx does when it is reloaded. */
  goAway(): void {
    for (const session of this.#sessions) session.goaway()
  }

  /** Waits a few round trips so that data in flight arrives. Tests that advance fake timers need this. */
  async settle(): Promise<void> {
    for (let trips = 0; trips < 8; trips++) await new Promise((resolve) => this.toNode.ping(resolve))
  }

  async close(): Promise<void> {
    for (const session of [this.toNode, ...this.#sessions]) session.destroy()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
