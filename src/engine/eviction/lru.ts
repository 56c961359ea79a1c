import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { IsUsefulVictim } from './policy.ts'

/**
 * Exact LRU (least recently used): evicts the entry that has gone longest without a read or write. The policy is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * When this node takes over a partition, it inherits entries whose read times are unknown. All inherited entries count
 * as last used at the earliest such takeover, and are evicted in write order. Entries that were written long ago but
 * are still in use thus have time to be read again.
 *
 * There is one exception, for a follower that is short of memory and needs certain partitions to shrink. If the normal
 * victim is outside those partitions, an older inherited entry from within them is evicted instead. Otherwise, a
 * follower that holds only inherited partitions would gain no memory until all other partitions were empty.
 */
export class LruPolicy extends FifoPolicy {
  /**
   * Marks where the entries inherited from a previous primary rank in the eviction order: directly after this entry of
   * `list`. NIL means that the inherited entries are evicted first.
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
