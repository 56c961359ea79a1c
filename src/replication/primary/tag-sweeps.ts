/**
 * Removes the entries of invalidated tags. The invalidation has hidden them already; this frees their memory, in steps.
 * It works slowly while clients are active, because each removal takes CPU time on every replica of the entry.
 *
 * Each removal is logged, so that all replicas remove the same entries (R11). An entry with a grace period remains as a
 * stale entry, and its expiry is set to the end of that period.
 */

import { type EntryIndex, PENDING_MAX, type PendingInvalidation } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import { onDemand, type SleepingTimer } from '../../kernel/scheduler.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { BulkPace } from '../large-values/bulk-pace.ts'
import { EffectKind, writeEffectStart } from '../log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../log/replication-log.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface TagSweepsParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly pace: BulkPace
}

/** Up to this number of entries in a partition are removed together with the invalidation. Most tags have no more. */
const IMMEDIATE_ENTRIES_MAX = 32
/**
 * While clients are active, larger removals start after this delay. The invalidation has reached all partitions by
 * then, so calls do not compete with the invalidation and the removal at once.
 */
const DELAY_MS = 1000
/**
 * After the delay, the steps grow to their full size over this time. The first removals of a process are slow, because
 * the JavaScript engine still has to compile their code.
 */
const RAMP_UP_MS = 4000
const STEP_MS = 10
/**
 * A step removes STEP_ENTRIES entries while clients are active, and STEP_ENTRIES_MAX if they are not or it is urgent.
 */
const STEP_ENTRIES = 50
const STEP_ENTRIES_MAX = 500
/** With more pending invalidations in a partition, removal is urgent, because new ones are held up at PENDING_MAX. */
const PENDING_HIGH = PENDING_MAX / 4
/** Examining this number of entries takes about as long as removing one entry. */
const LOOKS_PER_REMOVAL = 16

/** The progress of removing the entries of the tags that one operation invalidated. */
interface Sweep {
  readonly replica: Replica
  readonly sequence: number
  /** The tags whose entries are not all listed yet. The listing of the first tag continues at `from`. */
  readonly tags: PendingInvalidation[]
  from: number
  /** The entries that were listed and still have to be removed. */
  readonly entries: EntryIndex[]
}

export class TagSweeps {
  readonly #parts: TagSweepsParts
  /** Partitions with invalidations whose entries are not removed yet. */
  readonly #due = new Set<Replica>()
  readonly #steps: SleepingTimer
  #sweep: Sweep | undefined
  /** The monotonic time since which `#due` has not been empty. */
  #dueSinceMs = 0
  #isUrgent = false

  constructor(parts: TagSweepsParts) {
    this.#parts = parts
    this.#steps = onDemand(parts.scheduler, STEP_MS, () => this.#step())
  }

  /** @throws CacheError OVERLOADED while too many invalidated entries wait for their removal */
  admit(replica: Replica, tags: number): void {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending.length ?? 0
    if (pending > PENDING_HIGH) this.#isUrgent = true
    if (pending === 0 || pending + tags <= PENDING_MAX) return
    this.#add(replica)
    throw new CacheError(
      'OVERLOADED',
      `the entries of ${pending} invalidated tags are still being removed: try again in a moment`,
    )
  }

  /** Whether another invalidation may be logged. If not, this removes some entries of earlier invalidations. */
  makeRoom(replica: Replica): boolean {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending.length ?? 0
    if (pending > PENDING_HIGH) this.#isUrgent = true
    if (pending < PENDING_MAX) return true
    if (this.#sweep?.replica !== replica) this.#sweep = this.#oldest(replica)
    this.#run(STEP_ENTRIES_MAX)
    return false
  }

  /** The sequence up to which the entries of all invalidations are removed. */
  settled(replica: Replica): number {
    const oldest = this.#parts.engine.tags.invalidations(replica.partition)?.pending[0]
    return oldest === undefined ? replica.lastSequence : oldest.sequence - 1
  }

  /** A tag was invalidated: removes its entries at once if they are few, otherwise later. */
  begin(replica: Replica): void {
    const sweep = this.#due.has(replica) ? undefined : this.#oldest(replica)
    for (let left = sweep?.tags.length ?? 0; sweep !== undefined && left > 0 && sweep.from === 0; left--)
      if (sweep.entries.length <= IMMEDIATE_ENTRIES_MAX) this.#list(sweep, IMMEDIATE_ENTRIES_MAX + 1)
    if (sweep?.tags.length === 0 && sweep.entries.length <= IMMEDIATE_ENTRIES_MAX) {
      for (const entry of sweep.entries) this.#removeOrExpire(replica, entry)
      this.#parts.engine.tags.invalidations(replica.partition)?.settle(sweep.sequence)
      if (this.settled(replica) === replica.lastSequence) return
    }
    this.#add(replica)
    this.#steps.wake()
  }

  /** Schedules all partitions with pending invalidations, which a former primary may have left unfinished. */
  tick(): void {
    const { engine, replicas } = this.#parts
    for (const replica of replicas.primaries)
      if ((engine.tags.invalidations(replica.partition)?.pending.length ?? 0) > 0) this.#add(replica)
    if (this.#due.size > 0) this.#steps.wake()
  }

  close(): void {
    this.#steps.cancel()
  }

  #add(replica: Replica): void {
    if (this.#due.size === 0) this.#dueSinceMs = this.#parts.clock.monotonicMs()
    this.#due.add(replica)
  }

  /** @returns whether there may be more to do */
  #step(): boolean {
    const { clock, pace, memory } = this.#parts
    if (pace.isShared && !this.#isUrgent && memory.level === 'normal') {
      const growth = Math.min(1, (clock.monotonicMs() - this.#dueSinceMs - DELAY_MS) / RAMP_UP_MS)
      if (growth > 0) this.#run(Math.ceil(growth * STEP_ENTRIES))
    } else this.#run(STEP_ENTRIES_MAX)
    if (this.#due.size === 0) this.#isUrgent = false
    return this.#due.size > 0
  }

  /** Removes at most `limit` entries. */
  #run(limit: number): void {
    let left = limit
    while (left > 0) {
      const sweep = this.#sweep ?? this.#next()
      if (sweep === undefined) break
      this.#sweep = sweep
      if (!this.#maySweep(sweep.replica)) {
        this.#due.delete(sweep.replica)
        this.#sweep = undefined
        continue
      }
      while (left > 0 && sweep.entries.length + sweep.tags.length > 0) {
        const entry = sweep.entries.pop()
        if (entry === undefined) left -= this.#list(sweep) / LOOKS_PER_REMOVAL
        else if (this.#removeOrExpire(sweep.replica, entry)) left--
      }
      if (sweep.entries.length + sweep.tags.length > 0) break
      this.#parts.engine.tags.invalidations(sweep.replica.partition)?.settle(sweep.sequence)
      this.#sweep = undefined
    }
  }

  #next(): Sweep | undefined {
    for (const replica of this.#due) {
      // The partition may have left this node since.
      const sweep = this.#parts.engine.hasPartition(replica.partition) ? this.#oldest(replica) : undefined
      if (sweep !== undefined) return sweep
      this.#due.delete(replica)
    }
    return undefined
  }

  /** The sweep for the oldest pending invalidations. */
  #oldest(replica: Replica): Sweep | undefined {
    const pending = this.#parts.engine.tags.invalidations(replica.partition)?.pending ?? []
    const sequence = pending[0]?.sequence
    if (sequence === undefined || !this.#maySweep(replica)) return undefined
    return {
      replica,
      sequence,
      tags: pending.filter((one) => one.sequence === sequence),
      from: 0,
      entries: [],
    }
  }

  /** Lists one page of entries. @returns how many entries it has looked at */
  #list(sweep: Sweep, limit?: number): number {
    const { regionId, tag } = sweep.tags[0] as PendingInvalidation
    const { entries, next, work } = this.#parts.engine.tags.page(
      sweep.replica.partition,
      regionId,
      tag,
      sweep.from,
      limit,
    )
    sweep.entries.push(...entries)
    if (next === undefined) sweep.tags.shift()
    sweep.from = next ?? 0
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
    const { engine, log, shipping } = this.#parts
    const endMs = engine.tags.invalidatedEndMs(replica.partition, entry)
    if (endMs === undefined) return false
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
    return true
  }
}
