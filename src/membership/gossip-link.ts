/**
 * This node's gossip stream to one other node. A broken stream followed by a refused connection is evidence that the
 * peer has died. The link therefore reports to its handler how the stream ended, and tries to reconnect immediately.
 *
 * Gossip may be lost: messages are dropped while more than `QUEUE_BYTES_MAX` bytes are queued for the peer.
 */

import type { CacheError, ConnectionFailure } from '../kernel/errors.ts'
import type { PeerWelcome } from '../wire/peers/peer-frames.ts'
import { type PeerIdentity, PeerStream, type PeerStreamPorts } from './peer-stream.ts'

export interface GossipLinkHandler {
  /** Called before the stream is used. @throws CacheError if the peer is refused */
  check(peer: PeerWelcome): void
  /** Called when the stream has opened. @param dialledMs the start time of the successful connection attempt */
  up(link: GossipLink, incarnation: string, dialledMs: number): void
  /** Called when the peer or the network has ended the stream. `failure` is undefined after an orderly end. */
  down(link: GossipLink, incarnation: string, failure: ConnectionFailure | undefined): void
  refused(link: GossipLink): void
  /** Called for each frame after the handshake. @throws CacheError if the frame is malformed */
  received(link: GossipLink, incarnation: string, body: Uint8Array): void
}

/**
 * If a stream ends after being open for at least this long, the backoff is reset and the link reconnects immediately.
 */
const STEADY_MS = 1000
const QUEUE_BYTES_MAX = 256 * 1024

export class GossipLink {
  readonly nodeId: string
  readonly #stream: PeerStream
  readonly #handler: GossipLinkHandler

  constructor(
    nodeId: string,
    address: string,
    identity: PeerIdentity,
    ports: PeerStreamPorts,
    handler: GossipLinkHandler,
  ) {
    this.nodeId = nodeId
    this.#handler = handler
    const policy = { lane: 'gossip', reconnectsAtOnce: true, steadyMs: STEADY_MS } as const
    // Accept any incarnation of the node, because gossip must notice when the node has restarted.
    this.#stream = new PeerStream({ nodeId, address }, identity, policy, ports, {
      check: (peer) => handler.check(peer),
      opened: (peer, _stream, dialledMs) => handler.up(this, peer.incarnation, dialledMs),
      received: (body) => handler.received(this, this.incarnation ?? '', body),
      lost: (error, peer) => this.#lost(error, peer),
    })
  }

  get peer(): PeerWelcome | undefined {
    return this.#stream.peer
  }

  /** Incarnation of the process at the other end, while the stream is open. */
  get incarnation(): string | undefined {
    return this.#stream.peer?.incarnation
  }

  /** Sets the address for the next connection attempt. */
  set address(address: string) {
    this.#stream.target = { nodeId: this.nodeId, address }
  }

  /** Connects now, unless a stream is open or being opened. */
  dial(): void {
    this.#stream.dial()
  }

  /** Called when the peer has opened a stream to this node, so that the link can reconnect without delay. */
  peerIsReachable(): void {
    this.#stream.peerIsReachable()
  }

  /** Closes the stream, whatever its state, and reconnects. Used when the stream leads to an outdated incarnation. */
  redial(): void {
    this.#stream.hangUp('another process took its place')
    this.#stream.dial()
  }

  /** Sends while the stream is open; otherwise drops the message. */
  send(message: Uint8Array): void {
    const { stream } = this.#stream
    if (stream !== undefined && stream.queuedBytes <= QUEUE_BYTES_MAX) stream.send(message)
  }

  close(): void {
    this.#stream.close()
  }

  #lost(error: CacheError | undefined, peer: PeerWelcome | undefined): void {
    // Report a protocol error as `timeout`, so that it does not count as evidence of the peer's death. The peer is
    // evidently running, and the connection did not break.
    const failure = error === undefined ? undefined : (error.failure ?? 'timeout')
    if (peer !== undefined) this.#handler.down(this, peer.incarnation, failure)
    else if (failure === 'refused') this.#handler.refused(this)
  }
}
