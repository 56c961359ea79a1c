/**
 * The replicas of this node by partition, and those it leads: as primary, or while it takes over.
 *
 * The lists of led replicas follow the roles. Many partitions can change role in one event-loop turn, so the lists are
 * rebuilt once at its end. Adopting a topology rebuilds them at once.
 */

import type { CacheError } from '../../../kernel/errors.ts'
import type { Scheduler } from '../../../kernel/scheduler.ts'
import type { LedTime } from '../cluster/led-time.ts'
import type { RegionTable } from '../regions/region-table.ts'
import type { Replica, ReplicaObserver } from './replica.ts'

export class ReplicaTable implements ReplicaObserver {
  /** Provides the timestamp for the log frames that this node sends. */
  readonly time: LedTime
  /**
   * Learners whose clocks may be behind, because only SYNC_BEGIN has set them. In that frame, older releases send the
   * time of the last record instead of the present time.
   */
  readonly lateClocks: Set<Replica> = new Set()
  readonly #regions: RegionTable
  readonly #scheduler: Scheduler
  readonly #replicas: (Replica | undefined)[] = []
  #primaries: Replica[] = []
  #led: Replica[] = []
  readonly #ahead = new Set<Replica>()
  #standings = 0
  #isDue = false
  #closed = false

  constructor(regions: RegionTable, time: LedTime, scheduler: Scheduler) {
    this.#regions = regions
    this.time = time
    this.#scheduler = scheduler
  }

  get(partition: number): Replica | undefined {
    return this.#replicas[partition]
  }

  set(partition: number, replica: Replica | undefined): void {
    const before = this.#replicas[partition]
    if (before !== undefined && before !== replica) {
      this.lateClocks.delete(before)
      this.#ahead.delete(before)
    }
    this.#replicas[partition] = replica
    if (replica === undefined) return
    replica.observer = this
    this.mayBeAhead(replica)
  }

  /**
   * A change counter for caches of replica state. It rises whenever a role, an epoch or a `standing` may have changed.
   */
  get standings(): number {
    return this.#standings
  }

  standingChanged(): void {
    this.#standings++
  }

  mayBeAhead(replica: Replica): void {
    this.#ahead.add(replica)
  }

  /** The primaries with records that a member of their in-sync set may lack. */
  ahead(): ReadonlySet<Replica> {
    for (const replica of this.#ahead)
      if (replica.role !== 'primary' || replica.allSequence >= replica.lastSequence)
        this.#ahead.delete(replica)
    return this.#ahead
  }

  *[Symbol.iterator](): Generator<Replica> {
    for (const replica of this.#replicas) if (replica !== undefined) yield replica
  }

  get primaries(): readonly Replica[] {
    return this.#primaries
  }

  /** The primaries and the replicas that are taking over. */
  get led(): readonly Replica[] {
    return this.#led
  }

  /** To be called when a role changed. Rebuilds the lists at the end of the event-loop turn. */
  listSoon(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#scheduler.endOfTurn(() => this.listIfDue())
  }

  /** Rebuilds the lists and the budgets of the regions, if a role has changed since the last rebuild. */
  listIfDue(): void {
    if (this.#isDue && !this.#closed) this.list()
  }

  list(): void {
    this.#isDue = false
    this.#led = this.#replicas.filter(
      (replica): replica is Replica => replica?.role === 'primary' || replica?.role === 'taking-over',
    )
    this.#primaries = this.#led.filter(({ role }) => role === 'primary')
    this.#regions.setBudgets(this.#primaries)
    this.time.list(this.#primaries)
  }

  /** Fails the pending responses that are past their deadline. @returns whether others still wait */
  expire(nowMs: number): boolean {
    let isAwaited = false
    for (const replica of this.#primaries) {
      if (replica.waiting === 0) continue
      replica.expire(nowMs)
      isAwaited ||= replica.waiting > 0
    }
    return isAwaited
  }

  /** Cancels the rebuild that `listSoon` has scheduled, and all later ones. */
  close(): void {
    this.#closed = true
  }

  /** Fails all waiting outcomes. */
  abandon(error: CacheError): void {
    for (const replica of this.#primaries) replica.abandon(error)
  }
}
