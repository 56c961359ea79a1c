/**
 * The control stream that this node opens to one address. It carries this node's requests and their replies.
 * Over time the address may lead to another process of the node, or to another node.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import { type PeerIdentity, PeerStream, type PeerStreamPorts } from '../../membership/peer-stream.ts'
import { type ControlMessage, decodeControl, encodeControl } from '../../wire/peers/control-frames.ts'
import type { PeerWelcome } from '../../wire/peers/peer-frames.ts'
import { canRead } from './message-level.ts'

export interface ControlLinkHandler {
  /**
   * Called before the stream is used.
   * @throws CacheError if the remote node cannot belong to this node's cluster, or is this node in place of another
   */
  checkPeer(link: ControlLink, peer: PeerWelcome): void
  onLinkOpened(link: ControlLink, peer: PeerWelcome): void
  onReply(link: ControlLink, message: ControlMessage): void
  /** The stream broke, or could not be opened. `peer` is the remote process, if the stream was open. */
  onLinkLost(link: ControlLink, error: CacheError | undefined, peer: PeerWelcome | undefined): void
}

export class ControlLink {
  readonly address: string
  readonly #stream: PeerStream

  constructor(address: string, identity: PeerIdentity, ports: PeerStreamPorts, handler: ControlLinkHandler) {
    this.address = address
    this.#stream = new PeerStream({ address }, identity, { lane: 'control' }, ports, {
      check: (peer) => handler.checkPeer(this, peer),
      opened: (peer) => handler.onLinkOpened(this, peer),
      received: (body) => handler.onReply(this, decodeControl(body[0] ?? 0, new ByteReader(body, 1))),
      lost: (error, peer) => handler.onLinkLost(this, error, peer),
    })
  }

  /** The remote process. Undefined while the stream is not open. */
  get peer(): PeerWelcome | undefined {
    return this.#stream.peer
  }

  /** Why the last attempt to connect failed. The node's status shows it. */
  get lastError(): CacheError | undefined {
    return this.#stream.lastError
  }

  start(): void {
    this.#stream.start()
  }

  /** Called when the node at this address opens a stream to this node, which shows that it can be dialled now. */
  peerIsReachable(): void {
    this.#stream.peerIsReachable()
  }

  /** @returns false if the stream is not open or the remote node cannot read the message. */
  send(message: ControlMessage): boolean {
    const { peer, stream } = this.#stream
    if (peer === undefined || stream === undefined || !canRead(peer.levels, message)) return false
    stream.send(encodeControl(message))
    return true
  }

  /** Closes the stream. Another is opened after the backoff. */
  hangUp(why: string): void {
    this.#stream.hangUp(why)
  }

  close(): void {
    this.#stream.close()
  }
}
