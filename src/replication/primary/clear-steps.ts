/**
 * Removing all entries of a large region at once would block the event loop. So a clear only hides them, and this file
 * removes them in steps (docs/internals/replication/log.md, "Clearing"). Each step covers a range of key hashes in one
 * partition, and is logged if that range contains hidden entries.
 *
 * The log record of a step is small, but takes long to apply. So each follower may have only a few unacknowledged
 * steps. Otherwise it could receive hundreds at once, and block its event loop while it applies them.
 */

import { HASH_END, type PendingClear } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import { onDemand, type SleepingTimer } from '../../kernel/scheduler.ts'
import { type Task, URGENT } from '../../kernel/timing/work-scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Applier } from '../log/applier.ts'
import { writeClearStep } from '../log/effects.ts'
import { CLEARS_MAX, type ReplicationLog } from '../log/replication-log.ts'
import type { MemoryQuotas } from '../memory/memory-quotas.ts'
import type { Outcome, OutcomeSink } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface ClearStepsParts extends NodeState {
  readonly applier: Applier
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly memoryQuotas: MemoryQuotas
}

/** The removal of the entries of one clear. */
interface ClearProgress {
  readonly clear: PendingClear
  nextHash: number
  removed: number
}

interface Step {
  readonly replica: Replica
  readonly sequence: number
  /** The number of entries that the step visits. */
  readonly work: number
}

/** The response to a clear that is already durable. It is held back until the entries are removed. */
interface DelayedResponse {
  readonly replica: Replica
  readonly outcome: Outcome
  readonly sink: OutcomeSink
  /** The monotonic time at which the response is sent even if entries remain. */
  readonly dueMs: number
}

/** A follower may have this number of full steps unacknowledged. Together they visit `clearedPerTurn` entries. */
const UNACKNOWLEDGED_STEPS_MAX = 4
/** The delay before the next try when no partition could take a step, that is, remove a range of cleared entries. */
const RETRY_MS = 5

export class ClearSteps {
  readonly #parts: ClearStepsParts
  /** Partitions with pending clears, in the order of their next steps. */
  readonly #progressByReplica = new Map<Replica, ClearProgress | undefined>()
  /** The pending responses of clears, with their replicas. Each step updates their count of removed entries. */
  readonly #replicaByOutcome = new Map<Outcome, Replica>()
  readonly #delayedResponses = new Set<DelayedResponse>()
  readonly #retryTimer: SleepingTimer
  #unacknowledgedSteps: Step[] = []
  readonly #task: Task

  constructor(parts: ClearStepsParts) {
    this.#parts = parts
    this.#task = parts.work.task(
      'clear',
      () => this.#advance(),
      () => URGENT,
    )
    this.#retryTimer = onDemand(parts.scheduler, RETRY_MS, () => {
      this.#task.wake()
      return false
    })
  }

  /** @throws CacheError OVERLOADED while too many clears of the partition are pending */
  admit(replica: Replica): void {
    if (this.#parts.engine.clears.pending(replica.partition).length < CLEARS_MAX) return
    throw new CacheError(
      'OVERLOADED',
      `the entries of ${CLEARS_MAX} clears are still being removed: try again`,
    )
  }

  /** Schedules the removal steps for the pending clears of the partition, if it has any. */
  add(replica: Replica): void {
    if (
      this.#progressByReplica.has(replica) ||
      this.#parts.engine.clears.pending(replica.partition).length === 0
    )
      return
    this.#progressByReplica.set(replica, undefined)
    this.#task.wake()
  }

  /** Whether entries of the region are hidden, and about to be removed. */
  isClearing(regionId: number): boolean {
    for (const replica of this.#progressByReplica.keys())
      if (
        this.#leads(replica) &&
        this.#parts.engine.clears.pending(replica.partition).some((clear) => clear.regionId === regionId)
      )
        return true
    return false
  }

  /** Whether entries of any region are hidden. They are being removed as fast as the event loop and the followers allow. */
  get isBusy(): boolean {
    return this.#progressByReplica.size > 0
  }

  /**
   * Wraps `sink` so that the response to a CLEAR waits until the entries are removed, but for at most half of the time
   * until its deadline. The response can then say how many entries matched a prefix. The delay also keeps a client from
   * issuing clears faster than the nodes finish them.
   */
  delayResponse(replica: Replica, sink: OutcomeSink): OutcomeSink {
    return {
      waits: (outcome) => sink.waits(outcome),
      failed: (outcome, error) => {
        this.#replicaByOutcome.delete(outcome)
        sink.failed(outcome, error)
      },
      completed: (outcome) => {
        const dueMs = (this.#parts.clock.monotonicMs() + outcome.deadlineMs) / 2
        const response = { replica, outcome, sink, dueMs }
        if (this.#mustWait(response)) this.#delayedResponses.add(response)
        else this.#respond(response)
      },
    }
  }

  /** Starts to remove and count the entries of a clear that was just logged. */
  begin(replica: Replica, outcome: Outcome): void {
    this.#replicaByOutcome.set(outcome, replica)
    this.add(replica)
  }

  close(): void {
    this.#task.cancel()
    this.#retryTimer.cancel()
    this.#progressByReplica.clear()
    for (const response of this.#delayedResponses) this.#respond(response)
  }

  /** @returns whether the next step can follow at once */
  #advance(): boolean {
    const hasWorked = this.#run()
    for (const response of this.#delayedResponses) if (!this.#mustWait(response)) this.#respond(response)
    if (!hasWorked && this.isBusy) this.#retryTimer.wake()
    return hasWorked && this.isBusy
  }

  /** @returns whether any partition could take a step */
  #run(): boolean {
    const { engine, log } = this.#parts
    const saturatedNodes = this.#saturatedFollowers()
    const entriesMax = Math.ceil(log.clearedPerTurn / UNACKNOWLEDGED_STEPS_MAX)
    let entriesLeft = entriesMax
    for (const [replica, earlierProgress] of this.#progressByReplica) {
      const clear = this.#leads(replica) ? engine.clears.pending(replica.partition)[0] : undefined
      const hasSaturatedFollower = [...replica.members, ...replica.learners].some(({ node }) =>
        saturatedNodes.has(node),
      )
      if (clear !== undefined && (replica.frozen || hasSaturatedFollower)) continue
      this.#progressByReplica.delete(replica)
      if (clear === undefined) continue
      const progress = earlierProgress?.clear === clear ? earlierProgress : { clear, nextHash: 0, removed: 0 }
      entriesLeft -= this.#step(replica, progress, entriesLeft)
      this.#progressByReplica.set(replica, progress)
      if (entriesLeft <= 0) break
    }
    return entriesLeft < entriesMax
  }

  /** Removes the hidden entries in the next range of hashes, and returns the number of entries visited. */
  #step(replica: Replica, progress: ClearProgress, entriesMax: number): number {
    const { engine, applier, log, shipping } = this.#parts
    const { clear } = progress
    const { fromHash, nextHash, work } = engine.clears.find(
      replica.partition,
      clear,
      progress.nextHash,
      entriesMax,
    )
    progress.nextHash = nextHash
    if (fromHash === nextHash && nextHash < HASH_END) return work
    log.effect.clear()
    writeClearStep(log.effect, clear, fromHash, nextHash)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    shipping.flushFor(replica, 'all')
    this.#parts.memoryQuotas.count(replica)
    this.#unacknowledgedSteps.push({ replica, sequence: replica.lastSequence, work })
    progress.removed += applier.removedCount
    for (const [outcome, clearedReplica] of this.#replicaByOutcome)
      if (clearedReplica === replica && outcome.sequence === clear.sequence)
        outcome.number = Math.max(outcome.number, progress.removed)
    return work
  }

  /** Returns the followers that have reached their limit of unacknowledged steps. */
  #saturatedFollowers(): Set<NodeIndex> {
    const workByNode = new Map<NodeIndex, number>()
    this.#unacknowledgedSteps = this.#unacknowledgedSteps.filter(({ replica, sequence, work }) => {
      if (!this.#leads(replica)) return false
      const laggingFollowers = [
        ...replica.members.filter(({ state }) => state !== 'needs-sync'),
        ...replica.learners.filter(({ state }) => state === 'replicating'),
      ].filter(({ acked }) => acked < sequence)
      for (const { node } of laggingFollowers) workByNode.set(node, (workByNode.get(node) ?? 0) + work)
      return laggingFollowers.length > 0
    })
    return new Set(
      [...workByNode].flatMap(([node, work]) => (work < this.#parts.log.clearedPerTurn ? [] : node)),
    )
  }

  #leads(replica: Replica): boolean {
    return replica.role === 'primary' && this.#parts.replicas.get(replica.partition) === replica
  }

  #mustWait({ replica, outcome, dueMs }: DelayedResponse): boolean {
    const { engine, clock } = this.#parts
    if (!this.#progressByReplica.has(replica) || !this.#leads(replica) || clock.monotonicMs() >= dueMs)
      return false
    return engine.clears.pending(replica.partition).some(({ sequence }) => sequence === outcome.sequence)
  }

  #respond(response: DelayedResponse): void {
    this.#delayedResponses.delete(response)
    this.#replicaByOutcome.delete(response.outcome)
    response.sink.completed(response.outcome)
  }
}
