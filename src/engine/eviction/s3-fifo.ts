/**
 * The S3-FIFO eviction policy (Yang et al., SOSP 2023). A new entry starts in a small queue, which gets a tenth of the
 * region. An entry that is used twice there moves to the main queue. Otherwise the entry is evicted, and a ghost queue
 * remembers its key. If the key returns soon, it goes straight to the main queue. In the main queue, an entry is
 * reinserted once for each use, up to three times.
 *
 * - The paper evicts before it inserts, but the engine inserts first. The newest entry therefore joins its queue only
 *   when the next entry arrives, so that a write never evicts its own entry while other entries exist.
 * - Queue sizes are fractions of the region's size at the time of eviction. That size is the region's capacity,
 *   whichever limit determines it.
 * - Only entries that have earned the main queue get a time of last use (use-times.ts). So a new primary treats those
 *   without a time as part of the small queue, in the order of their writes. The others count as added to the main queue when the first of them arrived.
 */

import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { GhostQueue } from './ghost-queue.ts'
import type { IsUsefulVictim, PolicyParts, ReplaceablePolicy } from './policy.ts'
import { countsEntries, mark, Queue, QueueId, queueOf, USES_MAX, usesOf } from './queue.ts'

const SMALL_SHARE = 0.1
const GHOST_SHARE = 0.9
const USES_TO_PROMOTE = 2
/**
 * The maximum number of recently used entries that one search for a victim skips in a queue. After that, the search
 * picks the next entry even if it was used recently, because a longer search would stall the node.
 */
const SKIPPED_MAX = 1024

export class S3FifoPolicy implements ReplaceablePolicy {
  readonly #parts: PolicyParts
  readonly #table: EntryTable
  readonly #small: Queue
  readonly #main: Queue
  readonly #ghosts: GhostQueue
  /**
   * The most recently inserted entry. The entry already has its queue id, but joins the queue at the next insertion.
   */
  #newest: EntryIndex = NIL
  /** The last victim chosen from the small queue. Its hash is added to the ghost queue when the entry is removed. */
  #smallQueueVictim: EntryIndex = NIL
  /** The number of main-queue entries to examine before the entries inherited from a previous primary are evicted. */
  #passesBeforeInherited = 0

  constructor(parts: PolicyParts) {
    this.#parts = parts
    this.#table = parts.table
    this.#small = new Queue(QueueId.small, parts)
    this.#main = new Queue(QueueId.main, parts)
    this.#ghosts = new GhostQueue(parts.memory)
  }

  get heldBytes(): number {
    return this.#ghosts.heldBytes
  }

  inserted(e: EntryIndex): void {
    const table = this.#table
    this.#enqueueNewest()
    this.#newest = e
    this.#ghosts.fit(this.#ghostsMax)
    // Overwriting an existing entry counts as a use.
    if (this.holds(e)) this.touched(e)
    else mark(table, e, this.#ghosts.take(table.hash(e)) ? QueueId.main : QueueId.small, 0)
    this.#noteIfMain(e)
  }

  tookOver(): void {
    if (this.#parts.inherited.oldest === NIL) this.#passesBeforeInherited = this.#main.entries
  }

  inherited(entries: readonly EntryIndex[]): void {
    // If no entry has a time, the times may be missing, and all entries get the benefit of the doubt.
    const hasTimes = entries.some((e) => this.#table.lastUse(e) !== 0)
    const isSmall = (e: EntryIndex): boolean => hasTimes && this.#table.lastUse(e) === 0
    this.#parts.inherited.add(entries.filter(isSmall), true)
    this.#parts.inherited.add(entries.filter((e) => !isSmall(e)))
  }

  adopted(e: EntryIndex): void {
    this.#main.append(e)
  }

  touched(e: EntryIndex): void {
    const table = this.#table
    const queue = queueOf(table, e)
    if (queue === QueueId.none) {
      this.removed(e)
      ;(queueOf(table, e) === QueueId.small ? this.#small : this.#main).append(e, 1)
    } else if (usesOf(table, e) < USES_MAX) mark(table, e, queue, usesOf(table, e) + 1)
    this.#noteIfMain(e)
  }

  removed(e: EntryIndex): void {
    const table = this.#table
    const queue = queueOf(table, e)
    if (e === this.#newest) this.#newest = NIL
    else if (queue === QueueId.small) this.#small.remove(e)
    else if (queue === QueueId.main) this.#main.remove(e)
    else {
      const { inherited, list } = this.#parts
      const isSmall = table.lastUse(e) === 0 && inherited.oldestUnused !== NIL
      inherited.remove(e, list)
      mark(table, e, isSmall ? QueueId.small : QueueId.main, 0)
    }
    if (e === this.#smallQueueVictim) this.#ghosts.add(table.hash(e), this.#ghostsMax)
    this.#smallQueueVictim = NIL
  }

  victim(helps?: IsUsefulVictim): EntryIndex {
    const { inherited } = this.#parts
    const isMainEmpty = this.#main.first === NIL && inherited.oldest === NIL
    const unused = inherited.oldestUnused
    if (unused !== NIL) this.#smallQueueVictim = inherited.older(unused, this.#fromSmall())
    else this.#smallQueueVictim = isMainEmpty || this.#isSmallFull ? this.#fromSmall() : NIL
    // NIL is 0, so `||` selects the first candidate that exists.
    return (
      this.#smallQueueVictim || this.#fromMain(helps) || inherited.oldest || this.#small.first || this.#newest
    )
  }

  holds(e: EntryIndex): boolean {
    const queue = queueOf(this.#table, e)
    return queue === QueueId.small || queue === QueueId.main
  }

  coldest(): EntryIndex {
    return this.#small.first || this.#main.first || this.#newest
  }

  *entries(): Generator<EntryIndex> {
    yield* this.#parts.inherited
    yield* this.#small
    yield* this.#main
    if (this.#newest !== NIL) yield this.#newest
  }

  close(): void {
    this.#ghosts.close()
  }

  get #ghostsMax(): number {
    return Math.floor(this.#parts.fill.entries * GHOST_SHARE)
  }

  get #isSmallFull(): boolean {
    const { fill, bytesOf } = this.#parts
    const hasNewest = this.#newest !== NIL
    return countsEntries(fill)
      ? this.#small.entries >= Math.floor((fill.entries - (hasNewest ? 1 : 0)) * SMALL_SHARE)
      : this.#small.bytes >= (fill.bytes - (hasNewest ? bytesOf(this.#newest) : 0)) * SMALL_SHARE
  }

  #noteIfMain(e: EntryIndex): void {
    if (queueOf(this.#table, e) === QueueId.main || usesOf(this.#table, e) >= USES_TO_PROMOTE)
      this.#parts.noteUse(e, this.#table.lastUse(e) === 0)
  }

  #enqueueNewest(): void {
    const e = this.#newest
    if (e === NIL) return
    const queue = queueOf(this.#table, e) === QueueId.small ? this.#small : this.#main
    queue.append(e, usesOf(this.#table, e))
  }

  #fromSmall(): EntryIndex {
    for (let passed = 0; passed < SKIPPED_MAX; passed++) {
      const e = this.#small.first
      if (e === NIL || usesOf(this.#table, e) < USES_TO_PROMOTE) break
      this.#small.remove(e)
      this.#main.append(e)
    }
    return this.#small.first
  }

  #fromMain(helps: IsUsefulVictim | undefined): EntryIndex {
    const { inherited } = this.#parts
    for (let passed = 0; ; passed++) {
      const e = this.#main.first
      if (e === NIL) return helps === undefined ? NIL : inherited.oldestOf(helps)
      const isDue = this.#passesBeforeInherited-- <= 0
      if (inherited.oldest !== NIL && (isDue || helps?.(e) === false)) {
        const other = helps === undefined ? inherited.oldest : inherited.oldestOf(helps)
        if (other !== NIL && (isDue || inherited.isOlder(other, e))) return other
      }
      const uses = usesOf(this.#table, e)
      if (uses === 0 || passed === SKIPPED_MAX) return e
      this.#main.moveToEnd(e, uses - 1)
    }
  }
}
