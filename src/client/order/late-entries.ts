/**
 * What the writes that an invalidation has overtaken have stored, by key. A dropped `set` must replace such an entry of its own
 * client, but spare that of another. Both may be newer than the invalidation, so only the version tells them apart.
 */

import type { PendingWrite, Stored } from './pending-writes.ts'

const KEYS_MAX = 65_536

export class LateEntries {
  /** Undefined once there were too many. */
  #byKey: Map<string, Stored> | undefined = new Map()

  /** Notes what the write stores, unless it takes effect before a request that is sent now. */
  watch(write: PendingWrite): void {
    const { attempts } = write
    write.observe(() => {
      if (!write.isLate(attempts)) return
      for (const entry of write.entries) {
        const stored = write.stored(entry)
        if (stored !== undefined) this.#byKey?.set(entry.region.prefix + entry.key, stored)
      }
      if ((this.#byKey?.size ?? 0) > KEYS_MAX) this.#byKey = undefined
    })
  }

  /** @param key with its prefix */
  get(key: string): Stored | undefined {
    return this.#byKey === undefined ? 'unknown' : this.#byKey.get(key)
  }
}
