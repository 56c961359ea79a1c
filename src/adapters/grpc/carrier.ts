/**
 * What carries the gRPC messages of one Exchange stream over HTTP/2: node:http2 (http2-carrier.ts), or the direct path between
 * two of our own ends (direct/). exchange-stream.ts is the same on both.
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { StreamPings } from './stream-pings.ts'

export interface CarrierEvents {
  /**
   * Receives the bytes from `start` to `end`. They are valid until it returns, unless `keep` was asked for them.
   * @returns up to where it took them. It takes less than all only after `pause`, and gets the rest again after `resume`.
   */
  data(bytes: Uint8Array, start: number, end: number): number
  /** The queue is empty. */
  drained(): void
  /** The peer has ended its direction, and all its data is delivered. */
  ended(): void
  /** Nothing more can be sent or received. */
  closed(): void
}

export interface Outlet {
  /** Bytes that are not yet passed to the network. */
  readonly queuedBytes: number
  /** Sends a copy of the message. */
  send(message: Uint8Array): void
  /** Sends a copy of `head` and then the parts themselves, of which there is at least one, as one message. */
  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void
  /** As `FrameStream.join`. node:http2 does that by itself. */
  join?(): void
  /** Ends this direction after what is queued. */
  end(): void
  /** Drops what is queued, and ends both directions. */
  abort(): void
}

export interface Carrier extends Outlet {
  /** Absent on the direct path, and for an accepted peer that does not know them. */
  readonly pings?: StreamPings | undefined
  /** May deliver what has already arrived. */
  start(events: CarrierEvents): void
  /** Returns bytes that stay valid, for a view of those that `data` is receiving. */
  keep(view: Uint8Array): Uint8Array
  pause(): void
  /** May deliver what has arrived meanwhile. */
  resume(): void
}

export interface AcceptedCarrier extends Carrier {
  /** Lets the peer send so many bytes ahead. */
  widen(windowBytes: number): void
}

export interface DialledCarrier extends Carrier {
  /** Called once, when the node has accepted the stream, or with the error if something else has answered. */
  onAnswer: (refusal?: CacheError) => void
  /**
   * Sends a ping of HTTP/2, which a proxy answers itself. On the direct path, anything that arrives counts as its answer.
   * @param mustReturn only the ping's own answer counts, because other bytes may have waited to be read for a long time
   */
  ping(answered: () => void, mustReturn?: boolean): void
  /** Why the stream has ended. Undefined if the node has ended it in an orderly way. */
  failure(): CacheError | undefined
  /** Closes the connection. */
  destroy(): void
}
