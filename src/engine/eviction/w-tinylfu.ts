/**
 * The W-TinyLFU eviction policy (Einziger, Friedman and Manes, ACM ToS 2017). A new entry joins the window, an LRU list
 * that gets a hundredth of the region. When an entry leaves the window of a full region, it is compared with the next
 * victim of the main part, and the entry whose key was used more often stays. In a tie, the new entry is evicted. The
 * main part is a segmented LRU: entries begin in the probation list, and a use moves them to the protected list, which
 * gets four fifths of the main part.
 *
 * - The window always keeps its newest entry, so a write never evicts its own entry while other entries exist.
 * - List sizes are fractions of the region's current size. At the time of eviction, that size is the region's capacity,
 *   whichever limit determines it.
 * - Entries inherited from a previous primary are on probation and count as used once, so keys that occur only once do
 *   not displace them. Those that were read count as used twice.
 */

import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { FrequencySketch } from './frequency-sketch.ts'
import type { IsUsefulVictim, PolicyParts, ReplaceablePolicy } from './policy.ts'
import { countsEntries, mark, Queue, QueueId, queueOf } from './queue.ts'

const WINDOW_SHARE = 0.01
const PROTECTED_SHARE = 0.8 * (1 - WINDOW_SHARE)
/** The maximum number of entries that one call moves out of an oversized list. Later calls move the rest. */
const MOVED_MAX = 64

export class WTinyLfuPolicy implements ReplaceablePolicy {
  readonly #parts: PolicyParts
  readonly #table: EntryTable
  readonly #window: Queue
  readonly #probation: Queue
  readonly #protected: Queue
  readonly #sketch: FrequencySketch
  /** Whether a victim was ever chosen. Until then the capacity is unknown, and the protected list has no limit. */
  #hasEvicted = false

  constructor(parts: PolicyParts) {
    this.#parts = parts
    this.#table = parts.table
    this.#window = new Queue(QueueId.window, parts)
    this.#probation = new Queue(QueueId.probation, parts)
    this.#protected = new Queue(QueueId.protected, parts)
    this.#sketch = new FrequencySketch(parts.memory)
  }

  get heldBytes(): number {
    return this.#sketch.heldBytes
  }

  inserted(e: EntryIndex): void {
    this.#countNew(e)
    this.#parts.noteUse(e, false)
    // Overwriting an existing entry counts as a use.
    if (this.holds(e) && queueOf(this.#table, e) !== QueueId.window) {
      this.#protect(e)
      return
    }
    // If the region has room, move the overflow of the admission window straight to the probation list. Use frequencies
    // matter only when entries compete for space, and `victim` handles that case.
    if (!this.#parts.fill.overBudget) this.#demote(this.#window, WINDOW_SHARE)
    this.#window.append(e)
  }

  inherited(entries: readonly EntryIndex[]): void {
    this.#parts.inherited.add(entries)
    for (const e of entries) {
      this.#countNew(e)
      if (this.#table.lastUse(e) !== 0) this.#sketch.count(this.#table.hash(e))
    }
  }

  adopted(e: EntryIndex): void {
    this.#countNew(e)
    this.#probation.append(e)
  }

  touched(e: EntryIndex): void {
    this.#parts.noteUse(e, false)
    this.#sketch.count(this.#table.hash(e))
    const queue = queueOf(this.#table, e)
    if (queue === QueueId.protected) this.#protected.moveToEnd(e)
    else if (queue === QueueId.window) this.#window.moveToEnd(e)
    else {
      this.removed(e)
      this.#protect(e)
    }
  }

  removed(e: EntryIndex): void {
    const queue = queueOf(this.#table, e)
    if (queue === QueueId.window) this.#window.remove(e)
    else if (queue === QueueId.probation) this.#probation.remove(e)
    else if (queue === QueueId.protected) this.#protected.remove(e)
    else {
      this.#parts.inherited.remove(e, this.#parts.list)
      mark(this.#table, e, QueueId.probation, 0)
    }
  }

  victim(helps?: IsUsefulVictim): EntryIndex {
    this.#hasEvicted = true
    const resident = this.#mainVictim(helps)
    const candidate = this.#window.first
    if (resident === NIL) return candidate
    if (!this.#isOver(this.#window, WINDOW_SHARE)) return resident
    if (this.#frequency(candidate) <= this.#frequency(resident)) return candidate
    this.#window.remove(candidate)
    this.#probation.append(candidate)
    return resident
  }

  holds(e: EntryIndex): boolean {
    return queueOf(this.#table, e) >= QueueId.window
  }

  coldest(): EntryIndex {
    return this.#probation.first || this.#window.first || this.#protected.first
  }

  *entries(): Generator<EntryIndex> {
    yield* this.#parts.inherited
    yield* this.#probation
    yield* this.#window
    yield* this.#protected
  }

  close(): void {
    this.#sketch.close()
  }

  #countNew(e: EntryIndex): void {
    this.#sketch.fit(this.#parts.fill.entries)
    this.#sketch.count(this.#table.hash(e))
  }

  #frequency(e: EntryIndex): number {
    return this.#sketch.estimate(this.#table.hash(e))
  }

  #mainVictim(helps: IsUsefulVictim | undefined): EntryIndex {
    const { inherited } = this.#parts
    // NIL is 0, so `||` falls back to the protected list if the probation list is empty.
    const own = this.#probation.first || this.#protected.first
    if (inherited.oldest === NIL) return own
    const other = helps === undefined ? inherited.oldest : inherited.oldestOf(helps)
    if (own === NIL || other === NIL) return own || other || inherited.oldest
    return helps?.(own) === false || this.#frequency(other) <= this.#frequency(own) ? other : own
  }

  #protect(e: EntryIndex): void {
    this.#protected.append(e)
    if (this.#hasEvicted) this.#demote(this.#protected, PROTECTED_SHARE)
  }

  /** Moves entries from the head of `from` to the probation list while `from` exceeds its share of the region. */
  #demote(from: Queue, share: number): void {
    for (let moved = 0; moved < MOVED_MAX && this.#isOver(from, share); moved++) {
      const e = from.first
      from.remove(e)
      this.#probation.append(e)
    }
  }

  #isOver(queue: Queue, share: number): boolean {
    const { fill } = this.#parts
    if (queue.entries <= 1) return false
    return countsEntries(fill) ? queue.entries > fill.entries * share : queue.bytes > fill.bytes * share
  }
}
