/**
 * Collects the topology changes that this node proposes in one event-loop turn, so that one commit can carry all
 * partitions. There is no reply: a caller proposes a change again if it has not taken effect after a while.
 */

import type { Scheduler, Timer } from '../../../kernel/scheduler.ts'
import type { NodeAt, PartitionAt, TopologyChange } from '../../../topology/changes.ts'

/** A proposal without effect is repeated after this time. */
export const PROPOSE_AGAIN_MS = 500

const GATHER_MS = 20

type BatchedKind = 'Settled' | 'InSyncShrunk' | 'PrimaryMoved' | 'LearnerPromoted' | 'SilentRemoved'
type Promotion = Extract<TopologyChange, { kind: 'LearnerPromoted' }>['learners'][number]

export class ChangeBatcher {
  readonly #scheduler: Scheduler
  readonly #propose: (change: TopologyChange) => void
  #settled: PartitionAt[] = []
  #shrunk: NodeAt[] = []
  #moved: NodeAt[] = []
  #silent: NodeAt[] = []
  #promoted: Promotion[] = []
  #due = false
  #timer: Timer | undefined
  /** Proposals by kind, for metrics and tests. */
  readonly counts: Record<BatchedKind, number> = {
    Settled: 0,
    InSyncShrunk: 0,
    PrimaryMoved: 0,
    LearnerPromoted: 0,
    SilentRemoved: 0,
  }

  constructor(scheduler: Scheduler, propose: (change: TopologyChange) => void) {
    this.#scheduler = scheduler
    this.#propose = propose
  }

  /** Proposes to forget the partition's earlier in-sync sets, whose writes the present set now holds. */
  settle(partition: PartitionAt): void {
    this.#settled.push(partition)
    this.#flushSoon()
  }

  /** Proposes to remove a follower from the in-sync set. */
  shrink(member: NodeAt): void {
    this.#shrunk.push(member)
    this.#flushSoon()
  }

  /**
   * Proposes to remove a member from one partition without marking its node as failed. The member is unresponsive, or
   * it is a primary whose data differs from that of the majority.
   */
  removeSilent(member: NodeAt): void {
    this.#silent.push(member)
    this.#flushSoon()
  }

  move(move: NodeAt): void {
    this.#moved.push(move)
    this.#flushSoon()
  }

  /** Promotions are not urgent: those within GATHER_MS share a commit. */
  promote(learner: Promotion): void {
    this.#promoted.push(learner)
    this.#timer ??= this.#scheduler.after(GATHER_MS, () => {
      this.#timer = undefined
      this.#flushSoon()
    })
  }

  close(): void {
    this.#timer?.cancel()
  }

  #flushSoon(): void {
    if (this.#due) return
    this.#due = true
    this.#scheduler.endOfTurn(() => this.#flush())
  }

  #flush(): void {
    this.#due = false
    const { counts } = this
    if (this.#settled.length > 0) this.#propose({ kind: 'Settled', partitions: this.#settled })
    if (this.#promoted.length > 0) this.#propose({ kind: 'LearnerPromoted', learners: this.#promoted })
    if (this.#shrunk.length > 0) this.#propose({ kind: 'InSyncShrunk', members: this.#shrunk })
    if (this.#silent.length > 0) this.#propose({ kind: 'SilentRemoved', members: this.#silent })
    if (this.#moved.length > 0) this.#propose({ kind: 'PrimaryMoved', moves: this.#moved })
    counts.Settled += this.#settled.length
    counts.LearnerPromoted += this.#promoted.length
    counts.InSyncShrunk += this.#shrunk.length
    counts.SilentRemoved += this.#silent.length
    counts.PrimaryMoved += this.#moved.length
    this.#settled = []
    this.#promoted = []
    this.#shrunk = []
    this.#silent = []
    this.#moved = []
  }
}
