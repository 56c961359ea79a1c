/**
 * Logs the answers of operations that change nothing, if their client asks for it (R157).
 *
 * A client may pipeline two operations on a key only if a retry of the first cannot get a different answer. For a write
 * that changed something, the log ensures this. A read, or a write that changed nothing, gets the same guarantee from a
 * log record that holds only its operation id and answer. That record precedes the second operation in the log, so
 * every replica that has the second operation can repeat the answer of the first.
 *
 * Recording is best effort. If it is not possible, the client has to send the second operation again.
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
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

/** A recorded answer is logged as an empty batch with this marker in its `number` field, which other batches lack. */
const RECORDED_ANSWER_MARKER = 1
const NO_PAYLOAD = new Uint8Array(0)

export class RecordedAnswers {
  readonly #parts: RecordedAnswersParts
  /** False only in tests that break the rule that a retry gets the recorded answer. */
  readonly #repeatsAnswers: boolean

  constructor(parts: RecordedAnswersParts) {
    this.#parts = parts
    this.#repeatsAnswers = isRuleEnabled(parts.brokenRules, 'retry-gets-recorded-answer')
  }

  /** Whether the result of the last `session.find` is a recorded answer, and not the result of a logged write. */
  hasFoundRecordedAnswer({ foundNumber, foundPayload }: SessionOutcomes): boolean {
    return foundNumber === RECORDED_ANSWER_MARKER && foundPayload !== undefined
  }

  /** Gives a retry the answer of its first attempt. @returns false if none was recorded */
  replayAnswer(replica: Replica, session: SessionOutcomes, counter: number, outcome: Outcome): boolean {
    const isRecorded = session.find(counter) && this.hasFoundRecordedAnswer(session) && this.#repeatsAnswers
    const answer = session.foundPayload
    if (!isRecorded || answer === undefined || session.foundPartition !== replica.partition) return false
    outcome.status = answer[0] ?? Status.absent
    outcome.payload = answer.subarray(1)
    outcome.markReadOnlyAt(replica.lastSequence)
    return true
  }

  /**
   * Logs the answer of an operation, and returns whether that was possible. The response does not wait for the record.
   */
  record(replica: Replica, session: SessionOutcomes, counter: number, outcome: Outcome): boolean {
    const { log, shipping } = this.#parts
    const { status, payload = NO_PAYLOAD } = outcome
    const isInline = status !== Status.large && outcome.large === undefined
    if (!isInline || payload.length > INLINE_VALUE_BYTES_MAX || replica.frozen) return false
    if (!session.admitAnswer(counter)) return false
    const id: OperationId = { sessionLow: session.low, sessionHigh: session.high, counter }
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.batch, id, RECORDED_ANSWER_MARKER)
    w.varint(1 + payload.length)
    w.uint8(status)
    w.raw(payload)
    w.varint(0)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    return true
  }
}
