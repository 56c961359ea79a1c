/**
 * The sending side of sync sessions. In a session, a primary copies a partition to a learner: a replica that is not in
 * sync yet (docs/internals/replication/learners.md).
 *
 * It decides when each session makes an attempt (sync-attempt.ts), shares time and bandwidth among the attempts, and
 * proposes caught-up learners for promotion to the in-sync set.
 *
 * A copy of a partition that is already fully replicated only moves data. While clients are served, such copies are
 * *throttled*.
 *
 * Limits: `sessionsMax` concurrent attempts; NODE_WINDOW_BYTES per learner; one slice of work per event-loop turn.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Epoch, PartitionEpoch } from '../../kernel/ids.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { CAN_WAIT, type Task, URGENT, type Urgency } from '../../kernel/timing/work-scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { REQUEST_FRAME_BYTES_TARGET } from '../../wire/frames.ts'
import {
  type ListedEntry,
  type Position,
  readListed,
  readSyncName,
  type SyncName,
  type SyncState,
  SyncStatus,
} from '../../wire/peers/replica-frames.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { LargeValueSender } from '../large-values/large-value-sender.ts'
import { type ChangeBatcher, PROPOSE_AGAIN_MS } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import type { AntiEntropy } from './anti-entropy.ts'
import { RangeCutter } from './range-cutter.ts'
import { type StepLimits, SyncAttempt, type SyncAttemptParts } from './sync-attempt.ts'
import { SyncSession } from './sync-session.ts'

export interface SyncSourceParts extends NodeState {
  readonly largeValues: LargeValueSender
  readonly proposals: ChangeBatcher
  /** The most sessions that copy at the same time. */
  readonly sessionsMax: number
  /** Shows whether clients are being served. */
  readonly shipping: LogShipping
  readonly antiEntropy: AntiEntropy
}

/**
 * The limit of range bytes in flight to one node, and separately of large values. More would delay the log on a slow
 * link, and would all be lost with a connection.
 */
const NODE_WINDOW_BYTES = 4 * 1024 * 1024
/**
 * The window for large values grows by this step with each applied range that had large values. It is halved when an
 * attempt fails while it sends them.
 */
const LARGE_WINDOW_STEP = 64 * 1024
/**
 * A primary without followers copies to one learner at a time. If that learner's attempts keep failing, the next
 * learner may begin after this time.
 */
const EXCLUSIVE_COPY_MS = 30_000
/** The limits of throttled copies: the size of a range, and the unacknowledged bytes of all ranges. */
const THROTTLED_RANGE_BYTES = 32 * 1024
const THROTTLED_WINDOW_BYTES = 256 * 1024
/** Throttled copies begin this far apart, because even a small one causes changes of the topology. */
const START_PAUSE_MS = 50
/** A throttled copy gains share with each failed attempt, and is urgent after this many. */
const URGENT_AFTER_FAILURES = 2
/** An attempt that waits this long for its learner is dropped. */
const STUCK_MS = 5000
const RETRY: Backoff = { firstMs: 200, maxMs: 1000 }
/** A node that answered `busy` is asked again after this time. */
const BUSY_RETRY_MS = 40
/**
 * After a failed attempt, the next attempts to that node are delayed so that wasted traffic stays below this rate
 * (R152).
 */
const WASTED_BYTES_PER_MS = 4096
/** The wasted traffic that is assumed when a learner has refused large values. */
const REFUSED_BYTES = 1024 * 1024

export class SyncSource {
  readonly #parts: SyncSourceParts
  readonly #attemptParts: SyncAttemptParts
  /** False only in tests that break a safety rule. */
  readonly #promotesOnlyCaughtUp: boolean
  readonly #sessions = new Map<FollowerProgress, SyncSession>()
  readonly #listedEntry: ListedEntry = { hash: 0, versionEpoch: 0, sequence: 0 }
  /** Nodes that answered `busy` or failed, with the time until which they are not asked again. */
  readonly #busyUntilMs = new Map<NodeIndex, number>()
  /** The limit of large-value bytes in flight to each node. Nodes without an entry have NODE_WINDOW_BYTES. */
  readonly #largeWindows = new Map<NodeIndex, number>()
  readonly #task: Task
  /** When the next throttled copy may begin. */
  #nextStartMs = 0
  #lastAttemptNumber = 0
  #retryTimer: Timer | undefined
  /** The number of sessions that ended with a caught-up learner. */
  completedSessions = 0
  sentBytes = 0

  constructor(parts: SyncSourceParts) {
    this.#parts = parts
    const { engine, work, brokenRules } = parts
    this.#promotesOnlyCaughtUp = isRuleEnabled(brokenRules, 'promote-only-whole')
    this.#attemptParts = {
      ...parts,
      cutter: new RangeCutter(engine, isRuleEnabled(brokenRules, 'listed-by-version')),
      w: new ByteWriter(64 * 1024),
      countSentBytes: (bytes) => {
        this.sentBytes += bytes
      },
      wake: () => this.#wake(),
    }
    this.#task = work.task(
      'copy',
      () => this.#advance(),
      () => this.#urgency(),
    )
  }

  get sessionCount(): number {
    return this.#sessions.size
  }

  /** Handles the log position that a learner reports at first, on each new stream and under each new epoch. */
  onLearnerPosition(replica: Replica, learner: FollowerProgress, position: Position): void {
    if (this.#sessions.get(learner)?.isOver === true) this.#removeEndedSessions()
    const session = this.#sessions.getOrInsertComputed(learner, () => new SyncSession(replica, learner))
    const { phase } = session
    if (phase.kind === 'copying') this.#queue(session, 0)
    // A proposed promotion is valid only in the epoch in which it was made, so it must be proposed again.
    if (phase.kind === 'promoting' && phase.partitionEpoch !== replica.partitionEpoch)
      session.enter({ kind: 'caught-up' })
    // The learner gets the records that it missed even if another attempt follows. That keeps its finished buckets
    // equal to the primary's, so they are not copied again.
    if (session.followsPrimaryLog && position.lastSequence <= replica.lastSequence)
      this.#parts.shipping.peer(learner.node)?.follow(replica, learner, position.lastSequence)
    else this.#retry(session, 'it lost its position in the log')
    this.#wake()
  }

  /**
   * Handles SYNC_HELD, in which the learner lists its entries in the hash buckets that differ.
   * @throws CacheError PROTOCOL_ERROR when it is malformed.
   */
  onEntryList(node: NodeIndex, body: Uint8Array): void {
    const r = new ByteReader(body, 1)
    const attempt = this.#find(node, readSyncName(r))?.attempt
    const entry = this.#listedEntry
    while (r.remaining > 0) {
      readListed(r, entry)
      if (attempt?.phase === 'beginning') attempt.held.add(entry.hash, entry.versionEpoch, entry.sequence)
    }
  }

  /** Handles SYNC_STATE, the learner's answer to a frame of its session. */
  onAnswer(node: NodeIndex, state: SyncState): void {
    const session = this.#find(node, state)
    const attempt = session?.attempt
    if (session === undefined || attempt === undefined) return
    const nowMs = this.#parts.clock.monotonicMs()
    switch (state.status) {
      case SyncStatus.begun:
        if (attempt.phase !== 'beginning') return
        session.followsPrimaryLog = true
        attempt.onLearnerBegun(state.low, state.high)
        if (!this.#promotesOnlyCaughtUp) this.#proposePromotion(session, nowMs)
        break
      case SyncStatus.applied:
        if (attempt.stages.hasStagedValues(state.low))
          this.#largeWindows.set(
            node,
            Math.min(NODE_WINDOW_BYTES, this.#largeWindow(node) + LARGE_WINDOW_STEP),
          )
        attempt.onRangeApplied(state.low)
        break
      case SyncStatus.differs:
        this.#parts.faults.reportDifference(session.replica, [node], 'copy')
        this.#retry(session, 'its copy differs')
        break
      case SyncStatus.caughtUp:
        if (attempt.phase !== 'ending') return
        session.enter({ kind: 'caught-up' })
        session.overwritingSinceMs = undefined
        session.failures = 0
        this.completedSessions++
        this.#proposePromotion(session, nowMs)
        break
      case SyncStatus.busy:
        // The learner receives other partitions, or waits for evictions. This is no failure, so the delay does not grow.
        if (!session.followsPrimaryLog) session.overwritingSinceMs = undefined
        // An attempt that has sent ranges has made progress, so it keeps its turn among the learners (R148).
        else if (attempt.phase !== 'beginning') session.overwritingSinceMs = nowMs
        this.#delayAfterWaste(node, attempt.inFlightBytes)
        this.#queue(session, BUSY_RETRY_MS)
        this.#busyUntilMs.set(node, Math.max(nowMs + BUSY_RETRY_MS, this.#busyUntilMs.get(node) ?? 0))
        break
      default:
        this.#retry(session, 'it could not continue')
    }
    this.#wake()
  }

  /** Restarts the session of a learner that can no longer follow the log. */
  restartSession(learner: FollowerProgress, why: string): void {
    const session = this.#sessions.get(learner)
    learner.state = 'probing'
    if (session !== undefined) this.#retry(session, why)
  }

  /** Repeats promotions and restarts stuck attempts. Call it every quarter of a second. */
  tick(): void {
    this.#removeEndedSessions()
    const nowMs = this.#parts.clock.monotonicMs()
    for (const session of this.#sessions.values()) {
      if (session.phase.kind === 'caught-up' || session.phase.kind === 'promoting')
        this.#proposePromotion(session, nowMs)
      if ((session.attempt?.stuckMs(nowMs, this.#isReachable(session)) ?? 0) > STUCK_MS)
        this.#retry(session, 'it got stuck')
    }
    this.#wake()
  }

  /** Forgets the pace of a process that has left the cluster. */
  forgetPeer(node: NodeIndex): void {
    this.#busyUntilMs.delete(node)
    this.#largeWindows.delete(node)
  }

  close(): void {
    this.#task.cancel()
    this.#retryTimer?.cancel()
  }

  /** Finds the session that a frame belongs to. Undefined if the frame is not from the current attempt. */
  #find(node: NodeIndex, { partition, partitionEpoch, attempt }: SyncName): SyncSession | undefined {
    const replica = this.#parts.replicas.get(partition)
    const learner = replica?.partitionEpoch === partitionEpoch ? replica.follower(node) : undefined
    const session = learner && this.#sessions.get(learner)
    return session?.attempt?.name.attempt === attempt ? session : undefined
  }

  #removeEndedSessions(): void {
    for (const session of this.#sessions.values()) {
      if (!session.isOver) continue
      this.#sessions.delete(session.learner)
      session.attempt?.close()
    }
  }

  /** Schedules another attempt, unless the learner may have been promoted (R44). */
  #retry(session: SyncSession, why: string): void {
    const { kind } = session.phase
    if (kind === 'promoting' && this.#promotesOnlyCaughtUp) return
    if (kind === 'queued') return
    const { node, attempt } = session
    const wastedBytes = (attempt?.inFlightBytes ?? 0) + (attempt?.stages.range?.failed ? REFUSED_BYTES : 0)
    this.#delayAfterWaste(node, wastedBytes)
    this.#queue(session, backoffMs(RETRY, session.failures++))
    this.#parts.logger.info('restarting the catch-up of a learner', {
      partition: session.replica.partition,
      peer: this.#parts.topology.nodeId(session.node),
      why,
    })
  }

  #delayAfterWaste(node: NodeIndex, wastedBytes: number): void {
    const fromMs = Math.max(this.#parts.clock.monotonicMs(), this.#busyUntilMs.get(node) ?? 0)
    this.#busyUntilMs.set(node, fromMs + Math.floor(wastedBytes / WASTED_BYTES_PER_MS))
  }

  #queue(session: SyncSession, delayMs: number): void {
    const { node, attempt } = session
    if (attempt?.stages.range !== undefined)
      this.#largeWindows.set(node, Math.max(LARGE_WINDOW_STEP, this.#largeWindow(node) / 2))
    session.enter({ kind: 'queued', notBeforeMs: this.#parts.clock.monotonicMs() + delayMs })
  }

  #largeWindow(node: NodeIndex): number {
    return this.#largeWindows.get(node) ?? NODE_WINDOW_BYTES
  }

  #proposePromotion(session: SyncSession, nowMs: number): void {
    const { replica, node } = session
    // The topology ignores a promotion while it still lists earlier in-sync sets of the partition.
    if (replica.settleSequence !== Number.POSITIVE_INFINITY) return
    if (this.#parts.antiEntropy.isInDoubt(replica)) return
    if (session.phase.kind === 'promoting' && nowMs - session.phase.sinceMs < PROPOSE_AGAIN_MS) return
    session.enter({ kind: 'promoting', sinceMs: nowMs, partitionEpoch: replica.partitionEpoch })
    this.#parts.proposals.promote({
      partition: replica.partition,
      partitionEpoch: replica.partitionEpoch as PartitionEpoch,
      node,
      session: session.learner.session as Epoch,
    })
  }

  #wake(): void {
    if (this.#sessions.size > 0) this.#task.wake()
  }

  /** Whether the copy only serves the balance, and has to leave the learner and the network to clients. */
  #isThrottled({ replica }: SyncSession): boolean {
    return this.#parts.topology.hasAllCopies(replica.partition) && this.#parts.work.isShared
  }

  #urgency(): Urgency {
    let failures = 0
    for (const session of this.#sessions.values()) {
      if (!this.#isThrottled(session)) return URGENT
      failures = Math.max(failures, session.failures)
    }
    return Math.max(CAN_WAIT, failures / URGENT_AFTER_FAILURES)
  }

  /** Begins the sessions that are due, and sends one range. @returns whether there was one */
  #advance(): boolean {
    this.#removeEndedSessions()
    const { clock, sessionsMax } = this.#parts
    const nowMs = clock.monotonicMs()
    let activeAttempts = 0
    for (const session of this.#sessions.values()) if (session.attempt !== undefined) activeAttempts++
    for (const session of this.#sessions.values()) {
      if (activeAttempts < sessionsMax && nowMs >= this.#dueMs(session) && this.#begin(session, nowMs)) {
        activeAttempts++
        if (this.#isThrottled(session)) this.#nextStartMs = nowMs + START_PAUSE_MS
      }
      if (this.#step(session) > 0) return true
    }
    if (activeAttempts < sessionsMax) this.#wakeWhenDue(nowMs)
    return false
  }

  /** Sets a timer for the earliest queued session, so that it need not wait for the next `tick`. */
  #wakeWhenDue(nowMs: number): void {
    let dueMs = Number.POSITIVE_INFINITY
    for (const session of this.#sessions.values()) {
      if (session.phase.kind !== 'queued') continue
      const atMs = this.#dueMs(session)
      if (atMs > nowMs) dueMs = Math.min(dueMs, atMs)
    }
    if (dueMs === Number.POSITIVE_INFINITY) return
    this.#retryTimer?.cancel()
    this.#retryTimer = this.#parts.scheduler.after(dueMs - nowMs, () => this.#wake())
  }

  /** When a queued session may begin. */
  #dueMs(session: SyncSession): number {
    const { phase, node } = session
    if (phase.kind !== 'queued') return Number.POSITIVE_INFINITY
    return Math.max(
      phase.notBeforeMs,
      this.#busyUntilMs.get(node) ?? 0,
      this.#isThrottled(session) ? this.#nextStartMs : 0,
    )
  }

  #begin(session: SyncSession, nowMs: number): boolean {
    const { replica, learner, node } = session
    const peer = this.#parts.shipping.peer(node)
    // While the replicas disagree, a new copy would add a vote for content that may be wrong (R147).
    if (peer?.linked !== true || replica.isDisputed) return false
    if (session.overwritingSinceMs === undefined) {
      if (this.#waitsForOtherLearner(replica, nowMs)) return false
      session.overwritingSinceMs = nowMs
      this.#parts.antiEntropy.compare([replica])
    }
    // All records ordered so far are sent first: the learner follows the log from here.
    peer.flush()
    const { partition, partitionEpoch, lastSequence } = replica
    const name = { partition, partitionEpoch, session: learner.session, attempt: ++this.#lastAttemptNumber }
    session.enter({ kind: 'copying', attempt: new SyncAttempt(name, replica, peer, this.#attemptParts) })
    learner.acked = 0
    peer.follow(replica, learner, lastSequence)
    return true
  }

  /**
   * Whether a session must wait for another learner of the partition. A primary without followers copies to one learner
   * at a time, so that another learner still has its complete earlier copy if the primary dies (R148).
   */
  #waitsForOtherLearner({ members, learners }: Replica, nowMs: number): boolean {
    if (members.length > 0) return false
    return learners.some((learner) => {
      const other = this.#sessions.get(learner)
      return (
        other?.overwritingSinceMs !== undefined &&
        (other.attempt !== undefined || nowMs - other.overwritingSinceMs < EXCLUSIVE_COPY_MS)
      )
    })
  }

  /** Whether the learner is connected, and has reported its position under the current epoch. */
  #isReachable({ node, learner }: SyncSession): boolean {
    return this.#parts.shipping.peer(node)?.linked === true && learner.state !== 'probing'
  }

  /** @returns bytes sent; 0 if there is nothing to do now */
  #step(session: SyncSession): number {
    const { attempt } = session
    if (attempt === undefined || !this.#isReachable(session)) return 0
    if (!attempt.stages.hasFailed) return attempt.step(this.#limitsFor(session))
    this.#retry(session, 'a large value could not be sent to it')
    return 0
  }

  #limitsFor(session: SyncSession): StepLimits {
    const { largeValues, topology, work } = this.#parts
    const learner = session.node
    let allBytes = 0
    let rangeBytes = 0
    let largeBytes = 0
    for (const { node, attempt } of this.#sessions.values()) {
      if (attempt === undefined) continue
      allBytes += attempt.inFlightBytes
      if (node !== learner) continue
      rangeBytes += attempt.inFlightBytes
      largeBytes += attempt.stages.waitingBytes
    }
    const isFull =
      rangeBytes >= NODE_WINDOW_BYTES || (allBytes >= THROTTLED_WINDOW_BYTES && this.#isThrottled(session))
    const isShort = work.hasCalls && topology.hasAllCopies(session.replica.partition)
    const window = this.#largeWindow(learner)
    return {
      rangeBytes: isFull ? 0 : isShort ? THROTTLED_RANGE_BYTES : REQUEST_FRAME_BYTES_TARGET,
      largeBytes: Math.min(window / 2, largeValues.bytesMax / 8),
      mayStage: largeBytes < window && largeValues.isHalfEmpty,
    }
  }
}
