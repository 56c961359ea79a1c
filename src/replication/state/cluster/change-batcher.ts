/**
 * Collects the topology changes that this node proposes in one event-loop turn, so that one commit can carry all
 * partitions. There is no reply: a caller proposes a change again if it has not taken effect after a while.
 */

import type { Scheduler, Timer } from '../../../kernel/scheduler.ts'
import type { NodeAt, PartitionAt, TopologyChange } from '../../../topology/changes.ts'

/** A proposal without effect is repeated after this time. */
export const PROPOSE_AGAIN_MS = 500

const PROMOTION_DELAY_MS = 20

type BatchedKind = 'Settled' | 'InSyncShrunk' | 'PrimaryMoved' | 'LearnerPromoted' | 'SilentRemoved'
type Promotion = Extract<TopologyChange, { kind: 'LearnerPromoted' }>['learners'][number]

export class ChangeBatcher {
  readonly #scheduler: Scheduler
  readonly #propose: (change: TopologyChange) => void
  #partitionsToSettle: PartitionAt[] = []
  #followersToRemove: NodeAt[] = []
  #primaryMoves: NodeAt[] = []
  #silentMembers: NodeAt[] = []
  #promotions: Promotion[] = []
  #isFlushScheduled = false
  #promotionTimer: Timer | undefined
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
    this.#partitionsToSettle.push(partition)
    this.#flushSoon()
  }

  /** Proposes to remove a follower from the in-sync set. */
  shrink(member: NodeAt): void {
    this.#followersToRemove.push(member)
    this.#flushSoon()
  }

  /**
   * Proposes to remove a member from one partition without marking its node as failed. The member is unresponsive, or
   * it is a primary whose data differs from that of the majority.
   */
  removeSilent(member: NodeAt): void {
    this.#silentMembers.push(member)
    this.#flushSoon()
  }

  /** Proposes to make another member the partition's primary. */
  move(move: NodeAt): void {
    this.#primaryMoves.push(move)
    this.#flushSoon()
  }

  /** Proposes to add a learner to the in-sync set. That is not urgent, so it waits briefly for further promotions. */
  promote(learner: Promotion): void {
    this.#promotions.push(learner)
    this.#promotionTimer ??= this.#scheduler.after(PROMOTION_DELAY_MS, () => {
      this.#promotionTimer = undefined
      this.#flushSoon()
    })
  }

  close(): void {
    this.#promotionTimer?.cancel()
  }

  #flushSoon(): void {
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    this.#scheduler.endOfTurn(() => this.#flush())
  }

  #flush(): void {
    this.#isFlushScheduled = false
    const { counts } = this
    if (this.#partitionsToSettle.length > 0)
      this.#propose({ kind: 'Settled', partitions: this.#partitionsToSettle })
    if (this.#promotions.length > 0) this.#propose({ kind: 'LearnerPromoted', learners: this.#promotions })
    if (this.#followersToRemove.length > 0)
      this.#propose({ kind: 'InSyncShrunk', members: this.#followersToRemove })
    if (this.#silentMembers.length > 0) this.#propose({ kind: 'SilentRemoved', members: this.#silentMembers })
    if (this.#primaryMoves.length > 0) this.#propose({ kind: 'PrimaryMoved', moves: this.#primaryMoves })
    counts.Settled += this.#partitionsToSettle.length
    counts.LearnerPromoted += this.#promotions.length
    counts.InSyncShrunk += this.#followersToRemove.length
    counts.SilentRemoved += this.#silentMembers.length
    counts.PrimaryMoved += this.#primaryMoves.length
    this.#partitionsToSettle = []
    this.#promotions = []
    this.#followersToRemove = []
    this.#silentMembers = []
    this.#primaryMoves = []
  }
}
