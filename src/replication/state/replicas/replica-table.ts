/**
 * Holds this node's replicas, indexed by partition. It also lists the replicas that the node *leads*: those that are
 * primary or are taking over. Many partitions can change role in one event-loop turn, so the lists are rebuilt once at
 * the end of the turn. Adopting a topology rebuilds them at once.
 */

import type { CacheError } from '../../../kernel/errors.ts'
import type { Scheduler } from '../../../kernel/scheduler.ts'
import type { LogFrameClock } from '../cluster/led-time.ts'
import type { RegionTable } from '../regions/region-table.ts'
import type { Replica, ReplicaObserver } from './replica.ts'

export class ReplicaTable implements ReplicaObserver {
  /** Provides the timestamp for the log frames that this node sends. */
  readonly time: LogFrameClock
  /**
   * Learners whose partition clocks may be behind, because only the first frame of their sync (SYNC_BEGIN) has set
   * them, and that frame may have been delayed.
   */
  readonly learnersWithLateClocks: Set<Replica> = new Set()
  readonly #regions: RegionTable
  readonly #scheduler: Scheduler
  readonly #replicas: (Replica | undefined)[] = []
  readonly #isLed: boolean[] = []
  #primaries: Replica[] = []
  #led: Replica[] = []
  readonly #possiblyAhead = new Set<Replica>()
  #stateVersion = 0
  #isRebuildDue = false
  #closed = false

  constructor(regions: RegionTable, time: LogFrameClock, scheduler: Scheduler) {
    this.#regions = regions
    this.time = time
    this.#scheduler = scheduler
  }

  get(partition: number): Replica | undefined {
    return this.#replicas[partition]
  }

  /** Returns the replica if this node leads it. Other replicas are not touched, which saves a cache miss for each. */
  getIfLed(partition: number): Replica | undefined {
    return this.#isLed[partition] === true ? this.#replicas[partition] : undefined
  }

  set(partition: number, replica: Replica | undefined): void {
    const previous = this.#replicas[partition]
    if (previous !== undefined && previous !== replica) {
      this.learnersWithLateClocks.delete(previous)
      this.#possiblyAhead.delete(previous)
    }
    this.#replicas[partition] = replica
    if (replica === undefined) return
    replica.observer = this
    this.mayBeAhead(replica)
  }

  /** Rises whenever a replica's role, epoch or `groupingKey` may have changed, so that callers can cache that state. */
  get stateVersion(): number {
    return this.#stateVersion
  }

  standingChanged(): void {
    this.#stateVersion++
  }

  mayBeAhead(replica: Replica): void {
    const { partition, role } = replica
    this.#possiblyAhead.add(replica)
    replica.isListedAsAhead = true
    if (this.#replicas[partition] === replica)
      this.#isLed[partition] = role === 'primary' || role === 'taking-over'
  }

  /** The primaries with records that a member of their in-sync set may lack. */
  primariesAhead(): ReadonlySet<Replica> {
    for (const replica of this.#possiblyAhead) {
      replica.isListedAsAhead = replica.role === 'primary' && replica.allSequence < replica.lastSequence
      if (!replica.isListedAsAhead) this.#possiblyAhead.delete(replica)
    }
    return this.#possiblyAhead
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
  rebuildListsSoon(): void {
    if (this.#isRebuildDue) return
    this.#isRebuildDue = true
    this.#scheduler.endOfTurn(() => this.rebuildListsIfDue())
  }

  /** Rebuilds the lists and the budgets of the regions, if a role has changed since the last rebuild. */
  rebuildListsIfDue(): void {
    if (this.#isRebuildDue && !this.#closed) this.rebuildLists()
  }

  rebuildLists(): void {
    this.#isRebuildDue = false
    this.#led = this.#replicas.filter(
      (replica): replica is Replica => replica?.role === 'primary' || replica?.role === 'taking-over',
    )
    this.#primaries = this.#led.filter(({ role }) => role === 'primary')
    this.#regions.setBudgets(this.#primaries)
    this.time.setPrimaries(this.#primaries)
  }

  /** Fails the pending responses that are past their deadline. @returns whether others still wait */
  expire(nowMs: number): boolean {
    let hasWaiters = false
    for (const replica of this.#primaries) {
      if (replica.waiting === 0) continue
      replica.expire(nowMs)
      hasWaiters ||= replica.waiting > 0
    }
    return hasWaiters
  }

  /** Cancels the scheduled rebuild of the lists, and prevents further ones. */
  close(): void {
    this.#closed = true
  }

  /** Fails all waiting outcomes. */
  failWaiters(error: CacheError): void {
    for (const replica of this.#primaries) replica.failWaiters(error)
  }
}
