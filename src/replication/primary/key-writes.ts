/**
 * Decides what a set, a delete, a change of the expiry and a counter do to one key, and encodes the resulting effect.
 * Single writes (write-decider.ts) and the members of atomic groups (atomic-group.ts) both use these methods.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { isAbsence, withoutAbsenceMark } from '../../wire/absences.ts'
import { Codec, CountRestart, keepsExpiry, Opcode, type Operation } from '../../wire/operations.ts'
import type { ChangeKind, Cursor } from '../../wire/site-changes.ts'
import {
  EffectKind,
  type SetFields,
  writeEffectStart,
  writeKey,
  writeSetStart,
  writeTtl,
} from '../log/effects.ts'
import { type EntryTimes, keptTtlField, restartedTtlMs, ttlField } from '../log/own-ttl.ts'
import { NO_NUMBER } from '../log/replication-log.ts'
import type { NodeState } from '../state/node-state.ts'
import { expiryOf, freshUntilMs, ttlOf, type Write, writeStampOf } from './admitted-write.ts'
import { checkCounterRange } from './write-limits.ts'

/** A write of one key. A member of an atomic group has neither an operation id nor a staged value. */
export type KeyWrite = Omit<Write, 'outcome'>

/** The fresh entry of a key, as it is stored or as the earlier members of an atomic group have left it. */
export interface KeyState extends EntryTimes, Pick<SetFields, 'codec' | 'stamp'> {
  /** The stored entry that has the value, or the value's bytes. */
  readonly value: EntryIndex | Uint8Array
}

interface Deletion {
  readonly kind: 'delete' | 'stale'
  /** Whether there is an entry to change. */
  readonly isFound: boolean
  /** Whether the delete may be sent to other sites although there is no such entry. */
  readonly isSent: boolean
  /** Until when the entry stays as a stale one. By default, it is removed. */
  readonly keptUntilMs?: number
  /** The number that a retry gets. */
  readonly result?: number
}

type MutableFields = { -readonly [K in keyof SetFields]: SetFields[K] }

const COUNTER_BYTES = 8

export class KeyWrites {
  readonly #node: NodeState
  readonly #scratch = new ByteWriter(COUNTER_BYTES)
  readonly #reader = new ByteReader(new Uint8Array(0))
  /** The object that the methods return, which is reused to save an allocation for each write. */
  readonly #fields: MutableFields = {
    codec: 0,
    createdAtMs: 0,
    stamp: 0,
    expiresAtMs: 0,
    ttlMs: 0,
    graceMs: 0,
    tagCount: 0,
    tags: undefined,
    tagsStart: 0,
    tagsEnd: 0,
  }

  constructor(node: NodeState) {
    this.#node = node
  }

  /** Returns the fields of the entry that a set stores. They are valid until the next call. */
  fieldsOfSet(write: KeyWrite, before: KeyState | undefined, graceMs = 0): MutableFields {
    const { region, op, body, nowMs } = write
    const { engine } = this.#node
    const fields = this.#fields
    fields.codec = isAbsence(op.codec) && !this.#keepsAbsenceMarks() ? withoutAbsenceMark(op.codec) : op.codec
    fields.createdAtMs = nowMs
    fields.stamp = writeStampOf(engine, op, body)
    fields.graceMs = graceMs
    fields.expiresAtMs = keepsExpiry(op)
      ? freshUntilMs(before?.expiresAtMs ?? 0, before?.graceMs ?? 0)
      : expiryOf(ttlOf(write), graceMs, nowMs)
    fields.ttlMs = 0
    if (op.ownTtlMs >= 0) fields.ttlMs = ttlField(engine, fields, op.ownTtlMs || region.ttlMs)
    else if (before !== undefined && keepsExpiry(op))
      fields.ttlMs = keptTtlField(engine, fields, before, region.ttlMs)
    fields.tagCount = op.tagCount
    fields.tags = body
    fields.tagsStart = op.tagsStart
    fields.tagsEnd = op.tagsEnd
    return fields
  }

  /**
   * Encodes a set of the request's value. Without a `kind`, the write is not sent to other sites.
   * @throws CacheError VALUE_TOO_LARGE
   */
  set(
    w: ByteWriter,
    write: KeyWrite,
    fields: SetFields,
    kind: ChangeKind | undefined,
    tagsSeen?: readonly Cursor[],
  ): void {
    const { region, op, body, staged, id, nowMs } = write
    const valueBytes = staged === undefined ? op.valueEnd - op.valueStart : staged.value.totalBytes
    const budgetBytes = this.#node.regions.budgetBytes(op.regionId)
    // An entry above `maxEntryBytes` is accepted, since it needs no budget: it replaces the old entry and is evicted.
    if (budgetBytes > 0 && valueBytes > budgetBytes && valueBytes <= (region.maxEntryBytes ?? valueBytes)) {
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the value has ${valueBytes} bytes, but this node may hold ${budgetBytes} of region ${region.name}: raise its size`,
      )
    }
    // Each site caches its own absences, because the mark cannot be sent.
    this.note(w, write, kind === 'load' && isAbsence(op.codec) ? undefined : kind, tagsSeen)
    // Followers set their clocks by the creation time of a set, unless it has a numeric result. A loaded value is dated
    // from the start of its load, so it gets the result 0 to keep those clocks from going back.
    const number = fields.createdAtMs === nowMs ? NO_NUMBER : 0
    writeSetStart(w, id, number, op.regionId, body, op.keyStart, op.keyEnd, fields, staged !== undefined)
    if (staged === undefined) {
      w.varint(valueBytes)
      w.raw(body, op.valueStart, op.valueEnd)
    } else w.uint32(staged.stageId)
  }

  /** Returns the value of a counter. @throws CacheError WRONG_TYPE */
  counterOf({ codec, value }: KeyState): number {
    const { engine } = this.#node
    const isStored = typeof value === 'number'
    // The length is checked too, because a client can store any bytes under the counter codec.
    if (codec !== Codec.counter || (isStored ? engine.valueBytes(value) : value.length) !== COUNTER_BYTES) {
      throw new CacheError(
        'WRONG_TYPE',
        'the value is not a counter: only a value created by increment() or count() can be incremented, and counters are never encrypted',
      )
    }
    this.#scratch.clear()
    if (isStored) engine.copyValue(value, this.#scratch)
    return this.#reader.reset(isStored ? this.#scratch.bytes : value, 0, COUNTER_BYTES).float64()
  }

  /** Returns the value of a counter after INCREMENT or COUNT. @throws CacheError WRONG_TYPE, INVALID_ARGUMENT */
  nextCount({ op }: KeyWrite, before: KeyState | undefined): number {
    const base = before === undefined ? op.initial : this.counterOf(before)
    // A COUNT stops at its floor. A counter that is already below the floor stays unchanged.
    const hasFloor = op.opcode === Opcode.count && op.by < 0
    const count = hasFloor ? Math.max(base + op.by, Math.min(base, op.floor)) : base + op.by
    checkCounterRange(count)
    return count
  }

  /** Returns the fields of a counter, which keeps those that it has. They are valid until the next call. */
  fieldsOfCounter(write: KeyWrite, before: KeyState | undefined): MutableFields {
    const fields = this.fieldsOfSet(write, before)
    fields.codec = Codec.counter
    fields.tagCount = 0
    if (before === undefined) return fields
    fields.createdAtMs = before.createdAtMs
    fields.stamp = before.stamp ?? 0
    fields.graceMs = before.graceMs
    const { engine } = this.#node
    if (restartsTtl(write)) {
      const ttlMs = this.#ttlOfRestart(write, before)
      fields.expiresAtMs = expiryOf(ttlMs, before.graceMs, write.nowMs)
      fields.ttlMs = ttlField(engine, fields, ttlMs)
    } else {
      fields.expiresAtMs = before.expiresAtMs
      fields.ttlMs = keptTtlField(engine, fields, before, write.region.ttlMs)
    }
    return fields
  }

  /** Encodes a counter. @param result the number that a retry gets */
  count(w: ByteWriter, write: KeyWrite, fields: SetFields, count: number, result: number): void {
    const { op, body, id } = write
    this.note(w, write, 'set')
    writeSetStart(w, id, result, op.regionId, body, op.keyStart, op.keyEnd, fields, false)
    w.varint(COUNTER_BYTES)
    w.float64(count)
  }

  /** Encodes a restart of the time to live, which counts as a use of the entry. Returns the key's new state. */
  restartTtl(w: ByteWriter, write: KeyWrite, before: KeyState): KeyState {
    const { engine } = this.#node
    const durationMs = this.#ttlOfRestart(write, before)
    const expiresAtMs = expiryOf(durationMs, before.graceMs, write.nowMs)
    const ttlMs = engine.recordsTtls ? durationMs : 0
    this.note(w, write, 'expiry')
    writeTtl(w, ttlMs)
    this.keyEffect(w, write, undefined, EffectKind.expiry)
    w.float64(expiresAtMs)
    if (typeof before.value === 'number') engine.touch(before.value)
    return { ...before, expiresAtMs, ttlMs }
  }

  /**
   * Encodes a delete. That of an absent key is logged only if other sites may hold the key (X1).
   * @returns whether there is an effect
   */
  delete(
    w: ByteWriter,
    write: KeyWrite,
    hash: number,
    { kind, isFound, isSent, keptUntilMs = 0, result }: Deletion,
  ): boolean {
    const { replica, op } = write
    const { entries, logExport } = this.#node.features
    entries.deleteRequested(replica.partition, op.regionId, hash)
    if (!isFound && !(isSent && logExport.sends(op.regionId))) return false
    const effectKind = !isFound
      ? EffectKind.unchanged
      : keptUntilMs > 0
        ? EffectKind.expiry
        : EffectKind.deleted
    this.keyEffect(w, write, kind, effectKind, result)
    if (effectKind === EffectKind.expiry) w.float64(keptUntilMs)
    return true
  }

  /**
   * Notes that a condition has failed because the key has no entry. The caller may have changed the source of the value
   * all the same, so a running load must not store its result (R49).
   */
  onEntryMissed(partition: number, op: Operation, body: Uint8Array): void {
    const { engine, features } = this.#node
    features.entries.keyWritten(partition, engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd))
  }

  /** Encodes an effect that consists of the key. */
  keyEffect(
    w: ByteWriter,
    write: KeyWrite,
    kind: ChangeKind | undefined,
    effectKind: number,
    result: number = NO_NUMBER,
  ): void {
    const { op, body, id } = write
    this.note(w, write, kind)
    writeEffectStart(w, effectKind, id, result)
    writeKey(w, op.regionId, body, op.keyStart, op.keyEnd)
  }

  /** Encodes the metadata that other sites need. It precedes the effect. */
  note(
    w: ByteWriter,
    { replica, region }: KeyWrite,
    kind: ChangeKind | undefined,
    tagsSeen?: readonly Cursor[],
  ): void {
    if (region.sites !== undefined && kind !== undefined)
      this.#node.features.logExport.writeLocalNote(w, replica.partition, region.regionId, kind, tagsSeen)
  }

  /** A node of an earlier release would pass the mark on to its clients. */
  #keepsAbsenceMarks(): boolean {
    const { current } = this.#node.topology
    return current === undefined || isSupported(current, 'absenceMarks')
  }

  /** Returns the time to live that the operation names, or else the entry's own, or else that of the region. */
  #ttlOfRestart({ op, region }: KeyWrite, before: KeyState): number {
    const isNamed = op.ttlMs >= 0 && !(op.opcode === Opcode.count && op.mode === CountRestart.own)
    return isNamed ? op.ttlMs : restartedTtlMs(this.#node.engine, before, region.ttlMs)
  }
}

export function stateOf(engine: Engine, entry: EntryIndex): KeyState
export function stateOf(engine: Engine, entry: EntryIndex | undefined): KeyState | undefined
export function stateOf(engine: Engine, entry: EntryIndex | undefined): KeyState | undefined {
  if (entry === undefined) return undefined
  return {
    codec: engine.codec(entry),
    createdAtMs: engine.createdAtMs(entry),
    stamp: engine.stamp(entry),
    expiresAtMs: engine.expiresAtMs(entry),
    graceMs: engine.graceMs(entry),
    ttlMs: engine.recordedTtlMs(entry),
    valueEpoch: engine.hasOlderValue(entry) ? engine.valueEpoch(entry) : 0,
    value: entry,
  }
}

export function restartsTtl({ op }: KeyWrite): boolean {
  return op.opcode === Opcode.count && (op.mode === CountRestart.given || op.mode === CountRestart.own)
}
