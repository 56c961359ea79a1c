/** Opens Exchange streams over gRPC, for clients and between nodes. */

import type { Dialer, DialOptions, FrameHandler, FrameStream } from '../../../wire/transport.ts'
import { inSharedContext } from '../../system/async-context.ts'
import type { TlsConnector } from '../../tls/tls-connector.ts'
import { isDirectPathOn } from '../direct/opening.ts'
import { Keepalive } from '../keepalive.ts'
import { GrpcClientStream } from './client-stream.ts'
import type { DialSettings } from './dial.ts'

export class GrpcDialer implements Dialer {
  readonly hasTunnels = true
  /** The open streams, each with a promise that resolves when the stream has closed. */
  readonly #streams: Map<GrpcClientStream, Promise<void>> = new Map()
  readonly #keepalive = new Keepalive()
  readonly #settings: DialSettings

  /**
   * @param tls the connector for encrypted connections. By default, connections are not encrypted.
   * @param isDirect whether to try ringcache's own HTTP/2 implementation (direct/) before node:http2. The default comes
   * from the environment variable RINGCACHE_DIRECT.
   */
  constructor(tls?: TlsConnector, isDirect: boolean = isDirectPathOn(process.env)) {
    this.#settings = { tls, isDirect, dialer: this }
  }

  open(address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    return inSharedContext((to) => this.#open(to, options, handler), address)
  }

  #open(address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    const { promise: end, resolve: ended } = Promise.withResolvers<void>()
    const stream = new GrpcClientStream(address, options, handler, this.#settings, (closed) => {
      this.#keepalive.unwatch(closed)
      this.#streams.delete(closed)
      ended()
    })
    this.#streams.set(stream, end)
    this.#keepalive.watch(stream)
    return stream
  }

  async flush(): Promise<void> {
    for (const [stream, end] of [...this.#streams]) if (stream.isClosing) await end
  }

  /** Aborts the streams that are still open or closing. */
  close(): void {
    for (const stream of this.#streams.keys()) stream.close(true)
  }
}
