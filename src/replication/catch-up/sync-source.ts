/**
 * Synchronizes learners: the primary's side of sync sessions (docs/internals/replication.md, "Learners").
 *
 * A session sends on the stream of the log, in order with it: the digests of all buckets, the outcomes of operation
 * ids, then the entries of the buckets that differ. These are sent as ranges of hashes, each cut at one moment. Since
 * the log is sent from the beginning of the session, ranges need not track later changes. Entries that the learner
 * listed with the same version are only named (R43).
 *
 * Large values are staged on the bulk stream first; a range is sent once the learner holds those it refers to. A large
 * value that was stored since has reached the learner with the log, so its entry is only marked as kept.
 *
 * Limits: `sessionsMax` concurrent sessions; HELD_VERSIONS_MAX listed entries and WINDOW_BYTES of unacknowledged ranges
 * per session; one slice of work per event-loop turn.
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Epoch, PartitionEpoch } from '../../kernel/ids.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType, REQUEST_FRAME_BYTES_TARGET } from '../../wire/frames.ts'
import {
  beginSyncFrame,
  encodeSyncBegin,
  type ListedEntry,
  type Position,
  readListed,
  readSyncName,
  type SyncName,
  type SyncState,
  SyncStatus,
} from '../../wire/replica-frames.ts'
import type { LogSender } from '../followers/log-sender.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { BulkPace } from '../large-values/bulk-pace.ts'
import type { LargeValueSender } from '../large-values/large-value-sender.ts'
import type { KeptOutcome, SessionOutcomes } from '../state/clients/operation-table.ts'
import { type ChangeBatcher, PROPOSE_AGAIN_MS } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import { ByteRate } from './byte-rate.ts'
import { CopyPace } from './copy-pace.ts'
import { RangeCutter } from './range-cutter.ts'
import { RangeStages } from './range-stages.ts'
import { SyncSession } from './sync-session.ts'

export interface SyncSourceParts extends NodeState {
  readonly largeValues: LargeValueSender
  readonly proposals: ChangeBatcher
  /** Concurrent sessions. */
  readonly sessionsMax: number
  /** Bytes of ranges per second, over all sessions; 0: no limit. */
  readonly bytesPerSecond: number
  /** Shows whether clients are being served. */
  readonly pace: BulkPace
  readonly shipping: LogShipping
}

const WINDOW_BYTES = 1024 * 1024
/** Limits slices of large entries, which cost little per byte. SLICE_MS limits those of small ones. */
const SLICE_BYTES = 256 * 1024
const SLICE_MS = 2
/** Size of a range, and unacknowledged bytes of all ranges, of copies that only move data while clients are served. */
const SHARED_RANGE_BYTES = 32 * 1024
const SHARED_WINDOW_BYTES = 256 * 1024
/** Sessions of such copies that one slice serves. */
const MOVES_PER_SLICE = 2
/** A session without progress for this long starts again. */
const STUCK_MS = 5000
const RETRY: Backoff = { firstMs: 200, maxMs: 1000 }
/** A node that answered `busy` is asked again after this time. */
const BUSY_MS = 40

export class SyncSource {
  readonly #parts: SyncSourceParts
  /** Rules that tests can break. */
  readonly #sendsIds: boolean
  readonly #promotesWhole: boolean
  readonly #sendsInvalidations: boolean
  readonly #sessions = new Set<SyncSession>()
  readonly #w: ByteWriter = new ByteWriter(64 * 1024)
  readonly #cutter: RangeCutter
  readonly #rate: ByteRate
  readonly #listed: ListedEntry = { hash: 0, versionEpoch: 0, sequence: 0 }
  /** Nodes that answered `busy`, with the time until which they are not asked again. */
  readonly #busyUntilMs = new Map<NodeIndex, number>()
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
    const { engine, clock, scheduler, bytesPerSecond, brokenRules } = parts
    this.#sendsIds = keeps(brokenRules, 'ids-in-sync')
    this.#sendsInvalidations = keeps(brokenRules, 'copy-has-invalidations')
    this.#promotesWhole = keeps(brokenRules, 'promote-only-whole')
    this.#cutter = new RangeCutter(engine, keeps(brokenRules, 'listed-by-version'))
    this.#rate = new ByteRate(bytesPerSecond, clock, scheduler, () => this.#pumpSoon())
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

  sessionOf(learner: FollowerProgress): SyncSession | undefined {
    for (const session of this.#sessions) if (session.learner === learner) return session
    return undefined
  }

  /** The learner adopted the epoch and reported its position. */
  ready(replica: Replica, learner: FollowerProgress, position: Position): void {
    const { clock, largeValues } = this.#parts
    this.#forgetGone()
    let session = this.sessionOf(learner)
    if (session === undefined) {
      session = new SyncSession(
        replica,
        learner,
        new RangeStages(largeValues, learner.node),
        clock.monotonicMs(),
      )
      this.#sessions.add(session)
      this.#pumpSoon()
      return
    }
    const { kind } = session.phase
    if (kind === 'queued') {
      this.#pumpSoon()
      return
    }
    const follows =
      position.lastSequence >= session.startSequence && position.lastSequence <= replica.lastSequence
    // A proposal is void under another epoch than its own: the learner must be proposed again.
    if (session.phase.kind === 'promoting' && session.phase.partitionEpoch !== replica.partitionEpoch)
      session.phase = { kind: 'whole' }
    if (!follows || kind === 'beginning') {
      this.#again(session, 'it lost its position in the log')
      return
    }
    session.progressMs = clock.monotonicMs()
    if (kind === 'ids') session.phase = { kind: 'ids', sessions: this.#parts.operations.all() }
    if (kind === 'walking' || kind === 'ending') {
      session.goBack()
      session.phase = { kind: 'walking' }
    }
    this.#parts.shipping.peer(learner.node)?.follow(replica, learner, position.lastSequence)
    this.#pumpSoon()
  }

  /**
   * SYNC_HELD: what the learner holds of buckets that differ.
   * @throws CacheError PROTOCOL_ERROR when it is malformed.
   */
  listed(node: NodeIndex, body: Uint8Array): void {
    const r = new ByteReader(body, 1)
    const session = this.#find(node, readSyncName(r))
    const one = this.#listed
    const isDue = session?.phase.kind === 'beginning'
    while (r.remaining > 0) {
      readListed(r, one)
      if (isDue) session.held.add(one.hash, one.versionEpoch, one.sequence)
    }
  }

  /** The learner's answer to a frame of its session. */
  answered(node: NodeIndex, state: SyncState): void {
    const session = this.#find(node, state)
    if (session === undefined) return
    const nowMs = this.#parts.clock.monotonicMs()
    switch (state.status) {
      case SyncStatus.begun:
        if (session.phase.kind !== 'beginning') return
        session.progressMs = nowMs
        session.begun(state.low, state.high, this.#parts.operations.all())
        if (!this.#promotesWhole) this.#promote(session, nowMs)
        break
      case SyncStatus.applied:
        session.progressMs = nowMs
        for (const number of session.applied(state.low)) session.stages.applied(number)
        break
      case SyncStatus.whole:
        if (session.phase.kind !== 'ending') return
        session.phase = { kind: 'whole' }
        session.held.clear()
        session.failures = 0
        this.completed++
        this.#promote(session, nowMs)
        break
      case SyncStatus.busy:
        // Other nodes are synchronizing it in other partitions. This is no failure, so the retry delay does not grow.
        if (session.phase.kind !== 'beginning') return
        session.phase = { kind: 'queued', notBeforeMs: nowMs + BUSY_MS }
        this.#busyUntilMs.set(node, nowMs + BUSY_MS)
        break
      default:
        this.#again(session, 'it could not continue')
    }
    this.#pumpSoon()
  }

  /** The learner can no longer follow the log: its session starts again. */
  broken(learner: FollowerProgress, why: string): void {
    const session = this.sessionOf(learner)
    learner.state = 'probing'
    if (session !== undefined) this.#again(session, why)
  }

  /** To be called every quarter of a second. */
  tick(): void {
    this.#forgetGone()
    const nowMs = this.#parts.clock.monotonicMs()
    for (const session of this.#sessions) {
      if (session.phase.kind === 'whole' || session.phase.kind === 'promoting') this.#promote(session, nowMs)
      const linked = this.#parts.shipping.peer(session.node)?.linked === true
      if (session.isActive && linked && nowMs - session.progressMs > STUCK_MS)
        this.#again(session, 'it got stuck')
    }
    this.#pumpSoon()
  }

  close(): void {
    this.#closed = true
    this.#rate.close()
    this.#copyPace.close()
    this.#retryTimer?.cancel()
  }

  #find(node: NodeIndex, state: SyncName): SyncSession | undefined {
    for (const session of this.#sessions) {
      const { name } = session
      if (
        session.node === node &&
        name.partition === state.partition &&
        name.partitionEpoch === state.partitionEpoch &&
        name.session === state.session &&
        name.attempt === state.attempt
      )
        return session
    }
    return undefined
  }

  /** Removes sessions whose learner was promoted or dropped, or whose replica is no longer primary. */
  #forgetGone(): void {
    for (const session of this.#sessions) {
      const { replica, learner } = session
      if (replica.role === 'primary' && replica.learners.includes(learner)) continue
      this.#sessions.delete(session)
      session.stages.endAll()
    }
  }

  /** Schedules another attempt, unless the learner may have been promoted (R44). */
  #again(session: SyncSession, why: string): void {
    const { kind } = session.phase
    if (kind === 'promoting' && this.#promotesWhole) return
    if (kind === 'queued') return
    session.stages.endAll()
    const delayMs = backoffMs(RETRY, session.failures++)
    session.phase = { kind: 'queued', notBeforeMs: this.#parts.clock.monotonicMs() + delayMs }
    this.#parts.logger.info('restarting the catch-up of a learner', {
      partition: session.replica.partition,
      peer: this.#parts.topology.nodeId(session.node),
      why,
    })
  }

  #promote(session: SyncSession, nowMs: number): void {
    const { replica, node } = session
    // With unsettled sets the commit would have no effect.
    if (replica.settleSequence !== Number.POSITIVE_INFINITY) return
    if (session.phase.kind === 'promoting' && nowMs - session.phase.sinceMs < PROPOSE_AGAIN_MS) return
    session.phase = { kind: 'promoting', sinceMs: nowMs, partitionEpoch: replica.partitionEpoch }
    this.#parts.proposals.promote({
      partition: replica.partition,
      partitionEpoch: replica.partitionEpoch as PartitionEpoch,
      node,
      session: session.session as Epoch,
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
    for (const session of this.#sessions) if (session.isActive) active++
    let left = SLICE_BYTES
    let movesLeft = this.#copyPace.isResting ? 0 : MOVES_PER_SLICE
    let more = false
    const isShared = pace.isShared
    for (const session of this.#sessions) {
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
      while (left > 0 && clock.monotonicMs() - nowMs < SLICE_MS && !this.#rate.holdsBack(nowMs)) {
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
    for (const session of this.#sessions) {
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
    if (peer?.linked !== true) return false
    session.begin(++this.#attempts, nowMs)
    // All records ordered so far are sent first: the learner follows the log from here.
    peer.flush()
    const { lastEpoch, lastSequence, termEpoch, termSequence } = replica
    const clockMs = Math.floor(replica.clock.nowMs(this.#parts.clock.monotonicMs()))
    const digests = this.#parts.engine.digest(replica.partition)
    const invalidations = this.#sendsInvalidations
      ? this.#parts.engine.invalidations(replica.partition)
      : undefined
    const begin = { lastEpoch, lastSequence, termEpoch, termSequence, clockMs, digests }
    peer.send(encodeSyncBegin(session.name, begin, invalidations && ((w) => invalidations.write(w))))
    learner.acked = 0
    peer.follow(replica, learner, lastSequence)
    return true
  }

  /**
   * @param rests whether clients come first
   * @returns bytes sent; 0 if there is nothing to do now
   */
  #step(session: SyncSession, rests: boolean): number {
    const { phase } = session
    const peer = this.#parts.shipping.peer(session.node)
    if (peer?.linked !== true || session.learner.state === 'probing') return 0
    switch (phase.kind) {
      case 'ids':
        return this.#sendIds(session, phase.sessions, peer)
      case 'walking':
        if (session.walked) {
          const w = this.#w
          beginSyncFrame(w, FrameType.syncEnd, session.name)
          w.uint48(session.replica.lastSequence)
          session.phase = { kind: 'ending' }
          return this.#send(peer, w)
        }
        if (session.inFlightBytes >= WINDOW_BYTES) return 0
        if (rests && this.#inFlightBytes() >= SHARED_WINDOW_BYTES) return 0
        return this.#sendRange(session, peer, rests ? SHARED_RANGE_BYTES : REQUEST_FRAME_BYTES_TARGET)
      default:
        return 0
    }
  }

  #inFlightBytes(): number {
    let bytes = 0
    for (const session of this.#sessions) bytes += session.inFlightBytes
    return bytes
  }

  #sendIds(session: SyncSession, sessions: Iterator<SessionOutcomes>, peer: LogSender): number {
    const w = this.#w
    const { partition } = session.replica
    beginSyncFrame(w, FrameType.syncIds, session.name)
    const empty = w.length
    while (w.length < REQUEST_FRAME_BYTES_TARGET) {
      const next = sessions.next()
      if (next.done === true) {
        session.phase = { kind: 'walking' }
        break
      }
      const outcomes = this.#sendsIds ? next.value.outcomesOf(partition) : []
      // A session may have more outcomes than a frame holds.
      for (const part of partsOf(outcomes)) {
        w.uint32(next.value.low)
        w.uint32(next.value.high)
        w.varint(next.value.watermark)
        w.varint(part.length)
        for (const one of part) {
          w.varint(one.counter)
          w.varint(one.epoch)
          w.uint48(one.sequence)
          w.float64(one.number)
          w.blob(one.payload ?? NOTHING)
        }
        if (w.length < REQUEST_FRAME_BYTES_TARGET) continue
        this.#send(peer, w)
        beginSyncFrame(w, FrameType.syncIds, session.name)
      }
    }
    if (w.length === empty) return 1
    return this.#send(peer, w)
  }

  #sendRange(session: SyncSession, peer: LogSender, bytesTarget: number): number {
    const { stages } = session
    const { range } = stages
    if (range !== undefined) {
      if (range.failed) {
        this.#again(session, 'a large value could not be sent to it')
        return 0
      }
      if (range.waiting > 0) return 0
    }
    const cutter = this.#cutter
    const { partition } = session.replica
    const fromHash = range?.fromHash ?? session.nextHash
    const lastHash = range?.toHash ?? session.runEnd(fromHash)
    const { toHash, large } = cutter.cut(
      partition,
      session.held,
      fromHash,
      lastHash,
      range !== undefined,
      bytesTarget,
    )
    // A listed entry has another version since, so its value must be sent after all.
    const isOverdue = large.some((value) => range?.listed.has(value) === true)
    if ((range === undefined && large.length > 0) || isOverdue) {
      stages.begin(fromHash, toHash, large, cutter.namedValues(), () => this.#pumpSoon())
      this.#pumpSoon()
      return 0
    }
    const w = this.#w
    session.rangeNumber++
    beginSyncFrame(w, FrameType.syncRange, session.name)
    w.varint(session.rangeNumber)
    w.uint32(fromHash)
    w.uint32(toHash)
    cutter.write(w, (value) => range?.stages.get(value))
    stages.sent(session.rangeNumber)
    const bytes = this.#send(peer, w)
    session.sent(fromHash, toHash + 1, bytes)
    return bytes
  }

  #send(peer: LogSender, w: ByteWriter): number {
    const { length } = w
    peer.sendWritten(w)
    this.sentBytes += length
    this.#rate.spend(length)
    return length
  }
}

const IDS_PER_PART = 500
const NOTHING = new Uint8Array(0)

/** Divides outcomes so that a part fits a frame. An outcome may hold a value of 64 KiB, or the results of a group. */
function* partsOf(outcomes: readonly KeptOutcome[]): Generator<readonly KeptOutcome[]> {
  let from = 0
  let bytes = 0
  for (const [at, { payload }] of outcomes.entries()) {
    bytes += payload?.length ?? 0
    if (at + 1 < outcomes.length && at + 1 - from < IDS_PER_PART && bytes < REQUEST_FRAME_BYTES_TARGET)
      continue
    yield outcomes.slice(from, at + 1)
    from = at + 1
    bytes = 0
  }
}
