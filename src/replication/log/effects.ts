/**
 * Encodes and decodes the effects in the log (docs/internals/replication/log.md, "Effects"). An effect is the result
 * of an operation, not the request: a conditional set becomes a set, an increment the sum, and a touch an absolute
 * expiry. So followers apply effects without deciding anything (R11).
 *
 * The `number` of an effect is the result that a retry of the operation gets, such as a sum or a count. The primary
 * applies the bytes that it logs through the same code as its followers, so the replicas cannot differ.
 *
 * A "feature" below is an entry of topology/feature-levels/features.ts, which all nodes must support before it is used.
 */

import { HASH_END, type PendingClear, STAMP_END } from '../../engine/engine.ts'
import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { KEY_BYTES_MAX } from '../../kernel/key.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'

/** The exclusive upper bound of the times in effects. */
const TIME_MS_LIMIT = 2 ** 48
const EPOCH_MAX = 0xffff_ffff
const TAG_COUNT_MAX = 255
const TAGS_BYTES_MAX = 65_535

export const EffectKind = {
  set: 1,
  deleted: 2,
  evicted: 3,
  expired: 4,
  expiry: 5,
  clear: 6,
  batch: 7,
  /** A tag was invalidated. Its key is the tag. */
  tagInvalidated: 8,
  /**
   * Like `tagInvalidated`, this invalidates a tag, but is logged only in partitions whose entries carry the tag. The
   * other partitions rely on the tag's invalidation stamp, a Lamport timestamp.
   */
  tagMatched: 9,
  /** Changes nothing here. It is logged to carry a note for replication between sites. */
  unchanged: 10,
  /** Introduces a note for replication between sites, which precedes the actual effect (site-notes.ts). */
  note: 11,
  /** A clear that hides its entries, and leaves their removal to later steps. */
  clearBegun: 12,
  /** Removes the entries that a `clearBegun` has hidden in one range of hashes. */
  clearStep: 13,
  /** Introduces the time to live that the following set or expiry records with its entry (feature `ownTtls`). */
  ttl: 14,
} as const
/** The highest kind of an actual effect. */
const KIND_MAX = EffectKind.clearStep
/** In these kinds, the key field holds a prefix or a name, and may therefore be empty. */
const KINDS_WITHOUT_KEY: readonly number[] = [
  EffectKind.clear,
  EffectKind.unchanged,
  EffectKind.clearBegun,
  EffectKind.clearStep,
]

const HAS_ID = 0x01
const HAS_NUMBER = 0x02
const HAS_EXPIRY = 0x04
const HAS_TAGS = 0x08
/**
 * The value is *staged*: it is large and was transferred separately, so the effect has only its id. The staged sets of
 * a batch share one value, whose id follows the last effect.
 */
const IS_STAGED = 0x10
/** The set has a grace period. */
const HAS_GRACE = 0x20
/**
 * The value has an older version than its entry, for example after a change of the expiry. Only copied and rewritten
 * entries have this flag.
 */
const HAS_VALUE_VERSION = 0x40
/** The set has a write stamp, a Lamport timestamp. Without this flag, the stamp is 0. */
const HAS_STAMP = 0x80

/** Id of the client operation that caused an effect. */
export interface OperationId {
  readonly sessionLow: number
  readonly sessionHigh: number
  readonly counter: number
}

/** A decoded effect. One instance is reused; offsets refer to the bytes that were read. */
export class Effect {
  kind = 0
  noteStart = 0
  /** The end of the note for other sites, or 0 if the effect has no note. */
  noteEnd = 0
  hasId = false
  sessionLow = 0
  sessionHigh = 0
  counter = 0
  /** The numeric result for a retry, or NaN if there is none. */
  number: number = Number.NaN
  regionId = 0
  keyStart = 0
  keyEnd = 0
  codec = 0
  createdAtMs = 0
  stamp = 0
  /** When the entry expires, or 0 if it never does. */
  expiresAtMs = 0
  /** The time to live that is recorded with the entry, or 0 for no record (own-ttl.ts). */
  ttlMs = 0
  /**
   * In a set, the period before the expiry in which the entry is stale. In an invalidation, the longest such period.
   */
  graceMs = 0
  /** In a set, the version of the value if it is older than that of the entry. Otherwise the epoch is 0. */
  valueEpoch = 0
  valueSequence = 0
  /** In an invalidation, the sequence up to which the entries of earlier invalidations have been removed. */
  settled = 0
  /** In a clear step, the sequence of its clear. The step covers the hashes `[fromHash..nextHash)`. */
  clearSequence = 0
  fromHash = 0
  nextHash = 0
  tagCount = 0
  tagsStart = 0
  tagsEnd = 0
  staged = false
  stageId = 0
  valueStart = 0
  valueEnd = 0
  resultsStart = 0
  resultsEnd = 0
  /** Number of effects in a batch. */
  count = 0
}

/**
 * Decodes an effect, and checks it against the engine's limits. @throws CacheError PROTOCOL_ERROR if it is malformed
 */
export function readEffect(r: ByteReader, effect: Effect): void {
  effect.kind = r.uint8()
  effect.noteEnd = 0
  if (effect.kind === EffectKind.note) {
    effect.noteStart = r.skip(r.varint())
    effect.noteEnd = r.at
    effect.kind = r.uint8()
  }
  effect.ttlMs = 0
  if (effect.kind === EffectKind.ttl) {
    effect.ttlMs = r.varint()
    effect.kind = r.uint8()
    if (effect.ttlMs >= TIME_MS_LIMIT)
      throw new CacheError('PROTOCOL_ERROR', `the time to live ${effect.ttlMs}`)
  }
  // An effect of an unknown kind cannot be skipped, because its length is unknown.
  if (effect.kind === 0 || effect.kind === EffectKind.note || effect.kind > KIND_MAX) {
    throw new CacheError(
      'PROTOCOL_ERROR',
      `an effect of the unknown kind ${effect.kind}: if a newer release wrote it, upgrade this node`,
    )
  }
  effect.staged = false
  const flags = r.uint8()
  effect.hasId = (flags & HAS_ID) !== 0
  if (effect.hasId) {
    effect.sessionLow = r.uint32()
    effect.sessionHigh = r.uint32()
    effect.counter = r.varint()
  }
  effect.number = flags & HAS_NUMBER ? r.float64() : Number.NaN
  if (effect.kind === EffectKind.batch) {
    const bytes = r.varint()
    effect.resultsStart = r.skip(bytes)
    effect.resultsEnd = effect.resultsStart + bytes
    effect.count = r.varint()
    effect.staged = (flags & IS_STAGED) !== 0
    return
  }
  effect.regionId = r.varint()
  const keyBytes = r.varint()
  effect.keyStart = r.skip(keyBytes)
  effect.keyEnd = effect.keyStart + keyBytes
  if (keyBytes > KEY_BYTES_MAX || (keyBytes === 0 && !KINDS_WITHOUT_KEY.includes(effect.kind))) {
    throw new CacheError('PROTOCOL_ERROR', `an effect on a key of ${keyBytes} bytes`)
  }
  switch (effect.kind) {
    case EffectKind.set:
      readSet(r, effect, flags)
      return
    case EffectKind.expiry:
      effect.expiresAtMs = readTime(r)
      return
    case EffectKind.tagInvalidated:
    case EffectKind.tagMatched:
      effect.createdAtMs = readTime(r)
      effect.graceMs = readTime(r)
      effect.settled = r.uint48()
      return
    case EffectKind.clearStep:
      effect.clearSequence = r.uint48()
      effect.fromHash = r.varint()
      effect.nextHash = r.varint()
      if (effect.nextHash > HASH_END) throw new CacheError('PROTOCOL_ERROR', `the hash ${effect.nextHash}`)
      return
    case EffectKind.deleted:
    case EffectKind.evicted:
    case EffectKind.expired:
    case EffectKind.clear:
    case EffectKind.clearBegun:
    case EffectKind.unchanged:
      return
  }
}

function readSet(r: ByteReader, effect: Effect, flags: number): void {
  effect.codec = r.uint8()
  effect.createdAtMs = readTime(r)
  effect.expiresAtMs = flags & HAS_EXPIRY ? readTime(r) : 0
  effect.graceMs = flags & HAS_GRACE ? readTime(r) : 0
  effect.valueEpoch = flags & HAS_VALUE_VERSION ? r.varint() : 0
  effect.valueSequence = flags & HAS_VALUE_VERSION ? r.uint48() : 0
  if (effect.valueEpoch > EPOCH_MAX) {
    throw new CacheError('PROTOCOL_ERROR', `a value of the epoch ${effect.valueEpoch}`)
  }
  effect.stamp = flags & HAS_STAMP ? r.varint() : 0
  if (effect.stamp >= STAMP_END) throw new CacheError('PROTOCOL_ERROR', `the stamp ${effect.stamp}`)
  effect.tagCount = 0
  if (flags & HAS_TAGS) {
    effect.tagCount = r.varint()
    const bytes = r.varint()
    effect.tagsStart = r.skip(bytes)
    effect.tagsEnd = effect.tagsStart + bytes
    if (effect.tagCount > TAG_COUNT_MAX || bytes > TAGS_BYTES_MAX) {
      throw new CacheError('PROTOCOL_ERROR', `an effect with ${effect.tagCount} tags of ${bytes} bytes`)
    }
  }
  effect.staged = (flags & IS_STAGED) !== 0
  if (effect.staged) {
    effect.stageId = r.uint32()
    effect.valueStart = 0
    effect.valueEnd = 0
  } else {
    const bytes = r.varint()
    effect.valueStart = r.skip(bytes)
    effect.valueEnd = effect.valueStart + bytes
    if (bytes > INLINE_VALUE_BYTES_MAX) {
      throw new CacheError('PROTOCOL_ERROR', `an effect with a value of ${bytes} bytes inside`)
    }
  }
}

function readTime(r: ByteReader): number {
  const timeMs = r.float64()
  // The condition is negated so that NaN is refused too.
  if (!(timeMs >= 0 && timeMs < TIME_MS_LIMIT)) throw new CacheError('PROTOCOL_ERROR', `the time ${timeMs}`)
  return timeMs
}

/** Fields of a set besides its key and value. */
export interface SetFields {
  readonly codec: number
  readonly createdAtMs: number
  /** The write stamp, which orders the write among tag invalidations (engine/invalidation-stamps.ts). Defaults to 0. */
  readonly stamp?: number
  readonly expiresAtMs: number
  /** The time to live that is recorded with the entry. Without a record, it is 0 or missing (own-ttl.ts). */
  readonly ttlMs?: number
  readonly graceMs: number
  /** The version of the value if it is older than that of the entry. Otherwise the epoch is 0 or missing. */
  readonly valueEpoch?: number
  readonly valueSequence?: number
  readonly tagCount: number
  readonly tags: Uint8Array | undefined
  readonly tagsStart: number
  readonly tagsEnd: number
}

export function writeEffectStart(
  w: ByteWriter,
  kind: number,
  id: OperationId | undefined,
  number: number,
  flags = 0,
): void {
  w.uint8(kind)
  w.uint8(flags | (id === undefined ? 0 : HAS_ID) | (Number.isNaN(number) ? 0 : HAS_NUMBER))
  if (id !== undefined) {
    w.uint32(id.sessionLow)
    w.uint32(id.sessionHigh)
    w.varint(id.counter)
  }
  if (!Number.isNaN(number)) w.float64(number)
}

/** Writes the time to live that the following set or expiry records with its entry. Writes nothing for 0. */
export function writeTtl(w: ByteWriter, ttlMs: number): void {
  if (ttlMs === 0) return
  w.uint8(EffectKind.ttl)
  w.varint(ttlMs)
}

/**
 * Writes effects as one batch.
 * @param results what a retry of the operation gets
 * @param stageId identifies the large value that the staged sets of the batch store
 */
export function writeBatch(
  w: ByteWriter,
  id: OperationId | undefined,
  results: Uint8Array,
  count: number,
  effects: ByteWriter,
  stageId?: number,
): void {
  writeEffectStart(w, EffectKind.batch, id, Number.NaN, stageId === undefined ? 0 : IS_STAGED)
  w.blob(results)
  w.varint(count)
  w.raw(effects.bytes, 0, effects.length)
  if (stageId !== undefined) w.uint32(stageId)
}

/** Writes all of a set except its value. The caller appends the value as a blob, or its stage id if `staged`. */
export function writeSetStart(
  w: ByteWriter,
  id: OperationId | undefined,
  number: number,
  regionId: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
  fields: SetFields,
  staged: boolean,
): void {
  const { valueEpoch = 0, valueSequence = 0, stamp = 0 } = fields
  const flags =
    (fields.expiresAtMs > 0 ? HAS_EXPIRY : 0) |
    (fields.graceMs > 0 ? HAS_GRACE : 0) |
    (valueEpoch > 0 ? HAS_VALUE_VERSION : 0) |
    (stamp > 0 ? HAS_STAMP : 0) |
    (fields.tagCount > 0 ? HAS_TAGS : 0) |
    (staged ? IS_STAGED : 0)
  writeTtl(w, fields.ttlMs ?? 0)
  writeEffectStart(w, EffectKind.set, id, number, flags)
  writeKey(w, regionId, key, keyStart, keyEnd)
  w.uint8(fields.codec)
  w.float64(fields.createdAtMs)
  if (fields.expiresAtMs > 0) w.float64(fields.expiresAtMs)
  if (fields.graceMs > 0) w.float64(fields.graceMs)
  if (valueEpoch > 0) {
    w.varint(valueEpoch)
    w.uint48(valueSequence)
  }
  if (stamp > 0) w.varint(stamp)
  if (fields.tagCount > 0 && fields.tags !== undefined) {
    w.varint(fields.tagCount)
    w.varint(fields.tagsEnd - fields.tagsStart)
    w.raw(fields.tags, fields.tagsStart, fields.tagsEnd)
  }
}

/** Writes region and key (or prefix), with which the body of every effect but a batch begins. */
export function writeKey(w: ByteWriter, regionId: number, key: Uint8Array, start: number, end: number): void {
  w.varint(regionId)
  w.varint(end - start)
  w.raw(key, start, end)
}

/**
 * Writes the invalidation of a tag.
 * @param staleMs the longest time for which the invalidated entries remain readable as stale
 * @param settled the sequence up to which the entries of earlier invalidations have been removed
 */
export function writeInvalidation(
  w: ByteWriter,
  kind: typeof EffectKind.tagInvalidated | typeof EffectKind.tagMatched,
  id: OperationId | undefined,
  regionId: number,
  tag: Uint8Array,
  timeMs: number,
  staleMs: number,
  settled: number,
): void {
  writeEffectStart(w, kind, id, Number.NaN)
  writeKey(w, regionId, tag, 0, tag.length)
  w.float64(timeMs)
  w.float64(staleMs)
  w.uint48(settled)
}

export function writeClearStep(w: ByteWriter, clear: PendingClear, fromHash: number, nextHash: number): void {
  writeEffectStart(w, EffectKind.clearStep, undefined, Number.NaN)
  writeKey(w, clear.regionId, clear.prefix, 0, clear.prefix.length)
  w.uint48(clear.sequence)
  w.varint(fromHash)
  w.varint(nextHash)
}

/** Whether the effect only stores the entry's present value in another form, such as under a new encryption key. */
export function isRewrite(effect: Effect): boolean {
  return effect.kind === EffectKind.set && effect.valueEpoch > 0
}
