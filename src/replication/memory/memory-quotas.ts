/**
 * Keeps this primary within its memory quotas (R102). Each node that holds replicas of its partitions, this node
 * included, sets a quota for them (entry-room.ts). This class counts their bytes, and chooses the entries to evict.
 *
 * Each write and eviction is counted at once, for all nodes of its partition. Other changes are counted when the next
 * quota or heartbeat arrives. While no node sets a quota, nothing is counted.
 */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { type MemoryQuota, UNLIMITED_BYTES } from '../../wire/peers/memory-quota-frame.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface MemoryQuotasParts extends NodeState {
  /** Schedules an eviction pass, because a new quota may already be exceeded and no write may come to enforce it. */
  evictSoon(): void
}

/** The quota that one node has set, and how much of it this primary's partitions use on that node. */
interface Account {
  memoryQuota: MemoryQuota
  readonly partitions: Set<number>
  /** The bytes that regions without and with a budget may still add. A negative number is the amount to evict. */
  unbudgetedBytesLeft: number
  budgetedBytesLeft: number
  /** The placement groups of the partitions, by their first partition. */
  readonly groups: Set<number>
}

export class MemoryQuotas {
  readonly #parts: MemoryQuotasParts
  /** The following flags are false only in tests that break their rules. */
  readonly #scalesWithPartitions: boolean
  readonly #choosesByGroup: boolean
  readonly #accounts = new Map<NodeIndex, Account>()
  /** The bytes of each partition that have been charged to the accounts, for regions without and with a budget. */
  readonly #chargedUnbudgetedBytes: number[] = []
  readonly #chargedBudgetedBytes: number[] = []
  #needsRecount = false

  constructor(parts: MemoryQuotasParts) {
    this.#parts = parts
    this.#scalesWithPartitions = isRuleEnabled(parts.brokenRules, 'allowance-names-partitions')
    this.#choosesByGroup = isRuleEnabled(parts.brokenRules, 'evict-where-it-helps')
  }

  set(node: NodeIndex, memoryQuota: MemoryQuota): void {
    if (memoryQuota.partitions === 0) {
      this.remove(node)
      return
    }
    const account = {
      memoryQuota,
      partitions: new Set<number>(),
      unbudgetedBytesLeft: 0,
      budgetedBytesLeft: 0,
      groups: new Set<number>(),
    }
    this.#accounts.set(node, account)
    this.#needsRecount = true
    this.#parts.evictSoon()
  }

  /** Forgets the quota of a node. A quota is valid only as long as the stream on which it arrived. */
  remove(node: NodeIndex): void {
    this.#accounts.delete(node)
  }

  /** Forces a recount, because partitions or their entries have changed without a call of `count`. */
  requestRecount(): void {
    this.#needsRecount = true
  }

  /** Charges the change in a partition's size to the nodes that hold it. Call it after a write or an eviction. */
  count(replica: Replica): void {
    if (this.#accounts.size === 0 || this.#needsRecount) return
    const { engine, topology } = this.#parts
    const { partition } = replica
    const budgetedBytes = engine.budgetedBytes(partition)
    const unbudgetedBytes = engine.partitionBytes(partition) - budgetedBytes
    const budgeted = budgetedBytes - (this.#chargedBudgetedBytes[partition] ?? budgetedBytes)
    const unbudgeted = unbudgetedBytes - (this.#chargedUnbudgetedBytes[partition] ?? unbudgetedBytes)
    this.#chargedBudgetedBytes[partition] = budgetedBytes
    this.#chargedUnbudgetedBytes[partition] = unbudgetedBytes
    this.#charge(topology.self, unbudgeted, budgeted)
    for (const { node } of replica.members) this.#charge(node, unbudgeted, budgeted)
    for (const { node } of replica.learners) this.#charge(node, unbudgeted, budgeted)
  }

  /** Returns whether a quota is exceeded by more than this share of its size. */
  isExceeded(toleratedShare = 0): boolean {
    if (this.#accounts.size === 0) return false
    if (this.#needsRecount) this.#recount()
    for (const { memoryQuota, unbudgetedBytesLeft, budgetedBytesLeft } of this.#accounts.values()) {
      if (-unbudgetedBytesLeft > toleratedShare * memoryQuota.unbudgetedBytes) return true
      if (-budgetedBytesLeft > toleratedShare * memoryQuota.budgetedBytes) return true
    }
    return false
  }

  /** Returns the entry to evict next, or NO_ENTRY if no quota is exceeded or no eviction would help. */
  victim(): EntryIndex {
    if (this.#accounts.size === 0) return NO_ENTRY
    if (this.#needsRecount) this.#recount()
    for (const account of this.#accounts.values()) {
      const entry = account.unbudgetedBytesLeft < 0 ? this.#victimFor(account, false) : NO_ENTRY
      if (entry !== NO_ENTRY) return entry
    }
    for (const account of this.#accounts.values()) {
      const entry = account.budgetedBytesLeft < 0 ? this.#victimFor(account, true) : NO_ENTRY
      if (entry !== NO_ENTRY) return entry
    }
    return NO_ENTRY
  }

  /**
   * Chooses an entry of the fullest region that has replicas on the node which set the quota. Evicting from a region
   * without replicas there would free no memory on that node (R106).
   */
  #victimFor({ groups, partitions }: Account, isBudgeted: boolean): EntryIndex {
    const { engine, regions } = this.#parts
    const fullestRegionId = engine.fullestRegion(isBudgeted, (regionId) => {
      const group = regions.groupOf(regionId)
      return group === undefined || !this.#choosesByGroup || groups.has(group.firstPartition)
    })
    return fullestRegionId === undefined ? NO_ENTRY : engine.victim(fullestRegionId, partitions)
  }

  #charge(node: NodeIndex, unbudgetedBytes: number, budgetedBytes: number): Account | undefined {
    const account = this.#accounts.get(node)
    if (account === undefined) return undefined
    account.unbudgetedBytesLeft -= unbudgetedBytes
    account.budgetedBytesLeft -= budgetedBytes
    return account
  }

  #recount(): void {
    const { engine, replicas, topology } = this.#parts
    this.#needsRecount = false
    for (const account of this.#accounts.values()) {
      account.partitions.clear()
      account.unbudgetedBytesLeft = 0
      account.budgetedBytesLeft = 0
      account.groups.clear()
    }
    const groups = topology.current?.groups ?? []
    for (const replica of replicas.led) {
      const { partition } = replica
      // The list may contain a removed replica, because it is updated only at the end of the event-loop turn.
      if (replicas.get(partition) !== replica) continue
      const budgeted = engine.budgetedBytes(partition)
      const unbudgeted = engine.partitionBytes(partition) - budgeted
      this.#chargedBudgetedBytes[partition] = budgeted
      this.#chargedUnbudgetedBytes[partition] = unbudgeted
      const group = groups.find(
        (candidate) =>
          candidate.firstPartition <= partition &&
          partition < candidate.firstPartition + candidate.partitionCount,
      )
      const chargeNode = (node: NodeIndex): void => {
        const account = this.#charge(node, unbudgeted, budgeted)
        if (account === undefined) return
        account.partitions.add(partition)
        account.groups.add(group?.firstPartition ?? 0)
      }
      chargeNode(topology.self)
      for (const { node } of replica.members) chargeNode(node)
      for (const { node } of replica.learners) chargeNode(node)
    }
    for (const account of this.#accounts.values()) {
      const { unbudgetedBytes, budgetedBytes } = account.memoryQuota
      account.unbudgetedBytesLeft = this.#unusedBytes(account, unbudgetedBytes, -account.unbudgetedBytesLeft)
      account.budgetedBytesLeft = this.#unusedBytes(account, budgetedBytes, -account.budgetedBytesLeft)
    }
  }

  /**
   * Returns the unused bytes of a quota. If this node leads more partitions than the quota was made for, the quota is
   * scaled up and causes no eviction, because a partition that only changed its primary takes no more memory (R107).
   */
  #unusedBytes({ memoryQuota, partitions }: Account, allowedBytes: number, heldBytes: number): number {
    if (allowedBytes >= UNLIMITED_BYTES) return Number.POSITIVE_INFINITY
    if (partitions.size <= memoryQuota.partitions || !this.#scalesWithPartitions)
      return allowedBytes - heldBytes
    return Math.max(0, (allowedBytes * partitions.size) / memoryQuota.partitions - heldBytes)
  }
}
