import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { IsRecent, IsUsefulVictim } from './policy.ts'

/**
 * Exact LRU (least recently used): evicts the entry that has gone longest without a read or write. The policy is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * When this node becomes primary of a partition, it inherits entries whose read times are unknown
 * (inherited-entries.ts). Recent entries are treated as last used when they were written. Survivors are treated as last
 * used at the takeover, or at the earliest of several takeovers, so they have time to be read again.
 *
 * There is one exception. A follower that is short of memory needs this node to evict from the partitions that the
 * follower holds. If the normal victim is outside those partitions, an older inherited entry from within them is
 * evicted instead. Otherwise the follower might gain no memory until all other partitions were empty.
 */
export class LruPolicy extends FifoPolicy {
  /** The last entry of `list` that has not been used since the takeover, or NIL if there is none. */
  #lastBeforeTakeover: EntryIndex = NIL

  tookOver(): void {
    if (this.inheritedEntries.oldest === NIL) this.#lastBeforeTakeover = this.list.last
  }

  override inherited(entries: readonly EntryIndex[], isRecent: IsRecent): void {
    this.inheritedEntries.add(entries, isRecent)
  }

  override touched(e: EntryIndex): void {
    if (this.list.last === e && this.#lastBeforeTakeover !== e) return
    this.removed(e)
    this.list.append(e)
  }

  override removed(e: EntryIndex): void {
    if (this.#lastBeforeTakeover === e) this.#lastBeforeTakeover = this.table.previous(e)
    super.removed(e)
  }

  override victim(helps?: IsUsefulVictim): EntryIndex {
    const inherited = this.inheritedEntries
    const { first } = this.list
    // An entry that was used after the takeover may have an old write time, so it must not be compared by that time.
    // NIL is 0, so `||` selects the first candidate that exists.
    const next =
      this.#lastBeforeTakeover === NIL
        ? inherited.oldestRecent || inherited.oldestSurvivor || first
        : inherited.older(inherited.oldestRecent, first)
    if (helps === undefined || next === NIL || helps(next)) return next
    return inherited.older(inherited.oldestOf(helps), next)
  }
}
