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
import { isGroupable, specOf } from '../../wire/operation-specs.ts'
import { Codec, ConditionCode, Opcode, Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { NO_NUMBER } from '../log/replication-log.ts'
import type { NodeState } from '../state/node-state.ts'
import { isReservedForOthers, reservedEntryError } from '../state/regions/reserved-entries.ts'
import { freshUntilMs, type Write } from './admitted-write.ts'
import { conditionHolds, isPresent } from './entry-condition.ts'
import type { PrimaryPorts } from './feature-writes.ts'
import { type KeyState, type KeyWrite, KeyWrites, restartsTtl, stateOf } from './key-writes.ts'
import { bypassesStoreError } from './write-admission.ts'
import { checkKey, checkWrite, type WriteLimits } from './write-limits.ts'

/** Decompresses a stored value. @throws CacheError SERIALIZATION */
export type Uncompress = (stored: Uint8Array) => Uint8Array

/** The limit for the results of a group, so that they fit into one frame between nodes together with its effects. */
const RESULTS_BYTES_MAX = 256 * 1024

export interface AtomicParts extends NodeState {
  readonly uncompress: Uncompress
  readonly limits: WriteLimits
  readonly features: PrimaryPorts
  read(regionId: number, isHit: boolean): void
}

export class AtomicGroup {
  readonly #parts: AtomicParts
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #member: Operation = new Operation()
  readonly #keys: KeyWrites
  /** The keys that the group has changed so far. A deleted key has the state undefined. */
  readonly #changedKeys: Map<string, KeyState | undefined> = new Map()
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
    this.#keys = new KeyWrites(parts)
  }

  /** Returns the entries that the members of a group name, in any state. */
  *storedEntries({ replica, op: group, body }: Write): Generator<EntryIndex> {
    const { engine } = this.#parts
    const [r, op] = [new ByteReader(body, group.valueStart, group.valueEnd), new Operation()]
    for (let left = Math.min(group.count, ATOMIC_MEMBERS_MAX); left > 0; left--) {
      readAtomicMember(r, op)
      if (this.#parts.regions.get(op.regionId) === undefined) return
      const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
      const entry = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
      if (entry !== NO_ENTRY) yield entry
    }
  }

  /**
   * Decides a group.
   * @returns −1 if its effects are to be applied, else the index of the first check that failed
   * @throws CacheError if the whole group is refused
   */
  decide({ replica, op: group, body, nowMs }: Write): number {
    const { partition } = replica
    if (group.count > ATOMIC_MEMBERS_MAX) {
      throw invalidArgument(`${group.count} members; an atomic group has at most ${ATOMIC_MEMBERS_MAX}`)
    }
    this.#begin(false)
    const reader = this.#reader.reset(body, group.valueStart, group.valueEnd)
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
      this.#mutate({ replica, region, op: member, body, nowMs, id: undefined, staged: undefined }, results)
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
   * @throws CacheError if it is refused
   */
  decideOne({ replica, region, op, body, nowMs }: Write): void {
    this.#begin(true)
    if (op.opcode === Opcode.rateLimit)
      this.#passesRateLimit(replica.partition, op, body, nowMs, this.results)
    else this.#mutate({ replica, region, op, body, nowMs, id: undefined, staged: undefined }, this.results)
  }

  #begin(isSingleWrite: boolean): void {
    this.#changedKeys.clear()
    this.effects.clear()
    this.results.clear()
    this.effectCount = 0
    this.#isSingleWrite = isSingleWrite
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
    const { isAllowed, stored } = this.#parts.features.writes.decideGuard(
      partition,
      op,
      body,
      nowMs,
      results,
      this.effects,
    )
    if (stored === undefined) return isAllowed
    this.effectCount++
    this.#changedKeys.set(keyId, { ...stored.fields, value: stored.value })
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
    const passes =
      check.opcode === Opcode.get
        ? entry !== undefined && this.#hasExpectedValue(entry, check, body)
        : conditionHolds(engine, check, entry)
    if (!passes && entry === undefined) this.#keys.onEntryMissed(partition, check, body)
    return passes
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

  #mutate(write: KeyWrite, results: ByteWriter): void {
    const { replica, op, body, nowMs } = write
    const keyId = this.#keyId(op, body)
    const before = this.#changedKeys.has(keyId)
      ? this.#changedKeys.get(keyId)
      : stateOf(this.#parts.engine, this.#findFreshEntry(replica.partition, op, body, nowMs))
    const effectsEnd = this.effects.length
    const after = this.#change(write, before, results)
    if (this.effects.length === effectsEnd) return
    this.effectCount++
    this.#changedKeys.set(keyId, after)
  }

  /** Encodes the effect of a mutation, if it has one, and its result. Returns the new state of the key. */
  #change(write: KeyWrite, before: KeyState | undefined, results: ByteWriter): KeyState | undefined {
    const { replica, op, body } = write
    const { opcode } = op
    if (!isGroupable(opcode) || opcode === Opcode.rateLimit)
      throw new CacheError('UNSUPPORTED', `operation 0x${opcode.toString(16)} is not a write`)
    switch (opcode) {
      case Opcode.set: {
        const fields = this.#keys.fieldsOfSet(write, before)
        this.#keys.set(this.effects, write, fields, 'set')
        results.uint8(Status.ok)
        results.varint(replica.partitionEpoch)
        results.varint(replica.lastSequence + 1)
        return { ...fields, value: body.subarray(op.valueStart, op.valueEnd) }
      }
      case Opcode.getAndTouch:
        if (!this.#writeFoundValue(write, before, results) || before === undefined) return before
        return this.#keys.restartTtl(this.effects, write, before)
      case Opcode.getAndDelete:
        return this.#writeFoundValue(write, before, results) ? this.#delete(write, before) : before
      case Opcode.delete:
        results.uint8(before === undefined ? Status.absent : Status.ok)
        return this.#delete(write, before)
      case Opcode.increment:
      case Opcode.count:
        return this.#count(write, before, results)
    }
  }

  #delete(write: KeyWrite, before: KeyState | undefined): undefined {
    const { replica, op, body, nowMs } = write
    const { engine } = this.#parts
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    const isAllowed = !isReservedForOthers(engine, entry, op.roles, nowMs)
    // A stale entry and a cached absence must be removed too, since some reads still see them.
    const isStored = entry !== NO_ENTRY && isAllowed && engine.freshness(entry, nowMs) !== Freshness.gone
    this.#keys.delete(this.effects, write, hash, {
      kind: 'delete',
      isFound: before !== undefined || isStored,
      isSent: isAllowed,
    })
  }

  /** Decides INCREMENT and COUNT. */
  #count(write: KeyWrite, before: KeyState | undefined, results: ByteWriter): KeyState | undefined {
    const { replica, op, body, nowMs } = write
    const isCount = op.opcode === Opcode.count
    if (isCount && op.condition !== ConditionCode.none && before === undefined) {
      this.#keys.onEntryMissed(replica.partition, op, body)
      results.uint8(Status.absent)
      return before
    }
    const count = this.#keys.nextCount(write, before)
    const fields = this.#keys.fieldsOfCounter(write, before)
    results.uint8(Status.ok)
    results.float64(count)
    if (isCount) {
      const endMs = freshUntilMs(fields.expiresAtMs, fields.graceMs)
      results.float64(endMs > 0 ? Math.max(0, endMs - nowMs) : -1)
      results.uint8(before === undefined ? 1 : 0)
    }
    // If the count is unchanged, no set is logged, so that the value keeps its version.
    if (isCount && before !== undefined && count === this.#keys.counterOf(before))
      return restartsTtl(write) ? this.#keys.restartTtl(this.effects, write, before) : before
    const { effects } = this
    this.#keys.count(effects, write, fields, count, NO_NUMBER)
    return {
      ...fields,
      value: effects.bytes.slice(effects.length - Float64Array.BYTES_PER_ELEMENT, effects.length),
    }
  }

  /**
   * Writes status and value of an operation that returns the value it found.
   * @returns false if the operation must change nothing, because its condition failed or the value is too large
   */
  #writeFoundValue(
    { replica, op, body, nowMs }: KeyWrite,
    found: KeyState | undefined,
    results: ByteWriter,
  ): boolean {
    const { engine } = this.#parts
    if (op.condition !== ConditionCode.none) {
      // A client that names a version has already read the value, so only the status is returned.
      const isMet = conditionHolds(engine, op, this.#findFreshEntry(replica.partition, op, body, nowMs))
      results.uint8(isMet ? Status.ok : Status.conditionFailed)
      return isMet
    }
    if (found === undefined) {
      if (this.#isSingleWrite) this.#parts.read(op.regionId, false)
      results.uint8(Status.absent)
      return true
    }
    const { codec, value } = found
    const isStored = typeof value === 'number'
    const bytes = isStored ? engine.valueBytes(value) : value.length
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
    if (this.#isSingleWrite) this.#parts.read(op.regionId, true)
    results.uint8(Status.ok)
    // A client can store any bytes under the counter codec, and nobody could decode them as a counter.
    results.uint8(codec === Codec.counter && bytes !== Float64Array.BYTES_PER_ELEMENT ? Codec.bytes : codec)
    results.varint(bytes)
    if (isStored) engine.copyValue(value, results)
    else results.raw(value)
    return true
  }

  #findFreshEntry(partition: number, op: Operation, body: Uint8Array, nowMs: number): EntryIndex | undefined {
    const { engine } = this.#parts
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    if (entry === NO_ENTRY) return undefined
    if (isReservedForOthers(engine, entry, op.roles, nowMs)) {
      if (!isCheck(op) && specOf(op.opcode).creates)
        throw reservedEntryError('a key of the group holds an entry that is')
      return undefined
    }
    return isPresent(engine, entry, nowMs) ? entry : undefined
  }

  #keyId(op: Operation, body: Uint8Array): string {
    return `${op.regionId}:${Buffer.from(body.subarray(op.keyStart, op.keyEnd)).toString('latin1')}`
  }
}

/** The uncompressed length that a value declares. @throws CacheError PROTOCOL_ERROR if its header is malformed */
function uncompressedLength(codec: number, bytes: Uint8Array): number {
  return codec & Codec.lz4 ? new ByteReader(bytes).varint() : bytes.length
}
