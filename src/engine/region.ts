/**
 * A region as the engine knows it: its share of the budget on this node, and what counts towards it. Only entries of
 * which this node is primary count, since a budget covers one copy.
 */

import type { EntryIndex } from './entry-table.ts'
import type { EvictionPolicy } from './eviction/policy.ts'

export interface RegionStats {
  /** Entries and bytes of partitions of which this node is primary, as budgets count them. */
  readonly entries: number
  readonly bytes: number
  readonly budgetEntries: number
  readonly budgetBytes: number
  /** Entries removed since the start, by reason, over all partitions. */
  readonly evicted: number
  readonly expired: number
}

export class Region {
  readonly id: number
  /** Position in the engine's list; stored with each record. */
  readonly slot: number
  readonly policy: EvictionPolicy
  /** Whether its entries are never evicted. */
  readonly isPinned: boolean
  /** 0: none. */
  budgetBytes = 0
  budgetEntries = 0
  entries = 0
  bytes = 0
  evicted = 0
  expired = 0
  /** By partition slot: the bytes of its entries, linked or not. */
  #storedBytes: Float64Array = new Float64Array(0)

  constructor(id: number, slot: number, policy: EvictionPolicy, isPinned = false) {
    this.id = id
    this.slot = slot
    this.policy = policy
    this.isPinned = isPinned
  }

  /** Whether it gets memory before the regions that only memory limits. */
  get isBudgeted(): boolean {
    return this.isPinned || this.budgetBytes > 0 || this.budgetEntries > 0
  }

  storedBytes(partitionSlot: number): number {
    return this.#storedBytes[partitionSlot] ?? 0
  }

  /** Counts bytes that a partition stores; negative ones when they are removed. */
  stored(partitionSlot: number, bytes: number): void {
    if (partitionSlot >= this.#storedBytes.length) {
      const grown = new Float64Array(2 ** (32 - Math.clz32(partitionSlot)))
      grown.set(this.#storedBytes)
      this.#storedBytes = grown
    }
    this.#storedBytes[partitionSlot] = (this.#storedBytes[partitionSlot] as number) + bytes
  }

  get overBudget(): boolean {
    return (
      (this.budgetBytes > 0 && this.bytes > this.budgetBytes) ||
      (this.budgetEntries > 0 && this.entries > this.budgetEntries)
    )
  }

  /** Counts an entry of which this node is primary. */
  link(e: EntryIndex, bytes: number): void {
    this.entries++
    this.bytes += bytes
    this.policy.inserted(e)
  }

  /** Counts the entries of a partition of which this node became primary. */
  inherit(entries: readonly EntryIndex[], bytes: number): void {
    this.entries += entries.length
    this.bytes += bytes
    this.policy.inherited(entries)
  }

  unlink(e: EntryIndex, bytes: number): void {
    this.entries--
    this.bytes -= bytes
    this.policy.removed(e)
  }

  get stats(): RegionStats {
    const { entries, bytes, budgetEntries, budgetBytes, evicted, expired } = this
    return { entries, bytes, budgetEntries, budgetBytes, evicted, expired }
  }
}
