/**
 * A primary sends log records and requests to its followers. This file passes each answer of a follower to the part of
 * replication that waits for it.
 *
 * Most answers are acknowledgements of log records. They release the client responses that waited for those records
 * (`Replica.advance`), and let failovers and planned moves of a primary proceed.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { NodeIndex } from '../topology/topology.ts'
import { FrameType } from '../wire/frames.ts'
import { decodeMemoryQuota } from '../wire/peers/memory-quota-frame.ts'
import type { Ack, ReplicaPosition } from '../wire/peers/peer-frames.ts'
import {
  decodeCompared,
  decodePositions,
  decodeSyncState,
  decodeVerified,
  type Position,
} from '../wire/peers/replica-frames.ts'
import { decodeSilence } from '../wire/peers/silence-frames.ts'
import type { FrameStream } from '../wire/transport.ts'
import type { AntiEntropy } from './catch-up/anti-entropy.ts'
import type { ContentCheck } from './catch-up/content-check.ts'
import type { SyncSource } from './catch-up/sync-source.ts'
import type { Failover } from './failover/failover.ts'
import type { PrimaryMoves } from './failover/primary-moves.ts'
import type { SilenceWatch } from './failover/silence-watch.ts'
import {
  type InvalidationStampsParts,
  mergeInvalidationStamps,
} from './followers/invalidation-stamp-frames.ts'
import type { LogShipping } from './followers/log-shipping.ts'
import type { MemoryQuotas } from './memory/memory-quotas.ts'
import type { LinearizableReads } from './primary/linearizable-reads.ts'
import type { Replica } from './state/replicas/replica.ts'

export interface FollowerAnswersParts extends InvalidationStampsParts {
  readonly shipping: LogShipping
  readonly reads: LinearizableReads
  readonly failover: Failover
  readonly moves: PrimaryMoves
  readonly syncs: SyncSource
  readonly antiEntropy: AntiEntropy
  readonly contentCheck: ContentCheck
  readonly silence: SilenceWatch
  readonly memoryQuotas: MemoryQuotas
}

export class FollowerAnswers {
  readonly #parts: FollowerAnswersParts

  constructor(parts: FollowerAnswersParts) {
    this.#parts = parts
  }

  /** Starts to send the log on a new stream to a follower, from the positions that the follower has reported. */
  onStreamOpened(node: NodeIndex, stream: FrameStream, positions: readonly ReplicaPosition[]): void {
    const sender = this.#parts.shipping.peer(node)
    this.#parts.memoryQuotas.remove(node)
    if (sender === undefined) return
    this.#reportProgress(sender.start(stream, positions))
    // The lease has ended with the previous stream (R181), and waiting reads should not need the next heartbeat.
    if (this.#parts.reads.waiting > 0) sender.probe()
  }

  onAck(node: NodeIndex, ack: Ack): void {
    const { shipping, reads } = this.#parts
    const sender = shipping.peer(node)
    if (sender !== undefined) {
      this.#reportProgress(sender.acked(ack))
      sender.flushWaiting()
    }
    reads.check()
  }

  /**
   * Processes a frame other than an ACK.
   * @throws CacheError PROTOCOL_ERROR if it is malformed or of an unknown type.
   */
  onAnswer(node: NodeIndex, body: Uint8Array): void {
    const { failover, syncs, antiEntropy, silence } = this.#parts
    switch (body[0]) {
      case FrameType.positions:
        this.#handlePositions(node, decodePositions(new ByteReader(body, 1)))
        return
      case FrameType.tail:
        failover.onTail(node, body)
        return
      case FrameType.syncState:
        syncs.onAnswer(node, decodeSyncState(new ByteReader(body, 1)))
        return
      case FrameType.syncHeld:
        syncs.onEntryList(node, body)
        return
      case FrameType.silent:
        silence.onAnswer(node, decodeSilence(new ByteReader(body, 1)))
        return
      case FrameType.memoryQuota:
        this.#parts.memoryQuotas.set(node, decodeMemoryQuota(new ByteReader(body, 1)))
        return
      case FrameType.compared:
        for (const comparison of decodeCompared(new ByteReader(body, 1)))
          antiEntropy.onAnswer(node, comparison)
        return
      case FrameType.verified:
        this.#parts.contentCheck.onAnswer(node, decodeVerified(new ByteReader(body, 1)))
        return
      case FrameType.heldInvalidationStamps:
        mergeInvalidationStamps(this.#parts, body)
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `unexpected frame type 0x${(body[0] ?? 0).toString(16)}`)
    }
  }

  /** Tells running failovers and primary moves that followers have acknowledged more records of these replicas. */
  #reportProgress(replicas: Iterable<Replica>): void {
    const { failover, moves } = this.#parts
    for (const replica of replicas) {
      failover.advanced(replica)
      moves.advanced(replica)
    }
  }

  /**
   * Handles a node's report of where its logs end. For each partition, the position is needed by a running copy of the
   * partition (a sync session), by this node's takeover as new primary, or else by the sender of the log.
   */
  #handlePositions(node: NodeIndex, positions: readonly Position[]): void {
    const { shipping, reads, failover, syncs } = this.#parts
    const sender = shipping.peer(node)
    for (const { replica, follower, position } of sender?.onPositions(positions) ?? []) {
      if (follower.session > 0) {
        syncs.onLearnerPosition(replica, follower, position)
      } else if (replica.role === 'taking-over') {
        failover.onPosition(replica, node, position)
      } else {
        sender?.resumeIfPrefix(replica, follower, {
          epoch: position.lastEpoch,
          sequence: position.lastSequence,
        })
        this.#reportProgress([replica])
      }
    }
    sender?.flush()
    reads.check()
  }
}
