import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { IsUsefulVictim } from './policy.ts'

/**
 * Exact LRU (least recently used): evicts the entry that has gone longest without a read or write. The policy is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * Entries inherited from a previous primary count as used at the time when the first of them arrived, and are evicted
 * in write order. Entries that were written long ago but are still in use thus have time to be read again.
 *
 * This protection does not apply if a newer entry would be evicted from a partition that need not shrink. Otherwise,
 * freeing one byte on a follower that holds only this primary's inherited partitions would first empty all other
 * partitions.
 */
export class LruPolicy extends FifoPolicy {
  /**
   * The last entry in `list` that is evicted before the entries inherited from a previous primary, or NIL if the
   * inherited entries are evicted first.
   */
  #beforeInherited: EntryIndex = NIL

  tookOver(): void {
    if (this.inheritedEntries.oldest === NIL) this.#beforeInherited = this.list.last
  }

  override touched(e: EntryIndex): void {
    if (this.list.last === e && this.#beforeInherited !== e) return
    this.removed(e)
    this.list.append(e)
  }

  override removed(e: EntryIndex): void {
    if (this.#beforeInherited === e) this.#beforeInherited = this.table.previous(e)
    super.removed(e)
  }

  override victim(helps?: IsUsefulVictim): EntryIndex {
    const { first } = this.list
    if (this.#beforeInherited === NIL) {
      const { oldest } = this.inheritedEntries
      return oldest === NIL ? first : oldest
    }
    const other = helps === undefined || helps(first) ? NIL : this.inheritedEntries.oldestOf(helps)
    return other !== NIL && this.inheritedEntries.isOlder(other, first) ? other : first
  }
}
