/** The work that keeps a node's memory in order without a request: expiry, eviction, compaction and indexing. */

import type { Engine } from '../engine/engine.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { onDemand, type SleepingTimer } from '../kernel/scheduler.ts'
import {
  CAN_WAIT,
  STEP_BYTES,
  STEP_ENTRIES,
  type Task,
  URGENT,
  type Urgency,
  type WorkScheduler,
} from '../kernel/timing/work-scheduler.ts'
import type { WorkKind } from '../kernel/timing/work-times.ts'
import type { Replicator } from '../replication/replicator.ts'

export interface MaintenanceParts {
  readonly work: WorkScheduler
  readonly engine: Engine
  readonly memory: MemoryAccount
  replicator(): Replicator
}

const INTERVAL_MS = 50
/** Work gains share while it does not catch up, and is urgent after this time. So it keeps up with any rate of writes. */
const URGENT_AFTER_MS = 10_000

export class Maintenance {
  /** Wake this timer after a change of the data. */
  readonly timer: SleepingTimer
  /** Builds the indexes of the partitions whose role has changed. */
  readonly indexing: Task
  readonly #parts: MaintenanceParts
  readonly #chores: readonly Task[]

  constructor(parts: MaintenanceParts) {
    const { work, engine } = parts
    this.#parts = parts
    this.timer = onDemand(work.scheduler, INTERVAL_MS, () => {
      this.run()
      return false
    })
    const index = (): boolean => {
      this.timer.wake()
      return engine.buildIndexes()
    }
    this.indexing = work.task('takeover', index, () => URGENT)
    this.#chores = [
      // Entries expire on all primaries at once, so as a follower this node repeats as much work for each further copy.
      this.#chore(
        'expiry',
        () => this.#expire(),
        () => CAN_WAIT / parts.replicator().expiryAndEviction.meanCopies(),
      ),
      this.#chore(
        'eviction',
        () => parts.replicator().expiryAndEviction.evict(STEP_ENTRIES) === STEP_ENTRIES,
      ),
      this.#chore('compaction', () => engine.maintain(STEP_BYTES)),
    ]
  }

  /** Begins what is due. Call it periodically, because entries expire and memory runs short without any change. */
  run(): void {
    this.#parts.engine.trim()
    for (const chore of this.#chores) chore.wake()
  }

  close(): void {
    for (const part of [this.timer, this.indexing, ...this.#chores]) part.cancel()
  }

  /**
   * Returns a task whose first step runs at once. Most often that finds nothing, and an idle node is spared a turn.
   * @param firstUrgency is asked each time the work falls behind
   */
  #chore(kind: WorkKind, step: () => boolean, firstUrgency: () => Urgency = () => CAN_WAIT): Task {
    const { work, memory } = this.#parts
    let leastUrgency = CAN_WAIT
    let behindSinceMs: number | undefined
    const advance = (): boolean => {
      const isBehind = step()
      if (isBehind) this.timer.wake()
      behindSinceMs = isBehind ? (behindSinceMs ?? work.clock.monotonicMs()) : undefined
      return isBehind
    }
    const urgency = (): Urgency => {
      if (memory.level === 'full' || (kind === 'eviction' && memory.level !== 'normal')) return URGENT
      return Math.max(leastUrgency, (work.clock.monotonicMs() - (behindSinceMs ?? 0)) / URGENT_AFTER_MS)
    }
    const task = work.task(kind, advance, urgency)
    const wake = (): void => {
      if (behindSinceMs !== undefined || !advance()) return
      leastUrgency = firstUrgency()
      task.wake()
    }
    return { wake, cancel: task.cancel }
  }

  #expire(): boolean {
    const { work, engine } = this.#parts
    const nowMs = work.clock.monotonicMs()
    const removed = this.#parts.replicator().expiryAndEviction.expireDue(STEP_ENTRIES)
    if (removed > 0) this.timer.wake()
    // A step may only move entries between the levels of the timing wheel, so its removals do not show what is left.
    return removed === STEP_ENTRIES || engine.isExpiryBehind(nowMs)
  }
}
