/**
 * The eviction policy of a region that is switching between two policies. Entries move incrementally from the former
 * policy to the next policy, coldest first, and each entry is handled by the policy that currently holds it. Entries
 * inherited from a previous primary are shared by both policies and do not move.
 *
 * At most one of the two policies is LRU or FIFO. LRU and FIFO share one list, so a switch between them is immediate.
 */

import { type EntryIndex, NIL } from '../entry-table.ts'
import type { EvictionPolicy, IsUsefulVictim, ReplaceablePolicy } from './policy.ts'

/**
 * The number of entries moved to the new policy before each eviction, so that the new policy has cold entries to choose
 * from.
 */
const MOVED_PER_VICTIM = 16

export class ChangingPolicy implements EvictionPolicy {
  readonly former: ReplaceablePolicy
  readonly next: ReplaceablePolicy

  constructor(former: ReplaceablePolicy, next: ReplaceablePolicy) {
    this.former = former
    this.next = next
  }

  get heldBytes(): number {
    return (this.former.heldBytes ?? 0) + (this.next.heldBytes ?? 0)
  }

  /** Moves up to `entriesMax` entries to the next policy. Returns whether more entries may remain. */
  move(entriesMax: number): boolean {
    for (let moved = 0; moved < entriesMax; moved++) {
      const e = this.former.coldest()
      if (e === NIL) return false
      this.former.removed(e)
      this.next.adopted(e)
    }
    return true
  }

  inserted(e: EntryIndex): void {
    this.next.inserted(e)
  }

  tookOver(): void {
    this.next.tookOver?.()
  }

  inherited(entries: readonly EntryIndex[]): void {
    this.next.inherited(entries)
  }

  touched(e: EntryIndex): void {
    this.#holderOf(e).touched(e)
  }

  removed(e: EntryIndex): void {
    this.#holderOf(e).removed(e)
  }

  victim(helps?: IsUsefulVictim): EntryIndex {
    this.move(MOVED_PER_VICTIM)
    return this.next.victim(helps)
  }

  entries(): Iterable<EntryIndex> {
    return new Set([...this.former.entries(), ...this.next.entries()])
  }

  #holderOf(e: EntryIndex): EvictionPolicy {
    return this.former.holds(e) ? this.former : this.next
  }
}
