/**
 * The latest slow calls of a node. Calls of one client that are slow for the same reason within a second share an
 * entry, and the least slow of the older entries is dropped first. So a flood of slightly slow calls does not push out
 * the very slow ones.
 */

import type { SlowCallMessage } from '../../wire/admin.ts'

export const SLOW_MS: number = 10
const ENTRIES_MAX = 256
const MERGE_MS = 1000

export interface SlowCall extends Omit<SlowCallMessage, 'region' | 'key' | 'hidden' | 'count'> {
  /** Undefined for an operation without a region. */
  readonly regionId: number | undefined
  readonly key: Uint8Array | undefined
}

export interface SlowEntry {
  readonly sinceMs: number
  call: SlowCall
  count: number
}

export class SlowLog {
  readonly #entries: SlowEntry[] = []

  /** Returns the entries, the newest first. */
  list(): SlowEntry[] {
    return this.#entries.toSorted((a, b) => b.call.timeMs - a.call.timeMs)
  }

  /**
   * @param last the entry that was returned for the last call of this client with this cause
   * @param describe called only if the call is kept
   */
  add(last: SlowEntry | undefined, nowMs: number, durationMs: number, describe: () => SlowCall): SlowEntry {
    if (last !== undefined && nowMs - last.sinceMs < MERGE_MS) {
      last.count++
      if (durationMs > last.call.durationMs) last.call = describe()
      return last
    }
    const entries = this.#entries
    if (entries.length >= ENTRIES_MAX) {
      const older = entries.slice(0, ENTRIES_MAX / 2).map(({ call }) => call.durationMs)
      entries.splice(older.indexOf(Math.min(...older)), 1)
    }
    const entry = { sinceMs: nowMs, call: describe(), count: 1 }
    entries.push(entry)
    return entry
  }
}
