/**
 * Invalidating a tag only hides its entries. A *sweep* then removes them in steps to free their memory, and until then
 * the invalidation is *pending*. Sweeps are slow while clients are active, because each removal takes CPU time on every
 * replica of the entry. They are hurried only where a live entry would have to be evicted otherwise.
 *
 * Each removal is logged, so that all replicas remove the same entries (R11). An entry with a grace period remains as a
 * stale entry, and its expiry is set to the end of that period.
 */

import { type EntryIndex, PENDING_MAX, type PendingInvalidation } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import {
  CAN_WAIT,
  STEP_ENTRIES,
  type Task,
  UNHURRIED,
  URGENT,
  type Urgency,
} from '../../kernel/timing/work-scheduler.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import { EffectKind, writeEffectStart } from '../../replication/log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../../replication/log/replication-log.ts'
import type { MemoryQuotas } from '../../replication/memory/memory-quotas.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'

export interface TagSweepsParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly memoryQuotas: MemoryQuotas
}

/** Up to this number of entries in a partition are removed together with the invalidation. Most tags have no more. */
const IMMEDIATE_ENTRIES_MAX = 32
/**
 * While clients are active, larger removals start after this delay. The invalidation has reached all partitions by
 * then, so calls do not compete with the invalidation and the removal at once.
 */
const DELAY_MS = 1000
/** Sweeps that do not catch up gain share, and are urgent after this time. */
const URGENT_AFTER_MS = 120_000
/** Above this number of pending invalidations, sweeping is urgent, because a partition accepts only PENDING_MAX. */
const URGENT_PENDING_COUNT = PENDING_MAX / 4
/** Examining this number of entries takes about as long as removing one entry. */
const SCANS_PER_REMOVAL = 16

/** The progress of removing the entries of the tags that one operation invalidated. */
interface Sweep {
  readonly replica: Replica
  readonly sequence: number
  /** The tags whose entries are not all listed yet. The listing of the first tag continues at `cursor`. */
  readonly tags: PendingInvalidation[]
  cursor: number
  /** The entries that were listed and still have to be removed. */
  readonly entries: EntryIndex[]
}

export class TagSweeps {
  readonly #parts: TagSweepsParts
  /** Partitions with invalidations whose entries are not removed yet. */
  readonly #replicasToSweep = new Set<Replica>()
  /** The regions of the invalidations that were pending at some time since `#replicasToSweep` was last empty. */
  readonly #regionsToSweep = new Set<number>()
  readonly #task: Task
  #currentSweep: Sweep | undefined
  /** The monotonic time since which `#replicasToSweep` has not been empty. */
  #busySinceMs = 0
  #isUrgent = false

  constructor(parts: TagSweepsParts) {
    this.#parts = parts
    this.#task = parts.work.task(
      'invalidation',
      () => this.#step(),
      () => this.#urgency(),
    )
  }

  /** @throws CacheError OVERLOADED while too many invalidated entries wait for their removal */
  admit(replica: Replica, tagCount: number): void {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending.length ?? 0
    if (pending > URGENT_PENDING_COUNT) this.#isUrgent = true
    if (pending === 0 || pending + tagCount <= PENDING_MAX) return
    this.#enqueue(replica)
    throw new CacheError(
      'OVERLOADED',
      `the entries of ${pending} invalidated tags are still being removed: try again in a moment`,
    )
  }

  /** Whether another invalidation may be logged. If not, this removes some entries of earlier invalidations. */
  makeRoom(replica: Replica): boolean {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending.length ?? 0
    if (pending > URGENT_PENDING_COUNT) this.#isUrgent = true
    if (pending < PENDING_MAX) return true
    if (this.#currentSweep?.replica !== replica) this.#currentSweep = this.#oldestSweep(replica)
    this.#removeEntries(STEP_ENTRIES)
    return false
  }

  /**
   * Removes up to `limit` invalidated entries now, because their room is needed.
   * @param regionId the region that needs room, by default any region
   * @returns the work done, which is 0 if there is nothing to remove
   */
  hurry(limit: number, regionId?: number): number {
    if (this.#replicasToSweep.size === 0) return 0
    if (regionId !== undefined && !this.#regionsToSweep.has(regionId)) return 0
    return Math.ceil(this.#removeEntries(limit))
  }

  /** The sequence up to which the entries of all invalidations are removed. */
  sweptSequence(replica: Replica): number {
    const oldest = this.#parts.engine.tags.invalidations(replica.partition)?.pending[0]
    return oldest === undefined ? replica.lastSequence : oldest.sequence - 1
  }

  /** Starts the sweep of an invalidation that was just logged. If it has few entries, they are removed at once. */
  begin(replica: Replica): void {
    const sweep = this.#replicasToSweep.has(replica) ? undefined : this.#oldestSweep(replica)
    for (let left = sweep?.tags.length ?? 0; sweep !== undefined && left > 0 && sweep.cursor === 0; left--)
      if (sweep.entries.length <= IMMEDIATE_ENTRIES_MAX) this.#listPage(sweep, IMMEDIATE_ENTRIES_MAX + 1)
    if (sweep?.tags.length === 0 && sweep.entries.length <= IMMEDIATE_ENTRIES_MAX) {
      for (const entry of sweep.entries) this.#removeOrExpire(replica, entry)
      this.#parts.engine.tags.invalidations(replica.partition)?.settle(sweep.sequence)
      if (this.sweptSequence(replica) === replica.lastSequence) return
    }
    this.#enqueue(replica)
    this.#task.wake()
  }

  /** Schedules all partitions with pending invalidations, which a former primary may have left unfinished. */
  tick(): void {
    const { engine, replicas } = this.#parts
    for (const replica of replicas.primaries)
      if ((engine.tags.invalidations(replica.partition)?.pending.length ?? 0) > 0) this.#enqueue(replica)
    if (this.#replicasToSweep.size > 0) this.#task.wake()
  }

  close(): void {
    this.#task.cancel()
  }

  #enqueue(replica: Replica): void {
    if (this.#replicasToSweep.size === 0) {
      this.#busySinceMs = this.#parts.clock.monotonicMs()
      this.#regionsToSweep.clear()
    }
    this.#replicasToSweep.add(replica)
    for (const { regionId } of this.#parts.engine.tags.invalidations(replica.partition)?.pending ?? [])
      this.#regionsToSweep.add(regionId)
  }

  #urgency(): Urgency {
    const { clock, memory } = this.#parts
    if (this.#isUrgent) return URGENT
    return Math.max(
      memory.level === 'normal' ? UNHURRIED : CAN_WAIT,
      (clock.monotonicMs() - this.#busySinceMs) / URGENT_AFTER_MS,
    )
  }

  /** @returns whether there may be more to do now. After the delay, `tick` wakes the task again. */
  #step(): boolean {
    const { clock, work } = this.#parts
    if (clock.monotonicMs() - this.#busySinceMs < DELAY_MS && work.isShared && this.#urgency() === UNHURRIED)
      return false
    this.#removeEntries(STEP_ENTRIES)
    if (this.#replicasToSweep.size === 0) this.#isUrgent = false
    return this.#replicasToSweep.size > 0
  }

  /** Removes at most `limit` entries. Returns the work done, in units of one removal. */
  #removeEntries(limit: number): number {
    let left = limit
    while (left > 0) {
      const sweep = this.#currentSweep ?? this.#nextSweep()
      if (sweep === undefined) break
      this.#currentSweep = sweep
      if (!this.#maySweep(sweep.replica)) {
        this.#replicasToSweep.delete(sweep.replica)
        this.#currentSweep = undefined
        continue
      }
      while (left > 0 && sweep.entries.length + sweep.tags.length > 0) {
        const entry = sweep.entries.pop()
        if (entry === undefined) left -= this.#listPage(sweep) / SCANS_PER_REMOVAL
        else if (this.#removeOrExpire(sweep.replica, entry)) left--
      }
      if (sweep.entries.length + sweep.tags.length > 0) break
      this.#parts.engine.tags.invalidations(sweep.replica.partition)?.settle(sweep.sequence)
      this.#currentSweep = undefined
    }
    return limit - left
  }

  #nextSweep(): Sweep | undefined {
    for (const replica of this.#replicasToSweep) {
      // The partition may have left this node since.
      const sweep = this.#parts.engine.hasPartition(replica.partition)
        ? this.#oldestSweep(replica)
        : undefined
      if (sweep !== undefined) return sweep
      this.#replicasToSweep.delete(replica)
    }
    return undefined
  }

  /** The sweep for the oldest pending invalidations. */
  #oldestSweep(replica: Replica): Sweep | undefined {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending ?? []
    const sequence = pending[0]?.sequence
    if (sequence === undefined || !this.#maySweep(replica)) return undefined
    return {
      replica,
      sequence,
      tags: pending.filter((invalidation) => invalidation.sequence === sequence),
      cursor: 0,
      entries: [],
    }
  }

  /** Lists one page of entries. @returns how many entries it has looked at */
  #listPage(sweep: Sweep, limit?: number): number {
    const { regionId, tag } = sweep.tags[0] as PendingInvalidation
    const { entries, next, work } = this.#parts.engine.tags.page(
      sweep.replica.partition,
      regionId,
      tag,
      sweep.cursor,
      limit,
    )
    sweep.entries.push(...entries)
    if (next === undefined) sweep.tags.shift()
    sweep.cursor = next ?? 0
    return work
  }

  /** Whether this node may sweep the partition now. It must be its primary, and must have built its tag index. */
  #maySweep(replica: Replica): boolean {
    return (
      replica.role === 'primary' &&
      !replica.frozen &&
      this.#parts.replicas.get(replica.partition) === replica &&
      this.#parts.engine.isPrimary(replica.partition) &&
      this.#parts.engine.tags.awaitIndex(replica.partition)
    )
  }

  /** Removes an invalidated entry, or lets it expire with its grace period. Returns false if it was not invalidated. */
  #removeOrExpire(replica: Replica, entry: EntryIndex): boolean {
    const endMs = this.#parts.engine.tags.invalidatedEndMs(replica.partition, entry)
    if (endMs === undefined) return false
    try {
      this.#logEnd(replica, entry, endMs)
    } catch (error) {
      // A new expiry may need memory. Without it, the entry loses its grace period, because it must not be fresh again.
      if (!(error instanceof CacheError) || error.code !== 'OVERLOADED') throw error
      this.#logEnd(replica, entry, 0)
    }
    this.#parts.memoryQuotas.count(replica)
    return true
  }

  #logEnd(replica: Replica, entry: EntryIndex, endMs: number): void {
    const { engine, log, shipping } = this.#parts
    const nowMs = log.timeMs(replica)
    const w = log.effect
    w.clear()
    writeEffectStart(w, endMs <= nowMs ? EffectKind.expired : EffectKind.expiry, undefined, NO_NUMBER)
    w.varint(engine.regionId(entry))
    w.varint(engine.keyBytes(entry))
    engine.copyKey(entry, w)
    if (endMs > nowMs) {
      const expiresAtMs = engine.expiresAtMs(entry)
      w.float64(expiresAtMs === 0 ? endMs : Math.min(endMs, expiresAtMs))
    }
    shipping.append(replica, undefined, nowMs, undefined)
  }
}
