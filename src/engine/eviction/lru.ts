import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { Helps } from './policy.ts'

/**
 * Least recently used, exact: evicts the entry that was neither written nor read for the longest time. It is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * Inherited entries count as used when the first of them arrived, and go in the order of their writes. Entries that were
 * written long ago and are still in use thus have time to be read again.
 *
 * That does not shield them at the cost of newer entries whose eviction would not help. Otherwise a node that holds only
 * inherited partitions of this primary would, to free one byte, have all other partitions emptied first.
 */
export class LruPolicy extends FifoPolicy {
  /** The last entry of the list that goes before the inherited ones; NIL: none does. */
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

  override victim(helps?: Helps): EntryIndex {
    const { first } = this.list
    if (this.#beforeInherited === NIL) {
      const { oldest } = this.inheritedEntries
      return oldest === NIL ? first : oldest
    }
    const other = helps === undefined || helps(first) ? NIL : this.inheritedEntries.oldestOf(helps)
    return other !== NIL && this.inheritedEntries.isOlder(other, first) ? other : first
  }
}
