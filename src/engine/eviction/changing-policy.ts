/**
 * The policy of a region while it changes. Entries move from the former policy to the next one in slices, the coldest
 * first, and each is served by the policy that holds it. Inherited entries belong to both, and stay where they are.
 *
 * At most one of the two is LRU or FIFO. Those share their list, so they replace each other at once.
 */

import { type EntryIndex, NIL } from '../entry-table.ts'
import type { EvictionPolicy, Helps, ReplaceablePolicy } from './policy.ts'

/** Moved before each eviction, so that the next policy has cold entries to choose from. */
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

  /** Moves up to `entriesMax` entries. @returns whether some are left */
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

  victim(helps?: Helps): EntryIndex {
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
