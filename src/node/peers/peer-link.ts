/**
 * Manages this node's streams to one other process of its cluster. The `operations` stream carries the log of this
 * node's primaries, the `bulk` stream large values.
 *
 * A link is tied to one process in the topology. If the peer restarts, its new process refuses the link.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { type PeerIdentity, PeerStream, type PeerStreamPorts } from '../../membership/peer-stream.ts'
import { FrameType, unexpectedFrame } from '../../wire/frames.ts'
import { type Ack, decodeAck, decodeResume, type ReplicaPosition } from '../../wire/peers/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'

/** The process a link leads to. */
export interface PeerProcess {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
}

export interface PeerLinkHandler {
  /** The peer has reported where its logs end, so this node can send the records that follow. */
  onResume(link: PeerLink, stream: FrameStream, positions: readonly ReplicaPosition[]): void
  onAck(link: PeerLink, ack: Ack): void
  /** The peer has sent a replication frame other than an ACK. */
  onReply(link: PeerLink, body: Uint8Array): void
  lost(link: PeerLink): void
  onBulkOpened(link: PeerLink, stream: FrameStream): void
  onBulkDrained(link: PeerLink): void
  onBulkClosed(link: PeerLink): void
  /** The peer reports whether it has stored a large value that was sent ahead of its log record. */
  onValueStaged(link: PeerLink, stageId: number, ok: boolean): void
}

export class PeerLink {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
  /** When the stream of operations last ended, or else when the link was created. */
  lostMs: number
  readonly #log: Log
  readonly #handler: PeerLinkHandler
  readonly #operations: PeerStream
  readonly #bulk: PeerStream

  constructor(
    { nodeId, incarnation, address }: PeerProcess,
    identity: PeerIdentity,
    ports: PeerStreamPorts,
    handler: PeerLinkHandler,
  ) {
    this.nodeId = nodeId
    this.incarnation = incarnation
    this.address = address
    this.lostMs = ports.clock.monotonicMs()
    this.#log = ports.log
    this.#handler = handler
    const target = { nodeId, incarnation, address }
    const received = (body: Uint8Array, stream: FrameStream): void => this.#onFrame(body, stream)
    this.#operations = new PeerStream(target, identity, { lane: 'operations' }, ports, {
      opened: () => {},
      received,
      lost: (_error, peer) => {
        if (peer === undefined) return
        this.lostMs = ports.clock.monotonicMs()
        handler.lost(this)
      },
    })
    this.#bulk = new PeerStream(target, identity, { lane: 'bulk' }, ports, {
      opened: (_peer, stream) => handler.onBulkOpened(this, stream),
      received,
      drained: () => handler.onBulkDrained(this),
      lost: (_error, peer) => {
        if (peer !== undefined) handler.onBulkClosed(this)
      },
    })
  }

  start(): void {
    this.#operations.start()
  }

  /** Opens the stream for large values. Call it once the peer accepts this node's log. */
  startBulk(): void {
    this.#bulk.start()
  }

  get isLinked(): boolean {
    return this.#operations.peer !== undefined
  }

  /** Why the last attempt to connect failed. The node's status shows it. */
  get lastError(): CacheError | undefined {
    return this.#operations.lastError
  }

  /**
   * Called when the peer has opened a stream to this node. That shows that it is up, so connecting is worth a retry.
   */
  peerIsReachable(): void {
    this.#operations.peerIsReachable()
    this.#bulk.peerIsReachable()
  }

  /** Closes both streams; new ones are opened after the backoff. */
  hangUp(why: string): void {
    this.#log.warn('hanging up on a peer', { peer: this.nodeId, why })
    this.#operations.hangUp(why)
    this.#bulk.hangUp(why)
  }

  close(): void {
    this.#operations.close()
    this.#bulk.close()
  }

  #onFrame(body: Uint8Array, stream: FrameStream): void {
    const r = new ByteReader(body, 1)
    switch (body[0]) {
      case FrameType.resume:
        this.#handler.onResume(this, stream, decodeResume(r))
        return
      case FrameType.ack:
        this.#handler.onAck(this, decodeAck(r))
        return
      case FrameType.staged:
        this.#handler.onValueStaged(this, r.uint32(), r.uint8() === 1)
        return
      case FrameType.positions:
      case FrameType.tail:
      case FrameType.syncState:
      case FrameType.syncHeld:
      case FrameType.compared:
      case FrameType.verified:
      case FrameType.silent:
      case FrameType.heldInvalidationStamps:
      case FrameType.memoryQuota:
        this.#handler.onReply(this, body)
        return
      default:
        throw unexpectedFrame(body[0], 'on this stream')
    }
  }
}
