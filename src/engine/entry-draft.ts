import type { LargeValue } from './large-value.ts'

const NOTHING = new Uint8Array(0)

/**
 * The input of `Engine.put`. One object is reused, so that nothing is allocated per write. `clear` resets the optional
 * fields. The bytes are copied; they must not be in the engine's own memory.
 */
export class EntryDraft {
  partition = 0
  regionId = 0
  /** `Engine.hashKey` of region and key. */
  hash = 0
  key: Uint8Array = NOTHING
  keyStart = 0
  keyEnd = 0
  value: Uint8Array = NOTHING
  valueStart = 0
  valueEnd = 0
  /** A complete large value, instead of `value`. The entry takes its own reference; the caller keeps its own. */
  large: LargeValue | undefined = undefined
  codec = 0
  versionEpoch = 0
  /** Below 2^48. */
  versionSequence = 0
  /** Version of the value if it is older than that of the entry; epoch 0: it is not. */
  valueEpoch = 0
  valueSequence = 0
  /** Times in milliseconds since the Unix epoch, whole, below 2^48. */
  createdAtMs = 0
  /** See invalidation-stamps.ts. 0: older than every invalidation stamp. */
  stamp = 0
  /** 0: never. */
  expiresAtMs = 0
  /** The last part of the entry's life, in which it is stale. 0: none. */
  graceMs = 0
  /** Stored as given, at most 65,535 bytes. */
  tags: Uint8Array = NOTHING
  tagsStart = 0
  tagsEnd = 0
  /** At most 255. */
  tagCount = 0

  clear(): this {
    this.key = this.value = this.tags = NOTHING
    this.keyStart = this.keyEnd = this.valueStart = this.valueEnd = this.tagsStart = this.tagsEnd = 0
    this.large = undefined
    this.codec = this.tagCount = this.expiresAtMs = this.graceMs = 0
    this.valueEpoch = this.valueSequence = this.stamp = 0
    return this
  }
}
