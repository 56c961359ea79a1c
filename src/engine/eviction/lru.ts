import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { IsUsefulVictim } from './policy.ts'

/**
 * Exact LRU (least recently used): evicts the entry that has gone longest without a read or write. The policy is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * When this node becomes primary of a partition, it inherits entries whose read times are unknown. These entries are
 * treated as last used at the takeover, or at the earliest of several takeovers. Old but popular entries thus have time
 * to be read again. Among themselves, inherited entries are evicted in write order.
 *
 * There is one exception. A follower that is short of memory needs this node to evict from the partitions that the
 * follower holds. If the normal victim is outside those partitions, an older inherited entry from within them is
 * evicted instead. Otherwise the follower might gain no memory until all other partitions were empty.
 */
export class LruPolicy extends FifoPolicy {
  /**
   * The last entry of `list` that is evicted before the entries inherited from a previous primary. NIL means that the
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
