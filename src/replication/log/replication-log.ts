/**
 * The log of this node's replicas: the records that it appends as primary and applies as follower. Each record holds an
 * effect, the result of a write. The newest records stay in a buffer, the backlog, from which other replicas catch up.
 * A large value is held outside its record as a stage, to which the record refers by an id.
 *
 * Invariant: the backlog holds the newest records of a replica's log, without a gap. While a primary has no followers
 * and no client or other site reads its log, it keeps no records. Its backlog starts again with the next record kept.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { SleepingTimer } from '../../kernel/scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { MEDIUM_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import type { LargeValueSender, StagedValue } from '../large-values/large-value-sender.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import { brokenInvariant } from '../state/invariant.ts'
import type { NodeState } from '../state/node-state.ts'
import { Backlog, NO_RECORD, type PinnedValue } from '../state/replicas/backlog.ts'
import type { LogEnd } from '../state/replicas/log-end.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import type { Applier } from './applier.ts'
import { BacklogLending } from './backlog-lending.ts'
import { EffectKind } from './effects.ts'

export interface ReplicationLogParts extends NodeState {
  readonly applier: Applier
  readonly largeValues: LargeValueSender
  readonly backlogBytes: number
  readonly clearedPerTurn: number | undefined
  readonly mediumBytesMax: number | undefined
  /** The timer that expires, evicts and compacts entries. Every change wakes it. */
  readonly maintenance: SleepingTimer | undefined
}

/** How long a primary without followers still keeps records after a client read its log or its last follower left. */
const RETENTION_MS = 60_000

const CLEARED_PER_TURN = 8192
const CLEARED_PER_MS = 4096
/** The most unfinished clears in one partition. The limit is low because each read has to check all of them. */
export const CLEARS_MAX = 64

/** The `number` of an effect whose operation has no numeric result. */
export const NO_NUMBER: number = Number.NaN

export class ReplicationLog {
  /** The shared buffer for the next effect. Callers clear it, write the effect and then call `append`. */
  readonly effect: ByteWriter = new ByteWriter(4096)
  readonly backlog: Backlog
  readonly lending: BacklogLending
  /** The most entries that clears may visit in one turn of the event loop. */
  readonly #clearedPerTurnMax: number
  #clearedInTurn = 0
  readonly #parts: ReplicationLogParts
  /** Maps each backlog record that has a large value to the stage id of that value. */
  readonly #stageIdByRecord = new Map<number, number>()

  constructor(parts: ReplicationLogParts) {
    this.#parts = parts
    this.#clearedPerTurnMax = parts.clearedPerTurn ?? CLEARED_PER_TURN
    this.backlog = new Backlog(
      parts.backlogBytes,
      (record) => this.#onRecordDropped(record),
      (delta) => {
        // The record is applied already, so the backlog cannot refuse it.
        parts.memory.add('backlog', delta)
        if (delta > 0) parts.engine.log.reclaim()
      },
      undefined,
      parts.memory.allocator,
    )
    this.lending = new BacklogLending(parts, this.backlog)
  }

  /** Time of the replica's partition for its next effect, in whole milliseconds. */
  timeMs(replica: Pick<Replica, 'clock'>): number {
    return Math.floor(replica.clock.nowMs(this.#parts.clock.monotonicMs()))
  }

  /**
   * Chooses the effect kind for a clear. The clear removes its entries at once if that fits the work limit of this
   * event-loop turn. Otherwise it hides them, and later steps remove them.
   */
  clearKind(partition: number, regionId: number): number {
    const { engine, scheduler } = this.#parts
    const pendingClears = engine.clears.pending(partition).length
    const entriesToVisit = engine.regionEntries(partition, regionId) === 0 ? 0 : engine.entries(partition)
    if (entriesToVisit === 0 || pendingClears >= CLEARS_MAX) return EffectKind.clear
    // While an earlier clear is pending, an immediate clear would wrongly count the entries that are already hidden.
    if (pendingClears > 0 || this.#clearedInTurn + entriesToVisit > this.clearedPerTurn)
      return EffectKind.clearBegun
    if (this.#clearedInTurn === 0) scheduler.endOfTurn(() => (this.#clearedInTurn = 0))
    this.#clearedInTurn += entriesToVisit
    return EffectKind.clear
  }

  /** How many entries the clears of one event-loop turn may visit now. */
  get clearedPerTurn(): number {
    const { work, clock } = this.#parts
    return Math.min(this.#clearedPerTurnMax, CLEARED_PER_MS * work.sliceMs(clock.monotonicMs()))
  }

  /**
   * Applies `effect` as the partition's next operation and keeps it for the followers.
   * @param nowMs the partition time, as returned by `timeMs`
   * @returns whether there are followers that need the record
   */
  append(
    replica: Replica,
    outcome: Outcome | undefined,
    nowMs: number,
    staged: StagedValue | undefined,
  ): boolean {
    if (replica.role !== 'primary')
      throw brokenInvariant(`a replica in the role ${replica.role} ordered a record`, replica.partition)
    const w = this.effect
    const sequence = replica.lastSequence + 1
    const monotonicMs = nowMs - replica.clock.offsetMs
    this.#parts.applier.apply(
      replica,
      w.bytes,
      0,
      w.length,
      replica.partitionEpoch,
      sequence,
      monotonicMs,
      staged === undefined ? undefined : () => staged.value,
    )
    replica.recordAppend(replica.partitionEpoch)
    replica.clock.lead(monotonicMs)
    this.#parts.maintenance?.wake()
    if (outcome !== undefined) {
      outcome.sequence = sequence
      outcome.waitSequence = sequence
    }
    return this.#retainIfNeeded(replica, staged)
  }

  /** Adds a record that this node has applied as a follower to the backlog, so that other replicas can fetch it. */
  appendAsFollower(
    replica: Replica,
    bytes: Uint8Array,
    start: number,
    end: number,
    versionEpoch: number,
    largeValue: LargeValue | undefined,
  ): void {
    this.#parts.maintenance?.wake()
    if (largeValue === undefined) {
      this.#appendToBacklog(replica, versionEpoch, bytes, start, end - start, undefined)
      return
    }
    const { largeValues } = this.#parts
    // Stage ids belong to their sender, so the value gets an id of this node, which replaces the id in the record.
    const stageId = largeValues.stageStoredValue(largeValue)
    const record = this.#appendToBacklog(replica, versionEpoch, bytes, start, end - start, {
      byteLength: largeValue.totalBytes,
      release: () => largeValues.end(stageId),
    })
    this.backlog.setStageId(record, stageId)
    this.#stageIdByRecord.set(record, stageId)
  }

  /** Whether the backlog shows that a log which ends at `end` is a prefix of the replica's log. */
  hasPrefix(replica: Replica, end: LogEnd): boolean {
    if (end.sequence === 0) return true
    if (end.sequence === replica.lastSequence) return end.epoch === replica.lastEpoch
    const record = this.recordOf(replica, end.sequence)
    if (record !== NO_RECORD) return this.backlog.epoch(record) === end.epoch
    // The last common record need not be in the backlog, as long as its successor is.
    return this.recordOf(replica, end.sequence + 1) !== NO_RECORD && replica.epochBeforeFirst === end.epoch
  }

  /** Returns the backlog's record with this sequence, or NO_RECORD. */
  recordOf(replica: Replica, sequence: number): number {
    const { backlog } = this
    let record = replica.firstRecord < backlog.first ? NO_RECORD : replica.firstRecord
    while (record !== NO_RECORD && backlog.sequence(record) < sequence) record = backlog.next(record)
    return record !== NO_RECORD && backlog.sequence(record) === sequence ? record : NO_RECORD
  }

  /** The number of stages that records in the backlog refer to. */
  get stageCount(): number {
    return this.#stageIdByRecord.size
  }

  /** Whether a record in the backlog refers to the stage. */
  refersToStage(stageId: number): boolean {
    for (const referencedId of this.#stageIdByRecord.values()) if (referencedId === stageId) return true
    return false
  }

  /** Whether the value is small enough to be sent on the log stream with its record. */
  isMedium({ totalBytes }: LargeValue): boolean {
    const { mediumBytesMax = MEDIUM_VALUE_BYTES_MAX } = this.#parts
    return totalBytes <= mediumBytesMax
  }

  /** Returns the medium value that has to be sent to the node together with the record, if there is one. */
  valueToAttach(node: NodeIndex, record: number): StagedValue | undefined {
    const stageId = this.#stageIdByRecord.size === 0 ? undefined : this.#stageIdByRecord.get(record)
    const staged = stageId === undefined ? undefined : this.#parts.largeValues.unsentValue(node, stageId)
    return staged !== undefined && this.isMedium(staged.value) ? staged : undefined
  }

  /** Whether the node still lacks the record's large value. If so, its transfer is started. */
  sendValueIfMissing(node: NodeIndex, record: number): boolean {
    const stageId = this.#stageIdByRecord.size === 0 ? undefined : this.#stageIdByRecord.get(record)
    return stageId !== undefined && this.#parts.largeValues.sendIfMissing(node, stageId)
  }

  /** The stage of the record's value, if it has one. */
  stageOf(record: number): number | undefined {
    return this.#stageIdByRecord.get(record)
  }

  /** Whether the node had no room for the record's large value. */
  wasRefused(node: NodeIndex, record: number): boolean {
    return this.#parts.largeValues.wasRefused(node, this.#stageIdByRecord.get(record) ?? -1)
  }

  /**
   * Tells nodes to drop large values whose log records they will never get, because they have left the partition or
   * received a full copy of it. Partitions in a failover are skipped, since the new primary may still fetch records.
   */
  recallStages(): void {
    const { largeValues, replicas, topology } = this.#parts
    for (const [record, stageId] of this.#stageIdByRecord) {
      const partition = this.backlog.partition(record)
      const replica = replicas.get(partition)
      const partitionRecord = topology.current?.partitions[partition]
      if (
        partitionRecord?.unsettled.length !== 0 ||
        partitionRecord.partitionEpoch < (replica?.partitionEpoch ?? 0)
      )
        continue
      largeValues.recall(stageId, (node) => {
        const follower = replica?.follower(node)
        return follower !== undefined && follower.acked < this.backlog.sequence(record)
      })
    }
  }

  #retainIfNeeded(replica: Replica, staged: StagedValue | undefined): boolean {
    const { largeValues } = this.#parts
    const hasFollowers = replica.members.length > 0 || replica.learners.length > 0
    if (!hasFollowers && !this.#parts.features.logExport.isActive && !this.#mayBeRead(replica)) {
      replica.firstRecord = NO_RECORD
      replica.lastRecord = NO_RECORD
      if (staged !== undefined) largeValues.end(staged.stageId)
      return false
    }
    const pinned =
      staged === undefined
        ? undefined
        : { byteLength: staged.value.totalBytes, release: (): void => largeValues.end(staged.stageId) }
    const { bytes, length } = this.effect
    const record = this.#appendToBacklog(replica, replica.partitionEpoch, bytes, 0, length, pinned)
    if (staged !== undefined) this.#stageIdByRecord.set(record, staged.stageId)
    return hasFollowers
  }

  /**
   * Whether clients may want the log of a primary without followers: it was recently read, or recently had followers.
   */
  #mayBeRead({ lastWatchedMs, hadCopies, enteredMs }: Replica): boolean {
    const sinceMs = hadCopies ? Math.max(lastWatchedMs, enteredMs) : lastWatchedMs
    // Most logs were never read. The first comparison avoids the cost of reading the clock for them.
    return sinceMs > Number.NEGATIVE_INFINITY && sinceMs + RETENTION_MS > this.#parts.clock.monotonicMs()
  }

  #appendToBacklog(
    replica: Replica,
    versionEpoch: number,
    effect: Uint8Array,
    start: number,
    effectBytes: number,
    pinned: PinnedValue | undefined,
  ): number {
    this.lending.trim()
    const record = this.backlog.append(
      replica.partition,
      versionEpoch,
      replica.lastSequence,
      effect,
      effectBytes,
      replica.lastRecord,
      pinned,
      start,
    )
    replica.addedToBacklog(record, this.backlog.first)
    return record
  }

  /** A record is about to leave the backlog. Followers that lack it can no longer catch up from there. */
  #onRecordDropped(record: number): void {
    const { backlog } = this
    if (this.#stageIdByRecord.size > 0) this.#stageIdByRecord.delete(record)
    const replica = this.#parts.replicas.get(backlog.partition(record))
    // The record may belong to an earlier log of the partition that was abandoned. No follower needs it then.
    if (replica === undefined || replica.firstRecord !== record) return
    const { logExport } = this.#parts.features
    if (logExport.isActive) logExport.onRecordDropped(replica, record)
    replica.firstRecord = backlog.next(record)
    replica.epochBeforeFirst = backlog.epoch(record)
    const sequence = backlog.sequence(record)
    for (const member of replica.members) this.#reportIfLagging(replica, member, sequence)
    for (const learner of replica.learners) this.#reportIfLagging(replica, learner, sequence)
  }

  #reportIfLagging(replica: Replica, follower: FollowerProgress, sequence: number): void {
    if (follower.state === 'needs-sync' || follower.state === 'probing' || follower.acked >= sequence) return
    this.#parts.faults.reportLag(replica, follower, 'the records that it lacks have left the backlog')
  }
}
