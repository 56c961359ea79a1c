/**
 * The follower's side of replication: applies the log records of one peer in order, and acknowledges them.
 *
 * Each record is checked alone (R17): its epoch must be the replica's, its sender the replica's primary, its sequence
 * the next. A repeated record is acknowledged again. After a gap, a missing large value or full memory, the partition's
 * remaining records of the event-loop turn are refused, and the ACK says where to continue. One ACK at the end of the
 * turn covers all its frames.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import {
  decodeStage,
  encodeAck,
  type RejectedPartition,
  Rejection,
  type ReplicaPosition,
} from '../../wire/peers/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import { CarriedValue } from '../large-values/carried-value.ts'
import type { LogFollower } from '../log/log-follower.ts'
import type { LeaseGrants } from '../state/cluster/lease-grants.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { concludeCopy } from './caught-up-learner.ts'
import { mergeWatermark } from './session-watermarks.ts'

const TIMESTAMP_LIMIT_MS = 2 ** 48

export interface LogReceiverParts extends NodeState {
  readonly follower: LogFollower
  /** The receiver of each peer's log. A receiver adds and removes itself. */
  readonly receivers: Map<NodeIndex, LogReceiver>
  /** Each ACK grants the sender a lease. */
  readonly grants: LeaseGrants
}

export class LogReceiver {
  /** The sender. */
  readonly node: NodeIndex
  readonly #parts: LogReceiverParts
  /** True only in tests that break R17: records of any epoch are then applied. */
  readonly #takesAnyEpoch: boolean
  readonly #stream: FrameStream
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #ackWriter: ByteWriter = new ByteWriter(32)
  /** Collects the chunks of a value that is sent just before its log record. */
  readonly #incomingValue: CarriedValue
  #isAckScheduled = false
  #lastFrameNumber = 0
  /** Whether a frame of the log arrived since the last ACK. */
  #hasUnackedFrame = false
  #pendingRejections: Map<number, RejectedPartition> = new Map()
  #closed = false
  /** How many updates of this node's tag invalidations were sent to the peer on this stream. */
  invalidationStampsSent = 0

  constructor(node: NodeIndex, stream: FrameStream, parts: LogReceiverParts) {
    this.node = node
    this.#stream = stream
    this.#parts = parts
    this.#incomingValue = new CarriedValue(parts.engine)
    this.#takesAnyEpoch = !isRuleEnabled(parts.brokenRules, 'backup-epoch-fence')
    parts.receivers.set(node, this)
  }

  get isClosed(): boolean {
    return this.#closed
  }

  /** This node's positions in the partitions of which the sender is primary. */
  positions(replicas: Iterable<Replica>): ReplicaPosition[] {
    const positions: ReplicaPosition[] = []
    for (const replica of replicas) {
      if (replica.primary !== this.node || replica.role !== 'backup') continue
      const { partition, partitionEpoch, lastSequence } = replica
      positions.push({ partition, partitionEpoch, lastSequence })
    }
    return positions
  }

  /**
   * Handles RECORD_VALUE, a chunk of the value for the last record of the next log frame.
   * @throws CacheError PROTOCOL_ERROR if the frame is malformed
   */
  onValueChunk(body: Uint8Array): void {
    if (!this.#closed) this.#incomingValue.addChunk(decodeStage(this.#reader.reset(body, 1)), body)
  }

  /** Applies a REPLICATE frame. @throws CacheError PROTOCOL_ERROR: the stream must be closed; what was applied stays */
  replicate(body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    this.#lastFrameNumber = r.uint32()
    this.#hasUnackedFrame = true
    const senderWallMs = r.float64()
    if (!(senderWallMs >= 0 && senderWallMs < TIMESTAMP_LIMIT_MS)) {
      throw new CacheError('PROTOCOL_ERROR', `a log sent at the time ${senderWallMs}`)
    }
    this.#parts.follower.recordArrival(this.node, senderWallMs)
    this.#acknowledgeSoon()
    for (let count = r.varint(); count > 0; count--) mergeWatermark(this.#parts, r)
    if (r.remaining === 0) this.#parts.follower.observeTime(this.node, senderWallMs)
    while (r.remaining > 0) {
      const partition = r.varint()
      const partitionEpoch = r.varint()
      const sequence = r.uint48()
      const versionEpoch = r.varint()
      const bytes = r.varint()
      const start = r.skip(bytes)
      if (versionEpoch === 0 || versionEpoch > 0xffff_ffff) {
        throw new CacheError('PROTOCOL_ERROR', `a record of the epoch ${versionEpoch}`)
      }
      if (this.#pendingRejections.size > 0 && this.#pendingRejections.has(partition)) continue
      this.#applyRecord(
        body,
        partition,
        partitionEpoch,
        sequence,
        versionEpoch,
        start,
        start + bytes,
        senderWallMs,
      )
    }
    this.#incomingValue.drop()
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#incomingValue.drop()
    const { receivers } = this.#parts
    if (receivers.get(this.node) === this) receivers.delete(this.node)
  }

  /** Sends a frame that is not an ACK. */
  send(message: Uint8Array): void {
    if (!this.#closed) this.#stream.send(message)
  }

  /**
   * Forgets the partition's pending refusal, because the replica has entered a new epoch with this sender as primary.
   */
  admit(partition: number): void {
    this.#pendingRejections.delete(partition)
  }

  /** Reports in the next ACK that the replica has left the sender's epoch, so that it counts for no quorum or lease. */
  reportEpochLeft(partition: number, partitionEpoch: number, lastSequence: number): void {
    this.#reject(partition, Rejection.epoch, partitionEpoch, lastSequence)
    this.#acknowledgeSoon()
  }

  /**
   * Reports in the next ACK that this node no longer has a role in the partition. The report has no log position,
   * because a dropped learner may never have had one.
   */
  reportNoRole(partition: number, partitionEpoch: number): void {
    this.#reject(partition, Rejection.noRole, partitionEpoch, 0)
    this.#acknowledgeSoon()
  }

  #acknowledgeSoon(): void {
    if (this.#isAckScheduled || this.#closed) return
    this.#isAckScheduled = true
    const { scheduler } = this.#parts
    if (scheduler.tryAfterRead?.(this.#acknowledge) !== true) scheduler.endOfTurn(this.#acknowledge)
  }

  #applyRecord(
    body: Uint8Array,
    partition: number,
    partitionEpoch: number,
    sequence: number,
    versionEpoch: number,
    start: number,
    end: number,
    senderWallMs: number,
  ): void {
    const replica = this.#parts.replicas.get(partition)
    // The refusal reports sequence 0, because a learner's position belongs to another log until its session begins.
    if (replica === undefined || !takesRecords(replica)) {
      this.#reject(partition, Rejection.noRole, replica?.partitionEpoch ?? 0, 0)
      return
    }
    const isWrongEpochOrSender = replica.partitionEpoch !== partitionEpoch || replica.primary !== this.node
    if (isWrongEpochOrSender && !this.#takesAnyEpoch) {
      this.#reject(partition, Rejection.epoch, replica.partitionEpoch, replica.lastSequence)
      return
    }
    const { completeValue, isRefused } = this.#incomingValue
    const { follower } = this.#parts
    switch (
      follower.apply(
        replica,
        this.node,
        body,
        start,
        end,
        versionEpoch,
        sequence,
        senderWallMs,
        completeValue,
      )
    ) {
      case 'applied':
        this.#reportIfCaughtUp(replica)
        return
      case 'repeated':
        return
      case 'gap':
        this.#reject(partition, Rejection.gap, partitionEpoch, replica.lastSequence)
        return
      case 'notStaged':
        // If there was no memory for the value, `later` makes the sender wait. An immediate retry would fail again.
        this.#reject(
          partition,
          isRefused ? Rejection.later : Rejection.notStaged,
          partitionEpoch,
          replica.lastSequence,
        )
        return
      case 'full':
        this.#reject(partition, Rejection.full, partitionEpoch, replica.lastSequence)
        return
      case 'later':
        this.#reject(partition, Rejection.later, partitionEpoch, replica.lastSequence)
        return
    }
  }

  #reportIfCaughtUp(replica: Replica): void {
    const report = concludeCopy(replica, this.#parts)
    if (report !== undefined) this.send(report)
  }

  #reject(partition: number, reason: number, partitionEpoch: number, lastSequence: number): void {
    this.#pendingRejections.set(partition, { partition, reason, partitionEpoch, lastSequence })
  }

  readonly #acknowledge = (): void => {
    this.#isAckScheduled = false
    if (this.#closed) return
    const rejected = this.#pendingRejections.size === 0 ? [] : [...this.#pendingRejections.values()]
    if (this.#pendingRejections.size > 0) this.#pendingRejections = new Map()
    if (this.#hasUnackedFrame) {
      this.#hasUnackedFrame = false
      const { grants, peerActivity, clock } = this.#parts
      const nowMs = clock.monotonicMs()
      peerActivity.recordLogFrame(this.node, nowMs)
      // Only the ACK of a new frame extends the lease. An ACK that just reports refusals does not.
      grants.recordGrant(this.node, nowMs)
    }
    this.#stream.send(encodeAck(this.#lastFrameNumber, rejected, this.#ackWriter))
  }
}

function takesRecords({ state }: Replica): boolean {
  return state.kind === 'backup' || (state.kind === 'learner' && state.learner.phase.kind !== 'waiting')
}
