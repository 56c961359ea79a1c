/**
 * Answers a primary's ASK with what this node holds. The replica adopts the asked epoch in the same event-loop turn
 * (R30). From then on it refuses older epochs, also where this node itself was primary.
 *
 * The asker may know the record of that epoch before this node does. But an epoch that no record ever names would stop
 * the partition. So a question that this node can't check is refused, and answered again once the record is there (R100).
 */

import { keeps } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType } from '../../wire/frames.ts'
import {
  ASKS_PER_FRAME,
  type Ask,
  encodePositions,
  type Position,
  PositionStatus,
} from '../../wire/replica-frames.ts'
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

/** A question about an epoch that the record does not have yet. */
interface Early {
  readonly ask: Ask
  readonly arrivedMs: number
}

export class EpochFence {
  readonly #parts: EpochFenceParts
  /** Test switch: answers without adopting the epoch. */
  readonly #answersUnadopted: boolean
  /** Test switch: a learner that is not whole answers as a member. */
  readonly #anyLearnerCounts: boolean
  /** Test switch: adopts any epoch. */
  readonly #believesAll: boolean
  readonly #sendsInvalidationStamps: boolean
  /** By stream and partition. */
  readonly #early = new Map<LogReceiver, Map<number, Early>>()

  constructor(parts: EpochFenceParts) {
    this.#parts = parts
    this.#answersUnadopted = !keeps(parts.brokenRules, 'adopt-before-answer')
    this.#anyLearnerCounts = !keeps(parts.brokenRules, 'promote-only-whole')
    this.#believesAll = !keeps(parts.brokenRules, 'asked-epoch-confirmed')
    this.#sendsInvalidationStamps = keeps(parts.brokenRules, 'marks-before-positions')
  }

  answer(receiver: LogReceiver, asks: readonly Ask[]): void {
    if (this.#sendsInvalidationStamps) this.#sendInvalidationStamps(receiver)
    receiver.send(encodePositions(asks.map((ask) => this.#answer(receiver, ask))))
  }

  /** Answers the questions that the record has caught up with, and drops those that the voters have refuted. */
  review(): void {
    const { topology, cluster } = this.#parts
    for (const [receiver, early] of this.#early) {
      const due: Ask[] = []
      let isRefuted = false
      for (const [partition, { ask, arrivedMs }] of early) {
        if (ask.partitionEpoch <= (topology.current?.partitions[partition]?.partitionEpoch ?? 0))
          due.push(ask)
        else if (cluster.voterContactMs() > arrivedMs) isRefuted = true
        else continue
        early.delete(partition)
      }
      if (early.size === 0 || receiver.isClosed) this.#early.delete(receiver)
      if (receiver.isClosed) continue
      if (isRefuted)
        cluster.refused(
          topology.nodeId(receiver.node) ?? '',
          'a partition epoch was not decided by the voters',
        )
      while (due.length > 0) this.answer(receiver, due.splice(0, ASKS_PER_FRAME))
    }
  }

  /** This node may be the only one left that has a mark of the former primary (R125). */
  #sendInvalidationStamps(receiver: LogReceiver): void {
    const since = Math.max(
      receiver.invalidationStampsSent,
      this.#parts.shipping.peer(receiver.node)?.invalidationStampsAcked ?? 0,
    )
    for (const frame of invalidationStampFrames(this.#parts, FrameType.heldInvalidationStamps, since))
      receiver.send(frame)
    receiver.invalidationStampsSent = this.#parts.engine.invalidationStamps.changes
  }

  #answer(receiver: LogReceiver, ask: Ask): Position {
    const from = receiver.node
    const replica = this.#parts.replicas.get(ask.partition)
    if (replica === undefined) return refusal(ask, PositionStatus.noRole, 0)
    if (ask.partitionEpoch < replica.partitionEpoch)
      return refusal(ask, PositionStatus.later, replica.partitionEpoch)
    if (!this.#canBe(replica, ask.session)) return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    if (ask.partitionEpoch > replica.partitionEpoch && !this.#isCredible(from, ask)) {
      this.#postpone(receiver, ask)
      return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    }
    if (ask.partitionEpoch > replica.partitionEpoch && !this.#answersUnadopted) {
      const role = ask.session > 0 ? replica.state : BACKUP
      this.#parts.roles.enter(replica, ask.partitionEpoch, role, from, [])
      this.#parts.replicas.listSoon()
    } else if (replica.primary !== from && !this.#answersUnadopted) {
      const { partitionEpoch, primary } = replica
      this.#parts.faults.contradicts(
        replica,
        `node ${from} claims epoch ${partitionEpoch}, which node ${primary} has`,
      )
      return refusal(ask, PositionStatus.noRole, replica.partitionEpoch)
    }
    // The primary asks when frames may be lost. Earlier releases would go on with the attempt nevertheless (R145).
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
        // Clients may use what this node told them as primary (R79).
        this.#parts.unacknowledged.leftMs(ask.partition),
      ),
    }
  }

  /** Whether the asker is the primary and goes on to the next epoch, or a value that this node accepted names it. */
  #isCredible(from: NodeIndex, { partition, partitionEpoch }: Ask): boolean {
    const known = this.#parts.topology.current?.partitions[partition]
    if (known?.primary === from && partitionEpoch <= known.partitionEpoch + 1) return true
    const next = this.#parts.cluster.acceptedRecord()?.partitions[partition]
    return (next?.primary === from && next.partitionEpoch === partitionEpoch) || this.#believesAll
  }

  #postpone(receiver: LogReceiver, ask: Ask): void {
    const early = this.#early.get(receiver) ?? new Map<number, Early>()
    this.#early.set(receiver, early)
    const before = early.get(ask.partition)
    const isRepeated = before?.ask.partitionEpoch === ask.partitionEpoch
    early.set(ask.partition, {
      ask,
      arrivedMs: isRepeated ? before.arrivedMs : this.#parts.clock.monotonicMs(),
    })
  }

  /** Whether the replica has the role in which it is asked: learner of this session, or member. */
  #canBe(replica: Replica, session: number): boolean {
    const { state } = replica
    if (session > 0) return state.kind === 'learner' && state.learner.session === session
    return state.kind !== 'learner' || state.learner.isCaughtUp || this.#anyLearnerCounts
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
