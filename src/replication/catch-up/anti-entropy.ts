/**
 * Checks in the background that the replicas of each partition hold the same entries
 * (docs/internals/replication/anti-entropy.md). About every 30 seconds, the primary has its followers compare their
 * digests at the same log position. A difference indicates a bug, and is reported. Each replica's answer counts as a
 * vote. Outvoted replicas, even the primary, leave the in-sync set until they have been copied again (R147).
 */

import type { PartitionEpoch } from '../../kernel/ids.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import {
  COMPARES_PER_FRAME,
  type Compare,
  type Compared,
  CompareStatus,
  encodeCompare,
  encodeCompared,
} from '../../wire/peers/replica-frames.ts'
import type { LogSender } from '../followers/log-sender.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { ChangeBatcher } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import { differingBuckets, findOutvoted, findSuspects, foldDigest } from '../state/replicas/digests.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface AntiEntropyParts extends NodeState {
  readonly shipping: LogShipping
  readonly proposals: ChangeBatcher
}

/** One comparison of a partition. */
interface Comparison {
  readonly partitionEpoch: number
  readonly lastSequence: number
  readonly begunMs: number
  /** Each replica's vote, which describes its content. Replicas with the same string count as agreeing. */
  readonly votes: Map<NodeIndex, string>
  /** Members that were asked and have not answered. */
  readonly pendingNodes: Set<NodeIndex>
}

/** The vote of a replica whose digests equal the primary's. */
const EQUAL_TO_PRIMARY = 'equal'
/** A partition whose replicas disagree is compared again after this time. It is also the timeout of an answer. */
const COMPARE_AGAIN_MS = 1000

const COMPARE_EVERY_MS = 30_000

export class AntiEntropy {
  readonly #parts: AntiEntropyParts
  readonly #comparisons = new WeakMap<Replica, Comparison>()
  #roundRobinIndex = 0

  constructor(parts: AntiEntropyParts) {
    this.#parts = parts
  }

  /** Compares the next partitions round-robin, in proportion to `elapsedMs`, and those whose replicas disagree. */
  tick(primaries: readonly Replica[], elapsedMs: number): void {
    if (primaries.length === 0) return
    const count = Math.min(primaries.length, Math.ceil((primaries.length * elapsedMs) / COMPARE_EVERY_MS))
    const dueMs = this.#parts.clock.monotonicMs() - COMPARE_AGAIN_MS
    const due = new Set(
      primaries.filter(
        (replica) => replica.isDisputed && (this.#comparisons.get(replica)?.begunMs ?? dueMs) <= dueMs,
      ),
    )
    for (let i = 0; i < count; i++) {
      this.#roundRobinIndex = (this.#roundRobinIndex + 1) % primaries.length
      due.add(primaries[this.#roundRobinIndex] as Replica)
    }
    this.compare(due)
  }

  /** Sends the comparisons, grouped by member. */
  compare(primaries: Iterable<Replica>): void {
    const requests = new Map<LogSender, Compare[]>()
    for (const replica of primaries) this.#beginComparison(replica, requests)
    for (const [peer, list] of requests) {
      for (let at = 0; at < list.length; at += COMPARES_PER_FRAME)
        peer.send(encodeCompare(list.slice(at, at + COMPARES_PER_FRAME)))
    }
  }

  /** Whether the replicas are known to disagree, or a recent comparison still awaits an answer. */
  isInDoubt(replica: Replica): boolean {
    if (replica.isDisputed) return true
    const comparison = this.#comparisons.get(replica)
    if (comparison?.partitionEpoch !== replica.partitionEpoch || comparison.pendingNodes.size === 0)
      return false
    return this.#parts.clock.monotonicMs() - comparison.begunMs < COMPARE_AGAIN_MS
  }

  /** The members that the last comparison under this epoch left out, or that could not vote in it. */
  uncomparedMembers(replica: Replica): NodeIndex[] {
    const comparison = this.#comparisons.get(replica)
    const nodes = replica.members.map(({ node }) => node)
    if (comparison?.partitionEpoch !== replica.partitionEpoch) return nodes
    return nodes.filter((node) => !comparison.votes.has(node) && !comparison.pendingNodes.has(node))
  }

  #beginComparison(replica: Replica, requests: Map<LogSender, Compare[]>): void {
    const { partition, partitionEpoch, lastSequence, self } = replica
    const pendingNodes = new Set<NodeIndex>()
    this.#comparisons.set(replica, {
      partitionEpoch,
      lastSequence,
      begunMs: this.#parts.clock.monotonicMs(),
      votes: new Map([[self, EQUAL_TO_PRIMARY]]),
      pendingNodes,
    })
    if (replica.members.length === 0) replica.isDisputed = false
    for (const member of replica.members) {
      if (member.state !== 'replicating') continue
      const peer = this.#parts.shipping.peer(member.node)
      peer?.flush()
      // The comparison is sent in order with the log, so all records must have been sent before it.
      if (peer === undefined || member.sent !== replica.lastSequence) continue
      pendingNodes.add(member.node)
      const digests = this.#parts.engine.digest(partition)
      const list = requests.get(peer) ?? []
      requests.set(peer, list)
      list.push({ partition, partitionEpoch, lastSequence, digests })
    }
  }

  /** Builds a follower's answer to the comparisons that its primary has requested. */
  answer(from: NodeIndex, requests: readonly Compare[]): Uint8Array {
    return encodeCompared(requests.map((compare) => this.#compareLocally(from, compare)))
  }

  #compareLocally(from: NodeIndex, compare: Compare): Compared {
    const { partition, partitionEpoch, lastSequence } = compare
    const replica = this.#parts.replicas.get(partition)
    const position = { partition, partitionEpoch, lastSequence }
    if (replica?.followsAt(from, compare) !== true)
      return { ...position, status: CompareStatus.elsewhere, low: 0, high: 0 }
    const { engine } = this.#parts
    const buckets = differingBuckets(compare.digests, engine.digest(partition))
    if (buckets.low === 0 && buckets.high === 0)
      return { ...position, status: CompareStatus.equal, ...buckets }
    // Two members may differ from the primary in the same buckets, and still differ from each other. So the vote is the
    // member's own digest.
    return { ...position, status: CompareStatus.differs, ...foldDigest(engine.digest(partition)) }
  }

  onAnswer(node: NodeIndex, result: Compared): void {
    const { partition, partitionEpoch, lastSequence, low, high } = result
    const replica = this.#parts.replicas.get(partition)
    const comparison = replica && this.#comparisons.get(replica)
    const isCurrent =
      comparison?.partitionEpoch === partitionEpoch && comparison.lastSequence === lastSequence
    if (isCurrent) comparison.pendingNodes.delete(node)
    if (result.status === CompareStatus.elsewhere) return
    if (replica?.partitionEpoch !== partitionEpoch || replica.member(node) === undefined) return
    if (result.status === CompareStatus.differs) replica.isDisputed = true
    if (!isCurrent) return
    comparison.votes.set(node, result.status === CompareStatus.equal ? EQUAL_TO_PRIMARY : `${low} ${high}`)
    // The decision needs all votes. A member that never answers is removed from the in-sync set, so the wait ends.
    if (replica.isDisputed && comparison.votes.size > replica.members.length)
      this.#removeOutvoted(replica, comparison.votes)
  }

  #removeOutvoted(replica: Replica, votes: Comparison['votes']): void {
    const outvotedNodes = findOutvoted(votes)
    const { faults, proposals } = this.#parts
    const { partition, self, members } = replica
    const suspectNodes = findSuspects(votes)
    const tieWinner = suspectNodes.find((node) => !outvotedNodes.includes(node))
    if (outvotedNodes.length > 0) faults.reportDifference(replica, suspectNodes, 'digests', tieWinner)
    if (outvotedNodes.includes(self)) {
      proposals.removeSilent({
        partition,
        partitionEpoch: replica.partitionEpoch as PartitionEpoch,
        node: self,
      })
      return
    }
    replica.isDisputed = false
    for (const member of members)
      if (outvotedNodes.includes(member.node))
        faults.reportLag(replica, member, 'it has diverged from its primary')
  }
}
