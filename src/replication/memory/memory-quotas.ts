/**
 * What the partitions of this primary may hold on each node with copies of them, this node included, and what they hold
 * there (R102). The nodes set the allowances (entry-room.ts).
 *
 * Each write and each eviction is counted at once, for the nodes of its partition. Other changes are counted with the
 * next allowance or heartbeat. While no node sets a limit, nothing is counted.
 */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { type MemoryQuota, UNLIMITED_BYTES } from '../../wire/memory-quota-frame.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface MemoryQuotasParts extends NodeState {
  /** An allowance is exceeded, and no write may come that evicts. */
  evictSoon(): void
}

/** The partitions that this node leads and another one holds. */
interface Account {
  memoryQuota: MemoryQuota
  readonly partitions: Set<number>
  /** Bytes that may still be added. Negative: bytes to evict. */
  unbudgetedLeft: number
  budgetedLeft: number
  /** The placement groups of the partitions, by their first partition. */
  readonly groups: Set<number>
}

export class MemoryQuotas {
  readonly #parts: MemoryQuotasParts
  /** Test switches. */
  readonly #followsPartitions: boolean
  readonly #choosesByGroup: boolean
  readonly #accounts = new Map<NodeIndex, Account>()
  /** By partition: the bytes that the accounts include. */
  readonly #unbudgeted: number[] = []
  readonly #budgeted: number[] = []
  #isStale = false

  constructor(parts: MemoryQuotasParts) {
    this.#parts = parts
    this.#followsPartitions = keeps(parts.brokenRules, 'allowance-names-partitions')
    this.#choosesByGroup = keeps(parts.brokenRules, 'evict-where-it-helps')
  }

  set(node: NodeIndex, memoryQuota: MemoryQuota): void {
    if (memoryQuota.partitions === 0) {
      this.end(node)
      return
    }
    const account = {
      memoryQuota,
      partitions: new Set<number>(),
      unbudgetedLeft: 0,
      budgetedLeft: 0,
      groups: new Set<number>(),
    }
    this.#accounts.set(node, account)
    this.#isStale = true
    this.#parts.evictSoon()
  }

  /** An allowance ends with the stream on which it arrived. */
  end(node: NodeIndex): void {
    this.#accounts.delete(node)
  }

  /** Partitions or their entries have changed in other ways than `count` is told. */
  outdate(): void {
    this.#isStale = true
  }

  /** To be called after a write or an eviction. */
  count(replica: Replica): void {
    if (this.#accounts.size === 0 || this.#isStale) return
    const { engine, topology } = this.#parts
    const { partition } = replica
    const budgetedBytes = engine.budgetedBytes(partition)
    const unbudgetedBytes = engine.partitionBytes(partition) - budgetedBytes
    const budgeted = budgetedBytes - (this.#budgeted[partition] ?? budgetedBytes)
    const unbudgeted = unbudgetedBytes - (this.#unbudgeted[partition] ?? unbudgetedBytes)
    this.#budgeted[partition] = budgetedBytes
    this.#unbudgeted[partition] = unbudgetedBytes
    this.#charge(topology.self, unbudgeted, budgeted)
    for (const { node } of replica.members) this.#charge(node, unbudgeted, budgeted)
    for (const { node } of replica.learners) this.#charge(node, unbudgeted, budgeted)
  }

  /** The entry to evict next; NO_ENTRY if all allowances are kept, or nothing is left that would help. */
  victim(): EntryIndex {
    if (this.#accounts.size === 0) return NO_ENTRY
    if (this.#isStale) this.#recount()
    for (const account of this.#accounts.values()) {
      const entry = account.unbudgetedLeft < 0 ? this.#victimFor(account, false) : NO_ENTRY
      if (entry !== NO_ENTRY) return entry
    }
    for (const account of this.#accounts.values()) {
      const entry = account.budgetedLeft < 0 ? this.#victimFor(account, true) : NO_ENTRY
      if (entry !== NO_ENTRY) return entry
    }
    return NO_ENTRY
  }

  /** Of the fullest region that has copies on the account's node (R106). */
  #victimFor({ groups, partitions }: Account, isBudgeted: boolean): EntryIndex {
    const { engine, regions } = this.#parts
    const fullest = engine.fullestRegion(isBudgeted, (regionId) => {
      const group = regions.groupOf(regionId)
      return group === undefined || !this.#choosesByGroup || groups.has(group.firstPartition)
    })
    return fullest === undefined ? NO_ENTRY : engine.victim(fullest, partitions)
  }

  #charge(node: NodeIndex, unbudgetedBytes: number, budgetedBytes: number): Account | undefined {
    const account = this.#accounts.get(node)
    if (account === undefined) return undefined
    account.unbudgetedLeft -= unbudgetedBytes
    account.budgetedLeft -= budgetedBytes
    return account
  }

  #recount(): void {
    const { engine, replicas, topology } = this.#parts
    this.#isStale = false
    for (const account of this.#accounts.values()) {
      account.partitions.clear()
      account.unbudgetedLeft = 0
      account.budgetedLeft = 0
      account.groups.clear()
    }
    const groups = topology.current?.groups ?? []
    for (const replica of replicas.led) {
      const { partition } = replica
      // The list of led replicas follows their roles at the end of the turn.
      if (replicas.get(partition) !== replica) continue
      const budgeted = engine.budgetedBytes(partition)
      const unbudgeted = engine.partitionBytes(partition) - budgeted
      this.#budgeted[partition] = budgeted
      this.#unbudgeted[partition] = unbudgeted
      const group = groups.find(
        (one) => one.firstPartition <= partition && partition < one.firstPartition + one.partitionCount,
      )
      const add = (node: NodeIndex): void => {
        const account = this.#charge(node, unbudgeted, budgeted)
        if (account === undefined) return
        account.partitions.add(partition)
        account.groups.add(group?.firstPartition ?? 0)
      }
      add(topology.self)
      for (const { node } of replica.members) add(node)
      for (const { node } of replica.learners) add(node)
    }
    for (const account of this.#accounts.values()) {
      const { unbudgetedBytes, budgetedBytes } = account.memoryQuota
      account.unbudgetedLeft = this.#left(account, unbudgetedBytes, -account.unbudgetedLeft)
      account.budgetedLeft = this.#left(account, budgetedBytes, -account.budgetedLeft)
    }
  }

  /** Partitions that the node did not count yet bring their bytes with them: they are no reason to evict (R107). */
  #left({ memoryQuota, partitions }: Account, allowedBytes: number, heldBytes: number): number {
    if (allowedBytes >= UNLIMITED_BYTES) return Number.POSITIVE_INFINITY
    if (partitions.size <= memoryQuota.partitions || !this.#followsPartitions) return allowedBytes - heldBytes
    return Math.max(0, (allowedBytes * partitions.size) / memoryQuota.partitions - heldBytes)
  }
}
