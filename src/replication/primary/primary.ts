/**
 * Executes writes at the primary: checks, decides, logs and applies in one event-loop turn, then waits until enough
 * replicas hold the write (docs/internals/replication.md, "Writes").
 *
 * - Nothing is logged before every check has passed, so a rejection means that nothing happened (R10).
 * - A logged write is never rejected: it completes, or its outcome is unknown (R14).
 * - A retried operation id gets its first outcome, once that is as durable as asked (R16).
 * - A failed condition shows state, so it also waits until that state is committed (R25).
 */

import { type EntryIndex, Freshness, NO_ENTRY } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import { specOf } from '../../wire/operation-specs.ts'
import {
  Codec,
  ConditionCode,
  Flag,
  keepsExpiry,
  Opcode,
  type Operation,
  SITES_VERSION,
  tagRanges,
  tagViews,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { ChangeKind, Cursor } from '../../wire/site-changes.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import type { Applier } from '../log/applier.ts'
import {
  EffectKind,
  type OperationId,
  type SetFields,
  writeBatch,
  writeEffectStart,
  writeInvalidation,
  writeKey,
  writeSetStart,
} from '../log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../log/replication-log.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import { Outcome, type OutcomeSink } from '../state/clients/outcome.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { NodeState } from '../state/node-state.ts'
import { findRecord } from '../state/regions/pending-records.ts'
import { isReservedForOthers, reservedForOthers } from '../state/regions/reserved-entries.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { expiryOf, freshUntilMs, hasRoomForBatch, stampOf, ttlOf, type Write } from './admitted-write.ts'
import type { AtomicGroup } from './atomic-group.ts'
import type { ClearSteps } from './clear-steps.ts'
import { changesNothing, conditionHolds } from './entry-condition.ts'
import { writeCurrent } from './entry-result.ts'
import { EVICTIONS_PER_WRITE, type ExpiryAndEviction } from './expiry-and-eviction.ts'
import { InvalidationBarrier } from './invalidation-barrier.ts'
import type { LinearizableReads } from './linearizable-reads.ts'
import type { PendingOutcomes } from './pending-outcomes.ts'
import type { PendingWrites } from './pending-writes.ts'
import { RecordedAnswers } from './recorded-answers.ts'
import { rewrittenFields } from './rewritten-entry.ts'
import type { Imports } from './sites/imports.ts'
import type { TagSweeps } from './tag-sweeps.ts'
import { durabilityOf, requireAllowed, requireStore, requireWritable } from './write-admission.ts'
import { checkSum } from './write-limits.ts'

export interface PrimaryParts extends NodeState {
  readonly applier: Applier
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly outcomes: PendingOutcomes
  readonly reads: LinearizableReads
  readonly selfFencing: SelfFencing
  readonly atomic: AtomicGroup
  readonly expiryAndEviction: ExpiryAndEviction
  readonly tagSweeps: TagSweeps
  readonly clearSteps: ClearSteps
  readonly pendingWrites: PendingWrites
  readonly imports: Imports
}

/** A write as received from dispatch: the operation, its bytes and where the outcome goes. */
export interface WriteRequest {
  /** Address of the client, for which its session is counted. */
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
  /** False if it follows a write that was not logged, whose retry must not find a change of this one (R155). */
  readonly mayChange?: boolean
}

/**
 * - `logged`: its retry gets the same outcome.
 * - `unchanged`: it was answered, but not logged.
 * - `postponed`: it was answered with LARGE, and the client makes its change in further steps.
 * - `undone`: it would have changed something, and gets no outcome.
 */
export type WriteEffect = 'logged' | 'unchanged' | 'postponed' | 'undone'

/** Result of a delete that removed a stale entry only: to its caller there was none. */
const ONLY_STALE = 1
const ANY_IN_SYNC = { minInSync: 1 }
const NO_RESULTS = new Uint8Array(0)

export class Primary {
  /** Retries answered with the outcome of their first attempt. */
  answeredFromTable = 0
  readonly recorded: RecordedAnswers
  readonly #parts: PrimaryParts
  readonly #log: ReplicationLog
  /** Test switch: retries are answered at once. */
  readonly #answersRetriesEarly: boolean
  readonly #rewriteKeepsStamp: boolean
  readonly #recordBarsLoads: boolean
  readonly #value: ByteWriter = new ByteWriter(64)
  readonly #valueReader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #fields: { -readonly [K in keyof SetFields]: SetFields[K] } = {
    codec: 0,
    createdAtMs: 0,
    stamp: 0,
    expiresAtMs: 0,
    graceMs: 0,
    tagCount: 0,
    tags: undefined,
    tagsStart: 0,
    tagsEnd: 0,
  }

  constructor(parts: PrimaryParts) {
    this.#parts = parts
    this.#log = parts.log
    this.recorded = new RecordedAnswers(parts)
    this.#answersRetriesEarly = !keeps(parts.brokenRules, 'retry-waits-for-commit')
    this.#rewriteKeepsStamp = keeps(parts.brokenRules, 'rewrite-keeps-stamp')
    this.#recordBarsLoads = keeps(parts.brokenRules, 'record-bars-loads')
  }

  /**
   * Executes one write. The outcome reaches `request.sink`, perhaps before this returns.
   * @throws CacheError if the write is refused: nothing happened.
   */
  write(replica: Replica, request: WriteRequest): WriteEffect {
    const { op } = request
    const region = this.#parts.regions.get(op.regionId)
    if (region === undefined) throw new CacheError('UNKNOWN_REGION', `there is no region ${op.regionId}`)
    const durability = this.#admit(replica, region, op)
    const { body, staged, mayChange = true } = request
    const nowMs = this.#log.timeMs(replica)
    // Other sites may hold the key, so there every deletion is a change.
    if (
      !mayChange &&
      (region.sites !== undefined || !changesNothing(this.#parts.engine, replica.partition, op, body, nowMs))
    )
      return 'undone'
    const told = region.coherent === true ? this.#invalidationBarrier(replica, request) : request.sink
    const sink = op.opcode === Opcode.clear ? this.#parts.clearSteps.delaying(replica, told) : told
    const outcome = new Outcome(sink, request.requestId, op.opcode, request.deadlineMs)
    let session: SessionOutcomes | undefined
    if (op.counter > 0) {
      session = this.#parts.operations.admit(request.sessionLow, request.sessionHigh, request.host)
      const isRetry = session.find(op.counter)
      if (isRetry && !this.recorded.isFound(session)) {
        this.#repeat(replica, session, outcome, durability)
        return 'logged'
      }
      if (isRetry && this.recorded.repeat(replica, session, op.counter, outcome)) {
        this.answeredFromTable++
        this.#deliver(replica, outcome, durability)
        return 'logged'
      }
      session.admit(op.counter)
    }
    const id: OperationId | undefined =
      session === undefined
        ? undefined
        : { sessionLow: session.low, sessionHigh: session.high, counter: op.counter }
    this.#decide({ replica, region, op, body, staged, id, outcome, nowMs })
    // Behind a write that was not logged, a record would let the next operation overtake that write.
    const isRecorded =
      op.isRecorded &&
      mayChange &&
      !outcome.applied &&
      session !== undefined &&
      this.recorded.record(replica, session, op.counter, outcome)
    this.#deliver(replica, outcome, durability)
    if (outcome.applied || isRecorded) return 'logged'
    return outcome.status === Status.large ? 'postponed' : 'unchanged'
  }

  /** Completes the outcome once it is as durable as was asked. */
  #deliver(replica: Replica, outcome: Outcome, durability: Durability): void {
    outcome.partitionEpoch = replica.partitionEpoch
    if (durability === 'one' && outcome.status !== Status.conditionFailed) outcome.complete()
    // The answer shows the state of the entry, so it must be current.
    else if (!outcome.applied) this.#parts.reads.admit(replica, outcome)
    else this.#parts.outcomes.add(replica, outcome, durability === 'all' ? 'all' : 'quorum')
  }

  /** Nobody sees a change in a coherent region before all know of it. */
  #invalidationBarrier(replica: Replica, { op, body, sink }: WriteRequest): InvalidationBarrier {
    const { engine, unacknowledged } = this.#parts
    const isOfKey = specOf(op.opcode).subject === 'key'
    const hash = isOfKey ? engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd) : undefined
    return new InvalidationBarrier(sink, unacknowledged, replica.partition, hash)
  }

  /** During an upgrade, some nodes do not. Entries then end with their time to live. */
  #knowsGrace(): boolean {
    const { current } = this.#parts.topology
    return current === undefined || isSupported(current, 'grace')
  }

  #admit(replica: Replica, region: RegionRecord, op: Operation): Durability {
    const durability = durabilityOf(op.durability, region)
    if (region.write !== undefined) requireAllowed(region, op)
    // Records must get out while too few replicas are in sync for new ones (R141).
    const settles = op.opcode === Opcode.settle || op.opcode === Opcode.settleRow
    requireWritable(this.#parts, replica, settles ? ANY_IN_SYNC : region, durability)
    if (specOf(op.opcode).creates && this.#parts.memory.level === 'full') {
      this.#parts.expiryAndEviction.evict(EVICTIONS_PER_WRITE)
      if (this.#parts.memory.level === 'full') {
        throw new CacheError(
          'OVERLOADED',
          'the memory of this node is full: raise memory.limit, or add nodes',
        )
      }
    }
    return durability
  }

  /** Answers a retry with the outcome of its first attempt. */
  #repeat(replica: Replica, session: SessionOutcomes, outcome: Outcome, durability: Durability): void {
    this.answeredFromTable++
    if (session.foundPartition !== replica.partition) {
      throw invalidArgument('an operation id was used for two keys')
    }
    outcome.partitionEpoch = session.foundEpoch
    outcome.sequence = session.foundSequence
    outcome.waitSequence = session.foundSequence
    outcome.number = session.foundNumber
    outcome.payload = session.foundPayload
    if (outcome.opcode === Opcode.delete && outcome.number === ONLY_STALE) outcome.status = Status.absent
    if (specOf(outcome.opcode).result === 'answer' && session.foundPayload !== undefined)
      answer(outcome, session.foundPayload)
    if (durability === 'one' || this.#answersRetriesEarly) {
      outcome.complete()
      return
    }
    this.#parts.outcomes.add(replica, outcome, durability)
  }

  #decide(write: Write): void {
    const { replica, op, body, outcome, nowMs } = write
    const { engine } = this.#parts
    if (op.opcode === Opcode.clear) {
      this.#clear(write)
      return
    }
    if (op.opcode === Opcode.invalidate) {
      this.#invalidate(write)
      return
    }
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const found = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    const freshness = found === NO_ENTRY ? Freshness.gone : engine.freshness(found, nowMs)
    // A group looks at each of its keys.
    const isOwnKey = op.opcode !== Opcode.atomic && op.opcode !== Opcode.importUploaded
    if (isOwnKey && isReservedForOthers(engine, found, op.roles, nowMs)) {
      if (specOf(op.opcode).creates) throw reservedForOthers('this key holds an entry that is')
      this.#nothing(replica, outcome)
      return
    }
    const entry = freshness === Freshness.fresh ? found : undefined
    switch (op.opcode) {
      case Opcode.fill:
      case Opcode.fillUploaded:
        if (op.token > 0 && op.codec !== Codec.none)
          this.#parts.fillLeases.loaded(replica.partition, hash, op, body, write.staged?.value)
        if (op.token > 0 && !this.#mayFill(write, hash)) this.#nothing(replica, outcome)
        else if (op.token > 0 && op.opcode === Opcode.fill && op.codec === Codec.none) this.#notFound(write)
        else if (!this.#holds(op, entry)) this.#showFailed(replica, op, entry, outcome)
        else this.#set(write, entry)
        return
      case Opcode.set:
      case Opcode.setUploaded:
        if (!this.#holds(op, entry)) this.#showFailed(replica, op, entry, outcome)
        else this.#set(write, entry)
        return
      case Opcode.rewrite:
      case Opcode.rewriteUploaded:
        if (freshness === Freshness.gone || !this.#holds(op, found)) this.#nothing(replica, outcome)
        else this.#store(write, this.#rewritten(found, op.codec), undefined)
        return
      case Opcode.delete:
        if (op.beforeStamp >= 0 && this.#spares(op, found, freshness)) {
          this.#nothing(replica, outcome)
          return
        }
        if (op.beforeStamp < 0 && !this.#holds(op, entry)) {
          this.#showFailed(replica, op, entry, outcome)
          return
        }
        // Even if nothing is stored: what a client loads now may be older than this delete (R49).
        this.#parts.fillLeases.written(replica.partition, hash)
        this.#parts.curves.deleted(op.regionId, hash)
        if (freshness === Freshness.gone) this.#deleteNothing(write)
        else this.#delete(write, found, freshness)
        return
      case Opcode.expire:
      case Opcode.touch:
        if (entry === undefined) this.#nothing(replica, outcome)
        else this.#expiry(write, entry)
        return
      case Opcode.increment:
        this.#increment(write, entry)
        return
      case Opcode.atomic:
        this.#atomic(write)
        return
      case Opcode.store:
      case Opcode.storeUploaded:
      case Opcode.storeDeletion:
      case Opcode.amend:
      case Opcode.amendUploaded:
        requireStore(write.region)
        if (op.opcode === Opcode.storeDeletion) this.#parts.curves.deleted(op.regionId, hash)
        this.#parts.pendingWrites.store(write, hash, entry)
        return
      case Opcode.importUploaded:
        this.#parts.imports.uploaded(write)
        return
      case Opcode.settle:
      case Opcode.settleRow:
        requireStore(write.region)
        this.#parts.pendingWrites.settle(write, hash, found)
        return
      default:
        if (specOf(op.opcode).result !== 'answer')
          throw new CacheError('UNSUPPORTED', `operation 0x${op.opcode.toString(16)} is not a write`)
        this.#answer(write)
    }
  }

  /** While its key has a pending record, a loaded row may be about to change (R135). */
  #mayFill({ replica: { partition }, region, op, body }: Write, hash: number): boolean {
    const { engine, fillLeases } = this.#parts
    const isPending = region.write !== undefined && findRecord(engine, partition, op, body) !== NO_ENTRY
    return (
      !(isPending && this.#recordBarsLoads) &&
      fillLeases.mayFill(partition, hash, op.token, tagViews(op, body))
    )
  }

  #rewritten(entry: EntryIndex, codec: number): SetFields {
    const { engine } = this.#parts
    const fields = rewrittenFields(engine, entry, codec)
    return this.#rewriteKeepsStamp ? fields : { ...fields, stamp: engine.invalidationStamps.highest }
  }

  #holds(op: Operation, entry: EntryIndex | undefined): boolean {
    return conditionHolds(this.#parts.engine, op, entry)
  }

  #showFailed(replica: Replica, op: Operation, entry: EntryIndex | undefined, outcome: Outcome): void {
    const w = this.#value
    w.clear()
    writeCurrent(this.#parts.engine, entry, w, op.clientVersion)
    outcome.status = Status.conditionFailed
    outcome.payload = w.toBytes()
    outcome.shows(replica.lastSequence)
  }

  /** A deletion for a write that an invalidation has overtaken spares what was written later, and shows nothing of it (R158). */
  #spares(op: Operation, found: EntryIndex, freshness: Freshness): boolean {
    const namesEntry = op.condition !== ConditionCode.none
    if (freshness === Freshness.gone) return namesEntry && op.beforeStamp === 0
    if (this.#parts.engine.stamp(found) < op.beforeStamp) return false
    return !namesEntry || !this.#holds(op, freshness === Freshness.fresh ? found : undefined)
  }

  /** There is no such entry. This too is answered only once the state that shows it is committed. */
  #nothing(replica: Replica, outcome: Outcome): void {
    outcome.status = Status.absent
    outcome.shows(replica.lastSequence)
  }

  #set(write: Write, replaced: EntryIndex | undefined): void {
    const { replica, region, op, body, nowMs } = write
    const fields = this.#fields
    const { engine, fillLeases } = this.#parts
    const isLoad = op.token > 0 && isFill(op)
    const hash = isLoad ? engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd) : 0
    const load = isLoad ? fillLeases.begun(replica.partition, hash, op.token) : undefined
    fields.codec = op.codec
    fields.createdAtMs = Math.max(0, nowMs - (load?.ageMs ?? 0))
    fields.stamp = load?.stamp ?? stampOf(engine, op, body)
    fields.graceMs = isFill(op) && this.#knowsGrace() ? op.graceMs : 0
    if (!keepsExpiry(op)) fields.expiresAtMs = expiryOf(ttlOf(write), fields.graceMs, nowMs)
    else if (replaced === undefined) fields.expiresAtMs = 0
    else fields.expiresAtMs = freshUntilMs(engine.expiresAtMs(replaced), engine.graceMs(replaced))
    fields.tagCount = op.tagCount
    fields.tags = body
    fields.tagsStart = op.tagsStart
    fields.tagsEnd = op.tagsEnd
    const tagsSeen =
      isLoad && region.sites !== undefined ? fillLeases.tagsSeen(replica.partition, hash) : undefined
    this.#store(write, fields, isLoad ? 'load' : 'set', tagsSeen)
  }

  /** Begins the effect of a write, with its note for other sites. @param kind undefined: it stays in this site */
  #begin({ replica, region }: Write, kind: ChangeKind | undefined, tagsSeen?: readonly Cursor[]): ByteWriter {
    const w = this.#log.effect
    w.clear()
    if (region.sites !== undefined && kind !== undefined)
      this.#log.notes.own(w, replica.partition, region.regionId, kind, tagsSeen)
    return w
  }

  /** Logs a set of the request's value. */
  #store(write: Write, fields: SetFields, kind: ChangeKind | undefined, tagsSeen?: readonly Cursor[]): void {
    const { replica, region, op, body, staged, id, outcome, nowMs } = write
    const valueBytes = staged === undefined ? op.valueEnd - op.valueStart : staged.value.totalBytes
    const budgetBytes = this.#parts.regions.budgetBytes(op.regionId)
    // An entry above `maxEntryBytes` takes nothing of the budget: it replaces the old one, and is evicted at once.
    if (budgetBytes > 0 && valueBytes > budgetBytes && valueBytes <= (region.maxEntryBytes ?? valueBytes)) {
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the value has ${valueBytes} bytes, but this node may hold ${budgetBytes} of region ${region.name}: raise its size`,
      )
    }
    const w = this.#begin(write, kind, tagsSeen)
    // With a number, followers do not take the time of creation for the present time.
    const number = fields.createdAtMs === nowMs ? NO_NUMBER : 0
    writeSetStart(w, id, number, op.regionId, body, op.keyStart, op.keyEnd, fields, staged !== undefined)
    if (staged === undefined) {
      w.varint(op.valueEnd - op.valueStart)
      w.raw(body, op.valueStart, op.valueEnd)
    } else {
      w.uint32(staged.stageId)
    }
    this.#parts.shipping.append(replica, outcome, nowMs, staged)
    this.#parts.expiryAndEviction.makeRoom(replica, op.regionId)
  }

  /** Other sites may hold the key (X1). */
  #deleteNothing(write: Write): void {
    const { replica, op, body, id, outcome, nowMs } = write
    if (!this.#log.notes.sends(op.regionId) || !keeps(this.#parts.brokenRules, 'site-logs-absent-delete')) {
      this.#nothing(replica, outcome)
      return
    }
    const w = this.#begin(write, op.flags & Flag.stale ? 'stale' : 'delete')
    writeEffectStart(w, EffectKind.unchanged, id, ONLY_STALE)
    writeKey(w, op.regionId, body, op.keyStart, op.keyEnd)
    outcome.status = Status.absent
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
  }

  #delete(write: Write, found: EntryIndex, freshness: Freshness): void {
    const { replica, op, body, id, outcome, nowMs } = write
    const { engine } = this.#parts
    const graceMs = op.flags & Flag.stale ? engine.graceMs(found) : 0
    const isStale = freshness === Freshness.stale
    if (isStale) {
      outcome.status = Status.absent
      outcome.number = ONLY_STALE
      if (graceMs > 0) {
        this.#deleteNothing(write)
        return
      }
    }
    const w = this.#begin(write, op.flags & Flag.stale ? 'stale' : 'delete')
    writeEffectStart(
      w,
      graceMs > 0 ? EffectKind.expiry : EffectKind.deleted,
      id,
      isStale ? ONLY_STALE : NO_NUMBER,
    )
    writeKey(w, op.regionId, body, op.keyStart, op.keyEnd)
    if (graceMs > 0) {
      const endMs = engine.expiresAtMs(found)
      w.float64(endMs > 0 ? Math.min(endMs, nowMs + graceMs) : nowMs + graceMs)
    }
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
  }

  /** A load found nothing: what is stored is outdated, and must not serve as a stale entry (R132). */
  #notFound({ replica, op, body, id, outcome, nowMs }: Write): void {
    const w = this.#log.effect
    w.clear()
    writeEffectStart(w, EffectKind.deleted, id, NO_NUMBER)
    writeKey(w, op.regionId, body, op.keyStart, op.keyEnd)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
  }

  #expiry(write: Write, entry: EntryIndex): void {
    const { replica, region, op, body, id, outcome, nowMs } = write
    const { engine } = this.#parts
    let ttlMs = op.ttlMs
    if (ttlMs < 0) {
      if (op.opcode === Opcode.expire) throw invalidArgument('expire needs a time to live')
      // A touch without a time to live renews the expiry: by the region's time to live, or by the entry's original one.
      const endMs = engine.expiresAtMs(entry)
      const lifeMs = endMs > 0 ? endMs - engine.graceMs(entry) - engine.createdAtMs(entry) : 0
      ttlMs = region.ttlMs > 0 ? region.ttlMs : lifeMs
    }
    const w = this.#begin(write, 'expiry')
    writeEffectStart(w, EffectKind.expiry, id, NO_NUMBER)
    writeKey(w, op.regionId, body, op.keyStart, op.keyEnd)
    w.float64(expiryOf(ttlMs, engine.graceMs(entry), nowMs))
    engine.touch(entry)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
  }

  #increment(write: Write, entry: EntryIndex | undefined): void {
    const { replica, region, op, body, id, outcome, nowMs } = write
    const { engine } = this.#parts
    let sum = op.initial + op.by
    const fields = this.#fields
    fields.codec = Codec.counter
    fields.createdAtMs = nowMs
    fields.stamp = stampOf(engine, op, body)
    fields.expiresAtMs = expiryOf(op.ttlMs < 0 ? region.ttlMs : op.ttlMs, 0, nowMs)
    fields.graceMs = 0
    fields.tagCount = 0
    fields.tags = undefined
    if (entry !== undefined) {
      if (engine.codec(entry) !== Codec.counter || engine.valueBytes(entry) !== 8) {
        throw new CacheError(
          'WRONG_TYPE',
          'the value is not a counter: only a value created by increment() or count() can be incremented, and counters are never encrypted',
        )
      }
      const value = this.#value
      value.clear()
      engine.copyValue(entry, value)
      sum = this.#valueReader.reset(value.bytes, 0, 8).float64() + op.by
      fields.createdAtMs = engine.createdAtMs(entry)
      fields.stamp = engine.stamp(entry)
      fields.expiresAtMs = engine.expiresAtMs(entry)
      fields.graceMs = engine.graceMs(entry)
    }
    checkSum(sum)
    const w = this.#begin(write, 'set')
    writeSetStart(w, id, sum, op.regionId, body, op.keyStart, op.keyEnd, fields, false)
    w.varint(8)
    w.float64(sum)
    outcome.number = sum
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    this.#parts.expiryAndEviction.makeRoom(replica, op.regionId)
  }

  #clear(write: Write): void {
    const { replica, op, body, id, outcome, nowMs } = write
    const { engine, applier, fillLeases, clearSteps } = this.#parts
    const isElsewhere = (op.flags & Flag.elsewhere) !== 0 && op.clientVersion >= SITES_VERSION
    if (engine.entries(replica.partition) === 0 && !this.#log.notes.sends(op.regionId)) {
      fillLeases.cleared(replica.partition, op.regionId)
      outcome.shows(replica.lastSequence)
      return
    }
    clearSteps.admit(replica)
    if (!engine.clears.admits(replica.partition, op.regionId, body, op.patternStart, op.patternEnd, op.roles))
      throw reservedForOthers('some of these entries are')
    const w = this.#begin(write, 'clear')
    const kind = isElsewhere ? EffectKind.unchanged : this.#log.clearKind(replica.partition, op.regionId)
    writeEffectStart(w, kind, id, NO_NUMBER)
    writeKey(w, op.regionId, body, op.patternStart, op.patternEnd)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    outcome.number = isElsewhere ? 0 : applier.removed
    if (kind === EffectKind.clearBegun) clearSteps.begin(replica, outcome)
  }

  /** INVALIDATE: hides the entries that carry one of the tags, and removes them later (R52). */
  #invalidate({ replica, op, body, id, outcome, nowMs }: Write): void {
    const { engine, tagSweeps } = this.#parts
    if (op.tagCount === 0) throw invalidArgument('no tag to invalidate')
    for (const { start, end } of tagRanges(op, body)) {
      if (!engine.tags.admits(replica.partition, op.regionId, body.subarray(start, end), op.roles))
        throw reservedForOthers('some of the entries with these tags are')
    }
    tagSweeps.admit(replica, op.tagCount)
    const settled = tagSweeps.settled(replica)
    const w = this.#log.effect
    w.clear()
    if (op.tagCount > 1) {
      writeEffectStart(w, EffectKind.batch, id, NO_NUMBER)
      w.blob(NO_RESULTS)
      w.varint(op.tagCount)
    }
    const ownId = op.tagCount > 1 ? undefined : id
    for (const { start, end } of tagRanges(op, body)) {
      const tag = body.subarray(start, end)
      this.#log.notes.own(w, replica.partition, op.regionId, 'tag')
      writeInvalidation(w, EffectKind.tagInvalidated, ownId, op.regionId, tag, nowMs, op.graceMs, settled)
    }
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    tagSweeps.begin(replica)
  }

  /** Decides a write that returns more than a number. */
  #answer(write: Write): void {
    const { replica, op, body, id, outcome, nowMs } = write
    const { atomic } = this.#parts
    const { partition, partitionEpoch } = replica
    atomic.decideOne(partition, partitionEpoch, replica.lastSequence + 1, op, body, nowMs)
    const result = atomic.results.toBytes()
    answer(outcome, result)
    this.#logGroup(write, id === undefined ? NO_RESULTS : result)
  }

  /** Logs what `atomic` has decided as one batch, with the results that a retry gets. */
  #logGroup({ replica, op, id, outcome, nowMs }: Write, results: Uint8Array): void {
    const { atomic } = this.#parts
    if (atomic.effectCount === 0) {
      outcome.shows(replica.lastSequence)
      return
    }
    const w = this.#log.effect
    w.clear()
    writeBatch(w, id, results, atomic.effectCount, atomic.effects)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    this.#parts.expiryAndEviction.makeRoom(replica, op.regionId)
  }

  #atomic(write: Write): void {
    const { replica, op, body, outcome, nowMs } = write
    const { atomic } = this.#parts
    const { partition, partitionEpoch } = replica
    const sequence = replica.lastSequence + 1
    const failed = atomic.decide(
      partition,
      partitionEpoch,
      sequence,
      op,
      body,
      op.valueStart,
      op.valueEnd,
      nowMs,
    )
    const w = this.#log.effect
    w.clear()
    if (failed >= 0) {
      w.varint(failed)
      outcome.status = Status.conditionFailed
      outcome.payload = w.toBytes()
      outcome.shows(replica.lastSequence)
      return
    }
    outcome.payload = atomic.results.toBytes()
    // A primary takes only groups for which it has room.
    if (atomic.effectCount > 0 && !hasRoomForBatch(this.#parts, atomic.effects.length)) {
      throw new CacheError(
        'OVERLOADED',
        'the memory of this node has no room for an atomic group: raise memory.limit',
      )
    }
    this.#logGroup(write, outcome.payload)
  }
}

/** @param result status and answer */
function answer(outcome: Outcome, result: Uint8Array): void {
  outcome.status = result[0] as number
  outcome.payload = result.subarray(1)
}

function isFill(op: Operation): boolean {
  return op.opcode === Opcode.fill || op.opcode === Opcode.fillUploaded
}
