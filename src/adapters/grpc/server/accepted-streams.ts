/**
 * Admits a node's incoming Exchange streams, whether they use node:http2 or the direct HTTP/2 implementation, and
 * assigns their flow-control windows (channel-options.ts).
 */

import type { ReportRefusal } from '../../../kernel/refusal-log.ts'
import { encodeError } from '../../../wire/handshake.ts'
import type { Accept, FrameHandler, Remote, StreamService, WideStream } from '../../../wire/transport.ts'
import type { AcceptedCarrier } from '../carrier.ts'
import {
  BULK_STREAMS_WIDE,
  BULK_WINDOW_BYTES,
  FAR_STREAMS_WIDE,
  FAR_WINDOW_BYTES,
  RELAY_STREAMS_WIDE,
  RELAY_WINDOW_BYTES,
  WINDOW_BYTES,
} from '../channel-options.ts'
import type { Admission } from './admission.ts'
import { GrpcServerStream } from './server-stream.ts'

const WIDE_WINDOWS = {
  operations: { streamsMax: Number.POSITIVE_INFINITY, bytes: WINDOW_BYTES },
  bulk: { streamsMax: BULK_STREAMS_WIDE, bytes: BULK_WINDOW_BYTES },
  far: { streamsMax: FAR_STREAMS_WIDE, bytes: FAR_WINDOW_BYTES },
  relay: { streamsMax: RELAY_STREAMS_WIDE, bytes: RELAY_WINDOW_BYTES },
} as const

const SUBJECTS = { cache: 'a client stream', cluster: 'a stream of a peer' } as const

const IGNORE: FrameHandler = { frame(): void {}, drained(): void {}, closed(): void {} }

export class AcceptedStreams {
  readonly #admission: Admission
  readonly #accept: Accept
  readonly #refused: ReportRefusal | undefined
  /** The number of client streams that have a widened flow-control window, by kind of stream. */
  readonly #wideStreams: Record<WideStream, number> = { operations: 0, bulk: 0, far: 0, relay: 0 }

  constructor(admission: Admission, accept: Accept, refused?: ReportRefusal) {
    this.#admission = admission
    this.#accept = accept
    this.#refused = refused
  }

  accept(service: StreamService, carrier: AcceptedCarrier, remote: Remote): void {
    const connection = remote.address
    const refusal = this.#admission.refusal(service, connection)
    if (refusal !== undefined) {
      this.#refused?.(SUBJECTS[service], { code: 'OVERLOADED', message: refusal }, connection)
      const refused = new GrpcServerStream(carrier, connection, { widen(): void {}, closed(): void {} })
      refused.send(encodeError('OVERLOADED', refusal))
      refused.close()
      refused.start(IGNORE)
      return
    }
    this.#admission.count(service, connection, 1)
    let count = 1
    let wide: WideStream | undefined
    const stream = new GrpcServerStream(carrier, connection, {
      widen: (kind) => {
        const { streamsMax, bytes } = WIDE_WINDOWS[kind]
        const isWider = wide === undefined || bytes > WIDE_WINDOWS[wide].bytes
        if (!isWider || service !== 'cache' || this.#wideStreams[kind] >= streamsMax) return
        if (wide !== undefined) this.#wideStreams[wide]--
        wide = kind
        this.#wideStreams[kind]++
        carrier.widen(bytes)
      },
      countAs: (newCount) => {
        this.#admission.count(service, connection, newCount - count)
        count = newCount
        // A connection of node:http2 may come from a proxy, and carry other streams as well.
        if (remote.path === 'direct') this.#admission.countConnectionAs(connection, newCount)
      },
      rejected: (error) => this.#refused?.(SUBJECTS[service], error, connection),
      closed: () => {
        if (wide !== undefined) this.#wideStreams[wide]--
        this.#admission.count(service, connection, -count)
      },
    })
    // Give every stream from another node a large flow-control window, so that large values need no round trip per 64
    // KiB. The buffer memory is affordable, because nodes are few and trusted.
    if (service === 'cluster') carrier.widen(WINDOW_BYTES)
    stream.start(this.#accept(service, stream, remote))
  }
}
