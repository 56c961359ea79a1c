/**
 * The failed removals of one region, and the order between their repeats and the client's other calls.
 *
 * A *debt* is the repeat that one key or one partition needs. It refers to calls by their numbers in the call order:
 *
 * - An operation on the debt's keys with a number above `since` is not sent while the debt lasts.
 * - The repeat is not sent while a write of those keys with a number up to `since` can still take effect.
 * - One debt may stand for several removals. If a write was called between two of them, the first repeat only raises
 *   `since`. The write then goes ahead, and another repeat follows it.
 *
 * A failed delete keeps the number of its call. A removal of many keys gets a number when it fails, because it never
 * holds back the writes that are called while it runs.
 */

import type { Topology } from '../../topology/topology.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { Target } from '../calls/target.ts'
import { PendingOperation } from '../order/pending-operation.ts'
import type { Removal } from './removal.ts'
import { isRefusal, repeatDelete, repeatInPartition } from './repeats.ts'

export interface Debt {
  since: number
  /** Whether the debt still exists and the earlier writes are over, so that the repeat may be sent. */
  isReady(): boolean
  /** Sends the repeat, and then ends the debt or raises `since`. @throws CacheError if it has to be tried again */
  repeat(): Promise<void>
}

interface OwedRemoval extends Removal {
  staleMs: number
  /** The number of the latest failed call that removes these entries. */
  last: number
}

type KeyDebt = Debt & OwedRemoval

export class OwedRemovals {
  readonly #calls: RegionCalls
  readonly #onRefused: (removal: Removal) => void
  /** The debts of keys, by the key with the client's prefix. */
  readonly #keys = new Map<string, KeyDebt>()
  /** The removals of many keys, by kind and name. They stay until no partition has a debt. */
  readonly #wide = new Map<string, OwedRemoval>()
  readonly #partitions = new Map<number, Debt>()
  /** The number of the latest removal of many keys. */
  #lastWide = 0
  /** The number of the first removal of many keys that `#partitions` does not reflect yet. */
  #unassignedSince: number | undefined
  /** Identifies the partitions to which `#partitions` refers. */
  #layout = ''
  /** The number of the oldest pending write of each partition. It is computed at most once per event-loop turn. */
  #oldestWrites: Map<number, number> | undefined

  constructor(calls: RegionCalls, onRefused: (removal: Removal) => void) {
    this.#calls = calls
    this.#onRefused = onRefused
  }

  get size(): number {
    return this.#keys.size + this.#wide.size
  }

  *removals(): Generator<Removal> {
    yield* this.#keys.values()
    yield* this.#wide.values()
  }

  *debts(): Generator<Debt> {
    yield* this.#partitions.values()
    yield* this.#keys.values()
  }

  has({ kind, name }: Removal): boolean {
    return kind === 'key'
      ? this.#keys.has(this.#calls.region.prefix + name)
      : this.#wide.has(`${kind} ${name}`)
  }

  /** @param storedKey the key with the client's prefix */
  debtOfKey(storedKey: string): (Debt & Removal) | undefined {
    return this.#keys.get(storedKey)
  }

  debtOfPartition(partition: number): Debt | undefined {
    return this.#partitions.get(partition)
  }

  /** Whether a removal that may concern the key has failed, and is later than the call with this number. */
  hasRemovalAfter(storedKey: string, number: number): boolean {
    return (this.#wide.size > 0 && this.#lastWide > number) || (this.#keys.get(storedKey)?.last ?? 0) > number
  }

  /** @param write the failed delete, if it has entered the call order */
  addKey(removal: Removal, number: number, write: PendingOperation | undefined): void {
    const storedKey = this.#calls.region.prefix + removal.name
    const known = this.#keys.get(storedKey)
    if (known !== undefined) {
      known.since = Math.min(known.since, number)
      known.last = Math.max(known.last, number)
      known.staleMs = Math.min(known.staleMs, removal.staleMs)
      return
    }
    // A plain `set` that was sent behind the delete may have taken effect, so the repeat must not undo it.
    const overwrite = write && lastSentOverwrite(write)
    const since = overwrite?.number ?? number
    const debt: KeyDebt = {
      ...removal,
      since,
      last: since,
      isReady: () => this.#keys.get(storedKey) === debt && this.#oldestWriteOfKey(storedKey) > debt.since,
      repeat: () => this.#repeatKey(storedKey, debt),
    }
    this.#keys.set(storedKey, debt)
    // No repeat is needed if the answer to the delete arrives after all, or if that `set` succeeds.
    for (const settler of [write, overwrite])
      settler?.observe(() => {
        const hasSucceeded = !(settler.outcome instanceof Error) && settler.droppedBy === undefined
        if (hasSucceeded && debt.last === since && this.#keys.get(storedKey) === debt)
          this.#keys.delete(storedKey)
      })
  }

  addWide(removal: Removal, number: number): void {
    const owed = this.#wide.getOrInsert(`${removal.kind} ${removal.name}`, { ...removal, last: number })
    owed.last = number
    owed.staleMs = Math.min(owed.staleMs, removal.staleMs)
    this.#lastWide = number
    this.#unassignedSince ??= number
    this.#oldestWrites = undefined
  }

  /** Gives each partition of the region a debt for the new removals of many keys. */
  assignPartitions(topology: Topology): void {
    if (this.#wide.size === 0) return
    const { region } = this.#calls
    const { firstPartition, partitionCount } = region.group(topology)
    const layout = `${topology.clusterId} ${firstPartition} ${partitionCount}`
    if (layout !== this.#layout) {
      // The keys are in other partitions now, so all start over.
      for (const { since } of this.#partitions.values())
        this.#unassignedSince = Math.min(this.#unassignedSince ?? since, since)
      this.#partitions.clear()
      this.#layout = layout
    }
    const since = this.#unassignedSince
    if (since === undefined) return
    this.#unassignedSince = undefined
    for (const partition of region.partitions(topology)) {
      if (this.#partitions.has(partition)) continue
      const debt: Debt = {
        since,
        isReady: () =>
          this.#partitions.get(partition) === debt && this.#oldestWriteOfPartition(partition) > debt.since,
        repeat: () => this.#repeatPartition(partition, debt),
      }
      this.#partitions.set(partition, debt)
    }
  }

  async #repeatKey(storedKey: string, debt: KeyDebt): Promise<void> {
    const { last } = debt
    try {
      await repeatDelete(this.#calls, debt.name, debt.staleMs > 0)
    } catch (error) {
      if (!isRefusal(error)) throw error
      this.#keys.delete(storedKey)
      this.#onRefused(debt)
      return
    }
    if (debt.last > last || this.#oldestWriteOfKey(storedKey, true) < last) debt.since = debt.last
    else this.#keys.delete(storedKey)
  }

  async #repeatPartition(partition: number, debt: Debt): Promise<void> {
    const removals = [...this.#wide.values()].filter(({ last }) => last >= debt.since)
    const oldestWrite = this.#oldestWriteOfPartition(partition)
    // The repeat is final for the removals that precede every waiting write.
    const next = removals.reduce(
      (first, { last }) => (last > oldestWrite ? Math.min(first, last) : first),
      this.#calls.core.order.callNumber(),
    )
    for (const removal of await repeatInPartition(this.#calls, partition, removals))
      if (this.#wide.delete(`${removal.kind} ${removal.name}`)) this.#onRefused(removal)
    if (this.#partitions.get(partition) !== debt) return
    if (next <= this.#lastWide && this.#wide.size > 0) debt.since = next
    else this.#partitions.delete(partition)
    if (this.#partitions.size === 0 && this.#unassignedSince === undefined) this.#wide.clear()
  }

  /**
   * Returns the number of the key's oldest pending write, or infinity if it has none. An attempt that a node may still
   * receive counts as 0, unless `ignoresUnconfirmed` is set.
   */
  #oldestWriteOfKey(storedKey: string, ignoresUnconfirmed = false): number {
    const queues = this.#calls.core.order.of(this.#calls.region)
    const queue = queues.queueOf(storedKey)
    let oldest = queue.unconfirmedAttempts > 0 && !ignoresUnconfirmed ? 0 : Number.POSITIVE_INFINITY
    for (let entry = queue.lastEntry; entry !== undefined; entry = entry.previous)
      if (entry.operation.access === 'write') oldest = Math.min(oldest, entry.operation.number)
    queues.dropIfIdle(queue)
    return oldest
  }

  /** Returns the number of the oldest write that can still take effect in the partition, or infinity if there is none. */
  #oldestWriteOfPartition(partition: number): number {
    if (this.#oldestWrites === undefined) {
      this.#oldestWrites = findOldestWrites(this.#calls)
      this.#calls.core.scheduler.endOfTurn(() => {
        this.#oldestWrites = undefined
      })
    }
    return this.#oldestWrites.get(partition) ?? Number.POSITIVE_INFINITY
  }
}

function findOldestWrites({ core, region }: RegionCalls): Map<number, number> {
  const oldest = new Map<number, number>()
  const target = new Target(core.router.topology)
  for (const write of core.order.of(region).writes.all) {
    if (!(write instanceof PendingOperation)) continue
    try {
      write.call.locate(write.slot, target)
    } catch {
      // A write with an invalid key stores nothing.
      continue
    }
    oldest.set(target.partition, Math.min(oldest.get(target.partition) ?? write.number, write.number))
  }
  return oldest
}

/** Returns the last unconditional `set` of the key that was called after this write, and has been sent. */
function lastSentOverwrite(write: PendingOperation): PendingOperation | undefined {
  for (let entry = write.entry?.queue.lastEntry; entry !== undefined; entry = entry.previous) {
    const { operation } = entry
    if (operation === write) break
    if (operation.attempts > 0 && operation.call.mutationOf?.(operation.slot).isDroppable === true)
      return operation
  }
  return undefined
}
