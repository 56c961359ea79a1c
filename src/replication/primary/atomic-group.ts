/**
 * An atomic group is a list of checks and mutations (its members) on keys of one partition. The primary evaluates the
 * checks first and then the mutations in order, each of which sees the previous ones. The resulting changes, called
 * effects, are logged as one batch, so replicas apply all of them or none.
 *
 * If a rate limit in the group refuses the call, the other mutations are dropped. Only the refusal and its answer are
 * logged, so that a retry is not counted again.
 *
 * A single write that returns more than a number is decided as a group of one (`decideOne`), because only a batch
 * effect can hold the answer that a retry needs.
 */

import { type EntryIndex, Freshness, NO_ENTRY } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { ATOMIC_MEMBERS_MAX, isCheck, readAtomicMember } from '../../wire/atomic.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { Codec, ConditionCode, keepsExpiry, Opcode, Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { EffectKind, type SetFields, writeEffectStart, writeKey, writeSetStart } from '../log/effects.ts'
import type { SiteNotes } from '../log/site-notes.ts'
import type { NodeState } from '../state/node-state.ts'
import { isReservedForOthers, reservedEntryError } from '../state/regions/reserved-entries.ts'
import { freshUntilMs, writeStampOf } from './admitted-write.ts'
import { conditionHolds } from './entry-condition.ts'
import { decideLimitedCall } from './limited-call.ts'
import { bypassesStoreError } from './write-admission.ts'
import { checkCounterRange, checkKey, checkWrite, type WriteLimits } from './write-limits.ts'

/** Decompresses a stored value. @throws CacheError SERIALIZATION */
export type Uncompress = (stored: Uint8Array) => Uint8Array

/** State of a key after the group's changes so far. */
interface KeyState {
  readonly exists: boolean
  readonly codec: number
  readonly counter: number
  readonly expiresAtMs: number
  readonly createdAtMs: number
  readonly stamp?: number
  readonly graceMs: number
  /** The stored entry that has the value, or the bytes that the group has set. A counter's value is in `counter`. */
  readonly value: EntryIndex | Uint8Array
}

const ABSENT: KeyState = {
  exists: false,
  codec: 0,
  counter: 0,
  expiresAtMs: 0,
  createdAtMs: 0,
  graceMs: 0,
  value: NO_ENTRY,
}

/** The `mode` of a COUNT operation that restarts the time to live. */
const RESTART_TTL_MODE = 1
/** The limit for the results of a group, so that they fit into one frame between nodes together with its effects. */
const RESULTS_BYTES_MAX = 256 * 1024

export interface AtomicParts extends NodeState {
  readonly uncompress: Uncompress
  readonly limits: WriteLimits
  readonly notes: SiteNotes
}

export class AtomicGroup {
  readonly #parts: AtomicParts
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #member: Operation = new Operation()
  readonly #changedKeys: Map<string, KeyState> = new Map()
  readonly #scratch: ByteWriter = new ByteWriter(256)
  /** The output of `decide`: the encoded effects and their number, and the encoded results of the mutations. */
  readonly effects: ByteWriter = new ByteWriter(1024)
  readonly results: ByteWriter = new ByteWriter(256)
  effectCount = 0
  #isSingleWrite = false
  /** The offsets at which the result and the effect of the latest rate limit begin. */
  #limitResultStart = 0
  #limitEffectStart = 0

  constructor(parts: AtomicParts) {
    this.#parts = parts
  }

  /**
   * Decides the group whose members begin at `start` of `body`.
   * @param sequence the sequence that its effects would get
   * @returns −1 if its effects are to be applied, else the index of the first check that failed
   * @throws CacheError if the whole group is refused
   */
  decide(
    partition: number,
    partitionEpoch: number,
    sequence: number,
    group: Operation,
    body: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
  ): number {
    if (group.count > ATOMIC_MEMBERS_MAX) {
      throw invalidArgument(`${group.count} members; an atomic group has at most ${ATOMIC_MEMBERS_MAX}`)
    }
    this.#changedKeys.clear()
    this.effects.clear()
    this.results.clear()
    this.effectCount = 0
    this.#isSingleWrite = false
    const reader = this.#reader.reset(body, start, end)
    const member = this.#member
    member.roles = group.roles
    member.beforeStamp = group.beforeStamp
    member.beforeTag = group.beforeTag
    let checksDone = false
    let mutationCount = 0
    const results = new ByteWriter(64)
    for (let index = 0; index < group.count; index++) {
      readAtomicMember(reader, member)
      const region = this.#parts.regions.get(member.regionId)
      if (region === undefined)
        throw new CacheError('UNKNOWN_REGION', `there is no region ${member.regionId}`)
      if (region.write !== undefined) throw bypassesStoreError(region)
      if (this.#parts.regions.locate(member.regionId, body, member.keyStart, member.keyEnd) !== partition) {
        throw invalidArgument(
          'the keys of an atomic group are in several partitions: give them a common {hashtag}',
        )
      }
      if (isCheck(member)) {
        checkKey(member, this.#parts.limits.keyBytesMax)
        if (checksDone) throw new CacheError('PROTOCOL_ERROR', 'a check behind a mutation of an atomic group')
        if (!this.#passesCheck(partition, member, body, nowMs)) return index
        continue
      }
      checkWrite(member, this.#parts.limits)
      checksDone = true
      if (
        member.opcode === Opcode.rateLimit &&
        !this.#passesRateLimit(partition, member, body, nowMs, results)
      ) {
        this.#keepOnlyRefusal(mutationCount, results)
        return -1
      }
      mutationCount++
      if (member.opcode === Opcode.rateLimit) continue
      this.#mutate(partition, partitionEpoch, sequence, member, body, nowMs, results)
    }
    if (results.length > RESULTS_BYTES_MAX) {
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the values that the group returns take ${results.length} bytes; at most ${RESULTS_BYTES_MAX} are allowed: split it`,
      )
    }
    this.results.varint(mutationCount)
    this.results.raw(results.bytes, 0, results.length)
    return -1
  }

  /**
   * Decides a single write. Afterwards `results` holds its status and answer, and `effects` holds any changes.
   * @param sequence the sequence that its effect would get
   * @throws CacheError if it is refused
   */
  decideOne(
    partition: number,
    partitionEpoch: number,
    sequence: number,
    op: Operation,
    body: Uint8Array,
    nowMs: number,
  ): void {
    this.#changedKeys.clear()
    this.effects.clear()
    this.results.clear()
    this.effectCount = 0
    this.#isSingleWrite = true
    if (op.opcode === Opcode.rateLimit) this.#passesRateLimit(partition, op, body, nowMs, this.results)
    else this.#mutate(partition, partitionEpoch, sequence, op, body, nowMs, this.results)
  }

  /**
   * Returns whether the rate limit allows the call, and appends its new state to `effects` and its answer to `results`.
   */
  #passesRateLimit(
    partition: number,
    op: Operation,
    body: Uint8Array,
    nowMs: number,
    results: ByteWriter,
  ): boolean {
    const keyId = this.#keyId(op, body)
    if (this.#changedKeys.has(keyId)) {
      // A refusal drops the group's earlier changes, so the state of the limit must not depend on them.
      throw invalidArgument('the atomic group changes a key before its rateLimit(): limit it once, and first')
    }
    this.#limitResultStart = results.length
    this.#limitEffectStart = this.effects.length
    const { isAllowed, stored } = decideLimitedCall(
      this.#parts,
      partition,
      op,
      body,
      nowMs,
      results,
      this.effects,
    )
    if (stored === undefined) return isAllowed
    this.effectCount++
    this.#changedKeys.set(keyId, { ...stored.fields, exists: true, counter: 0, value: stored.value })
    return isAllowed
  }

  /** Drops all that the group has decided, except for the effect and the answer of the rate limit that refused it. */
  #keepOnlyRefusal(index: number, results: ByteWriter): void {
    const effect = this.effects.bytes.slice(this.#limitEffectStart, this.effects.length)
    this.effects.clear()
    this.effects.raw(effect)
    this.effectCount = effect.length > 0 ? 1 : 0
    this.results.varint(0)
    this.results.varint(index)
    // The status byte is skipped, because it is always `ok` for a rate limit.
    this.results.raw(results.bytes, this.#limitResultStart + 1, results.length)
  }

  #passesCheck(partition: number, check: Operation, body: Uint8Array, nowMs: number): boolean {
    const { engine } = this.#parts
    const entry = this.#findFreshEntry(partition, check, body, nowMs)
    if (check.opcode === Opcode.get) return entry !== undefined && this.#hasExpectedValue(entry, check, body)
    return conditionHolds(engine, check, entry)
  }

  /** Whether the entry has the value that the check names. Compressed values are compared by their original bytes. */
  #hasExpectedValue(entry: EntryIndex, check: Operation, body: Uint8Array): boolean {
    const { engine, uncompress } = this.#parts
    const stored = engine.codec(entry)
    if ((stored & Codec.mask) !== (check.codec & Codec.mask)) return false
    if (stored === check.codec) {
      if (engine.compareValue(entry, body, check.valueStart, check.valueEnd)) return true
      // Equal values may have been compressed differently.
      if (!(stored & Codec.lz4)) return false
    }
    const w = this.#scratch
    w.clear()
    engine.copyValue(entry, w)
    const storedBytes = w.toBytes()
    const expectedBytes = body.subarray(check.valueStart, check.valueEnd)
    if (uncompressedLength(stored, storedBytes) !== uncompressedLength(check.codec, expectedBytes))
      return false
    // The client's value is decompressed first. If it lies about its length, that fails before any work is spent on a
    // large stored value.
    const expectedValue = check.codec & Codec.lz4 ? uncompress(expectedBytes) : expectedBytes
    const storedValue = stored & Codec.lz4 ? uncompress(storedBytes) : storedBytes
    for (let i = 0; i < storedValue.length; i++) if (storedValue[i] !== expectedValue[i]) return false
    return true
  }

  #mutate(
    partition: number,
    partitionEpoch: number,
    sequence: number,
    op: Operation,
    body: Uint8Array,
    nowMs: number,
    results: ByteWriter,
  ): void {
    const region = this.#parts.regions.get(op.regionId)
    if (region === undefined) throw new CacheError('UNKNOWN_REGION', `there is no region ${op.regionId}`)
    const keyId = this.#keyId(op, body)
    const before = this.#changedKeys.get(keyId) ?? this.#storedState(partition, op, body, nowMs)
    const ttlExpiryMs = keepsExpiry(op)
      ? freshUntilMs(before.exists ? before.expiresAtMs : 0, before.graceMs)
      : expiryOf(op.ttlMs < 0 ? region.ttlMs : op.ttlMs, nowMs)
    const returnsValue = op.opcode === Opcode.getAndDelete || op.opcode === Opcode.getAndTouch
    if (returnsValue && !this.#writeFoundValue(partition, op, body, before, nowMs, results)) return
    if (op.opcode === Opcode.getAndTouch) {
      if (!before.exists) return
      const expiresAtMs = this.#restartedExpiryMs(op, before, region.ttlMs, nowMs)
      this.#changedKeys.set(keyId, this.#writeExpiryEffect(partition, op, body, before, expiresAtMs))
      return
    }
    if (op.opcode === Opcode.delete || op.opcode === Opcode.getAndDelete) {
      if (!returnsValue) results.uint8(before.exists ? Status.ok : Status.absent)
      const { engine, fillLeases, notes } = this.#parts
      const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
      // Loads of the key are cancelled even if no entry exists, because their values may predate this delete (R49).
      fillLeases.onKeyWritten(partition, hash)
      this.#parts.curves.recordDelete(op.regionId, hash)
      const isFound = before.exists || this.#isStale(partition, op, body, nowMs)
      if (!isFound && !this.#isSentToSites(partition, op, hash, body, nowMs)) return
      notes.writeLocalNote(this.effects, partition, op.regionId, 'delete')
      writeEffectStart(
        this.effects,
        isFound ? EffectKind.deleted : EffectKind.unchanged,
        undefined,
        Number.NaN,
      )
      writeKey(this.effects, op.regionId, body, op.keyStart, op.keyEnd)
      this.effectCount++
      this.#changedKeys.set(keyId, { ...before, exists: false })
      return
    }
    const isSet = op.opcode === Opcode.set
    const isCount = op.opcode === Opcode.count
    if (isCount && op.condition !== ConditionCode.none && !before.exists) {
      results.uint8(Status.absent)
      return
    }
    const restartsTtl = isCount && before.exists && op.mode === RESTART_TTL_MODE
    let counter = 0
    if (!isSet) {
      if (before.exists && before.codec !== Codec.counter) {
        throw new CacheError(
          'WRONG_TYPE',
          'the value is not a counter: only a value created by increment() or count() can be incremented, and counters are never encrypted',
        )
      }
      const base = before.exists ? before.counter : op.initial
      counter = base + op.by
      // A decrement stops at the floor. A counter that is already below the floor stays unchanged.
      if (isCount && op.by < 0) counter = Math.max(counter, Math.min(base, op.floor))
      checkCounterRange(counter)
    }
    const updatesCounter = !isSet && before.exists
    const counterExpiryMs = restartsTtl
      ? this.#restartedExpiryMs(op, before, region.ttlMs, nowMs)
      : before.expiresAtMs
    if (isCount) {
      const endMs = updatesCounter ? counterExpiryMs - before.graceMs : ttlExpiryMs
      results.uint8(Status.ok)
      results.float64(counter)
      results.float64(endMs > 0 ? Math.max(0, endMs - nowMs) : -1)
      results.uint8(updatesCounter ? 0 : 1)
      if (updatesCounter && counter === before.counter) {
        // The count is unchanged, so no set is logged and the value keeps its version.
        if (restartsTtl)
          this.#changedKeys.set(keyId, this.#writeExpiryEffect(partition, op, body, before, counterExpiryMs))
        return
      }
    }
    const fields: SetFields = {
      codec: isSet ? op.codec : Codec.counter,
      createdAtMs: updatesCounter ? before.createdAtMs : nowMs,
      stamp: updatesCounter ? (before.stamp ?? 0) : writeStampOf(this.#parts.engine, op, body),
      expiresAtMs: updatesCounter ? counterExpiryMs : ttlExpiryMs,
      graceMs: updatesCounter ? before.graceMs : 0,
      tagCount: isSet ? op.tagCount : 0,
      tags: body,
      tagsStart: op.tagsStart,
      tagsEnd: op.tagsEnd,
    }
    const { effects } = this
    this.#parts.notes.writeLocalNote(effects, partition, op.regionId, 'set')
    writeSetStart(effects, undefined, Number.NaN, op.regionId, body, op.keyStart, op.keyEnd, fields, false)
    if (isSet) {
      effects.varint(op.valueEnd - op.valueStart)
      effects.raw(body, op.valueStart, op.valueEnd)
    } else {
      effects.varint(8)
      effects.float64(counter)
    }
    this.effectCount++
    const value = isSet ? body.subarray(op.valueStart, op.valueEnd) : NO_ENTRY
    this.#changedKeys.set(keyId, { exists: true, ...fields, counter, value })
    if (isCount) return
    results.uint8(Status.ok)
    if (!isSet) {
      results.float64(counter)
      return
    }
    results.varint(partitionEpoch)
    results.varint(sequence)
  }

  /**
   * Writes status and value of an operation that returns the value it found.
   * @returns false if the operation must change nothing, because its condition failed or the value is too large
   */
  #writeFoundValue(
    partition: number,
    op: Operation,
    body: Uint8Array,
    { exists, codec, counter, value }: KeyState,
    nowMs: number,
    results: ByteWriter,
  ): boolean {
    const { engine } = this.#parts
    if (op.condition !== ConditionCode.none) {
      // A client that names a version has already read the value, so only the status is returned.
      const isMet = conditionHolds(engine, op, this.#findFreshEntry(partition, op, body, nowMs))
      results.uint8(isMet ? Status.ok : Status.conditionFailed)
      return isMet
    }
    if (!exists) {
      results.uint8(Status.absent)
      return true
    }
    const isStored = typeof value === 'number'
    const bytes = codec === Codec.counter ? 8 : isStored ? engine.valueBytes(value) : value.length
    if (bytes > INLINE_VALUE_BYTES_MAX) {
      if (!this.#isSingleWrite) {
        throw new CacheError(
          'VALUE_TOO_LARGE',
          `an atomic group can't return a value of ${bytes} bytes: read it before, and check its version in the group`,
        )
      }
      results.uint8(Status.large)
      results.varint(bytes)
      return false
    }
    results.uint8(Status.ok)
    results.uint8(codec)
    results.varint(bytes)
    if (codec === Codec.counter) results.float64(counter)
    else if (isStored) engine.copyValue(value, results)
    else results.raw(value)
    return true
  }

  /**
   * Returns the expiry of an entry whose time to live restarts. If the operation names no time to live, that of the
   * region is used, or else the entry's original one.
   */
  #restartedExpiryMs(op: Operation, before: KeyState, regionTtlMs: number, nowMs: number): number {
    const { expiresAtMs: endMs, graceMs, createdAtMs } = before
    const originalTtlMs = endMs > 0 ? endMs - graceMs - createdAtMs : 0
    const ttlMs = op.ttlMs >= 0 ? op.ttlMs : regionTtlMs > 0 ? regionTtlMs : originalTtlMs
    return ttlMs > 0 ? expiryOf(ttlMs, nowMs) + graceMs : 0
  }

  #writeExpiryEffect(
    partition: number,
    op: Operation,
    body: Uint8Array,
    before: KeyState,
    expiresAtMs: number,
  ): KeyState {
    this.#parts.notes.writeLocalNote(this.effects, partition, op.regionId, 'expiry')
    writeEffectStart(this.effects, EffectKind.expiry, undefined, Number.NaN)
    writeKey(this.effects, op.regionId, body, op.keyStart, op.keyEnd)
    this.effects.float64(expiresAtMs)
    this.effectCount++
    if (typeof before.value === 'number' && before.value !== NO_ENTRY) this.#parts.engine.touch(before.value)
    return { ...before, expiresAtMs }
  }

  #storedState(partition: number, op: Operation, body: Uint8Array, nowMs: number): KeyState {
    const { engine } = this.#parts
    const entry = this.#findFreshEntry(partition, op, body, nowMs)
    if (entry === undefined) return ABSENT
    const codec = engine.codec(entry)
    let counter = 0
    // The length is checked too, because a client can store any bytes under the counter codec.
    const isCounter = codec === Codec.counter && engine.valueBytes(entry) === 8
    if (isCounter) {
      const w = this.#scratch
      w.clear()
      engine.copyValue(entry, w)
      counter = new ByteReader(w.bytes, 0, w.length).float64()
    }
    return {
      exists: true,
      codec: codec === Codec.counter && !isCounter ? Codec.bytes : codec,
      counter,
      expiresAtMs: engine.expiresAtMs(entry),
      createdAtMs: engine.createdAtMs(entry),
      stamp: engine.stamp(entry),
      graceMs: engine.graceMs(entry),
      value: entry,
    }
  }

  #findFreshEntry(partition: number, op: Operation, body: Uint8Array, nowMs: number): EntryIndex | undefined {
    const { engine } = this.#parts
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    if (entry === NO_ENTRY) return undefined
    const freshness = engine.freshness(entry, nowMs)
    if (isReservedForOthers(engine, entry, op.roles, nowMs)) {
      if (!isCheck(op) && specOf(op.opcode).creates)
        throw reservedEntryError('a key of the group holds an entry that is')
      return undefined
    }
    return freshness === Freshness.fresh ? entry : undefined
  }

  /** Whether the key has a stale entry. A delete must remove it, since reads that accept stale values still see it. */
  #isStale(partition: number, op: Operation, body: Uint8Array, nowMs: number): boolean {
    const { engine } = this.#parts
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    return (
      entry !== NO_ENTRY &&
      engine.freshness(entry, nowMs) === Freshness.stale &&
      engine.admits(entry, op.roles)
    )
  }

  /** Whether a delete that found no entry is logged anyway, because other sites may hold the key (X1). */
  #isSentToSites(partition: number, op: Operation, hash: number, body: Uint8Array, nowMs: number): boolean {
    const { engine, notes } = this.#parts
    if (!notes.sends(op.regionId)) return false
    const entry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    return !isReservedForOthers(engine, entry, op.roles, nowMs)
  }

  #keyId(op: Operation, body: Uint8Array): string {
    return `${op.regionId}:${Buffer.from(body.subarray(op.keyStart, op.keyEnd)).toString('latin1')}`
  }
}

/** The uncompressed length that a value declares. @throws CacheError PROTOCOL_ERROR if its header is malformed */
function uncompressedLength(codec: number, bytes: Uint8Array): number {
  return codec & Codec.lz4 ? new ByteReader(bytes).varint() : bytes.length
}

function expiryOf(ttlMs: number, nowMs: number): number {
  return ttlMs > 0 ? nowMs + Math.ceil(ttlMs) : 0
}
