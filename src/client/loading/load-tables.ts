/** The tables that the loads of `getOrSet` share across all regions of a client. */

import { createHash } from 'node:crypto'
import type { RegionHandle } from '../calls/target.ts'

/** The most entries in a KeyMap. */
const KEYS_MAX = 10_000
/** A longer id is replaced by its hash to bound memory, because with `longKeys` a key can have any length. */
const ID_LENGTH_MAX = 1024
/** The weight of the newest load in the moving average. */
const NEWEST_WEIGHT = 0.1

/** Creates the estimates that all loads of a client share through `core.features`. */
export function loadDurations(): LoadDurations {
  return new LoadDurations()
}

/** Estimates how long a load takes: as long as the key's last load, or else the average of all loads. */
class LoadDurations {
  readonly #lastMsByKey = new KeyMap<number>()
  #averageMs = 0

  add(region: RegionHandle, key: string, ms: number): void {
    this.#lastMsByKey.set(region, key, ms)
    this.#averageMs += (ms - this.#averageMs) * (this.#averageMs === 0 ? 1 : NEWEST_WEIGHT)
  }

  of(region: RegionHandle, key: string): number {
    return this.#lastMsByKey.get(region, key) ?? this.#averageMs
  }
}

/** A map by region and key that forgets the oldest entries. */
export class KeyMap<T> {
  readonly #values = new Map<string, T>()

  get(region: RegionHandle, key: string): T | undefined {
    return this.#values.size === 0 ? undefined : this.#values.get(idOf(region, key))
  }

  set(region: RegionHandle, key: string, value: T): void {
    const id = idOf(region, key)
    this.#values.delete(id)
    this.#values.set(id, value)
    if (this.#values.size <= KEYS_MAX) return
    // A tenth is evicted at once, because each new iterator of a Map has to skip the slots of earlier deleted keys.
    for (const oldest of this.#values.keys()) {
      if (this.#values.size <= KEYS_MAX * 0.9) return
      this.#values.delete(oldest)
    }
  }

  /** Deletes the entry only if it still holds `value`. */
  delete(region: RegionHandle, key: string, value: T): void {
    const id = idOf(region, key)
    if (this.#values.get(id) === value) this.#values.delete(id)
  }
}

function idOf(region: RegionHandle, key: string): string {
  const id = `${region.name}\0${region.formatId}\0${region.prefix}${key}`
  return id.length <= ID_LENGTH_MAX ? id : createHash('sha256').update(id, 'utf16le').digest('base64')
}
