/**
 * Removes the entries that a clear has hidden (docs/internals/replication.md, "Clearing"). It walks through the hashes of
 * each partition, one step in a turn of the event loop, and logs each range that has such entries.
 *
 * A step is a small record that is much work. So only a few steps are on their way to a follower, which would otherwise
 * apply hundreds of them in one turn.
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
  /** Entries that it visits. */
  readonly work: number
}

/** A clear that is as durable as asked, and is answered once its entries are removed. */
interface Answer {
  readonly replica: Replica
  readonly outcome: Outcome
  readonly sink: OutcomeSink
  /** Monotonic time at which it is sent anyway. */
  readonly dueMs: number
}

/** So many steps make up the entries of one turn, and may be on their way to a follower. */
const STEPS_AHEAD = 4
/** The pause while no partition can take a step. */
const WAIT_MS = 5

export class ClearSteps {
  readonly #parts: ClearStepsParts
  /** Partitions with pending clears, in the order of their next steps. */
  readonly #due = new Map<Replica, Walk | undefined>()
  /** Outcomes of clears that are not answered yet, with their partitions. The walks count for them. */
  readonly #counted = new Map<Outcome, Replica>()
  readonly #answers = new Set<Answer>()
  readonly #later: SleepingTimer
  #unacknowledged: Step[] = []
  #isPlanned = false

  constructor(parts: ClearStepsParts) {
    this.#parts = parts
    this.#later = onDemand(parts.scheduler, WAIT_MS, () => {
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

  /** Goes on with the pending clears of the partition, if it has any. */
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
   * The sink for the outcome of a CLEAR. It delays the answer until the entries are removed, for half of the time that is
   * left at most. That counts the entries of a prefix, and keeps a client from clearing faster than the nodes do.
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

  /** The clear of this outcome was logged just now. */
  begin(replica: Replica, outcome: Outcome): void {
    this.#counted.set(outcome, replica)
    this.add(replica)
  }

  close(): void {
    this.#later.cancel()
    this.#due.clear()
    for (const answer of this.#answers) this.#answer(answer)
  }

  #runSoon(): void {
    if (this.#isPlanned) return
    this.#isPlanned = true
    this.#parts.scheduler.nextTurn(() => {
      this.#isPlanned = false
      const hasWorked = this.#run()
      for (const answer of this.#answers) if (!this.#isAwaited(answer)) this.#answer(answer)
      if (this.#due.size === 0) return
      if (hasWorked) this.#runSoon()
      else this.#later.wake()
    })
  }

  /** @returns whether any partition could take a step */
  #run(): boolean {
    const { engine, log } = this.#parts
    const full = this.#fullNodes()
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

  /** @returns the work that it took */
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

  /** The followers that have as many steps to apply as they may. */
  #fullNodes(): Set<NodeIndex> {
    const works = new Map<NodeIndex, number>()
    this.#unacknowledged = this.#unacknowledged.filter(({ replica, sequence, work }) => {
      if (!this.#leads(replica)) return false
      const behind = [
        ...replica.members.filter(({ state }) => state !== 'needs-sync'),
        ...replica.learners.filter(({ state }) => state === 'replicating'),
      ].filter(({ acked }) => acked < sequence)
      for (const { node } of behind) works.set(node, (works.get(node) ?? 0) + work)
      return behind.length > 0
    })
    return new Set([...works].flatMap(([node, work]) => (work < this.#parts.log.clearedPerTurn ? [] : node)))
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
