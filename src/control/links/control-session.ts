/**
 * A control stream that another node opened to this one. It carries that node's requests, and this node's answers and
 * notifications.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { type ControlMessage, decodeControl, encodeControl } from '../../wire/peers/control-frames.ts'
import type { PeerHello } from '../../wire/peers/peer-frames.ts'
import type { FrameHandler, FrameStream } from '../../wire/transport.ts'
import { canRead } from './message-level.ts'

export interface ControlSessionHandler {
  onRequest(session: ControlSession, message: ControlMessage): void
  onSessionClosed(session: ControlSession): void
}

export class ControlSession implements FrameHandler {
  /** The node that opened the stream. */
  readonly peer: PeerHello
  readonly #stream: FrameStream
  readonly #handler: ControlSessionHandler

  constructor(stream: FrameStream, peer: PeerHello, handler: ControlSessionHandler) {
    this.#stream = stream
    this.peer = peer
    this.#handler = handler
  }

  /** Sends the message, unless the other node runs a release that cannot read it. */
  send(message: ControlMessage): void {
    if (canRead(this.peer.levels, message)) this.#stream.send(encodeControl(message))
  }

  /** Handles a request. @throws CacheError PROTOCOL_ERROR if the frame is invalid; the caller then closes the stream */
  frame(body: Uint8Array): void {
    this.#handler.onRequest(this, decodeControl(body[0] ?? 0, new ByteReader(body, 1)))
  }

  drained(): void {}

  closed(): void {
    this.#handler.onSessionClosed(this)
  }
}
