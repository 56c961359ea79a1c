/**
 * The engine's state for one region: this node's share of the region's budget, and the usage that counts towards it.
 * Only entries for which this node is primary count, because a budget covers one copy of the data.
 */

import { type EntryIndex, NIL } from './entry-table.ts'
import { ChangingPolicy } from './eviction/changing-policy.ts'
import { EntryList } from './eviction/entry-list.ts'
import { FifoPolicy } from './eviction/fifo.ts'
import { InheritedEntries, type TimeOf } from './eviction/inherited-entries.ts'
import { LruPolicy } from './eviction/lru.ts'
import type {
  EvictionPolicy,
  EvictionPolicyName,
  IsUsefulVictim,
  PolicyParts,
  ReplaceablePolicy,
} from './eviction/policy.ts'
import { S3FifoPolicy } from './eviction/s3-fifo.ts'
import { WTinyLfuPolicy } from './eviction/w-tinylfu.ts'

const POLICY_CLASSES: Readonly<Record<EvictionPolicyName, new (parts: PolicyParts) => ReplaceablePolicy>> = {
  lru: LruPolicy,
  fifo: FifoPolicy,
  's3-fifo': S3FifoPolicy,
  'w-tinylfu': WTinyLfuPolicy,
}
const POLICIES_OF_ONE_LIST: readonly EvictionPolicyName[] = ['lru', 'fifo']

/** The parts of the engine that the eviction policies of all regions need. */
export interface RegionParts extends Pick<PolicyParts, 'table' | 'memory' | 'bytesOf'> {
  readonly writtenMs: TimeOf
  readonly usedMs: TimeOf
  readonly uses: {
    note(e: EntryIndex, region: Region, isDue: boolean): void
    roundingMs(e: EntryIndex): number
  }
}

export interface RegionStats {
  /**
   * `entries` and `bytes` measure the usage that counts towards the region's budget. They cover only the partitions for
   * which this node is primary.
   */
  readonly entries: number
  readonly bytes: number
  readonly budgetEntries: number
  readonly budgetBytes: number
  /** The numbers of entries evicted and expired since the engine started, over all partitions. */
  readonly evicted: number
  readonly expired: number
}

export class Region {
  readonly id: number
  /** The region's index in the engine's catalog. Each stored entry refers to its region by this index. */
  readonly slot: number
  policy: EvictionPolicy
  /** Whether the region's entries are exempt from eviction. */
  readonly isPinned: boolean
  /** This node's limits on the region's bytes and entries. A value of 0 means no limit. */
  budgetBytes = 0
  budgetEntries = 0
  /** The size limit for an entry's key plus value, or 0 for no limit. A larger entry is evicted immediately. */
  entryBytesMax = 0
  entries = 0
  bytes = 0
  evicted = 0
  expired = 0
  /** Returns the time by which an entry is ordered after a takeover. */
  readonly #timeOf: TimeOf
  /** How far the known time of an entry's last use may lag behind, and when that was computed. */
  useLagMs = 0
  useLagSetMs: number = Number.NaN
  /** Whether the region was far from evicting anything at that time. */
  isRoomy = false
  /** The region's entry count and byte count for each partition slot, for primary and follower partitions alike. */
  #stored: Float64Array = new Float64Array(0)
  /**
   * The lists of the region's entries, one per partition slot. Only a pinned (never evicted) region needs these lists,
   * because no eviction policy tracks its entries.
   */
  readonly #pinned = new Map<number, EntryList>()
  readonly #policyParts: PolicyParts
  /** The eviction policy to which new entries are added. `#currentName` is the name of that policy. */
  #current: ReplaceablePolicy
  #currentName: EvictionPolicyName
  /** The most recently requested policy. The switch to this policy begins once no other switch is in progress. */
  #wantedName: EvictionPolicyName
  /**
   * The entries that exceed `entryBytesMax`. Each is evicted ahead of all other entries, as part of the write that
   * stored it.
   */
  #oversized: Set<EntryIndex> | undefined = undefined

  constructor(id: number, slot: number, parts: RegionParts, policy: EvictionPolicyName, isPinned = false) {
    const { table, memory, bytesOf, writtenMs, usedMs } = parts
    this.id = id
    this.slot = slot
    this.#timeOf = (e) => (this.countsUses ? usedMs(e) : writtenMs(e))
    const [list, inherited] = [
      new EntryList(table),
      new InheritedEntries(table, this.#timeOf, (e) => parts.uses.roundingMs(e)),
    ]
    this.#policyParts = {
      table,
      memory,
      bytesOf,
      fill: this,
      list,
      inherited,
      noteUse: (e, isDue) => parts.uses.note(e, this, isDue),
    }
    this.policy = this.#current = new POLICY_CLASSES[policy](this.#policyParts)
    this.#currentName = this.#wantedName = policy
    this.isPinned = isPinned
  }

  /**
   * Whether the region has a budget or is exempt from eviction. When memory is short, such regions take priority over
   * regions without a size limit.
   */
  get isBudgeted(): boolean {
    return this.isPinned || this.budgetBytes > 0 || this.budgetEntries > 0
  }

  storedEntries(partitionSlot: number): number {
    return this.#stored[2 * partitionSlot] ?? 0
  }

  storedBytes(partitionSlot: number): number {
    return this.#stored[2 * partitionSlot + 1] ?? 0
  }

  /**
   * Updates the per-partition counts when an entry is stored or removed.
   * @param bytes the entry's size, negated if the entry is removed
   */
  stored(partitionSlot: number, bytes: number): void {
    const at = 2 * partitionSlot
    if (at >= this.#stored.length) {
      const grown = new Float64Array(2 ** (33 - Math.clz32(partitionSlot)))
      grown.set(this.#stored)
      this.#stored = grown
    }
    this.#stored[at] = (this.#stored[at] as number) + (bytes < 0 ? -1 : 1)
    this.#stored[at + 1] = (this.#stored[at + 1] as number) + bytes
  }

  /**
   * Returns the entries of a pinned (never evicted) region in one partition. Followers maintain the list too, because
   * locks are stored as pinned entries and a new primary needs the locks immediately.
   */
  pinned(partitionSlot: number): EntryList {
    const list = this.#pinned.get(partitionSlot) ?? new EntryList(this.#policyParts.table)
    this.#pinned.set(partitionSlot, list)
    return list
  }

  get overBudget(): boolean {
    return (
      (this.budgetBytes > 0 && this.bytes > this.budgetBytes) ||
      (this.budgetEntries > 0 && this.entries > this.budgetEntries) ||
      this.#oversized !== undefined
    )
  }

  /** The used share of the budget, by entries or by bytes, whichever is higher. It is 0 without a budget. */
  get budgetShare(): number {
    return Math.max(
      this.budgetBytes > 0 ? this.bytes / this.budgetBytes : 0,
      this.budgetEntries > 0 ? this.entries / this.budgetEntries : 0,
    )
  }

  /** Adds entries and bytes of primary partitions to the region's usage. Negative amounts subtract from the usage. */
  count(entries: number, bytes: number): void {
    this.entries += entries
    this.bytes += bytes
  }

  /** Whether the eviction order has entries that this node inherited when it became primary of a partition. */
  get hasInherited(): boolean {
    return this.#policyParts.inherited.oldest !== NIL
  }

  get countsUses(): boolean {
    return this.#currentName !== 'fifo'
  }

  /** The monotonic time at which the least valuable entry was last used, or Infinity if the policy has no entry. */
  get coldestMs(): number {
    const { inherited } = this.#policyParts
    const e = inherited.older(inherited.oldest, this.#current.coldest())
    return e === NIL ? Number.POSITIVE_INFINITY : this.#timeOf(e)
  }

  get hasOversized(): boolean {
    return this.#oversized !== undefined
  }

  /** Marks an entry that exceeds `entryBytesMax`, so that it is evicted first. */
  refuse(e: EntryIndex): void {
    this.#oversized ??= new Set()
    this.#oversized.add(e)
  }

  /** Takes the entry out of the eviction order. */
  unlink(e: EntryIndex): void {
    this.policy.removed(e)
    if (this.#oversized?.delete(e) && this.#oversized.size === 0) this.#oversized = undefined
  }

  /** Returns the entry to evict next, or NIL if there is no candidate. */
  victim(helps: IsUsefulVictim | undefined): EntryIndex {
    return this.#oversized?.values().next().value ?? this.policy.victim(helps)
  }

  /**
   * Requests a switch to another eviction policy. Returns whether `changePolicy` must be called to finish the switch.
   */
  wantPolicy(name: EvictionPolicyName): boolean {
    this.#wantedName = name
    return this.changePolicy(1)
  }

  /** Moves up to `entriesMax` entries to the requested eviction policy. Returns whether work remains. */
  changePolicy(entriesMax: number): boolean {
    if (this.policy === this.#current && this.#currentName !== this.#wantedName) this.#beginChange()
    if (!(this.policy instanceof ChangingPolicy)) return false
    if (this.policy.move(entriesMax)) return true
    this.policy.former.close()
    this.policy = this.#current
    return this.#currentName !== this.#wantedName
  }

  get stats(): RegionStats {
    const { entries, bytes, budgetEntries, budgetBytes, evicted, expired } = this
    return { entries, bytes, budgetEntries, budgetBytes, evicted, expired }
  }

  #beginChange(): void {
    const sharesList = [this.#currentName, this.#wantedName].every((name) =>
      POLICIES_OF_ONE_LIST.includes(name),
    )
    const next = new POLICY_CLASSES[this.#wantedName](this.#policyParts)
    this.policy = sharesList ? next : new ChangingPolicy(this.#current, next)
    this.#current = next
    this.#currentName = this.#wantedName
  }
}
