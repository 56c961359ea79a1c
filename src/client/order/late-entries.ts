/**
 * Records, by key, the versions stored by overtaken writes: writes that were called before an invalidation, but may
 * have taken effect after it.
 *
 * An overtaken `set` that is still unsent is replaced with a deletion. That deletion must remove an entry from an
 * earlier write of this client, but spare another client's entry. Both may be newer than the invalidation, so only the
 * version tells them apart.
 */

import type { PendingWrite, StoredEntry, StoredVersion } from './pending-writes.ts'

const KEYS_MAX = 65_536

export class LateEntries {
  /** The stored versions. Above KEYS_MAX keys the map is discarded, and every key reads as 'unknown'. */
  #versionsByKey: Map<string, StoredVersion> | undefined = new Map()
  readonly #watchedWrites = new WeakSet<PendingWrite>()

  /**
   * Gives one shared table to all pending writes that have none yet. The table watches only writes to the same keys. If
   * it watched all writes, a burst would need memory for each pair of a write and an invalidation.
   */
  static assign(pendingWrites: readonly PendingWrite[]): void {
    const table = new LateEntries()
    const keys = new Set<string>()
    for (const write of pendingWrites) {
      if (write.lateEntries !== undefined) continue
      write.lateEntries = table
      for (const entry of write.entries) keys.add(keyOf(entry))
    }
    if (keys.size === 0) return
    for (const write of pendingWrites)
      if (write.entries.some((entry) => keys.has(keyOf(entry)))) table.watch(write)
  }

  /** Records what the write stores, unless it is certain to take effect before an invalidation that is sent now. */
  watch(write: PendingWrite): void {
    if (this.#watchedWrites.has(write)) return
    this.#watchedWrites.add(write)
    const { attempts } = write
    write.observe(() => {
      if (!write.mayBeOvertaken(attempts)) return
      for (const entry of write.entries) {
        const version = write.storedVersionOf(entry)
        if (version !== undefined) this.#versionsByKey?.set(keyOf(entry), version)
      }
      if ((this.#versionsByKey?.size ?? 0) > KEYS_MAX) this.#versionsByKey = undefined
    })
  }

  /** Returns the version that an overtaken write stored under the key, which must include the client's prefix. */
  get(key: string): StoredVersion | undefined {
    return this.#versionsByKey === undefined ? 'unknown' : this.#versionsByKey.get(key)
  }
}

function keyOf({ region, key }: StoredEntry): string {
  return region.prefix + key
}
