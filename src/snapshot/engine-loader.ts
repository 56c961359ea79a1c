/**
 * Loads a partition of a snapshot into an engine. Entries keep their original version, expiry, tags, codec and creation
 * time.
 *
 * An existing entry with the same key is replaced. If reading fails, the entries loaded so far stay in the engine, so
 * the caller must drop the partition. After an abort, nothing more is stored, even if a disk read completes later.
 */

import { type Engine, EntryDraft, INLINE_VALUE_BYTES_MAX } from '../engine/engine.ts'
import { CacheError, throwIfAborted } from '../kernel/errors.ts'
import { fillDraft } from '../replication/log/effect-draft.ts'
import {
  isCursorRegion,
  isLockRegion,
  LOCK_MARKERS_REGION,
} from '../replication/state/regions/hidden-regions.ts'
import type { StoredEntry } from './entry-record.ts'
import type { EntrySink } from './partition-reader.ts'

export class EngineLoader implements EntrySink {
  readonly #engine: Engine
  readonly #partition: number
  readonly #signal: AbortSignal | undefined
  readonly #draft: EntryDraft = new EntryDraft()
  loaded = 0
  /** The number of entries that were skipped because the engine does not know their region. */
  ofUnknownRegions = 0

  /** The partition must already exist in the engine, and so must every region whose entries are to be loaded. */
  constructor(engine: Engine, partition: number, signal?: AbortSignal) {
    this.#engine = engine
    this.#partition = partition
    this.#signal = signal
  }

  /** Stores an entry whose value is inline. @throws CacheError OVERLOADED if memory is full, ABORTED */
  small(entry: StoredEntry): void {
    if (this.#prepare(entry)) this.#put()
  }

  async large(entry: StoredEntry, pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const bytes = entry.largeBytes ?? 0
    if (bytes <= INLINE_VALUE_BYTES_MAX)
      throw new CacheError(
        'PROTOCOL_ERROR',
        `a value of ${bytes} bytes is too small to be stored as a large value`,
      )
    if (!this.#engine.hasRegion(entry.set.regionId)) {
      this.ofUnknownRegions++
      return
    }
    const value = this.#engine.newLargeValue(bytes)
    try {
      for await (const piece of pieces) value.append(piece)
      if (!this.#prepare(entry)) return
      this.#draft.large = value
      this.#put()
    } finally {
      // This releases only the loader's reference to the value. A stored entry holds its own reference.
      value.release()
    }
  }

  #prepare(entry: StoredEntry): boolean {
    throwIfAborted(this.#signal)
    const { bytes, set } = entry
    if (isLockRegion(set.regionId) || set.regionId === LOCK_MARKERS_REGION) return false
    // If the entry belongs to the internal region that tracks cross-site replication, create that region when it is
    // missing. The node's stored topology may be too old to include it.
    if (isCursorRegion(set.regionId) && !this.#engine.hasRegion(set.regionId))
      this.#engine.addRegion(set.regionId, { policy: 'lru', isPinned: true })
    if (!this.#engine.hasRegion(set.regionId)) {
      this.ofUnknownRegions++
      return false
    }
    const draft = this.#draft
    fillDraft(draft, set, bytes)
    draft.partition = this.#partition
    draft.hash = this.#engine.hashKey(set.regionId, bytes, set.keyStart, set.keyEnd)
    draft.versionEpoch = entry.versionEpoch
    draft.versionSequence = entry.versionSequence
    return true
  }

  #put(): void {
    this.#engine.put(this.#draft)
    this.#draft.clear()
    this.loaded++
  }
}
