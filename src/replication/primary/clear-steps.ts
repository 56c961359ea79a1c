/**
 * Removes the entries that a clear has hidden (docs/internals/replication.md, "Clearing"). It walks through the key
 * hashes of each partition, one step per event-loop turn, and logs each range of hashes that contains hidden entries.
 *
 * The log record of a step is small, but takes long to apply. So each follower may have only a few unacknowledged
 * steps. Otherwise it could receive hundreds at once, and block its event loop while it applies them.
 */

import { HASH_END, type PendingClear } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import { onDemand, type SleepingTimer } from '../../kernel/scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Applier } from '../log/applier.ts'
import { writeClearStep } from '../log/effects.ts'
import { CLEARS_MAX, type ReplicationLog } from '../log/replication-log.ts'
import type { Outcome, OutcomeSink } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface ClearStepsParts extends NodeState {
  readonly applier: Applier
  readonly log: ReplicationLog
  readonly shipping: LogShipping
}

/** The removal of the entries of one clear. */
interface Walk {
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
interface Answer {
  readonly replica: Replica
  readonly outcome: Outcome
  readonly sink: OutcomeSink
  /** The monotonic time at which the response is sent even if entries remain. */
  readonly dueMs: number
}

/** A follower may have this number of full steps unacknowledged. Together they visit `clearedPerTurn` entries. */
const STEPS_AHEAD = 4
/** The pause while no partition can take a step. */
const WAIT_MS = 5

export class ClearSteps {
  readonly #parts: ClearStepsParts
  /** Partitions with pending clears, in the order of their next steps. */
  readonly #due = new Map<Replica, Walk | undefined>()
  /** The pending responses of clears, with their replicas. Each step updates their count of removed entries. */
  readonly #counted = new Map<Outcome, Replica>()
  readonly #answers = new Set<Answer>()
  readonly #retryTimer: SleepingTimer
  #unacknowledged: Step[] = []
  #isScheduled = false

  constructor(parts: ClearStepsParts) {
    this.#parts = parts
    this.#retryTimer = onDemand(parts.scheduler, WAIT_MS, () => {
      this.#runSoon()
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
    if (this.#due.has(replica) || this.#parts.engine.clears.pending(replica.partition).length === 0) return
    this.#due.set(replica, undefined)
    this.#runSoon()
  }

  /** Whether entries of the region are hidden, and about to be removed. */
  isClearing(regionId: number): boolean {
    for (const replica of this.#due.keys())
      if (
        this.#leads(replica) &&
        this.#parts.engine.clears.pending(replica.partition).some((clear) => clear.regionId === regionId)
      )
        return true
    return false
  }

  /**
   * Wraps the sink of a CLEAR so that its response waits until the entries are removed, but for at most half of the
   * remaining time. The response can then count the entries of a prefix, and a client cannot issue clears faster than
   * the nodes finish them.
   */
  delaying(replica: Replica, sink: OutcomeSink): OutcomeSink {
    return {
      waits: (outcome) => sink.waits(outcome),
      failed: (outcome, error) => {
        this.#counted.delete(outcome)
        sink.failed(outcome, error)
      },
      completed: (outcome) => {
        const dueMs = (this.#parts.clock.monotonicMs() + outcome.deadlineMs) / 2
        const answer = { replica, outcome, sink, dueMs }
        if (this.#isAwaited(answer)) this.#answers.add(answer)
        else this.#answer(answer)
      },
    }
  }

  /** Starts to remove and count the entries of a clear that was just logged. */
  begin(replica: Replica, outcome: Outcome): void {
    this.#counted.set(outcome, replica)
    this.add(replica)
  }

  close(): void {
    this.#retryTimer.cancel()
    this.#due.clear()
    for (const answer of this.#answers) this.#answer(answer)
  }

  #runSoon(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#parts.scheduler.nextTurn(() => {
      this.#isScheduled = false
      const hasWorked = this.#run()
      for (const answer of this.#answers) if (!this.#isAwaited(answer)) this.#answer(answer)
      if (this.#due.size === 0) return
      if (hasWorked) this.#runSoon()
      else this.#retryTimer.wake()
    })
  }

  /** @returns whether any partition could take a step */
  #run(): boolean {
    const { engine, log } = this.#parts
    const full = this.#saturatedFollowers()
    const entriesMax = Math.ceil(log.clearedPerTurn / STEPS_AHEAD)
    let left = entriesMax
    for (const [replica, begun] of this.#due) {
      const clear = this.#leads(replica) ? engine.clears.pending(replica.partition)[0] : undefined
      const isFull = [...replica.members, ...replica.learners].some(({ node }) => full.has(node))
      if (clear !== undefined && (replica.frozen || isFull)) continue
      this.#due.delete(replica)
      if (clear === undefined) continue
      const walk = begun?.clear === clear ? begun : { clear, nextHash: 0, removed: 0 }
      left -= this.#step(replica, walk, left)
      this.#due.set(replica, walk)
      if (left <= 0) break
    }
    return left < entriesMax
  }

  /** Removes the hidden entries in the next range of hashes, and returns the number of entries visited. */
  #step(replica: Replica, walk: Walk, entriesMax: number): number {
    const { engine, applier, log, shipping } = this.#parts
    const { clear } = walk
    const { fromHash, nextHash, work } = engine.clears.find(
      replica.partition,
      clear,
      walk.nextHash,
      entriesMax,
    )
    walk.nextHash = nextHash
    if (fromHash === nextHash && nextHash < HASH_END) return work
    log.effect.clear()
    writeClearStep(log.effect, clear, fromHash, nextHash)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    shipping.flushFor(replica, 'all')
    this.#unacknowledged.push({ replica, sequence: replica.lastSequence, work })
    walk.removed += applier.removed
    for (const [outcome, of] of this.#counted)
      if (of === replica && outcome.sequence === clear.sequence)
        outcome.number = Math.max(outcome.number, walk.removed)
    return work
  }

  /** Returns the followers that have reached their limit of unacknowledged steps. */
  #saturatedFollowers(): Set<NodeIndex> {
    const workByNode = new Map<NodeIndex, number>()
    this.#unacknowledged = this.#unacknowledged.filter(({ replica, sequence, work }) => {
      if (!this.#leads(replica)) return false
      const behind = [
        ...replica.members.filter(({ state }) => state !== 'needs-sync'),
        ...replica.learners.filter(({ state }) => state === 'replicating'),
      ].filter(({ acked }) => acked < sequence)
      for (const { node } of behind) workByNode.set(node, (workByNode.get(node) ?? 0) + work)
      return behind.length > 0
    })
    return new Set(
      [...workByNode].flatMap(([node, work]) => (work < this.#parts.log.clearedPerTurn ? [] : node)),
    )
  }

  #leads(replica: Replica): boolean {
    return replica.role === 'primary' && this.#parts.replicas.get(replica.partition) === replica
  }

  #isAwaited({ replica, outcome, dueMs }: Answer): boolean {
    const { engine, clock } = this.#parts
    if (!this.#due.has(replica) || !this.#leads(replica) || clock.monotonicMs() >= dueMs) return false
    return engine.clears.pending(replica.partition).some(({ sequence }) => sequence === outcome.sequence)
  }

  #answer(answer: Answer): void {
    this.#answers.delete(answer)
    this.#counted.delete(answer.outcome)
    answer.sink.completed(answer.outcome)
  }
}
