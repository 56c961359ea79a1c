/**
 * Passes the writes of one client's stream to their primaries. Each write has an operation id, made of a session id and
 * a counter. The node's session table stores results by that id, so that a retry is not applied twice.
 */

import type { Clock } from '../kernel/clock.ts'
import { invalidArgument } from '../kernel/errors.ts'
import type { StagedValue } from '../replication/large-values/large-value-sender.ts'
import type { WriteDisposition, WriteRequest } from '../replication/primary/primary.ts'
import { SESSION_IDLE_MS, type SessionOutcomes } from '../replication/state/clients/operation-table.ts'
import type { Operation } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'
import type { SessionResults } from './session-results.ts'

const FOREIGN_SESSIONS_MAX = 64
/** The memory that a write takes in the heap and in the log while it waits for its replicas, besides its value. */
const WAITING_WRITE_BYTES = 400
/** The value waits in the log, and in the streams to two followers. */
const VALUE_COPIES = 3

export class SessionWrites {
  readonly #clock: Clock
  readonly #results: SessionResults
  readonly #host: string
  readonly #sessionLow: number
  readonly #sessionHigh: number
  /** When the stream last used the operation ids of each other session. */
  readonly #foreignSessions = new Map<string, number>()
  /**
   * Caches the stream's own session to save a look-up per frame. The session table releases it after a long time
   * without writes.
   */
  #ownSession: SessionOutcomes | undefined

  constructor(clock: Clock, results: SessionResults, host: string, session: string) {
    this.#clock = clock
    this.#results = results
    this.#host = host
    this.#sessionLow = sessionIdHalf(session, 0)
    this.#sessionHigh = sessionIdHalf(session, 1)
  }

  /** @throws CacheError when the write is refused */
  write(
    plane: DataPlane,
    op: Operation,
    body: Uint8Array,
    requestId: number,
    deadlineMs: number,
    staged: StagedValue | undefined,
    mayChange = true,
  ): WriteDisposition {
    const { dispatcher } = plane
    const replica = dispatcher.primaryForWrite(op, body)
    const isOwnSession = op.session === ''
    if (!isOwnSession) this.#admitForeignSession(plane, op.session, op.counter)
    const request: WriteRequest = {
      host: this.#host,
      op,
      body,
      sessionLow: isOwnSession ? this.#sessionLow : sessionIdHalf(op.session, 0),
      sessionHigh: isOwnSession ? this.#sessionHigh : sessionIdHalf(op.session, 1),
      requestId,
      sink: this.#results,
      deadlineMs,
      staged,
      mayChange,
    }
    this.#results.waitingCount++
    this.#results.runningWriteBytes =
      WAITING_WRITE_BYTES + VALUE_COPIES * Math.max(0, op.valueEnd - op.valueStart)
    try {
      const effect = dispatcher.write(replica, request)
      if (effect === 'notExecuted') this.#results.waitingCount--
      return effect
    } catch (error) {
      this.#results.waitingCount--
      throw error
    }
  }

  /**
   * Returns the session in which to store a read's answer for retries, or undefined if the read has no operation id or
   * the session table is full.
   */
  sessionOfRead(plane: DataPlane, { counter, session }: Operation): SessionOutcomes | undefined {
    if (counter === 0) return undefined
    const [low, high] = [sessionIdHalf(session, 0), sessionIdHalf(session, 1)]
    if (low !== this.#sessionLow || high !== this.#sessionHigh)
      this.#admitForeignSession(plane, session, counter)
    return plane.replicator.operations.open(low, high, this.#host)
  }

  /** Lets the nodes forget the results of operations below `firstIncomplete`, which the client will not retry. */
  advanceWatermark(plane: DataPlane, firstIncomplete: number, nowMs: number): void {
    // A full session table is no error here, because the frame's reads must still run. Its writes are refused later.
    if (this.#ownSession?.isReleased !== false)
      this.#ownSession = plane.replicator.operations.open(this.#sessionLow, this.#sessionHigh, this.#host)
    const session = this.#ownSession
    // The session must not live longer here than at the followers, so they are told whenever its lifetime is extended.
    // That happens if the watermark advances, or if this node has kept the session only as a follower.
    if (session !== undefined && (firstIncomplete > session.watermark || session.hasGrace))
      this.#announceWatermark(plane, session, firstIncomplete, nowMs)
  }

  /** Forgets the other sessions that the stream no longer uses, so that an old stream does not reach their limit. */
  sweep(nowMs: number): void {
    for (const [session, usedMs] of this.#foreignSessions)
      if (nowMs - usedMs >= SESSION_IDLE_MS) this.#foreignSessions.delete(session)
  }

  #announceWatermark(
    { replicator }: DataPlane,
    session: SessionOutcomes,
    watermark: number,
    nowMs: number,
  ): void {
    session.lastWriteMs = nowMs
    session.hasGrace = false
    replicator.advanceWatermark(session, watermark)
  }

  /**
   * Limits the number of other sessions that a stream uses, so that one client cannot fill the shared session table.
   *
   * A client sends a session's watermark only to that session's own node. If that node has failed after the others
   * dropped the idle session, no watermark arrives, so one is assumed (`watermarkAround` in operation-table.ts).
   */
  #admitForeignSession(plane: DataPlane, session: string, counter: number): void {
    if (!this.#foreignSessions.has(session) && this.#foreignSessions.size >= FOREIGN_SESSIONS_MAX) {
      throw invalidArgument(
        `ids of more than ${FOREIGN_SESSIONS_MAX} other sessions on one stream; use the stream's own`,
      )
    }
    const nowMs = this.#clock.monotonicMs()
    this.#foreignSessions.set(session, nowMs)
    if (counter === 0) return
    const { operations } = plane.replicator
    const outcomes = operations.open(sessionIdHalf(session, 0), sessionIdHalf(session, 1), this.#host)
    if (outcomes?.watermark !== 0) return
    const watermark = outcomes.watermarkAround(counter)
    if (watermark > 0) this.#announceWatermark(plane, outcomes, watermark, nowMs)
  }
}

/** The low (0) or high (1) half of a session's 64 bits. */
function sessionIdHalf(session: string, half: 0 | 1): number {
  return Number.parseInt(session.slice(8 * half, 8 * half + 8), 16) >>> 0
}
