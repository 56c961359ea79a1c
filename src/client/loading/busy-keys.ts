/**
 * The keys for which a call or a load of this process is under way. What is known of a key ends with the last of them.
 *
 * Each hit that asks a node passes here, so a key is looked up as it is, without its region.
 */

import { type Keyed, KeyTable, slotOf } from '../../kernel/key-table.ts'
import type { KeyMap } from './load-services.ts'

export interface BusyKey<T> extends Keyed {
  users: number
  /** Its loads, by region. */
  runs: KeyMap<T> | undefined
}

/** Loaders that never settle would keep their keys for ever. A key that is forgotten only shares no outcome. */
const KEYS_MAX = 100_000

export class BusyKeys<T> {
  #keys = new KeyTable<BusyKey<T>>()

  runsOf(key: string): KeyMap<T> | undefined {
    return this.#keys.get(key, slotOf(key))?.runs
  }

  /** Call `leave` once with the result. */
  enter(given: string): BusyKey<T> {
    // The router refuses what is no key.
    const key = typeof given === 'string' ? given : ''
    const slot = slotOf(key)
    let busy = this.#keys.get(key, slot)
    if (busy === undefined) {
      if (this.#keys.size === KEYS_MAX) this.#keys = new KeyTable()
      busy = { key, slot, users: 0, runs: undefined }
      this.#keys.add(busy)
    }
    busy.users++
    return busy
  }

  leave(busy: BusyKey<T>): void {
    if (--busy.users === 0) this.#keys.delete(busy)
  }
}
