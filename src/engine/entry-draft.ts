import type { LargeValue } from './large-value.ts'

const NOTHING = new Uint8Array(0)

/**
 * The input of `Engine.put`. One object is reused, so that nothing is allocated per write. `clear` resets the optional
 * fields. The bytes are copied; they must not be in the engine's own memory.
 */
export class EntryDraft {
  partition = 0
  regionId = 0
  /** The result of `Engine.hashKey` for the region and key. */
  hash = 0
  key: Uint8Array = NOTHING
  keyStart = 0
  keyEnd = 0
  value: Uint8Array = NOTHING
  valueStart = 0
  valueEnd = 0
  /**
   * A complete large value to store instead of `value`. The entry takes a new reference to the large value, and the
   * caller keeps its reference.
   */
  large: LargeValue | undefined = undefined
  codec = 0
  versionEpoch = 0
  /** The sequence number of the entry's version, which must be below 2^48. */
  versionSequence = 0
  /**
   * The version that the entry had when its value was written. This differs from the entry's current version if the
   * expiry has been changed since. A `valueEpoch` of 0 means that the two versions are the same.
   */
  valueEpoch = 0
  valueSequence = 0
  /** The creation time. All times here are whole milliseconds since the Unix epoch, below 2^48. */
  createdAtMs = 0
  /**
   * A logical timestamp that orders this write relative to tag invalidations (invalidation-stamps.ts). Only
   * invalidations with a higher timestamp affect the entry. The primary sets it to the timestamp of the latest
   * invalidation that it knows, or to 0 if there is none.
   */
  stamp = 0
  /** The expiry time, or 0 if the entry never expires. */
  expiresAtMs = 0
  /** The time to live that is recorded with the entry, or 0 for no record. The engine only stores it. */
  ttlMs = 0
  /** The length of the grace period before `expiresAtMs`, in which the entry is stale, or 0 for no grace period. */
  graceMs = 0
  /** The encoded tags, which are stored unchanged and may take at most 65,535 bytes. */
  tags: Uint8Array = NOTHING
  tagsStart = 0
  tagsEnd = 0
  /** The number of tags, at most 255. */
  tagCount = 0

  clear(): this {
    this.key = this.value = this.tags = NOTHING
    this.keyStart = this.keyEnd = this.valueStart = this.valueEnd = this.tagsStart = this.tagsEnd = 0
    this.large = undefined
    this.codec = this.tagCount = this.expiresAtMs = this.ttlMs = this.graceMs = 0
    this.valueEpoch = this.valueSequence = this.stamp = 0
    return this
  }
}
