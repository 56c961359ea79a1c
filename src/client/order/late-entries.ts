/**
 * Records, by key, the versions stored by overtaken writes: writes that were called before an invalidation, but may
 * have taken effect after it.
 *
 * An overtaken `set` that is still unsent is replaced with a deletion. That deletion must remove an entry from an
 * earlier write of this client, but spare another client's entry. Both may be newer than the invalidation, so only the
 * version tells them apart.
 */

import type { PendingWrite, Stored, StoredEntry } from './pending-writes.ts'

const KEYS_MAX = 65_536

export class LateEntries {
  /** The stored versions. Above KEYS_MAX keys the map is discarded, and every key reads as 'unknown'. */
  #byKey: Map<string, Stored> | undefined = new Map()
  readonly #watched = new WeakSet<PendingWrite>()

  /**
   * Assigns one shared table to the writes that are overtaken for the first time. The table watches only the writes of
   * their keys. Otherwise a burst would hold memory for each pair of a write and an invalidation.
   */
  static assign(pending: readonly PendingWrite[]): void {
    const late = new LateEntries()
    const keys = new Set<string>()
    for (const write of pending) {
      if (write.lateEntries !== undefined) continue
      write.lateEntries = late
      for (const entry of write.entries) keys.add(keyOf(entry))
    }
    if (keys.size === 0) return
    for (const write of pending) if (write.entries.some((entry) => keys.has(keyOf(entry)))) late.watch(write)
  }

  /** Records what the write stores, unless it is certain to take effect before an invalidation that is sent now. */
  watch(write: PendingWrite): void {
    if (this.#watched.has(write)) return
    this.#watched.add(write)
    const { attempts } = write
    write.observe(() => {
      if (!write.isLate(attempts)) return
      for (const entry of write.entries) {
        const stored = write.stored(entry)
        if (stored !== undefined) this.#byKey?.set(keyOf(entry), stored)
      }
      if ((this.#byKey?.size ?? 0) > KEYS_MAX) this.#byKey = undefined
    })
  }

  /** Returns the version that an overtaken write stored under the key, which must include the client's prefix. */
  get(key: string): Stored | undefined {
    return this.#byKey === undefined ? 'unknown' : this.#byKey.get(key)
  }
}

function keyOf({ region, key }: StoredEntry): string {
  return region.prefix + key
}
