/** Encodes stored entries in the log's format for a set (effects.ts), for snapshots and for copies to new replicas. */

import type { Engine, EntryIndex, LargeValue } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { HeldCode } from '../../wire/peers/replica-frames.ts'
import { type SetFields, writeSetStart } from './effects.ts'

export class EntryEncoder {
  readonly #engine: Engine
  readonly #key: ByteWriter = new ByteWriter(256)
  readonly #tags: ByteWriter = new ByteWriter(256)
  readonly #effect: ByteWriter = new ByteWriter(4096)
  readonly #fields: { -readonly [K in keyof SetFields]: SetFields[K] } = {
    codec: 0,
    createdAtMs: 0,
    stamp: 0,
    expiresAtMs: 0,
    ttlMs: 0,
    graceMs: 0,
    valueEpoch: 0,
    valueSequence: 0,
    tagCount: 0,
    tags: undefined,
    tagsStart: 0,
    tagsEnd: 0,
  }

  constructor(engine: Engine) {
    this.#engine = engine
  }

  /** Approximate size of the entry in a frame. */
  estimateBytes(entry: EntryIndex): number {
    const engine = this.#engine
    return (
      64 +
      engine.keyBytes(entry) +
      engine.tagsBytes(entry) +
      (engine.largeValue(entry) === undefined ? engine.valueBytes(entry) : 4)
    )
  }

  /**
   * Appends the entry with its version. A large value is transferred separately, under the stage id that `stageIdOf`
   * returns. If there is no such id, only the key is written, which tells the receiver to keep the entry that it has.
   */
  write(entry: EntryIndex, w: ByteWriter, stageIdOf: (value: LargeValue) => number | undefined): void {
    const engine = this.#engine
    const key = this.#key
    key.clear()
    engine.copyKey(entry, key)
    const largeValue = engine.largeValue(entry)
    const stageId = largeValue === undefined ? undefined : stageIdOf(largeValue)
    if (largeValue !== undefined && stageId === undefined) {
      w.uint8(HeldCode.kept)
      w.varint(engine.regionId(entry))
      w.varint(key.length)
      w.raw(key.bytes, 0, key.length)
      return
    }
    const effect = this.#effect
    effect.clear()
    this.#writeSetWithCopiedKey(entry, effect, stageId)
    w.uint8(HeldCode.entry)
    w.varint(engine.versionEpoch(entry))
    w.uint48(engine.versionSequence(entry))
    w.varint(effect.length)
    w.raw(effect.bytes, 0, effect.length)
  }

  /** Appends the set effect without the version. It contains the value, or `stageId` in place of a large value. */
  writeSet(entry: EntryIndex, w: ByteWriter, stageId: number | undefined): void {
    this.#key.clear()
    this.#engine.copyKey(entry, this.#key)
    this.#writeSetWithCopiedKey(entry, w, stageId)
  }

  /** Appends the set effect. The caller must have copied the entry's key to `#key`. */
  #writeSetWithCopiedKey(entry: EntryIndex, w: ByteWriter, stageId: number | undefined): void {
    const engine = this.#engine
    const key = this.#key
    const tags = this.#tags
    tags.clear()
    const fields = this.#fields
    fields.codec = engine.codec(entry)
    fields.createdAtMs = engine.createdAtMs(entry)
    fields.stamp = engine.stamp(entry)
    fields.expiresAtMs = engine.expiresAtMs(entry)
    fields.ttlMs = engine.recordedTtlMs(entry)
    fields.graceMs = engine.graceMs(entry)
    fields.valueEpoch = engine.hasOlderValue(entry) ? engine.valueEpoch(entry) : 0
    fields.valueSequence = engine.valueSequence(entry)
    fields.tagCount = engine.tagCount(entry)
    if (fields.tagCount > 0) engine.copyTags(entry, tags)
    fields.tags = tags.bytes
    fields.tagsStart = 0
    fields.tagsEnd = tags.length
    writeSetStart(
      w,
      undefined,
      Number.NaN,
      engine.regionId(entry),
      key.bytes,
      0,
      key.length,
      fields,
      stageId !== undefined,
    )
    if (stageId === undefined) {
      w.varint(engine.valueBytes(entry))
      engine.copyValue(entry, w)
    } else {
      w.uint32(stageId)
    }
  }
}
