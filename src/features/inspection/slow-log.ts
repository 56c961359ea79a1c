/**
 * Stores the latest slow calls of a node. A flood of slightly slow calls must not push out the very slow ones. So calls
 * of one client that are slow for the same reason within a second share an entry, which shows the slowest of them. A
 * full log drops the fastest entry of its older half.
 */

import type { SlowCallMessage } from '../../wire/services/admin.ts'

export const SLOW_MS: number = 10
const ENTRIES_MAX = 256
const MERGE_WINDOW_MS = 1000

export interface SlowCall extends Omit<SlowCallMessage, 'region' | 'key' | 'hidden' | 'count' | 'stalledBy'> {
  /** When the call arrived, in monotonic milliseconds. */
  readonly arrivedMs: number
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
   * @param previousEntry the entry that was returned for the last call of this client with this cause
   * @param describe called only if the call is kept
   */
  add(
    previousEntry: SlowEntry | undefined,
    nowMs: number,
    durationMs: number,
    describe: () => SlowCall,
  ): SlowEntry {
    if (previousEntry !== undefined && nowMs - previousEntry.sinceMs < MERGE_WINDOW_MS) {
      previousEntry.count++
      if (durationMs > previousEntry.call.durationMs) previousEntry.call = describe()
      return previousEntry
    }
    const entries = this.#entries
    if (entries.length >= ENTRIES_MAX) {
      const olderDurations = entries.slice(0, ENTRIES_MAX / 2).map(({ call }) => call.durationMs)
      entries.splice(olderDurations.indexOf(Math.min(...olderDurations)), 1)
    }
    const entry = { sinceMs: nowMs, call: describe(), count: 1 }
    entries.push(entry)
    return entry
  }
}
