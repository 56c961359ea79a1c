/**
 * The keys for which a `getOrSet` call or a load of this process is under way. A key's record is reference-counted, and
 * removed when its last user leaves.
 *
 * The table is indexed by the key without its region. It is on the hot path of `getOrSet`, where joining the two into
 * one string would be too costly.
 */

import { type Keyed, KeyTable, slotOf } from '../../kernel/key-table.ts'
import type { KeyMap } from './load-tables.ts'

export interface BusyKey<T> extends Keyed {
  referenceCount: number
  /** The latest load of this key in each region. */
  loads: KeyMap<T> | undefined
}

/**
 * The table starts afresh at this size, because loaders that never settle would hold their keys for ever. The only cost
 * is that calls cannot share the loads of forgotten keys.
 */
const KEYS_MAX = 100_000

export class BusyKeys<T> {
  #keys = new KeyTable<BusyKey<T>>()

  loadsOf(key: string): KeyMap<T> | undefined {
    return this.#keys.get(key, slotOf(key))?.loads
  }

  /** Adds a user of the key. Pass the result to `leave` exactly once. */
  enter(rawKey: string): BusyKey<T> {
    // A key that is not a string is tolerated here, because the router reports that error.
    const key = typeof rawKey === 'string' ? rawKey : ''
    const slot = slotOf(key)
    let busy = this.#keys.get(key, slot)
    if (busy === undefined) {
      if (this.#keys.size === KEYS_MAX) this.#keys = new KeyTable()
      busy = { key, slot, referenceCount: 0, loads: undefined }
      this.#keys.add(busy)
    }
    busy.referenceCount++
    return busy
  }

  leave(busy: BusyKey<T>): void {
    if (--busy.referenceCount === 0) this.#keys.delete(busy)
  }
}
