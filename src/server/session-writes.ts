/** Hands the writes of one client's stream to their primaries, with the ids by which a retry is recognised. */

import type { Clock } from '../kernel/clock.ts'
import { invalidArgument } from '../kernel/errors.ts'
import type { StagedValue } from '../replication/large-values/large-value-sender.ts'
import type { WriteEffect, WriteRequest } from '../replication/primary/primary.ts'
import type { SessionOutcomes } from '../replication/state/clients/operation-table.ts'
import type { Operation } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'
import type { Dispatcher } from './dispatcher.ts'
import type { SessionResults } from './session-results.ts'

const FOREIGN_SESSIONS_MAX = 64

export class SessionWrites {
  readonly #clock: Clock
  readonly #results: SessionResults
  readonly #host: string
  readonly #sessionLow: number
  readonly #sessionHigh: number
  /** Other sessions whose operation ids the stream has used. */
  readonly #foreign = new Set<string>()
  /**
   * Caches the stream's own session to save a look-up per frame. The session table releases it after a long time
   * without writes.
   */
  #session: SessionOutcomes | undefined

  constructor(clock: Clock, results: SessionResults, host: string, session: string) {
    this.#clock = clock
    this.#results = results
    this.#host = host
    this.#sessionLow = sessionWord(session, 0)
    this.#sessionHigh = sessionWord(session, 1)
  }

  /** @throws CacheError when the write is refused */
  write(
    dispatcher: Dispatcher,
    op: Operation,
    body: Uint8Array,
    requestId: number,
    timeoutMs: number,
    staged: StagedValue | undefined,
    mayChange = true,
  ): WriteEffect {
    const replica = dispatcher.writable(op, body)
    const own = op.session === ''
    if (!own) this.#checkForeign(op.session)
    const request: WriteRequest = {
      host: this.#host,
      op,
      body,
      sessionLow: own ? this.#sessionLow : sessionWord(op.session, 0),
      sessionHigh: own ? this.#sessionHigh : sessionWord(op.session, 1),
      requestId,
      sink: this.#results,
      deadlineMs: this.#clock.monotonicMs() + timeoutMs,
      staged,
      mayChange,
    }
    this.#results.waiting++
    try {
      const effect = dispatcher.write(replica, request)
      if (effect === 'undone') this.#results.waiting--
      return effect
    } catch (error) {
      this.#results.waiting--
      throw error
    }
  }

  /** The session that holds the answer of a recorded read. Undefined if the read has no id, or the table is full. */
  sessionOfRead({ replicator }: DataPlane, { counter, session }: Operation): SessionOutcomes | undefined {
    if (counter === 0) return undefined
    const [low, high] = [sessionWord(session, 0), sessionWord(session, 1)]
    if (low !== this.#sessionLow || high !== this.#sessionHigh) this.#checkForeign(session)
    return replicator.operations.open(low, high, this.#host)
  }

  /** Lets the nodes forget the results of operations below `firstIncomplete`, which the client will not retry. */
  advanceWatermark(plane: DataPlane, firstIncomplete: number): void {
    // When the session table is full, each write is refused on its own; reads continue.
    if (this.#session?.isReleased !== false)
      this.#session = plane.replicator.operations.open(this.#sessionLow, this.#sessionHigh, this.#host)
    const session = this.#session
    // Only progress keeps a session alive: otherwise it would outlive its copies on the other replicas.
    if (session !== undefined && firstIncomplete > session.watermark) {
      session.lastWriteMs = this.#clock.monotonicMs()
      plane.replicator.advanceWatermark(session, firstIncomplete)
    }
  }

  /**
   * Limits the number of other sessions that a stream uses, so that one client cannot fill the shared session table.
   */
  #checkForeign(session: string): void {
    if (this.#foreign.has(session)) return
    if (this.#foreign.size >= FOREIGN_SESSIONS_MAX) {
      throw invalidArgument(
        `ids of more than ${FOREIGN_SESSIONS_MAX} other sessions on one stream; use the stream's own`,
      )
    }
    this.#foreign.add(session)
  }
}

/** The low (0) or high (1) half of a session's 64 bits. */
function sessionWord(session: string, half: 0 | 1): number {
  return Number.parseInt(session.slice(8 * half, 8 * half + 8), 16) >>> 0
}
