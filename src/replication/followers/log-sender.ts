/**
 * Sends the log to one peer and counts its acknowledgements.
 *
 * Under each epoch the peer is first asked for its position, by which it adopts the epoch. Then a cursor runs over the
 * backlog (the buffer of recent records), and each record of a partition that the peer follows is sent once, in order.
 * After a reconnect, a refusal or a late large value, the peer may lack records that the cursor has passed. A catch-up
 * sends those from the backlog, partition by partition.
 *
 * Invariants:
 * - A follower is sent its records in sequence order without a gap, or it is not `replicating`.
 * - A medium value (a large value that still travels on the log's stream) is sent just before the frame that ends with
 *   its record, and counts as part of that frame.
 * - After a refusal the peer is offered only a few records per heartbeat, until it takes one (refusals.ts).
 * - At most `windowBytes` plus one frame are unacknowledged.
 * - Only an ACK or an answer raises `acked`, and never above what the peer applied under the present epoch (R18).
 * - Each frame is preceded by all invalidation stamps of tags that the peer lacks, so that no record overtakes an
 *   invalidation (R125).
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { unboxed } from '../../kernel/small-integer.ts'
import { RoundTrips } from '../../kernel/timing/round-trips.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { beginFrame, FrameType, REQUEST_FRAME_BYTES_TARGET, sendFrame } from '../../wire/frames.ts'
import {
  type Ack,
  type RejectedPartition,
  Rejection,
  type ReplicaPosition,
} from '../../wire/peers/peer-frames.ts'
import {
  ASKS_PER_FRAME,
  type Ask,
  encodeAsk,
  type Position,
  PositionStatus,
} from '../../wire/peers/replica-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import { brokenInvariant } from '../state/invariant.ts'
import type { NodeState } from '../state/node-state.ts'
import { NO_RECORD } from '../state/replicas/backlog.ts'
import type { LogEnd } from '../state/replicas/log-end.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import { maySkipHeartbeat } from './alternating-heartbeats.ts'
import { invalidationStampFrames } from './invalidation-stamp-frames.ts'
import { Refusals } from './refusals.ts'
import { isLaterFrame, SentFrame, sendValue } from './sent-frame.ts'
import { writeWatermark } from './session-watermarks.ts'

export interface LogSenderParts extends NodeState {
  readonly log: ReplicationLog
  readonly stamps: FrameStamps
}

/** Numbers the frames to all followers, to tell which were sent after a given moment. */
export class FrameStamps {
  #lastStamp = 0

  next(): number {
    return ++this.#lastStamp
  }
}

/** The log position that a follower reported when it adopted the primary's epoch. */
export interface AdoptedPosition {
  readonly replica: Replica
  readonly follower: FollowerProgress
  readonly position: Position
}

interface CatchUp {
  readonly replica: Replica
  member: FollowerProgress
  record: number
  /** Whether only this record is sent, to test if the peer accepts it after refusing it before. */
  isOffer: boolean
}

const POOLED_FRAMES_MAX = 64
/** A follower applies a frame in one step, and the records of removals are so small that thousands would fit. */
const RECORDS_PER_FRAME = 256
const SESSIONS_PER_FRAME = 2000

export class LogSender {
  readonly node: NodeIndex
  readonly #parts: LogSenderParts
  readonly #windowBytes: number
  /** True only in tests that break R18: acknowledgements of an older epoch then count. */
  readonly #countsOldEpochAcks: boolean
  /** False only in tests that break a safety rule: a member that refuses the epoch then still grants leases. */
  readonly #refusalEndsLease: boolean
  /** False only in tests that break R181. */
  readonly #brokenStreamEndsLease: boolean
  #stream: FrameStream | undefined
  /** Set once the peer has reported its positions. Records are sent only then. */
  #isLinked = false
  /** Set while records that a write waits for are held back until the next acknowledgement. */
  #flushesAfterAck = false
  /** The last flush stopped at the limit of unacknowledged bytes, so the next acknowledgement must continue it. */
  #wasWindowFull = false
  #available = false
  #backlogCursor = 0
  #frameNumber = 0
  #inFlightBytes = 0
  #inFlightRecords = 0
  #roundTrips = new RoundTrips()
  readonly #unackedFrames: SentFrame[] = []
  readonly #framePool: SentFrame[] = []
  readonly #catchUps: CatchUp[] = []
  readonly #refusals: Refusals
  #w: ByteWriter = new ByteWriter(16 * 1024)
  #ackMs = 0
  /** Set if this node skipped its heartbeat because the peer sent one, and has sent no frame since. */
  #hasSkippedHeartbeat = false
  lastSentMs = 0
  /** When the first record since the last `flush` was logged, or Infinity if there is none. */
  unflushedSinceMs: number = Number.POSITIVE_INFINITY
  /**
   * When the newest acknowledged frame of the present stream was sent. The lease that the peer's ACK grants runs from
   * that time (R20), and ends with the stream (R181).
   */
  grantSentMs: number = Number.NEGATIVE_INFINITY
  /** The number from `FrameStamps` of the newest acknowledged frame. */
  ackedStamp = 0
  /**
   * How many changes of invalidation stamps the peer was sent, and how many it has acknowledged. The peer keeps them
   * across reconnects, so a new stream continues from the acknowledged count.
   */
  #invalidationStampsSent = 0
  invalidationStampsAcked = 0
  /** False only in tests that break R125. */
  readonly #resendsInvalidationStamps: boolean
  /** Partitions for which the peer is to be asked for its position. */
  readonly #replicasToAsk = new Set<Replica>()
  /** Client sessions whose new watermark (lowest unfinished operation) has not been sent to the peer yet. */
  pendingWatermarks: Set<SessionOutcomes> = new Set()
  /** Records sent again after a reconnect or refusal. */
  resentRecords = 0

  constructor(node: NodeIndex, parts: LogSenderParts, windowBytes: number = 4 * 1024 * 1024) {
    this.node = node
    this.#parts = parts
    this.#refusals = new Refusals(node)
    this.#countsOldEpochAcks = !isRuleEnabled(parts.brokenRules, 'acks-per-epoch')
    this.#refusalEndsLease = isRuleEnabled(parts.brokenRules, 'refusal-ends-lease')
    this.#brokenStreamEndsLease = isRuleEnabled(parts.brokenRules, 'broken-stream-ends-lease')
    this.#resendsInvalidationStamps = isRuleEnabled(parts.brokenRules, 'marks-resent')
    this.#windowBytes = windowBytes
  }

  /** Whether the peer can be expected to acknowledge: it was linked and not silent at the last check. */
  get available(): boolean {
    return this.#available
  }

  /** Checks again whether the peer is available: linked, and not silent for more than `silentMs`. */
  checkSilence(silentMs: number): boolean {
    this.#available = this.#isLinked && this.#parts.clock.monotonicMs() - this.lastAckMs <= silentMs
    return this.#available
  }

  /** When the peer last answered. While this node skips a heartbeat, the peer's heartbeat counts as an answer. */
  get lastAckMs(): number {
    return this.#hasSkippedHeartbeat
      ? Math.max(this.#ackMs, this.#parts.peerActivity.lastLogFrameMs(this.node))
      : this.#ackMs
  }

  /** When the oldest unacknowledged frame was sent, or Infinity if there is none. */
  get unansweredSinceMs(): number {
    return this.#unackedFrames[0]?.sentMs ?? Number.POSITIVE_INFINITY
  }

  get linked(): boolean {
    return this.#isLinked
  }

  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /**
   * Starts sending on a new stream, from the positions that the peer reported.
   * @returns the replicas in which the peer's acknowledged sequence has advanced
   */
  start(stream: FrameStream, positions: readonly ReplicaPosition[]): ReadonlySet<Replica> {
    const advancedReplicas = new Set<Replica>()
    this.#stream = stream
    if (this.#resendsInvalidationStamps) this.#invalidationStampsSent = this.invalidationStampsAcked
    this.#isLinked = true
    this.#available = true
    this.#ackMs = this.#parts.clock.monotonicMs()
    this.#backlogCursor = this.#parts.log.backlog.end
    const peerPositions = new Map<number, ReplicaPosition>()
    for (const position of positions) peerPositions.set(position.partition, position)
    for (const replica of this.#parts.replicas.led) {
      const member = replica.follower(this.node)
      if (member === undefined || member.state === 'needs-sync') continue
      const position = peerPositions.get(replica.partition)
      const isSameEpoch = position !== undefined && position.partitionEpoch === replica.partitionEpoch
      // A peer that has not answered under this epoch may hold another log, which the sequence alone does not show.
      if (isSameEpoch && replica.role === 'primary' && member.session === 0 && member.state !== 'probing') {
        const { acked } = member
        this.#resume(replica, member, position.lastSequence)
        if (member.acked > acked) advancedReplicas.add(replica)
      } else {
        // The peer may have left the epoch while it was disconnected, so it is asked again.
        this.#withdrawAnswer(replica)
        this.ask(replica)
      }
    }
    // Watermarks may have advanced while the peer was disconnected. The peer needs them to free stored write results.
    for (const session of this.#parts.operations.all()) this.pendingWatermarks.add(session)
    this.flush()
    while (this.pendingWatermarks.size > 0) this.heartbeat()
    return advancedReplicas
  }

  stop(): void {
    this.#endSkippedHeartbeat()
    if (this.#brokenStreamEndsLease) this.grantSentMs = Number.NEGATIVE_INFINITY
    this.#stream = undefined
    this.#isLinked = false
    this.#available = false
    this.#inFlightBytes = 0
    this.#inFlightRecords = 0
    this.#roundTrips = new RoundTrips()
    this.#unackedFrames.length = 0
    this.#catchUps.length = 0
    this.#refusals.takeAll()
    this.#replicasToAsk.clear()
    this.#flushesAfterAck = false
    this.#wasWindowFull = false
    this.pendingWatermarks.clear()
  }

  /** Asks the peer, with the next flush, to adopt the replica's epoch and report its position. */
  ask(replica: Replica): void {
    const member = replica.follower(this.node)
    if (member === undefined) return
    member.state = 'probing'
    if (this.#isLinked) this.#replicasToAsk.add(replica)
  }

  /** Asks again for positions that were not reported. */
  askAgain(): void {
    if (!this.#isLinked) return
    for (const replica of this.#parts.replicas.led) {
      if (replica.follower(this.node)?.state === 'probing') this.#replicasToAsk.add(replica)
    }
  }

  /** Processes the positions that the peer reported. @returns the awaited positions that confirm the current epoch */
  onPositions(positions: readonly Position[]): AdoptedPosition[] {
    const adopted: AdoptedPosition[] = []
    for (const position of positions) {
      const replica = this.#parts.replicas.get(position.partition)
      const member = replica?.follower(this.node)
      if (replica === undefined || member === undefined) continue
      this.#onEpochReported(replica, member, position.heldEpoch)
      if (member.state !== 'probing') continue
      if (position.partitionEpoch !== replica.partitionEpoch || position.status !== PositionStatus.adopted)
        continue
      // The peer has left this epoch since: its acknowledgements no longer grant a lease for the partition (R20).
      if (member.highestReportedEpoch > position.partitionEpoch) continue
      adopted.push({ replica, follower: member, position })
    }
    return adopted
  }

  /**
   * Sends a member the records after the end of its log, if its log is a prefix of this node's. Otherwise it must be
   * copied again. That can happen to a member that left the in-sync set and returned with records that nobody else has.
   */
  resumeIfPrefix(replica: Replica, member: FollowerProgress, end: LogEnd): void {
    if (member.hasPrefixLog || this.#parts.log.hasPrefix(replica, end))
      this.#resume(replica, member, end.sequence)
    else this.#exclude(replica, member, 'its log has diverged, or its position is unknown here')
  }

  /** The follower holds everything up to `lastSequence` under this epoch: sends it the records after that. */
  follow(replica: Replica, follower: FollowerProgress, lastSequence: number): void {
    this.#resume(replica, follower, lastSequence)
  }

  /** Sends a frame in order with the log. @returns whether there is a stream */
  send(message: Uint8Array): boolean {
    if (!this.#isLinked || this.#stream === undefined) return false
    this.#sendInvalidationStamps(this.#stream)
    this.#stream.send(message)
    return true
  }

  /** Sends the frame in the writer in order with the log. Unlike `send`, it needs no separate buffer for the frame. */
  sendWritten(w: ByteWriter): void {
    if (!this.#isLinked || this.#stream === undefined) return
    this.#sendInvalidationStamps(this.#stream)
    sendFrame(this.#stream, w)
  }

  /**
   * Sends the records at once, because a write waits for them. But if the peer is busy and has a short round trip, or
   * its answer is overdue, they wait for the next acknowledgement and share a frame (kernel/timing/round-trips.ts).
   */
  flushUnlessBusy(): void {
    if (this.#replicasToAsk.size === 0 && this.#isWorthWaiting()) this.#flushesAfterAck = true
    else this.flush()
  }

  /** Sends a frame, with the pending records if there are any. */
  probe(): void {
    const before = this.#frameNumber
    this.flush()
    if (this.#frameNumber === before) this.heartbeat()
  }

  #isWorthWaiting(): boolean {
    const oldest = this.#unackedFrames[0]
    if (oldest === undefined) return false
    if (this.#roundTrips.isBusy(this.#inFlightRecords)) return true
    return this.#roundTrips.isOverdue(this.#parts.clock.monotonicMs() - Math.max(oldest.sentMs, this.#ackMs))
  }

  /** Sends pending records and watermarks, as far as the limit of unacknowledged bytes allows. */
  flush(): void {
    this.unflushedSinceMs = Number.POSITIVE_INFINITY
    this.#flushesAfterAck = false
    this.#wasWindowFull = false
    if (this.#replicasToAsk.size > 0) this.#sendAsks()
    while (this.#isLinked && this.#inFlightBytes < this.#windowBytes) {
      // A follower refuses a record that is far ahead of the watermark it knows, so no record may overtake a watermark.
      if (this.pendingWatermarks.size > SESSIONS_PER_FRAME) {
        this.heartbeat()
        continue
      }
      const frame = this.#framePool.pop() ?? new SentFrame()
      frame.recordCount = 0
      const watermarkCount = this.#beginFrame()
      this.#fillFromCatchUps(frame)
      this.#fillFromCursor(frame)
      // Watermarks are not urgent: they are sent with records and with the heartbeat.
      if (frame.recordCount === 0) {
        this.#frameNumber = (this.#frameNumber - 1) >>> 0
        this.#framePool.push(frame)
        return
      }
      this.#send(frame, watermarkCount)
    }
    this.#wasWindowFull = this.#isLinked
  }

  /** Sends a frame without records, so that an idle peer acknowledges and receives the watermarks. */
  heartbeat(): void {
    if (!this.#isLinked) return
    const frame = this.#framePool.pop() ?? new SentFrame()
    frame.recordCount = 0
    this.#send(frame, this.#beginFrame())
  }

  /** Sends a heartbeat, unless the peer is up to date and is due to send one itself (alternating-heartbeats.ts). */
  alternateHeartbeat(): void {
    const { clock, engine, peerActivity, topology } = this.#parts
    const nowMs = clock.monotonicMs()
    const isUpToDate =
      this.#unackedFrames.length === 0 &&
      this.pendingWatermarks.size === 0 &&
      this.#invalidationStampsSent === engine.invalidationStamps.changes
    const receivedAgoMs = nowMs - peerActivity.lastLogFrameMs(this.node)
    if (
      this.#isLinked &&
      isUpToDate &&
      maySkipHeartbeat(nowMs - this.lastSentMs, receivedAgoMs, topology.self > this.node)
    )
      this.#hasSkippedHeartbeat = true
    else this.heartbeat()
  }

  /** Processes an ACK. @returns the replicas in which the peer's acknowledged sequence has advanced */
  acked(ack: Ack): ReadonlySet<Replica> {
    this.#available = this.#isLinked
    this.#ackMs = this.#parts.clock.monotonicMs()
    this.#parts.peerActivity.recordActivity(this.node, this.#ackMs)
    const { rejected } = ack
    const advancedReplicas = new Set<Replica>()
    let ackedFrameCount = 0
    for (const frame of this.#unackedFrames) {
      if (isLaterFrame(frame.frameNumber, ack.frameNumber)) break
      ackedFrameCount++
      this.grantSentMs = frame.sentMs
      this.ackedStamp = frame.stamp
      this.invalidationStampsAcked = frame.invalidationStampsSent
      this.#inFlightBytes -= frame.bytes
      this.#inFlightRecords -= frame.recordCount
      this.#roundTrips.measured(this.#ackMs - frame.sentMs)
      for (let i = 0; i < frame.recordCount; i++) {
        const partition = frame.partitions[i] as number
        if (rejected.length > 0 && rejected.some((rejection) => rejection.partition === partition)) continue
        const replica = this.#parts.replicas.get(partition)
        const member = replica?.follower(this.node)
        if (replica === undefined || member === undefined) continue
        // Acknowledgements under an older epoch do not count (R18).
        if (!this.#countsEpoch(frame.epochs[i] as number, replica)) continue
        const sequence = unboxed(frame.sequences[i] as number)
        if (sequence > member.acked) {
          member.acked = sequence
          advancedReplicas.add(replica)
        }
      }
    }
    for (const frame of this.#unackedFrames.splice(0, ackedFrameCount))
      if (this.#framePool.length < POOLED_FRAMES_MAX) this.#framePool.push(frame)
    const hasRoomAgain = this.#refusals.includesAny(advancedReplicas)
    if (hasRoomAgain)
      for (const { replica, member } of this.#refusals.takeAll()) this.#catchUp(replica, member)
    for (const rejection of rejected) this.#onRejection(rejection, advancedReplicas)
    for (const replica of advancedReplicas) replica.advance()
    return advancedReplicas
  }

  /** To be called after `acked`: sends what waited for the acknowledgement. */
  flushWaiting(): void {
    if (
      this.#flushesAfterAck ||
      this.#wasWindowFull ||
      this.#catchUps.length > 0 ||
      this.#replicasToAsk.size > 0
    )
      this.flush()
  }

  /**
   * Resumes the partitions that wait for a large value, after the peer has received one. If it refused a value instead,
   * only the partitions that wait for that value count as refused, since other values may still arrive.
   */
  onValueStaged(refusedStageId?: number): void {
    for (const replica of this.#parts.replicas.led) {
      const member = replica.follower(this.node)
      if (member?.state !== 'awaiting') continue
      if (refusedStageId === undefined) this.#catchUp(replica, member)
      else if (this.#parts.log.stageOf(this.#firstUnsent(replica, member)) === refusedStageId)
        this.#refusals.add(replica, member)
    }
    this.flush()
  }

  /** Resends a few refused records, since the peer may have room by now. Call it with each heartbeat. */
  offerAgain(): void {
    this.#refusals.offerRoundRobin(({ replica, member }) => this.#catchUp(replica, member, true))
    this.onValueStaged()
  }

  #onEpochReported(replica: Replica, member: FollowerProgress, partitionEpoch: number): void {
    member.highestReportedEpoch = Math.max(member.highestReportedEpoch, partitionEpoch)
    if (partitionEpoch > replica.partitionEpoch) this.#withdrawAnswer(replica)
  }

  /**
   * Removes the peer's answer from a running takeover, because the peer may have left the epoch. Otherwise the new
   * primary would wrongly count its ACKs as grants of a lease (R66).
   */
  #withdrawAnswer({ state }: Replica): void {
    if (state.kind === 'taking-over') state.takeover.answers.delete(this.node)
  }

  #onRejection(rejection: RejectedPartition, advancedReplicas: Set<Replica>): void {
    const replica = this.#parts.replicas.get(rejection.partition)
    const member = replica?.follower(this.node)
    if (replica === undefined || member === undefined) return
    if (rejection.reason === Rejection.epoch) this.#onEpochReported(replica, member, rejection.partitionEpoch)
    if (member.state === 'needs-sync' || member.state === 'probing') return
    const sameEpoch = rejection.partitionEpoch === replica.partitionEpoch
    if (
      sameEpoch &&
      rejection.lastSequence > member.acked &&
      rejection.lastSequence <= replica.lastSequence
    ) {
      member.acked = rejection.lastSequence
      advancedReplicas.add(replica)
    }
    switch (rejection.reason) {
      case Rejection.gap:
        // After a refusal, the records that were already in flight cause a gap. That must not trigger a resend.
        if (member.state === 'refused') member.sent = rejection.lastSequence
        else this.#resume(replica, member, rejection.lastSequence)
        return
      case Rejection.notStaged:
        member.sent = rejection.lastSequence
        this.#resume(replica, member, rejection.lastSequence)
        return
      case Rejection.full:
        member.sent = rejection.lastSequence
        this.#refusals.add(replica, member)
        this.#parts.faults.reportFullMemory(replica, member)
        return
      case Rejection.later:
        member.sent = rejection.lastSequence
        this.#refusals.add(replica, member)
        return
      case Rejection.epoch:
        // If the epochs are equal, the peer has only refused late records of an older epoch, so sending can resume.
        if (sameEpoch) this.#resume(replica, member, rejection.lastSequence)
        else if (rejection.partitionEpoch < replica.partitionEpoch) this.ask(replica)
        else if (this.#refusalEndsLease) member.state = 'probing'
        return
      default:
        this.ask(replica)
    }
  }

  /** Continues sending after `lastSequence`, up to which the member holds the log. */
  #resume(replica: Replica, member: FollowerProgress, lastSequence: number): void {
    if (lastSequence > replica.lastSequence) {
      this.#parts.faults.reportContradiction(
        replica,
        `a backup holds ${lastSequence} operations of ${replica.lastSequence}`,
      )
      this.#exclude(replica, member, 'it holds more than its primary')
      return
    }
    member.sent = lastSequence
    if (lastSequence > member.acked) {
      member.acked = lastSequence
      replica.advance()
    }
    this.#catchUp(replica, member)
  }

  /** Queues the records that the member lacks. @returns the bytes of the first of them, including its value */
  #catchUp(replica: Replica, member: FollowerProgress, isOffer = false): number {
    if (member.sent === replica.lastSequence) {
      member.state = 'replicating'
      return 0
    }
    const { backlog } = this.#parts.log
    const record = this.#firstUnsent(replica, member)
    if (record === NO_RECORD || backlog.sequence(record) !== member.sent + 1) {
      this.#exclude(replica, member, 'the records that it lacks have left the backlog')
      return 0
    }
    member.state = 'catching-up'
    const queuedCatchUp = this.#catchUps.find((catchUp) => catchUp.replica === replica)
    if (queuedCatchUp === undefined) this.#catchUps.push({ replica, member, record, isOffer })
    else Object.assign(queuedCatchUp, { member, record, isOffer })
    return backlog.effectBytes(record) + (backlog.pinned(record)?.byteLength ?? 0)
  }

  #firstUnsent(replica: Replica, member: FollowerProgress): number {
    const { backlog } = this.#parts.log
    let record = replica.firstRecord < backlog.first ? NO_RECORD : replica.firstRecord
    while (record !== NO_RECORD && backlog.sequence(record) <= member.sent) record = backlog.next(record)
    return record
  }

  #exclude(replica: Replica, member: FollowerProgress, why: string): void {
    if (member.state === 'needs-sync') return
    member.state = 'needs-sync'
    this.#parts.faults.reportLag(replica, member, why)
  }

  #fillFromCatchUps(frame: SentFrame): void {
    const { backlog } = this.#parts.log
    for (
      let catchUp = this.#catchUps[0];
      catchUp !== undefined && this.#hasRoom(frame);
      catchUp = this.#catchUps[0]
    ) {
      const { member, replica } = catchUp
      let finished = member.state !== 'catching-up'
      while (!finished && this.#hasRoom(frame)) {
        const { record } = catchUp
        if (record < backlog.first) {
          this.#exclude(replica, member, 'the records that it lacks have left the backlog')
          finished = true
        } else if (this.#awaitsValue(record, frame)) {
          member.state = 'awaiting'
          finished = true
        } else {
          this.#write(replica, member, record, frame)
          this.resentRecords++
          const next = backlog.next(record)
          finished = next === NO_RECORD || catchUp.isOffer
          if (catchUp.isOffer) this.#refusals.add(replica, member)
          else if (finished) member.state = 'replicating'
          catchUp.record = next
        }
      }
      if (finished) this.#catchUps.shift()
    }
  }

  #fillFromCursor(frame: SentFrame): void {
    const { backlog } = this.#parts.log
    if (this.#backlogCursor < backlog.first) this.#backlogCursor = backlog.first
    while (this.#backlogCursor < backlog.end && this.#hasRoom(frame)) {
      const record = this.#backlogCursor++
      const replica = this.#parts.replicas.getIfLed(backlog.partition(record))
      const member = replica?.follower(this.node)
      if (replica === undefined || member === undefined || member.state !== 'replicating') continue
      // Older records belong to a log that this replica has abandoned.
      if (backlog.sequence(record) <= member.sent || record < replica.firstRecord) continue
      if (this.#awaitsValue(record, frame)) {
        member.state = 'awaiting'
        continue
      }
      this.#write(replica, member, record, frame)
    }
  }

  #hasRoom(frame: SentFrame): boolean {
    return (
      this.#w.length < REQUEST_FRAME_BYTES_TARGET &&
      frame.recordCount < RECORDS_PER_FRAME &&
      frame.mediumValue === undefined
    )
  }

  /** Whether the record has to wait until the peer holds its value. Otherwise a medium value is added to the frame. */
  #awaitsValue(record: number, frame: SentFrame): boolean {
    const { log } = this.#parts
    frame.mediumValue = log.valueToAttach(this.node, record)
    return frame.mediumValue === undefined && log.sendValueIfMissing(this.node, record)
  }

  #write(replica: Replica, member: FollowerProgress, record: number, frame: SentFrame): void {
    const { backlog } = this.#parts.log
    const w = this.#w
    const sequence = backlog.sequence(record)
    if (sequence > replica.lastSequence)
      throw brokenInvariant(`record ${sequence} of ${replica.lastSequence} was to be sent`, replica.partition)
    w.varint(replica.partition)
    w.varint(replica.partitionEpoch)
    w.uint48(sequence)
    w.varint(backlog.epoch(record))
    w.varint(backlog.effectBytes(record))
    backlog.copyEffect(record, w)
    member.sent = sequence
    frame.add(replica.partition, replica.partitionEpoch, sequence)
  }

  /** Writes the head of a frame. @returns how many pending watermarks it contains */
  #beginFrame(): number {
    const w = this.#w
    beginFrame(w, FrameType.replicate)
    this.#frameNumber = (this.#frameNumber + 1) >>> 0
    w.uint32(this.#frameNumber)
    w.float64(this.#parts.replicas.time.nowMs())
    const count = Math.min(this.pendingWatermarks.size, SESSIONS_PER_FRAME)
    w.varint(count)
    let left = count
    for (const session of this.pendingWatermarks) {
      if (left-- === 0) break
      writeWatermark(this.#parts, w, session)
    }
    return count
  }

  #endSkippedHeartbeat(): void {
    this.#ackMs = this.lastAckMs
    this.#hasSkippedHeartbeat = false
  }

  #send(frame: SentFrame, watermarkCount: number): void {
    if (watermarkCount > 0)
      this.pendingWatermarks = new Set(
        watermarkCount < this.pendingWatermarks.size
          ? [...this.pendingWatermarks].slice(watermarkCount)
          : undefined,
      )
    if (this.#hasSkippedHeartbeat) this.#endSkippedHeartbeat()
    frame.frameNumber = this.#frameNumber
    frame.stamp = this.#parts.stamps.next()
    const { mediumValue } = frame
    frame.mediumValue = undefined
    frame.bytes = this.#w.length + (mediumValue?.value.totalBytes ?? 0)
    this.#inFlightBytes += frame.bytes
    this.#inFlightRecords += frame.recordCount
    this.#unackedFrames.push(frame)
    this.lastSentMs = this.#parts.clock.monotonicMs()
    frame.sentMs = this.lastSentMs
    if (this.#stream === undefined) return
    this.#sendInvalidationStamps(this.#stream)
    frame.invalidationStampsSent = this.#invalidationStampsSent
    if (mediumValue !== undefined) sendValue(this.#stream, mediumValue)
    sendFrame(this.#stream, this.#w)
  }

  #sendInvalidationStamps(stream: FrameStream): void {
    const { changes } = this.#parts.engine.invalidationStamps
    if (this.#invalidationStampsSent === changes) return
    // Another frame follows at once, so the transport may combine them in one write.
    stream.join?.()
    for (const frame of invalidationStampFrames(
      this.#parts,
      FrameType.invalidationStamps,
      this.#invalidationStampsSent,
    ))
      stream.send(frame)
    this.#invalidationStampsSent = changes
  }

  #countsEpoch(partitionEpoch: number, replica: Replica): boolean {
    return partitionEpoch === replica.partitionEpoch || this.#countsOldEpochAcks
  }

  #sendAsks(): void {
    const asks: Ask[] = []
    for (const replica of this.#replicasToAsk) {
      const member = replica.follower(this.node)
      if (member?.state !== 'probing') continue
      const { partition, partitionEpoch } = replica
      asks.push({ partition, partitionEpoch, session: member.session })
    }
    this.#replicasToAsk.clear()
    for (let at = 0; at < asks.length; at += ASKS_PER_FRAME)
      this.send(encodeAsk(asks.slice(at, at + ASKS_PER_FRAME)))
  }
}
