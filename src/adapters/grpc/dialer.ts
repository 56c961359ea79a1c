/** Opens Exchange streams over gRPC, for clients and between nodes. */

import type { Dialer, DialOptions, FrameHandler, FrameStream } from '../../wire/transport.ts'
import { inSharedContext } from '../system/async-context.ts'
import type { TlsConnector } from '../tls/tls-connector.ts'
import { GrpcClientStream } from './client-stream.ts'
import { Keepalive } from './keepalive.ts'

export class GrpcDialer implements Dialer {
  readonly #streams: Set<GrpcClientStream> = new Set()
  readonly #keepalive = new Keepalive()
  readonly #tls: TlsConnector | undefined

  /** @param tls makes encrypted connections. Default: nothing is encrypted. */
  constructor(tls?: TlsConnector) {
    this.#tls = tls
  }

  open(address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    return inSharedContext((to) => this.#open(to, options, handler), address)
  }

  #open(address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    const stream = new GrpcClientStream(address, options, handler, this.#tls, (closed) => {
      this.#keepalive.unwatch(closed)
      this.#streams.delete(closed)
    })
    this.#streams.add(stream)
    this.#keepalive.watch(stream)
    return stream
  }

  /** Aborts the streams that are still open. */
  close(): void {
    for (const stream of this.#streams) stream.close(true)
  }
}
