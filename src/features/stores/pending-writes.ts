/**
 * Executes writes in regions that have a database behind them (docs/internals/features/stores.md). Nodes never
 * talk to the database. STORE and AMEND (a partial update) therefore leave a *pending record*, a hidden entry with the
 * write that the database may still lack. Clients list the records, write them to the database, and report the result
 * with SETTLE.
 *
 * - A key has at most one record. The entry and its record change in one batch, so they cannot diverge (R133).
 * - Write-behind caches the value together with its record. Write-through caches it once the database has it (R140).
 * - AMEND carries a note in which the client describes its write. It replaces a record only if that has the same note,
 *   or if the client names the record's version to show that it has merged the two writes (R150).
 * - SETTLE changes only the record whose version it names. When it removes the record, it cancels the loads of the key,
 *   because they may have read the old row (R139).
 * - If memory is too short for both, only the record is stored, and the value is not cached.
 *
 * Cost: a pending value is held and replicated twice, except that the entry and the record share a large value.
 */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import type { LargeValueSender, StagedValue } from '../../replication/large-values/large-value-sender.ts'
import {
  EffectKind,
  type SetFields,
  writeBatch,
  writeEffectStart,
  writeKey,
  writeSetStart,
} from '../../replication/log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../../replication/log/replication-log.ts'
import {
  expiryOf,
  hasRoomForBatch,
  ttlOf,
  type Write,
  writeStampOf,
} from '../../replication/primary/admitted-write.ts'
import { conditionHolds } from '../../replication/primary/entry-condition.ts'
import { writeCurrentEntry } from '../../replication/primary/entry-result.ts'
import type { ExpiryAndEviction } from '../../replication/primary/expiry-and-eviction.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import { findPendingRecord, pendingRegionOf } from '../../replication/state/regions/hidden-regions.ts'
import { Codec, ConditionCode, Opcode, TAG_BYTES_MAX } from '../../wire/operations.ts'
import { NOTE_PREFIX, type RecordState, SettleMode } from '../../wire/pending.ts'
import { Status } from '../../wire/results.ts'
import type { FillLeases } from '../loading/fill-leases.ts'
import { STATE_TAGS } from './pending-records.ts'

export interface PendingWritesParts extends NodeState {
  readonly fillLeases: FillLeases
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly largeValues: LargeValueSender
  readonly expiryAndEviction: ExpiryAndEviction
}

/** A value to log. It is either inline in `bytes`, or large and transferred separately as `staged`. */
interface Value {
  readonly codec: number
  readonly bytes: Uint8Array
  readonly staged: StagedValue | undefined
}

/** The share of memory that a region's records may take at their primary. It is low, since nodes hold replicas too. */
const MEMORY_SHARE_MAX = 1 / 8
const NO_BYTES = new Uint8Array(0)
const NOTE_PREFIX_BYTES = Buffer.from(NOTE_PREFIX)
const DELETION: Value = { codec: Codec.none, bytes: NO_BYTES, staged: undefined }

export class PendingWrites {
  readonly #parts: PendingWritesParts
  /** The effects of the next batch. */
  readonly #effects = new ByteWriter(4096)
  #effectCount = 0
  readonly #scratch = new ByteWriter(256)
  readonly #tags = new ByteWriter(64)
  /** The following flags are false only in tests that break their rules. */
  readonly #writeThroughWaits: boolean
  readonly #checksVersion: boolean
  readonly #settleCancelsLoads: boolean
  readonly #lateSettleEvicts: boolean
  readonly #requiresMerge: boolean

  constructor(parts: PendingWritesParts) {
    this.#parts = parts
    this.#writeThroughWaits = isRuleEnabled(parts.brokenRules, 'through-waits')
    this.#checksVersion = isRuleEnabled(parts.brokenRules, 'settle-names-version')
    this.#settleCancelsLoads = isRuleEnabled(parts.brokenRules, 'settle-ends-loads')
    this.#lateSettleEvicts = isRuleEnabled(parts.brokenRules, 'late-settle-drops')
    this.#requiresMerge = isRuleEnabled(parts.brokenRules, 'amend-adds-up')
  }

  /**
   * Decides STORE and AMEND. The response has the number 1 if the records fill half of their memory limit, which tells
   * the client to flush early.
   * @param hash the hash of the entry's key
   * @param entry the key's entry, if it is fresh
   * @throws CacheError OVERLOADED if the records have reached their memory limit (R141)
   */
  store(write: Write, hash: number, entry: EntryIndex | undefined): void {
    const { replica, region, op, body, staged, outcome } = write
    const { engine, regions, fillLeases } = this.#parts
    if (op.condition === ConditionCode.absent || op.condition === ConditionCode.present)
      throw invalidArgument(
        `in the region ${region.name} a condition must name a version: an absent entry says nothing about the row`,
      )
    const record = findPendingRecord(engine, replica.partition, op, body)
    const isWriteBehind = region.write === 'behind'
    if (
      !isWriteBehind &&
      record !== NO_ENTRY &&
      engine.carries(record, STATE_TAGS.pending) &&
      this.#writeThroughWaits
    ) {
      outcome.status = Status.again
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    const isRecordVisible = isWriteBehind && record !== NO_ENTRY && engine.codec(record) !== Codec.none
    const current = entry ?? (isRecordVisible ? record : undefined)
    if (!conditionHolds(engine, op, current)) {
      this.#scratch.clear()
      writeCurrentEntry(engine, current, this.#scratch)
      outcome.status = Status.conditionFailed
      outcome.payload = this.#scratch.toBytes()
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    const note = noteOfWrite(write)
    if (note !== undefined && !this.#mayAmend(write, record, note) && this.#requiresMerge) {
      outcome.status = Status.again
      outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    const isDeletion = op.opcode === Opcode.storeDeletion
    if (!isDeletion && op.codec === Codec.none) throw invalidArgument('a write needs a value')
    const bytes = isDeletion || staged !== undefined ? NO_BYTES : body.subarray(op.valueStart, op.valueEnd)
    const value = isDeletion ? DELETION : { codec: op.codec, bytes, staged }
    const valueBytes = staged?.value.totalBytes ?? bytes.length
    outcome.number = this.#checkRecordMemory(write, record, valueBytes) ? 1 : 0
    this.#beginBatch()
    this.#writeSetEffect(
      write,
      pendingRegionOf(op.regionId),
      this.#recordFields(write, value.codec, 'pending', note),
      value,
    )
    const budgetBytes = regions.budgetBytes(op.regionId)
    const mayCacheValue =
      (budgetBytes === 0 || valueBytes <= budgetBytes) && hasRoomForBatch(this.#parts, bytes.length)
    if (isWriteBehind && !isDeletion && mayCacheValue)
      this.#writeSetEffect(write, op.regionId, this.#entryFields(write, op.codec), value)
    else
      this.#writeKeyEffect(
        write,
        op.regionId,
        isWriteBehind && isDeletion ? EffectKind.deleted : EffectKind.evicted,
      )
    this.#logBatch(write, staged)
    fillLeases.onKeyWritten(replica.partition, hash)
  }

  /**
   * Decides SETTLE and SETTLE_ROW. Answers `absent` unless the key's record has the version that the condition names.
   * @param hash the hash of the entry's key
   * @param storedEntry the entry, fresh or not
   */
  settle(write: Write, hash: number, storedEntry: EntryIndex): void {
    const { replica, op, body, outcome } = write
    const { engine, fillLeases } = this.#parts
    if (op.condition !== ConditionCode.version) throw invalidArgument('SETTLE must name a version')
    const record = findPendingRecord(engine, replica.partition, op, body)
    const includesRow = op.opcode === Opcode.settleRow
    if (includesRow && op.codec === Codec.none) throw invalidArgument('SETTLE_ROW needs a value')
    const mode = includesRow ? SettleMode.cached : op.mode
    this.#beginBatch()
    if (record === NO_ENTRY || (!conditionHolds(engine, op, record) && this.#checksVersion)) {
      outcome.status = Status.absent
      // The record was lost or dropped, and its write may have reached the database since the entry was loaded.
      const isLateSettle = record === NO_ENTRY && mode <= SettleMode.cached && this.#lateSettleEvicts
      if (isLateSettle) fillLeases.onKeyWritten(replica.partition, hash)
      if (isLateSettle && storedEntry !== NO_ENTRY) {
        this.#writeKeyEffect(write, op.regionId, EffectKind.evicted)
        // The operation id is not logged, because a retry would then be told that it has settled a record.
        this.#logBatch({ ...write, id: undefined }, undefined)
      } else outcome.markReadOnlyAt(replica.lastSequence)
      return
    }
    switch (mode) {
      case SettleMode.adopt:
        this.#writeKeyEffect(write, pendingRegionOf(op.regionId), EffectKind.expiry)
        this.#effects.float64(0)
        this.#logBatch(write, undefined)
        return
      case SettleMode.fail:
      case SettleMode.retry:
        this.#changeState(write, record, mode === SettleMode.fail ? 'failed' : 'pending')
        return
      case SettleMode.stored:
      case SettleMode.cached:
      case SettleMode.drop:
        this.#removeRecord(write, record, mode)
        if (this.#settleCancelsLoads) fillLeases.onKeyWritten(replica.partition, hash)
        return
      default:
        throw invalidArgument(`SETTLE has no mode ${mode}`)
    }
  }

  /**
   * Whether AMEND may replace the record. A record from before a data loss cannot be merged, because its columns would
   * get a new stamp although the row may be newer. The client flushes such a record first (R150).
   */
  #mayAmend(write: Write, record: EntryIndex, note: Uint8Array): boolean {
    const { engine } = this.#parts
    const { replacedEpoch, replacedSequence } = write.op
    if (record === NO_ENTRY) return replacedEpoch === 0
    if (this.#isFromBeforeLoss(write, record))
      return (
        replacedEpoch === 0 && (engine.carries(record, note) || engine.carries(record, STATE_TAGS.failed))
      )
    if (replacedEpoch === 0) return engine.carries(record, note)
    return engine.valueEpoch(record) === replacedEpoch && engine.valueSequence(record) === replacedSequence
  }

  #isFromBeforeLoss({ replica }: Write, record: EntryIndex): boolean {
    const { engine, topology } = this.#parts
    return engine.valueEpoch(record) < (topology.current?.partitions[replica.partition]?.recoveredAt ?? 0)
  }

  /** Throws OVERLOADED if the records are at their memory limit, and returns whether they fill half of it. */
  #checkRecordMemory({ region }: Write, replacedRecord: EntryIndex, valueBytes: number): boolean {
    const { engine, regions, memory } = this.#parts
    const limitBytes = Math.min(
      regions.pendingBytesMax(region.regionId),
      memory.limitBytes * MEMORY_SHARE_MAX,
    )
    const { bytes } = engine.regionStats(pendingRegionOf(region.regionId))
    if (
      bytes >= limitBytes &&
      (replacedRecord === NO_ENTRY || valueBytes > engine.valueBytes(replacedRecord))
    )
      throw new CacheError(
        'OVERLOADED',
        `this node holds ${bytes} bytes of writes to the region ${region.name} that are not in its database yet (maxPendingBytes): check the database, and \`ringcache store failed\``,
      )
    return 2 * bytes >= limitBytes
  }

  /** Removes the record. Depending on the mode and the record, the entry is removed, cached or left as it is. */
  #removeRecord(write: Write, record: EntryIndex, mode: number): void {
    const { region, op, body } = write
    const { engine } = this.#parts
    const includesRow = op.opcode === Opcode.settleRow
    if (mode === SettleMode.drop) this.#writeKeyEffect(write, op.regionId, EffectKind.evicted)
    else if (region.write === 'through' && engine.codec(record) === Codec.none)
      this.#writeKeyEffect(write, op.regionId, EffectKind.deleted)
    else if (mode === SettleMode.cached && (includesRow || engine.largeValue(record) === undefined)) {
      const value = includesRow
        ? { codec: op.codec, bytes: body.subarray(op.valueStart, op.valueEnd), staged: undefined }
        : this.#valueOf(record)
      // A record from before a data loss is not cached, because the row in the database may be newer (R143).
      if (!this.#isFromBeforeLoss(write, record) && hasRoomForBatch(this.#parts, value.bytes.length))
        this.#writeSetEffect(write, op.regionId, this.#entryFields(write, value.codec), value)
    }
    this.#writeKeyEffect(write, pendingRegionOf(op.regionId), EffectKind.deleted)
    this.#logBatch(write, undefined)
  }

  /**
   * Marks a record as pending or failed. The version of its value is preserved, because the database uses that version
   * to order the writes of the row (R137).
   */
  #changeState(write: Write, record: EntryIndex, state: RecordState): void {
    const { engine, largeValues } = this.#parts
    const note = this.#noteOfRecord(record)
    const value = this.#valueOf(record)
    const fields = {
      ...this.#recordFields(write, value.codec, state, note),
      createdAtMs: engine.createdAtMs(record),
      valueEpoch: engine.valueEpoch(record),
      valueSequence: engine.valueSequence(record),
    }
    this.#writeSetEffect(write, pendingRegionOf(write.op.regionId), fields, value)
    try {
      this.#logBatch(write, value.staged)
    } catch (error) {
      if (value.staged !== undefined) largeValues.end(value.staged.stageId)
      throw error
    }
  }

  #noteOfRecord(record: EntryIndex): Uint8Array | undefined {
    const { engine } = this.#parts
    this.#scratch.clear()
    engine.copyTags(record, this.#scratch)
    const tags = new ByteReader(this.#scratch.toBytes())
    const lastTag = Array.from({ length: engine.tagCount(record) }, () => tags.blob()).at(-1)
    return lastTag !== undefined && NOTE_PREFIX_BYTES.equals(lastTag.subarray(0, NOTE_PREFIX_BYTES.length))
      ? lastTag
      : undefined
  }

  /**
   * Returns the record's value, which is valid until `#scratch` is reused. A large value is staged for the followers.
   */
  #valueOf(record: EntryIndex): Value {
    const { engine, largeValues } = this.#parts
    const codec = engine.codec(record)
    const value = engine.largeValue(record)
    if (value !== undefined)
      return { codec, bytes: NO_BYTES, staged: { stageId: largeValues.stageStoredValue(value), value } }
    this.#scratch.clear()
    engine.copyValue(record, this.#scratch)
    return { codec, bytes: this.#scratch.bytes.subarray(0, this.#scratch.length), staged: undefined }
  }

  #recordFields(
    { op, body, nowMs }: Write,
    codec: number,
    state: RecordState,
    note: Uint8Array | undefined,
  ): SetFields {
    const tags = this.#tags
    const hasReason = state === 'failed' && op.tagCount === 1
    tags.clear()
    tags.blob(STATE_TAGS[state])
    if (hasReason) tags.raw(body, op.tagsStart, op.tagsEnd)
    if (note !== undefined) tags.blob(note)
    return {
      codec,
      createdAtMs: nowMs,
      stamp: 0,
      expiresAtMs: 0,
      graceMs: 0,
      tagCount: 1 + Number(hasReason) + Number(note !== undefined),
      tags: tags.bytes,
      tagsStart: 0,
      tagsEnd: tags.length,
    }
  }

  #entryFields(write: Write, codec: number): SetFields {
    const { op, body, nowMs } = write
    return {
      codec,
      createdAtMs: nowMs,
      stamp: writeStampOf(this.#parts.engine, op, body),
      expiresAtMs: expiryOf(ttlOf(write), op.graceMs, nowMs),
      graceMs: op.graceMs,
      tagCount: op.tagCount,
      tags: body,
      tagsStart: op.tagsStart,
      tagsEnd: op.tagsEnd,
    }
  }

  #beginBatch(): void {
    this.#effects.clear()
    this.#effectCount = 0
  }

  #writeSetEffect({ op, body }: Write, regionId: number, fields: SetFields, { bytes, staged }: Value): void {
    const w = this.#effects
    writeSetStart(
      w,
      undefined,
      NO_NUMBER,
      regionId,
      body,
      op.keyStart,
      op.keyEnd,
      fields,
      staged !== undefined,
    )
    if (staged === undefined) w.blob(bytes)
    else w.uint32(0)
    this.#effectCount++
  }

  /** Writes the kind, region and key of an effect. The caller appends any further fields. */
  #writeKeyEffect({ op, body }: Write, regionId: number, kind: number): void {
    writeEffectStart(this.#effects, kind, undefined, NO_NUMBER)
    writeKey(this.#effects, regionId, body, op.keyStart, op.keyEnd)
    this.#effectCount++
  }

  #logBatch({ replica, op, id, outcome, nowMs }: Write, staged: StagedValue | undefined): void {
    const { log, shipping, expiryAndEviction } = this.#parts
    log.effect.clear()
    writeBatch(log.effect, id, NO_BYTES, this.#effectCount, this.#effects, staged?.stageId)
    shipping.append(replica, outcome, nowMs, staged)
    expiryAndEviction.makeRoom(replica, op.regionId)
  }
}

/** Returns the tag that stores the note of an AMEND. @throws CacheError INVALID_ARGUMENT if the note is too long */
function noteOfWrite({ op, body }: Write): Uint8Array | undefined {
  if (op.opcode !== Opcode.amend && op.opcode !== Opcode.amendUploaded) return undefined
  const note = Buffer.concat([NOTE_PREFIX_BYTES, body.subarray(op.patternStart, op.patternEnd)])
  if (note.length <= TAG_BYTES_MAX) return note
  throw invalidArgument(`a note may have ${TAG_BYTES_MAX - NOTE_PREFIX_BYTES.length} bytes`)
}
