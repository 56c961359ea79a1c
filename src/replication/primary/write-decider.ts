/**
 * Decides what a write does to its entry, once the primary has admitted it (primary.ts). The result is logged as an
 * effect, such as the sum of an increment or an absolute expiry, which followers apply without deciding anything (R11).
 *
 * The rules for each key are in key-writes.ts. This file also fills in the outcome, the pending response of the write.
 * The caller decides when that may be sent. The features decide all writes but the plain ones (feature-writes.ts).
 */

import { type EntryIndex, Freshness, NO_ENTRY } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { ConditionCode, Flag, keepsExpiry, Opcode, type Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { ChangeKind, Cursor } from '../../wire/site-changes.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import type { Applier } from '../log/applier.ts'
import { EffectKind, type SetFields, writeBatch, writeEffectStart, writeKey } from '../log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../log/replication-log.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import { isReservedForOthers, reservedEntryError } from '../state/regions/reserved-entries.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { hasRoomForBatch, isReadBeforeInvalidation, type Write } from './admitted-write.ts'
import type { AtomicGroup } from './atomic-group.ts'
import type { ClearSteps } from './clear-steps.ts'
import { conditionHolds, isPresent } from './entry-condition.ts'
import { writeCurrentEntry } from './entry-result.ts'
import type { ExpiryAndEviction } from './expiry-and-eviction.ts'
import type { PrimaryPorts } from './feature-writes.ts'
import { type KeyState, KeyWrites, stateOf } from './key-writes.ts'
import { rewrittenFields } from './rewritten-entry.ts'

export interface WriteDeciderParts extends NodeState {
  readonly applier: Applier
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly atomic: AtomicGroup
  readonly expiryAndEviction: ExpiryAndEviction
  readonly clearSteps: ClearSteps
  readonly features: PrimaryPorts
}

/**
 * The logged result of a delete that found no fresh entry. Its caller and any retry are told that the key was absent.
 */
export const NO_FRESH_ENTRY = 1
const NO_RESULTS = new Uint8Array(0)

export class WriteDecider {
  readonly keys: KeyWrites
  readonly #parts: WriteDeciderParts
  readonly #log: ReplicationLog
  /** False only in tests that break the rule. */
  readonly #rewriteKeepsStamp: boolean
  readonly #scratch: ByteWriter = new ByteWriter(64)

  constructor(parts: WriteDeciderParts) {
    this.#parts = parts
    this.#log = parts.log
    this.keys = new KeyWrites(parts)
    this.#rewriteKeepsStamp = isRuleEnabled(parts.brokenRules, 'rewrite-keeps-stamp')
  }

  /** Logs the effect of the write, if any, and fills in its outcome. @throws CacheError if the write is refused */
  decide(write: Write): void {
    const { replica, op, body, outcome, nowMs } = write
    const { engine, features } = this.#parts
    if (op.opcode === Opcode.clear) {
      this.#clear(write)
      return
    }
    if (op.opcode === Opcode.invalidate) {
      features.writes.decidePartitionWrite(write)
      return
    }
    if (op.opcode === Opcode.set && !this.#dependsOnEntry(op)) {
      this.#set(write, undefined)
      return
    }
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    let storedEntry = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    const freshness = storedEntry === NO_ENTRY ? Freshness.gone : engine.freshness(storedEntry, nowMs)
    if (
      freshness === Freshness.gone &&
      storedEntry !== NO_ENTRY &&
      this.#parts.expiryAndEviction.expireIfDue(storedEntry, nowMs)
    )
      storedEntry = NO_ENTRY
    // Atomic groups and imports check the roles for each of their keys themselves.
    const hasSingleKey = op.opcode !== Opcode.atomic && op.opcode !== Opcode.importUploaded
    if (hasSingleKey && isReservedForOthers(engine, storedEntry, op.roles, nowMs)) {
      if (specOf(op.opcode).creates) throw reservedEntryError('this key holds an entry that is')
      this.answerAbsent(replica, outcome)
      return
    }
    const entry = isPresent(engine, storedEntry, nowMs) ? storedEntry : undefined
    switch (op.opcode) {
      case Opcode.set:
      case Opcode.setUploaded:
        if (this.checkCondition(write, entry)) this.#set(write, entry)
        return
      case Opcode.rewrite:
      case Opcode.rewriteUploaded:
        if (freshness === Freshness.gone || !this.#conditionHolds(op, storedEntry))
          this.answerAbsent(replica, outcome)
        else this.logSet(write, this.#fieldsForRewrite(write, storedEntry), undefined)
        return
      case Opcode.delete:
        if (op.beforeStamp >= 0 && this.#mustSkipDelete(op, storedEntry, freshness)) {
          this.answerAbsent(replica, outcome)
          return
        }
        if (op.beforeStamp >= 0 || this.checkCondition(write, entry))
          this.#delete(write, hash, storedEntry, freshness)
        return
      case Opcode.expire:
      case Opcode.touch:
        this.#changeExpiry(write, stateOf(engine, entry))
        return
      case Opcode.increment:
        this.#increment(write, stateOf(engine, entry))
        return
      case Opcode.atomic:
        this.#decideAtomicGroup(write)
        return
      default:
        if (specOf(op.opcode).result === 'answer') this.#decideWithResult(write)
        else features.writes.decideKeyWrite(write, hash, storedEntry, entry)
    }
  }

  /** Whether a set has to look at the entry that it replaces. */
  #dependsOnEntry(op: Operation): boolean {
    const hasCondition = op.condition !== ConditionCode.none || op.turn >= 0
    const mayBeReserved = op.roles !== undefined && this.#parts.engine.hasReserved
    return hasCondition || keepsExpiry(op) || mayBeReserved || this.#mayBeWatched()
  }

  /** Whether a watch has to see the expiry of an entry that is replaced before its removal was due. */
  #mayBeWatched(): boolean {
    return this.#log.lending.lastWatchedMs > Number.NEGATIVE_INFINITY
  }

  #fieldsForRewrite({ op, region }: Write, entry: EntryIndex): SetFields {
    const { engine } = this.#parts
    const fields = rewrittenFields(engine, entry, op.codec, region.ttlMs)
    return this.#rewriteKeepsStamp ? fields : { ...fields, stamp: engine.invalidationStamps.highest }
  }

  #conditionHolds(op: Operation, entry: EntryIndex | undefined): boolean {
    return conditionHolds(this.#parts.engine, op, entry)
  }

  /** Returns whether the write's condition holds for the fresh entry. If not, it answers with that entry. */
  checkCondition(write: Write, entry: EntryIndex | undefined): boolean {
    const { replica, op, body, outcome } = write
    const isAdmitted =
      op.turn < 0
        ? !isReadBeforeInvalidation(this.#parts, write)
        : this.#parts.features.writes.admitsUpdate(write)
    if (isAdmitted && conditionHolds(this.#parts.engine, op, entry)) return true
    const isLoad = (op.opcode === Opcode.fill || op.opcode === Opcode.fillUploaded) && op.token > 0
    if (entry === undefined && !isLoad) this.keys.onEntryMissed(replica.partition, op, body)
    const w = this.#scratch
    w.clear()
    writeCurrentEntry(this.#parts.engine, entry, w)
    outcome.status = Status.conditionFailed
    outcome.payload = w.toBytes()
    outcome.markReadOnlyAt(replica.lastSequence)
    return false
  }

  /**
   * Whether a delete with `beforeStamp` must leave the key alone. If a client's tag invalidation overtakes its earlier
   * write, the client sends this delete in place of the write. The delete must neither remove nor reveal an entry that
   * was written after the invalidation, whose Lamport timestamp is `beforeStamp` (R158).
   */
  #mustSkipDelete(op: Operation, storedEntry: EntryIndex, freshness: Freshness): boolean {
    const hasCondition = op.condition !== ConditionCode.none
    if (freshness === Freshness.gone) return hasCondition && op.beforeStamp === 0
    if (this.#parts.engine.stamp(storedEntry) < op.beforeStamp) return false
    return !hasCondition || !this.#conditionHolds(op, freshness === Freshness.fresh ? storedEntry : undefined)
  }

  /** Answers that there is no such entry. That reveals state, so the answer waits until the log so far is committed. */
  answerAbsent(replica: Replica, outcome: Outcome): void {
    outcome.status = Status.absent
    outcome.markReadOnlyAt(replica.lastSequence)
  }

  #set(write: Write, replacedEntry: EntryIndex | undefined): void {
    const before = keepsExpiry(write.op) ? stateOf(this.#parts.engine, replacedEntry) : undefined
    this.logSet(write, this.keys.fieldsOfSet(write, before), 'set')
  }

  /** Returns the writer for the effect of a write, which `#append` then logs. */
  #newEffect(): ByteWriter {
    this.#log.effect.clear()
    return this.#log.effect
  }

  #append({ replica, outcome, nowMs }: Write, staged?: StagedValue): void {
    this.#parts.shipping.append(replica, outcome, nowMs, staged)
  }

  logSet(write: Write, fields: SetFields, kind: ChangeKind | undefined, tagsSeen?: readonly Cursor[]): void {
    // For other sites, a value that was read earlier is a load, and so loses against their writes (X5).
    this.keys.set(this.#newEffect(), write, fields, write.op.readStamp < 0 ? kind : kind && 'load', tagsSeen)
    this.#append(write, write.staged)
    this.#parts.expiryAndEviction.makeRoom(write.replica, write.op.regionId)
  }

  #delete(write: Write, hash: number, storedEntry: EntryIndex, freshness: Freshness): void {
    const { replica, op, outcome, nowMs } = write
    const { engine, brokenRules } = this.#parts
    const kind = op.flags & Flag.stale ? 'stale' : 'delete'
    const graceMs = kind === 'stale' && freshness !== Freshness.gone ? engine.graceMs(storedEntry) : 0
    const wasPresent = isPresent(engine, storedEntry, nowMs)
    const hasEffect = this.keys.delete(this.#newEffect(), write, hash, {
      kind,
      isFound: freshness === Freshness.fresh || (freshness === Freshness.stale && graceMs === 0),
      isSent: isRuleEnabled(brokenRules, 'site-logs-absent-delete'),
      keptUntilMs: graceMs > 0 ? Math.min(engine.expiresAtMs(storedEntry) || Infinity, nowMs + graceMs) : 0,
      result: wasPresent ? NO_NUMBER : NO_FRESH_ENTRY,
    })
    if (!wasPresent) outcome.status = Status.absent
    if (!wasPresent && freshness !== Freshness.gone) outcome.number = NO_FRESH_ENTRY
    if (hasEffect) this.#append(write)
    else this.answerAbsent(replica, outcome)
  }

  #changeExpiry(write: Write, before: KeyState | undefined): void {
    const { replica, op, outcome } = write
    if (before === undefined) {
      this.answerAbsent(replica, outcome)
      return
    }
    if (op.opcode === Opcode.expire && op.ttlMs < 0) throw invalidArgument('expire needs a time to live')
    this.keys.restartTtl(this.#newEffect(), write, before)
    this.#append(write)
  }

  #increment(write: Write, before: KeyState | undefined): void {
    const sum = this.keys.nextCount(write, before)
    this.keys.count(this.#newEffect(), write, this.keys.fieldsOfCounter(write, before), sum, sum)
    write.outcome.number = sum
    this.#append(write)
    this.#parts.expiryAndEviction.makeRoom(write.replica, write.op.regionId)
  }

  #clear(write: Write): void {
    const { replica, op, body, id, outcome, nowMs } = write
    const { engine, applier, features, clearSteps } = this.#parts
    const isForOtherSitesOnly = (op.flags & Flag.elsewhere) !== 0
    if (engine.entries(replica.partition) === 0 && !features.logExport.sends(op.regionId)) {
      features.entries.keysCleared(
        replica.partition,
        op.regionId,
        body.subarray(op.patternStart, op.patternEnd),
      )
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    clearSteps.admit(replica)
    if (!engine.clears.admits(replica.partition, op.regionId, body, op.patternStart, op.patternEnd, op.roles))
      throw reservedEntryError('some of these entries are')
    const w = this.#newEffect()
    this.keys.note(w, write, 'clear')
    const kind = isForOtherSitesOnly
      ? EffectKind.unchanged
      : this.#log.clearKind(replica.partition, op.regionId)
    writeEffectStart(w, kind, id, NO_NUMBER)
    writeKey(w, op.regionId, body, op.patternStart, op.patternEnd)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    outcome.number = isForOtherSitesOnly ? 0 : applier.removedCount
    if (kind === EffectKind.clearBegun) clearSteps.begin(replica, outcome)
  }

  /** Decides a write that returns more than a number. */
  #decideWithResult(write: Write): void {
    const { id, outcome } = write
    const { atomic } = this.#parts
    atomic.decideOne(write)
    const result = atomic.results.toBytes()
    fillOutcome(outcome, result)
    this.#logGroup(write, id === undefined ? NO_RESULTS : result)
  }

  /** Logs what `atomic` has decided as one batch, with the results that a retry gets. */
  #logGroup({ replica, op, id, outcome, nowMs }: Write, results: Uint8Array): void {
    const { atomic } = this.#parts
    if (atomic.effectCount === 0) {
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    const w = this.#newEffect()
    writeBatch(w, id, results, atomic.effectCount, atomic.effects)
    this.#parts.shipping.append(replica, outcome, nowMs, undefined)
    this.#parts.expiryAndEviction.makeRoom(replica, op.regionId)
  }

  #decideAtomicGroup(write: Write): void {
    const { replica, outcome } = write
    const { atomic, expiryAndEviction } = this.#parts
    // This reads the group twice, so it is done only where a watch could miss the expiry.
    if (this.#mayBeWatched())
      for (const entry of atomic.storedEntries(write)) expiryAndEviction.expireIfDue(entry, write.nowMs)
    const failedCheckIndex = atomic.decide(write)
    const w = this.#newEffect()
    if (failedCheckIndex >= 0) {
      w.varint(failedCheckIndex)
      outcome.status = Status.conditionFailed
      outcome.payload = w.toBytes()
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    outcome.payload = atomic.results.toBytes()
    // A batch cannot be refused once it is partly applied, so the memory for all of it is checked first.
    if (atomic.effectCount > 0 && !hasRoomForBatch(this.#parts, atomic.effects.length)) {
      throw new CacheError(
        'OVERLOADED',
        'the memory of this node has no room for an atomic group: raise memory.limit',
      )
    }
    this.#logGroup(write, outcome.payload)
  }
}

/** Fills the outcome from an encoded result, which is a status byte followed by the payload. */
export function fillOutcome(outcome: Outcome, result: Uint8Array): void {
  outcome.status = result[0] as number
  outcome.payload = result.subarray(1)
}
