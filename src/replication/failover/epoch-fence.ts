/**
 * When a partition gets a new epoch, its primary sends each replica a question (an ASK frame) about its log position.
 * This class answers those questions. The replica adopts the new epoch in the same event-loop turn (R30). From then on
 * it refuses older epochs, so a former primary cannot add to the log that was reported.
 *
 * The asker may learn the topology with that epoch before this node does. But adopting an epoch that is never committed
 * would block the partition. So a question that this node can't verify is refused, and answered again once the topology
 * has arrived (R100).
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType } from '../../wire/frames.ts'
import {
  ASKS_PER_FRAME,
  type Ask,
  encodePositions,
  type Position,
  PositionStatus,
} from '../../wire/peers/replica-frames.ts'
import { invalidationStampFrames } from '../followers/invalidation-stamp-frames.ts'
import type { LogReceiver } from '../followers/log-receiver.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { ClusterPort } from '../state/cluster/cluster-port.ts'
import type { NodeState } from '../state/node-state.ts'
import { foldDigest } from '../state/replicas/digests.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { BACKUP } from '../state/replicas/role.ts'
import type { Roles } from './roles.ts'

export interface EpochFenceParts extends NodeState {
  readonly roles: Roles
  readonly shipping: LogShipping
  readonly cluster: ClusterPort
}

/** A question about an epoch that this node's topology does not have yet. */
interface PostponedAsk {
  readonly ask: Ask
  readonly arrivedMs: number
}

export class EpochFence {
  readonly #parts: EpochFenceParts
  /** True only in tests that break R30: the node then answers without adopting the epoch. */
  readonly #skipsAdoption: boolean
  /** True only in tests that break a safety rule: a learner that is not caught up then answers as a member. */
  readonly #treatsLearnerAsMember: boolean
  /** True only in tests that break R100: the node then adopts any epoch. */
  readonly #adoptsAnyEpoch: boolean
  /** False only in tests that break R125. */
  readonly #sendsInvalidationStamps: boolean
  /** The postponed questions, by stream and partition. */
  readonly #postponed = new Map<LogReceiver, Map<number, PostponedAsk>>()

  constructor(parts: EpochFenceParts) {
    this.#parts = parts
    this.#skipsAdoption = !isRuleEnabled(parts.brokenRules, 'adopt-before-answer')
    this.#treatsLearnerAsMember = !isRuleEnabled(parts.brokenRules, 'promote-only-whole')
    this.#adoptsAnyEpoch = !isRuleEnabled(parts.brokenRules, 'asked-epoch-confirmed')
    this.#sendsInvalidationStamps = isRuleEnabled(parts.brokenRules, 'marks-before-positions')
  }

  answer(receiver: LogReceiver, asks: readonly Ask[]): void {
    if (this.#sendsInvalidationStamps) this.#sendInvalidationStamps(receiver)
    receiver.send(encodePositions(asks.map((ask) => this.#adoptAndReport(receiver, ask))))
  }

  /**
   * Answers the postponed questions whose epoch this node's topology has reached. If the voters (the nodes that decide
   * the topology) were contacted after a question arrived and its epoch is still unknown, the question is dropped.
   */
  answerPostponed(): void {
    const { topology, cluster } = this.#parts
    for (const [receiver, postponed] of this.#postponed) {
      const answerableAsks: Ask[] = []
      let hasUncommittedEpoch = false
      for (const [partition, { ask, arrivedMs }] of postponed) {
        if (ask.partitionEpoch <= (topology.current?.partitions[partition]?.partitionEpoch ?? 0))
          answerableAsks.push(ask)
        else if (cluster.voterContactMs() > arrivedMs) hasUncommittedEpoch = true
        else continue
        postponed.delete(partition)
      }
      if (postponed.size === 0 || receiver.isClosed) this.#postponed.delete(receiver)
      if (receiver.isClosed) continue
      if (hasUncommittedEpoch)
        cluster.refused(
          topology.nodeId(receiver.node) ?? '',
          'a partition epoch was not decided by the voters',
        )
      while (answerableAsks.length > 0) this.answer(receiver, answerableAsks.splice(0, ASKS_PER_FRAME))
    }
  }

  /**
   * Sends the asker the tag invalidations that it may lack. This node may be the only survivor that received them from
   * the former primary (R125).
   */
  #sendInvalidationStamps(receiver: LogReceiver): void {
    const changesAtPeer = Math.max(
      receiver.invalidationStampsSent,
      this.#parts.shipping.peer(receiver.node)?.invalidationStampsAcked ?? 0,
    )
    for (const frame of invalidationStampFrames(this.#parts, FrameType.heldInvalidationStamps, changesAtPeer))
      receiver.send(frame)
    receiver.invalidationStampsSent = this.#parts.engine.invalidationStamps.changes
  }

  #adoptAndReport(receiver: LogReceiver, ask: Ask): Position {
    const from = receiver.node
    const replica = this.#parts.replicas.get(ask.partition)
    if (replica === undefined) return refusal(ask, PositionStatus.noRole, 0)
    if (ask.partitionEpoch < replica.partitionEpoch)
      return refusal(ask, PositionStatus.later, replica.partitionEpoch)
    if (!this.#hasExpectedRole(replica, ask.session))
      return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    if (ask.partitionEpoch > replica.partitionEpoch && !this.#isCredible(from, ask)) {
      this.#postpone(receiver, ask)
      return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    }
    if (ask.partitionEpoch > replica.partitionEpoch && !this.#skipsAdoption) {
      const role = ask.session > 0 ? replica.state : BACKUP
      this.#parts.roles.enter(replica, ask.partitionEpoch, role, from, [])
      this.#parts.replicas.rebuildListsSoon()
    } else if (replica.primary !== from && !this.#skipsAdoption) {
      const { partitionEpoch, primary } = replica
      this.#parts.faults.reportContradiction(
        replica,
        `node ${from} claims epoch ${partitionEpoch}, which node ${primary} has`,
      )
      return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    }
    // A primary asks when frames may have been lost, so the learner ends its sync attempt (R145).
    if (replica.state.kind === 'learner') replica.state.learner.interrupt()
    const digest = foldDigest(this.#parts.engine.digest(replica.partition))
    return {
      ...ask,
      status: PositionStatus.adopted,
      heldEpoch: replica.partitionEpoch,
      lastEpoch: replica.lastEpoch,
      lastSequence: replica.lastSequence,
      digestLow: digest.low,
      digestHigh: digest.high,
      leaseMs: Math.max(
        0,
        replica.leaseUntilMs - this.#parts.clock.monotonicMs(),
        // Clients may still use answers that this node gave as primary (R79).
        this.#parts.features.clientCopies.remainingMs(ask.partition),
      ),
    }
  }

  /**
   * Whether an epoch that the topology lacks can be trusted: the known primary asks for the very next epoch, or this
   * node has accepted, as a voter, a topology that names the asker primary of that epoch.
   */
  #isCredible(from: NodeIndex, { partition, partitionEpoch }: Ask): boolean {
    const currentRecord = this.#parts.topology.current?.partitions[partition]
    if (currentRecord?.primary === from && partitionEpoch <= currentRecord.partitionEpoch + 1) return true
    const acceptedRecord = this.#parts.cluster.acceptedRecord()?.partitions[partition]
    return (
      (acceptedRecord?.primary === from && acceptedRecord.partitionEpoch === partitionEpoch) ||
      this.#adoptsAnyEpoch
    )
  }

  #postpone(receiver: LogReceiver, ask: Ask): void {
    const postponed = this.#postponed.getOrInsertComputed(receiver, () => new Map<number, PostponedAsk>())
    const earlierAsk = postponed.get(ask.partition)
    const isRepeated = earlierAsk?.ask.partitionEpoch === ask.partitionEpoch
    postponed.set(ask.partition, {
      ask,
      arrivedMs: isRepeated ? earlierAsk.arrivedMs : this.#parts.clock.monotonicMs(),
    })
  }

  /**
   * Whether the replica has the role that the primary expects: learner of this session, or member if `session` is 0.
   */
  #hasExpectedRole(replica: Replica, session: number): boolean {
    const { state } = replica
    if (session > 0) return state.kind === 'learner' && state.learner.session === session
    return state.kind !== 'learner' || state.learner.isCaughtUp || this.#treatsLearnerAsMember
  }
}

function refusal(ask: Ask, status: number, heldEpoch: number): Position {
  return {
    partition: ask.partition,
    partitionEpoch: ask.partitionEpoch,
    status,
    heldEpoch,
    lastEpoch: 0,
    lastSequence: 0,
    digestLow: 0,
    digestHigh: 0,
    leaseMs: 0,
  }
}
