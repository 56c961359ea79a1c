/**
 * The keys for which a call or a load of this process is under way. What is known of a key ends with the last of them.
 *
 * Each hit that asks a node passes here, so a key is looked up as it is, without its region.
 */

import type { KeyMap } from './load-services.ts'

export interface BusyKey<T> {
  readonly key: string
  users: number
  /** Its loads, by region. */
  runs: KeyMap<T> | undefined
}

/** Loaders that never settle would keep their keys for ever. A key that is forgotten only shares no outcome. */
const KEYS_MAX = 100_000

export class BusyKeys<T> {
  readonly #keys = new Map<string, BusyKey<T>>()

  runsOf(key: string): KeyMap<T> | undefined {
    return this.#keys.get(key)?.runs
  }

  /** Call `leave` once with the result. */
  enter(key: string): BusyKey<T> {
    let busy = this.#keys.get(key)
    if (busy === undefined) {
      if (this.#keys.size === KEYS_MAX) this.#keys.clear()
      busy = { key, users: 0, runs: undefined }
      this.#keys.set(key, busy)
    }
    busy.users++
    return busy
  }

  leave(busy: BusyKey<T>): void {
    if (--busy.users === 0 && this.#keys.get(busy.key) === busy) this.#keys.delete(busy.key)
  }
}
