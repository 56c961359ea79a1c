/**
 * A carrier transports the gRPC messages of one Exchange stream over HTTP/2. One implementation uses node:http2
 * (http2-carrier.ts). The other is the direct path (direct/), a minimal HTTP/2 implementation for connections with
 * ringcache at both ends. exchange-stream.ts works the same way on both carriers.
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { ConnectionShare } from '../../kernel/memory/connection-budget.ts'
import type { StreamPings } from './stream-pings.ts'

export interface CarrierEvents {
  /** How many bytes are missing from the message that is being received, and has its buffer already. */
  readonly missingBytes: number
  /**
   * Receives the bytes from `start` to `end`. The bytes are valid only until this method returns, unless they are
   * retained with `keep`.
   * @returns the position up to which the bytes were consumed. The position is below `end` only after `pause`, and the
   * remaining bytes are delivered again after `resume`.
   */
  data(bytes: Uint8Array, start: number, end: number): number
  /** Called when the send queue has become empty. */
  drained(): void
  /** Called when the peer has finished sending, and all its data has been delivered. */
  ended(): void
  /** Called when the stream has closed, so that nothing more can be sent or received. */
  closed(): void
}

export interface Outlet {
  /** The number of bytes that have not been passed to the network yet. */
  readonly queuedBytes: number
  /** Sends a copy of the message. */
  send(message: Uint8Array): void
  /**
   * Sends `head` followed by `parts` as one message. `head` is copied, but the parts are not. `parts` must not be
   * empty.
   */
  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void
  /**
   * Combines all messages sent in the current tick into one socket write (see `FrameStream.join`). The node:http2
   * implementation omits this method, because node:http2 already combines writes.
   */
  join?(): void
  /** Ends the sending direction once the queued data has been sent. */
  end(): void
  /** Drops the queued data, and ends both directions of the stream. */
  abort(): void
}

export interface Carrier extends Outlet {
  /**
   * Handles pings that are sent as messages inside the stream, so that they pass through proxies. The field is
   * undefined in two cases: the connection uses ringcache's own HTTP/2 implementation (direct/), or the peer that
   * opened the stream does not support such pings.
   */
  readonly pings?: StreamPings | undefined
  /** The memory of the bytes that wait: those that are queued, and those that have arrived while the stream is paused. */
  readonly heldBytes: number
  /** Makes an accepted carrier take only as much from its peer as the budget allows. */
  limitBy?(share: ConnectionShare): void
  /** Starts reporting to `events`. Data that has already arrived may be delivered during this call. */
  start(events: CarrierEvents): void
  /**
   * Returns the bytes of `view` in a form that stays valid after `CarrierEvents.data` returns. `view` must be a part of
   * the bytes that were passed to `data`.
   */
  keep(view: Uint8Array): Uint8Array
  /** Works like `FrameStream.pause`. */
  pause(isBrief?: boolean): void
  /** Resumes delivery. Data that arrived during the pause may be delivered during this call. */
  resume(): void
}

export interface AcceptedCarrier extends Carrier {
  /** Widens the flow-control window, so that the peer may have `windowBytes` bytes in flight. */
  widen(windowBytes: number): void
}

export interface DialledCarrier extends Carrier {
  /**
   * Called once when the response arrives: without an argument if the node has accepted the stream, or with an error if
   * something other than a node has answered.
   */
  onAnswer: (refusal?: CacheError) => void
  /**
   * Sends an HTTP/2 PING to the next hop, which may be a proxy. With ringcache's own HTTP/2 implementation (direct/),
   * any incoming data normally counts as the answer.
   * @param mustReturn if true, only this PING's acknowledgement counts as the answer. Use this if old data may be
   * waiting in the socket, because such data does not prove that the peer is still alive.
   */
  ping(answered: () => void, mustReturn?: boolean): void
  /** Returns the error that ended the stream, or undefined if the node ended the stream normally. */
  failure(): CacheError | undefined
  /** Closes the connection. */
  destroy(): void
}
