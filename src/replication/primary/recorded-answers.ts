/**
 * Logs the answers of operations that change nothing, if their client asks for it (R157).
 *
 * A client sends an operation behind an unanswered one of its key only if the retry of the earlier one cannot come out
 * differently. For a write that changed something, the log ensures this. A read, or a write that had nothing to do, gets
 * the same property from a record without effects, which holds its answer under its operation id. The record precedes
 * the later write in the log, so every replica that has that write can repeat the answer.
 *
 * Recording is best effort. If it is not possible, the node sends the later operation back, which costs a round trip.
 */

import { keeps } from '../../kernel/rule-switch.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { Status } from '../../wire/results.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import { EffectKind, type OperationId, writeEffectStart } from '../log/effects.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface RecordedAnswersParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
}

/** The number of such a record. Other batches have none. */
const RECORDED = 1
const NO_PAYLOAD = new Uint8Array(0)

export class RecordedAnswers {
  readonly #parts: RecordedAnswersParts
  readonly #repeatsAnswers: boolean

  constructor(parts: RecordedAnswersParts) {
    this.#parts = parts
    this.#repeatsAnswers = keeps(parts.brokenRules, 'retry-gets-recorded-answer')
  }

  /** Whether the outcome that the session has just found is a recorded answer. */
  isFound({ foundNumber, foundPayload }: SessionOutcomes): boolean {
    return foundNumber === RECORDED && foundPayload !== undefined
  }

  /** Gives a retry the answer of its first attempt. @returns false if none was recorded */
  repeat(replica: Replica, session: SessionOutcomes, counter: number, outcome: Outcome): boolean {
    const isRecorded = session.find(counter) && this.isFound(session) && this.#repeatsAnswers
    const answer = session.foundPayload
    if (!isRecorded || answer === undefined || session.foundPartition !== replica.partition) return false
    outcome.status = answer[0] ?? Status.absent
    outcome.payload = answer.subarray(1)
    outcome.shows(replica.lastSequence)
    return true
  }

  /** Logs the answer of an operation that has just been decided. The answer does not wait for the record. */
  record(replica: Replica, session: SessionOutcomes, counter: number, outcome: Outcome): boolean {
    const { log, shipping, topology } = this.#parts
    const { status, payload = NO_PAYLOAD } = outcome
    const isWhole = status !== Status.large && outcome.large === undefined
    if (!isWhole || payload.length > INLINE_VALUE_BYTES_MAX || replica.frozen) return false
    if (topology.current === undefined || !isSupported(topology.current, 'recordedAnswers')) return false
    if (!session.admitAnswer(counter)) return false
    const id: OperationId = { sessionLow: session.low, sessionHigh: session.high, counter }
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.batch, id, RECORDED)
    w.varint(1 + payload.length)
    w.uint8(status)
    w.raw(payload)
    w.varint(0)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    return true
  }
}
