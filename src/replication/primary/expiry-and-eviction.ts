/**
 * Removes entries without a client's request: expired entries, entries over a region's budget or a node's memory quota
 * (memory/memory-quotas.ts), entries of dropped regions, and entries that a cleanup selects. The primary logs each
 * removal like a write, because followers that chose for themselves would diverge (R11).
 *
 * Dead entries go before live ones: nothing is evicted while expired, invalidated or cleared entries wait for their
 * removal. Only a budget or memory quota that is exceeded by far does not wait for that.
 *
 * Each call removes a limited number of entries. It also ends after the first step on dead entries that frees no room,
 * because they lie in another region or only become stale. Later writes and maintenance do the rest.
 */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import { EffectKind, writeEffectStart, writeKey } from '../log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../log/replication-log.ts'
import type { EntryRoom } from '../memory/entry-room.ts'
import type { MemoryQuotas } from '../memory/memory-quotas.ts'
import type { NodeState } from '../state/node-state.ts'
import { isHiddenRegion } from '../state/regions/hidden-regions.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { ClearSteps } from './clear-steps.ts'
import type { PrimaryPorts } from './feature-writes.ts'

export interface ExpiryAndEvictionParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly room: EntryRoom
  readonly memoryQuotas: MemoryQuotas
  readonly clearSteps: ClearSteps
  readonly features: PrimaryPorts
  /** Counts a removed entry. */
  removed(regionId: number, why: 'evicted' | 'expired'): void
}

/** One write evicts at most this number of entries for its region's budget, and as many for the memory quotas. */
export const EVICTIONS_PER_WRITE = 64
const CLEARS_PER_TICK = 64
/** While dead entries are being removed, a memory quota may be exceeded by this share of its size. */
const EXCESS_SHARE_MAX = 1 / 32
/** A region's dead entries may wait behind those of other regions. Beyond this multiple of its budget, it evicts anyway. */
const BUDGET_SHARE_MAX = 2
/** The number of dead entries that are removed before the need for room is checked again. */
const DEAD_PER_STEP = 8

export class ExpiryAndEviction {
  readonly #parts: ExpiryAndEvictionParts

  constructor(parts: ExpiryAndEvictionParts) {
    this.#parts = parts
  }

  /** Returns the mean number of nodes that apply a removal of this node, including itself. */
  meanCopies(): number {
    const { primaries } = this.#parts.replicas
    return 1 + primaries.reduce((sum, { members }) => sum + members.length, 0) / (primaries.length || 1)
  }

  /** Removes at most `limit` expired entries. Returns how many. */
  expireDue(limit: number): number {
    const { engine, clock } = this.#parts
    const nowMs = clock.monotonicMs()
    engine.setWallClock(clock.wallMs(), nowMs)
    return engine.expireDue(nowMs, limit, (entry) => {
      const regionId = engine.regionId(entry)
      this.#remove(entry, EffectKind.expired)
      this.#parts.removed(regionId, 'expired')
    })
  }

  /**
   * Removes the entry if its time is over. A write calls this first, since a watch would otherwise never see that expiry.
   * @returns whether it was removed
   */
  expireIfDue(entry: EntryIndex, nowMs: number): boolean {
    const { engine } = this.#parts
    const expiresAtMs = engine.expiresAtMs(entry)
    if (expiresAtMs === 0 || expiresAtMs > nowMs) return false
    const regionId = engine.regionId(entry)
    this.#remove(entry, EffectKind.expired)
    this.#parts.removed(regionId, 'expired')
    return true
  }

  /**
   * Removes entries of one partition that were written before `beforeMs`: one page of its index, in hash order.
   * @param beforeMs a time by the wall clock of this node
   * @param includesRegion whether entries of a region are included
   * @param dryRun counts the entries and does not remove them
   * @returns undefined if this node may not write to the log of the partition now
   */
  removeOlder(
    partition: number,
    fromHash: number,
    beforeMs: number,
    includesRegion: (regionId: number) => boolean,
    dryRun: boolean,
  ): { readonly nextHash: number; readonly seen: number; readonly removed: number } | undefined {
    const { engine, clock } = this.#parts
    const replica = this.#parts.replicas.get(partition)
    if (replica?.role !== 'primary' || replica.frozen || !engine.isPrimary(partition)) return undefined
    const createdBeforeMs = beforeMs - clock.wallMs() + replica.clock.nowMs(clock.monotonicMs())
    const entries: EntryIndex[] = []
    const nextHash = engine.collectFrom(partition, fromHash, entries)
    let removed = 0
    for (const entry of entries) {
      const regionId = engine.regionId(entry)
      if (isHiddenRegion(regionId) || !includesRegion(regionId)) continue
      if (engine.createdAtMs(entry) >= createdBeforeMs) continue
      removed++
      if (dryRun) continue
      this.#remove(entry, EffectKind.expired)
      this.#parts.removed(regionId, 'expired')
    }
    return { nextHash, seen: entries.length, removed }
  }

  /** Removes entries of dropped regions, with at most CLEARS_PER_TICK log records. */
  clearDroppedRegions(regionIds: readonly number[], primaries: readonly Replica[]): void {
    let clearsLeft = CLEARS_PER_TICK
    for (const regionId of regionIds) {
      for (const replica of primaries) {
        if (this.#tryClear(replica, regionId) && --clearsLeft === 0) return
      }
    }
  }

  /**
   * Removes up to `limit` entries while a region's budget or a node's memory quota is exceeded.
   * @returns the work done, in units of one removal
   */
  evict(limit: number): number {
    let work = 0
    for (const regionId of this.#parts.regions.ids) work += this.#enforceBudget(regionId, limit - work)
    return Math.min(limit, work + this.#enforceMemoryQuotas(limit))
  }

  /** Removes entries if a budget or memory quota is exceeded. Call it after each write that adds to the region. */
  makeRoom(replica: Replica, regionId: number): void {
    this.#parts.memoryQuotas.count(replica)
    const removals =
      this.#enforceBudget(regionId, EVICTIONS_PER_WRITE) + this.#enforceMemoryQuotas(EVICTIONS_PER_WRITE)
    this.#parts.work.uncheckedRemovals += removals
  }

  #enforceBudget(regionId: number, limit: number): number {
    const { engine } = this.#parts
    let work = 0
    while (work < limit && this.#isOverBudget(regionId)) {
      const { entries } = engine.regionStats(regionId)
      const deadWork = engine.hasOversized(regionId) ? 0 : this.#removeDead(regionId)
      const isFarOver = deadWork > 0 && engine.budgetShare(regionId) > BUDGET_SHARE_MAX
      if ((deadWork === 0 || isFarOver) && !this.#evictEntry(engine.victim(regionId))) break
      if (engine.regionStats(regionId).entries === entries) return limit
      work += Math.max(1, deadWork)
    }
    return work
  }

  #isOverBudget(regionId: number): boolean {
    const { engine, replicas } = this.#parts
    if (!engine.overBudget(regionId)) return false
    // Entries that a clear has hidden still count against the budget, and must not cause the eviction of live entries.
    // Until they are removed, only the memory quotas limit the region.
    if (this.#parts.clearSteps.isClearing(regionId)) return engine.hasOversized(regionId)
    // This node's share of a budget depends on the partitions that it leads. The shares are updated first, because the
    // entries of a partition that was just taken over already count.
    replicas.rebuildListsIfDue()
    return engine.overBudget(regionId)
  }

  #enforceMemoryQuotas(limit: number): number {
    const { engine, room, memory, memoryQuotas, clearSteps } = this.#parts
    room.divideIfChanged()
    if (!memoryQuotas.isExceeded()) return 0
    let deadWork = 0
    for (let work = 1; work > 0 && deadWork < limit && memoryQuotas.isExceeded(); deadWork += work) {
      const { entriesBytes } = engine
      work = this.#removeDead(undefined)
      if (work > 0 && engine.entriesBytes >= entriesBytes) work = limit
    }
    const awaitsDead = (deadWork >= limit || clearSteps.isBusy) && memory.level !== 'full'
    const toleratedShare = awaitsDead ? EXCESS_SHARE_MAX : 0
    let count = 0
    while (
      count < limit &&
      memoryQuotas.isExceeded(toleratedShare) &&
      this.#evictEntry(memoryQuotas.victim())
    )
      count++
    return deadWork + count
  }

  /**
   * Removes a few expired or invalidated entries.
   * @param regionId the region that needs room, or undefined if the node does
   * @returns the work done, which is 0 if there are no such entries
   */
  #removeDead(regionId: number | undefined): number {
    const { engine, clock, features } = this.#parts
    if (engine.wheel.count > 0) {
      const nowMs = Math.floor(clock.monotonicMs())
      if (engine.isExpiryBehind(nowMs)) {
        const expired = this.expireDue(DEAD_PER_STEP)
        // The timing wheel may only have moved entries between its levels.
        if (expired > 0 || engine.isExpiryBehind(nowMs)) return DEAD_PER_STEP
      }
    }
    return features.writes.removeHidden(DEAD_PER_STEP, regionId)
  }

  #evictEntry(entry: EntryIndex): boolean {
    if (entry === NO_ENTRY) return false
    const regionId = this.#parts.engine.regionId(entry)
    this.#remove(entry, EffectKind.evicted)
    this.#parts.removed(regionId, 'evicted')
    return true
  }

  /** Logs a clear of the region in one partition, if that is needed and possible now. Returns whether it did. */
  #tryClear(replica: Replica, regionId: number): boolean {
    const { engine, log } = this.#parts
    const { partition } = replica
    if (replica.role !== 'primary' || engine.regionEntries(partition, regionId) === 0) return false
    if (engine.clears.pending(partition).length > 0) return false
    const w = log.effect
    w.clear()
    writeEffectStart(w, log.clearKind(partition, regionId), undefined, NO_NUMBER)
    writeKey(w, regionId, w.bytes, 0, 0)
    this.#append(replica)
    return true
  }

  #remove(entry: EntryIndex, kind: number): void {
    const { engine, log } = this.#parts
    const replica = this.#parts.replicas.get(engine.partition(entry))
    if (replica === undefined || replica.role !== 'primary') {
      throw new CacheError(
        'INTERNAL',
        'tried to remove an entry of a partition whose primary is another node',
      )
    }
    const w = log.effect
    w.clear()
    writeEffectStart(w, kind, undefined, NO_NUMBER)
    w.varint(engine.regionId(entry))
    w.varint(engine.keyBytes(entry))
    engine.copyKey(entry, w)
    this.#append(replica)
  }

  #append(replica: Replica): void {
    const { log, shipping } = this.#parts
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    this.#parts.memoryQuotas.count(replica)
  }
}
