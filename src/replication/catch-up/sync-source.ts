/**
 * Synchronizes learners: the primary's side of sync sessions (docs/internals/replication.md, "Learners").
 *
 * It decides when each session makes an attempt (sync-attempt.ts), shares time and bandwidth among the attempts, and
 * proposes whole learners for promotion.
 *
 * Limits: `sessionsMax` concurrent attempts; NODE_WINDOW_BYTES per learner; one slice of work per event-loop turn.
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Epoch, PartitionEpoch } from '../../kernel/ids.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { Timer } from '../../kernel/scheduler.ts'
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
} from '../../wire/replica-frames.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { BulkPace } from '../large-values/bulk-pace.ts'
import type { LargeValueSender } from '../large-values/large-value-sender.ts'
import { type ChangeBatcher, PROPOSE_AGAIN_MS } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import type { AntiEntropy } from './anti-entropy.ts'
import { CopyPace } from './copy-pace.ts'
import { RangeCutter } from './range-cutter.ts'
import { type Room, SyncAttempt, type SyncAttemptParts } from './sync-attempt.ts'
import { SyncSession } from './sync-session.ts'

export interface SyncSourceParts extends NodeState {
  readonly largeValues: LargeValueSender
  readonly proposals: ChangeBatcher
  /** Concurrent sessions. */
  readonly sessionsMax: number
  /** Shows whether clients are being served. */
  readonly pace: BulkPace
  readonly shipping: LogShipping
  readonly antiEntropy: AntiEntropy
}

/**
 * Bytes of ranges, and of large values, on their way to one node. More would delay the log on a slow link, and would all be
 * lost with a connection.
 */
const NODE_WINDOW_BYTES = 4 * 1024 * 1024
/** The window for large values is halved when an attempt loses some, and grows by this with each range that brings some. */
const LARGE_WINDOW_STEP = 64 * 1024
/** How long a learner whose attempts fail makes the others of a lone primary wait. */
const TURN_MS = 30_000
/** Limits slices of large entries, which cost little per byte. SLICE_MS limits those of small ones. */
const SLICE_BYTES = 256 * 1024
const SLICE_MS = 2
/** Size of a range, and unacknowledged bytes of all ranges, of copies that only move data while clients are served. */
const SHARED_RANGE_BYTES = 32 * 1024
const SHARED_WINDOW_BYTES = 256 * 1024
/** Sessions of such copies that one slice serves. */
const MOVES_PER_SLICE = 2
/** An attempt that waits this long for its learner is dropped. */
const STUCK_MS = 5000
const RETRY: Backoff = { firstMs: 200, maxMs: 1000 }
/** A node that answered `busy` is asked again after this time. */
const BUSY_MS = 40
/** What failed attempts have sent to a node in vain delays its next ones, so that it averages no more than this (R152). */
const LOST_BYTES_PER_MS = 4096
/** What counts as sent of large values that were refused. */
const REFUSED_BYTES = 1024 * 1024

export class SyncSource {
  readonly #parts: SyncSourceParts
  readonly #attemptParts: SyncAttemptParts
  /** A rule that tests can break. */
  readonly #promotesOnlyCaughtUp: boolean
  readonly #sessions = new Map<FollowerProgress, SyncSession>()
  readonly #listed: ListedEntry = { hash: 0, versionEpoch: 0, sequence: 0 }
  /** Nodes that answered `busy` or failed, with the time until which they are not asked again. */
  readonly #busyUntilMs = new Map<NodeIndex, number>()
  /** Where it is less than NODE_WINDOW_BYTES. */
  readonly #largeWindows = new Map<NodeIndex, number>()
  readonly #copyPace: CopyPace
  #attempts = 0
  #pumpDue = false
  #retryTimer: Timer | undefined
  #closed = false
  /** Sessions that ended with a whole learner. */
  completed = 0
  sentBytes = 0

  constructor(parts: SyncSourceParts) {
    this.#parts = parts
    const { engine, clock, scheduler, brokenRules } = parts
    this.#promotesOnlyCaughtUp = keeps(brokenRules, 'promote-only-whole')
    this.#attemptParts = {
      ...parts,
      cutter: new RangeCutter(engine, keeps(brokenRules, 'listed-by-version')),
      w: new ByteWriter(64 * 1024),
      spent: (bytes) => {
        this.sentBytes += bytes
      },
      wake: () => this.#pumpSoon(),
    }
    this.#copyPace = new CopyPace(
      clock,
      scheduler,
      () => parts.pace.waits,
      () => this.#pumpSoon(),
    )
  }

  get sessionCount(): number {
    return this.#sessions.size
  }

  /** The learner reported its position: for the first time, on a new stream, or under a new epoch. */
  ready(replica: Replica, learner: FollowerProgress, position: Position): void {
    if (this.#sessions.get(learner)?.isOver === true) this.#forgetGone()
    const session = this.#sessions.get(learner) ?? new SyncSession(replica, learner)
    this.#sessions.set(learner, session)
    const { phase } = session
    if (phase.kind === 'copying') this.#queue(session, 0)
    // A proposal is void under another epoch than its own: the learner must be proposed again.
    if (phase.kind === 'promoting' && phase.partitionEpoch !== replica.partitionEpoch)
      session.enter({ kind: 'whole' })
    // Also before another attempt: with the records that it missed, the buckets that it already has stay equal.
    if (session.isOnLog && position.lastSequence <= replica.lastSequence)
      this.#parts.shipping.peer(learner.node)?.follow(replica, learner, position.lastSequence)
    else this.#again(session, 'it lost its position in the log')
    this.#pumpSoon()
  }

  /**
   * SYNC_HELD: what the learner holds of buckets that differ.
   * @throws CacheError PROTOCOL_ERROR when it is malformed.
   */
  listed(node: NodeIndex, body: Uint8Array): void {
    const r = new ByteReader(body, 1)
    const attempt = this.#find(node, readSyncName(r))?.attempt
    const one = this.#listed
    while (r.remaining > 0) {
      readListed(r, one)
      if (attempt?.phase === 'beginning') attempt.held.add(one.hash, one.versionEpoch, one.sequence)
    }
  }

  /** The learner's answer to a frame of its session. */
  answered(node: NodeIndex, state: SyncState): void {
    const session = this.#find(node, state)
    const attempt = session?.attempt
    if (session === undefined || attempt === undefined) return
    const nowMs = this.#parts.clock.monotonicMs()
    switch (state.status) {
      case SyncStatus.begun:
        if (attempt.phase !== 'beginning') return
        session.isOnLog = true
        attempt.begun(state.low, state.high)
        if (!this.#promotesOnlyCaughtUp) this.#promote(session, nowMs)
        break
      case SyncStatus.applied:
        if (attempt.stages.isStaged(state.low))
          this.#largeWindows.set(
            node,
            Math.min(NODE_WINDOW_BYTES, this.#largeWindow(node) + LARGE_WINDOW_STEP),
          )
        attempt.applied(state.low)
        break
      case SyncStatus.differs:
        this.#parts.faults.differs(session.replica, [node], 'copy')
        this.#again(session, 'its copy differs')
        break
      case SyncStatus.caughtUp:
        if (attempt.phase !== 'ending') return
        session.enter({ kind: 'whole' })
        session.spoiledMs = undefined
        session.failures = 0
        this.completed++
        this.#promote(session, nowMs)
        break
      case SyncStatus.busy:
        // Other nodes are synchronizing it in other partitions. This is no failure, so the retry delay does not grow.
        if (!session.isOnLog) session.spoiledMs = undefined
        this.#queue(session, BUSY_MS)
        this.#busyUntilMs.set(node, Math.max(nowMs + BUSY_MS, this.#busyUntilMs.get(node) ?? 0))
        break
      default:
        this.#again(session, 'it could not continue')
    }
    this.#pumpSoon()
  }

  /** The learner can no longer follow the log: its session starts again. */
  broken(learner: FollowerProgress, why: string): void {
    const session = this.#sessions.get(learner)
    learner.state = 'probing'
    if (session !== undefined) this.#again(session, why)
  }

  /** To be called every quarter of a second. */
  tick(): void {
    this.#forgetGone()
    const nowMs = this.#parts.clock.monotonicMs()
    for (const session of this.#sessions.values()) {
      if (session.phase.kind === 'whole' || session.phase.kind === 'promoting') this.#promote(session, nowMs)
      if ((session.attempt?.stuckMs(nowMs, this.#isReachable(session)) ?? 0) > STUCK_MS)
        this.#again(session, 'it got stuck')
    }
    this.#pumpSoon()
  }

  close(): void {
    this.#closed = true
    this.#copyPace.close()
    this.#retryTimer?.cancel()
  }

  /** The session whose present attempt has this name. */
  #find(node: NodeIndex, { partition, partitionEpoch, attempt }: SyncName): SyncSession | undefined {
    const replica = this.#parts.replicas.get(partition)
    const learner = replica?.partitionEpoch === partitionEpoch ? replica.follower(node) : undefined
    const session = learner && this.#sessions.get(learner)
    return session?.attempt?.name.attempt === attempt ? session : undefined
  }

  #forgetGone(): void {
    for (const session of this.#sessions.values()) {
      if (!session.isOver) continue
      this.#sessions.delete(session.learner)
      session.attempt?.close()
    }
  }

  /** Schedules another attempt, unless the learner may have been promoted (R44). */
  #again(session: SyncSession, why: string): void {
    const { kind } = session.phase
    if (kind === 'promoting' && this.#promotesOnlyCaughtUp) return
    if (kind === 'queued') return
    const { node, attempt } = session
    const lostBytes = (attempt?.inFlightBytes ?? 0) + (attempt?.stages.range?.failed ? REFUSED_BYTES : 0)
    const fromMs = Math.max(this.#parts.clock.monotonicMs(), this.#busyUntilMs.get(node) ?? 0)
    this.#busyUntilMs.set(node, fromMs + Math.floor(lostBytes / LOST_BYTES_PER_MS))
    this.#queue(session, backoffMs(RETRY, session.failures++))
    this.#parts.logger.info('restarting the catch-up of a learner', {
      partition: session.replica.partition,
      peer: this.#parts.topology.nodeId(session.node),
      why,
    })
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

  #promote(session: SyncSession, nowMs: number): void {
    const { replica, node } = session
    // With unsettled sets the commit would have no effect.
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

  #pumpSoon(): void {
    if (this.#pumpDue || this.#closed || this.#sessions.size === 0) return
    this.#pumpDue = true
    this.#parts.scheduler.nextTurn(() => {
      this.#pumpDue = false
      if (!this.#closed) this.#pump()
    })
  }

  /** Does one slice of work. */
  #pump(): void {
    this.#forgetGone()
    const { clock, sessionsMax, pace } = this.#parts
    const nowMs = clock.monotonicMs()
    let active = 0
    for (const session of this.#sessions.values()) if (session.attempt !== undefined) active++
    let left = SLICE_BYTES
    let movesLeft = this.#copyPace.isResting ? 0 : MOVES_PER_SLICE
    let more = false
    const isShared = pace.isShared
    for (const session of this.#sessions.values()) {
      const { phase } = session
      const rests = isShared && this.#parts.topology.hasAllCopies(session.replica.partition)
      if (rests && movesLeft === 0) continue
      let didWork = false
      const mayBegin = active < sessionsMax && (!rests || this.#copyPace.mayBegin)
      if (phase.kind === 'queued' && mayBegin && nowMs >= this.#dueMs(session)) {
        didWork = this.#begin(session, nowMs)
        if (didWork) active++
        if (didWork && rests) this.#copyPace.begun()
      }
      while (left > 0 && clock.monotonicMs() - nowMs < SLICE_MS) {
        const bytes = this.#step(session, rests)
        if (bytes === 0) break
        left -= bytes
        didWork = true
      }
      if (didWork && rests) movesLeft--
      if (left <= 0 || clock.monotonicMs() - nowMs >= SLICE_MS) {
        more = true
        break
      }
    }
    if (movesLeft < MOVES_PER_SLICE && !this.#copyPace.isResting)
      this.#copyPace.spend(clock.monotonicMs() - nowMs)
    if (more) this.#pumpSoon()
    else if (active < sessionsMax) this.#pumpWhenDue(nowMs)
  }

  /** Wakes sessions that may begin before the next tick. */
  #pumpWhenDue(nowMs: number): void {
    let dueMs = Number.POSITIVE_INFINITY
    for (const session of this.#sessions.values()) {
      if (session.phase.kind !== 'queued') continue
      const atMs = this.#dueMs(session)
      if (atMs > nowMs) dueMs = Math.min(dueMs, atMs)
    }
    if (dueMs === Number.POSITIVE_INFINITY) return
    this.#retryTimer?.cancel()
    this.#retryTimer = this.#parts.scheduler.after(dueMs - nowMs, () => this.#pumpSoon())
  }

  /** When a queued session may begin. */
  #dueMs({ phase, node }: SyncSession): number {
    const notBeforeMs = phase.kind === 'queued' ? phase.notBeforeMs : Number.POSITIVE_INFINITY
    return Math.max(notBeforeMs, this.#busyUntilMs.get(node) ?? 0)
  }

  #begin(session: SyncSession, nowMs: number): boolean {
    const { replica, learner, node } = session
    const peer = this.#parts.shipping.peer(node)
    // A copy would add a vote for content that may be wrong (R147).
    if (peer?.linked !== true || replica.isDisputed) return false
    if (session.spoiledMs === undefined) {
      if (this.#isQueued(replica, nowMs)) return false
      session.spoiledMs = nowMs
      this.#parts.antiEntropy.compare([replica])
    }
    // All records ordered so far are sent first: the learner follows the log from here.
    peer.flush()
    const { partition, partitionEpoch, lastSequence } = replica
    const name = { partition, partitionEpoch, session: learner.session, attempt: ++this.#attempts }
    session.enter({ kind: 'copying', attempt: new SyncAttempt(name, replica, peer, this.#attemptParts) })
    learner.acked = 0
    peer.follow(replica, learner, lastSequence)
    return true
  }

  /** Beside a lone primary, one learner must keep its earlier copy until another is whole (R148). */
  #isQueued({ members, learners }: Replica, nowMs: number): boolean {
    if (members.length > 0) return false
    return learners.some((learner) => {
      const other = this.#sessions.get(learner)
      return (
        other?.spoiledMs !== undefined && (other.attempt !== undefined || nowMs - other.spoiledMs < TURN_MS)
      )
    })
  }

  /** Whether the stream and the epoch of the attempt still last. */
  #isReachable({ node, learner }: SyncSession): boolean {
    return this.#parts.shipping.peer(node)?.linked === true && learner.state !== 'probing'
  }

  /**
   * @param rests whether clients come first
   * @returns bytes sent; 0 if there is nothing to do now
   */
  #step(session: SyncSession, rests: boolean): number {
    const { attempt } = session
    if (attempt === undefined || !this.#isReachable(session)) return 0
    if (!attempt.stages.hasFailed) return attempt.step(this.#roomFor(session.node, rests))
    this.#again(session, 'a large value could not be sent to it')
    return 0
  }

  #roomFor(learner: NodeIndex, rests: boolean): Room {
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
    const isFull = rangeBytes >= NODE_WINDOW_BYTES || (rests && allBytes >= SHARED_WINDOW_BYTES)
    const { largeValues } = this.#parts
    const window = this.#largeWindow(learner)
    return {
      rangeBytes: isFull ? 0 : rests ? SHARED_RANGE_BYTES : REQUEST_FRAME_BYTES_TARGET,
      largeBytes: Math.min(window / 2, largeValues.bytesMax / 8),
      mayStage: largeBytes < window && largeValues.isHalfEmpty,
    }
  }
}
