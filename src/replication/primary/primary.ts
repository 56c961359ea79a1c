/**
 * Executes writes at the primary. A write is checked, decided (write-decider.ts), logged and applied in one event-loop
 * turn. Its outcome, the pending response, then waits until enough replicas hold the write
 * (docs/internals/replication/log.md, "Writes").
 *
 * - Nothing is logged before every check has passed, so a rejection means that nothing happened (R10).
 * - A logged write is never rejected: it completes, or its outcome is unknown (R14).
 * - A retry gets the outcome of its first attempt, once that attempt is as durable as the retry asks (R16).
 * - A failed condition reveals the state of the entry, so its response waits until that state is committed (R25).
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { Opcode, type Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import type { OperationId } from '../log/effects.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import { Outcome, type OutcomeSink } from '../state/clients/outcome.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { changesNothing } from './entry-condition.ts'
import { EVICTIONS_PER_WRITE } from './expiry-and-eviction.ts'
import type { LinearizableReads } from './linearizable-reads.ts'
import type { PendingOutcomes } from './pending-outcomes.ts'
import { RecordedAnswers } from './recorded-answers.ts'
import {
  durabilityOf,
  requireAllowedWithStore,
  requireMinInSync,
  requireWritable,
} from './write-admission.ts'
import { fillOutcome, NO_FRESH_ENTRY, type WriteDecider, type WriteDeciderParts } from './write-decider.ts'

export interface PrimaryParts extends WriteDeciderParts {
  readonly decider: WriteDecider
  readonly outcomes: PendingOutcomes
  readonly reads: LinearizableReads
  readonly selfFencing: SelfFencing
}

/** A client's write: the decoded operation, the bytes of the request, and the sink that sends the response. */
export interface WriteRequest {
  /** The address of the client. Sessions are counted per address. */
  readonly host?: string
  readonly op: Operation
  readonly body: Uint8Array
  readonly sessionLow: number
  readonly sessionHigh: number
  readonly requestId: number
  readonly sink: OutcomeSink
  /** Monotonic time at which waiting ends, in milliseconds. */
  readonly deadlineMs: number
  readonly staged: StagedValue | undefined
  /**
   * False if the client's previous write of the key was not logged. A retry of that write would be decided again, and
   * must not see a change made by this later write (R155).
   */
  readonly mayChange?: boolean
}

/**
 * What the primary did with a write.
 * - `logged`: it is in the log, so a retry gets the same outcome.
 * - `unchanged`: it was answered, but not logged.
 * - `postponed`: it was answered with the status `large`, and the client makes its change in further requests.
 * - `notExecuted`: it was neither executed nor answered, because it could change something and `mayChange` was false.
 */
export type WriteDisposition = 'logged' | 'unchanged' | 'postponed' | 'notExecuted'

export class Primary {
  /** The number of retries that were answered with the outcome of their first attempt. */
  answeredFromTable = 0
  readonly recorded: RecordedAnswers
  readonly #parts: PrimaryParts
  readonly #decider: WriteDecider
  readonly #log: ReplicationLog
  /** True only in tests that break the rule that a retry waits until its first attempt is committed. */
  readonly #answersRetriesEarly: boolean

  constructor(parts: PrimaryParts) {
    this.#parts = parts
    this.#log = parts.log
    this.#decider = parts.decider
    this.recorded = new RecordedAnswers(parts)
    this.#answersRetriesEarly = !isRuleEnabled(parts.brokenRules, 'retry-waits-for-commit')
  }

  /**
   * Executes one write. The outcome reaches `request.sink`, perhaps before this returns.
   * @throws CacheError if the write is refused: nothing happened.
   */
  write(replica: Replica, request: WriteRequest): WriteDisposition {
    const { op } = request
    const region = this.#parts.regions.get(op.regionId)
    if (region === undefined) throw new CacheError('UNKNOWN_REGION', `there is no region ${op.regionId}`)
    const durability = this.#admit(replica, region, request)
    const { body, staged, mayChange = true } = request
    const nowMs = this.#log.timeMs(replica)
    // In a region with other sites, even the deletion of an absent key is a change, because they may hold the key.
    if (
      !mayChange &&
      (region.sites !== undefined || !changesNothing(this.#parts.engine, replica.partition, op, body, nowMs))
    )
      return 'notExecuted'
    const coherentSink = region.coherent === true ? this.#delayForCopies(replica, request) : request.sink
    const sink =
      op.opcode === Opcode.clear ? this.#parts.clearSteps.delayResponse(replica, coherentSink) : coherentSink
    const outcome = new Outcome(sink, request.requestId, op.opcode, request.deadlineMs)
    let session: SessionOutcomes | undefined
    if (op.counter > 0) {
      session = this.#parts.operations.admit(request.sessionLow, request.sessionHigh, request.host)
      const isRetry = session.find(op.counter)
      if (isRetry && !this.recorded.hasFoundRecordedAnswer(session)) {
        this.#answerRetry(replica, session, outcome, durability)
        return 'logged'
      }
      if (isRetry && this.recorded.replayAnswer(replica, session, op.counter, outcome)) {
        this.answeredFromTable++
        this.#completeWhenDurable(replica, outcome, durability)
        return 'logged'
      }
      session.admit(op.counter)
    }
    const id: OperationId | undefined =
      session === undefined
        ? undefined
        : { sessionLow: session.low, sessionHigh: session.high, counter: op.counter }
    this.#decider.decide({ replica, region, op, body, staged, id, outcome, nowMs })
    // A client may ask that an answer is logged even if nothing changed (recorded-answers.ts). That is skipped if its
    // previous write was not logged, because its next operation could then overtake a retry of that write.
    const isRecorded =
      op.isRecorded &&
      mayChange &&
      !outcome.applied &&
      session !== undefined &&
      this.recorded.record(replica, session, op.counter, outcome)
    this.#completeWhenDurable(replica, outcome, durability)
    if (outcome.applied || isRecorded) return 'logged'
    return outcome.status === Status.large ? 'postponed' : 'unchanged'
  }

  /** Completes the outcome once it is as durable as was asked. */
  #completeWhenDurable(replica: Replica, outcome: Outcome, durability: Durability): void {
    outcome.partitionEpoch = replica.partitionEpoch
    if (durability === 'one' && outcome.status !== Status.conditionFailed) outcome.complete()
    // Nothing was changed, but the answer reveals the state of the entry. So it is treated as a linearizable read.
    else if (!outcome.applied) this.#parts.reads.admit(replica, outcome)
    else this.#parts.outcomes.add(replica, outcome, durability === 'all' ? 'all' : 'quorum')
  }

  /** Delays the response in a coherent region until no client holds a copy of the former value. */
  #delayForCopies(replica: Replica, { op, body, sink }: WriteRequest): OutcomeSink {
    const { engine, features } = this.#parts
    const hasSingleKey = specOf(op.opcode).subject === 'key'
    const hash = hasSingleKey ? engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd) : undefined
    return features.clientCopies.delayWrite(sink, replica.partition, hash)
  }

  #admit(replica: Replica, region: RegionRecord, { op, body }: WriteRequest): Durability {
    const durability = durabilityOf(op.durability, region)
    if (region.write !== undefined) requireAllowedWithStore(region, op)
    const available = requireWritable(this.#parts, replica, durability)
    if (durability !== 'one') requireMinInSync(region, replica, available, op, body)
    if (specOf(op.opcode).creates && this.#parts.memory.level === 'full') {
      const removals = this.#parts.expiryAndEviction.evict(EVICTIONS_PER_WRITE)
      this.#parts.work.uncheckedRemovals += removals
      if (this.#parts.memory.level === 'full') {
        this.#parts.memory.refusalCount++
        throw new CacheError(
          'OVERLOADED',
          'the memory of this node is full: raise memory.limit, or add nodes',
        )
      }
    }
    return durability
  }

  /** Answers a retry with the outcome of its first attempt. */
  #answerRetry(replica: Replica, session: SessionOutcomes, outcome: Outcome, durability: Durability): void {
    this.answeredFromTable++
    if (session.foundPartition !== replica.partition) {
      throw invalidArgument('an operation id was used for two keys')
    }
    outcome.partitionEpoch = session.foundEpoch
    outcome.sequence = session.foundSequence
    outcome.waitSequence = session.foundSequence
    outcome.number = session.foundNumber
    outcome.payload = session.foundPayload
    if (outcome.opcode === Opcode.delete && outcome.number === NO_FRESH_ENTRY) outcome.status = Status.absent
    if (specOf(outcome.opcode).result === 'answer' && session.foundPayload !== undefined)
      fillOutcome(outcome, session.foundPayload)
    if (durability === 'one' || this.#answersRetriesEarly) {
      outcome.complete()
      return
    }
    this.#parts.outcomes.add(replica, outcome, durability)
  }
}
