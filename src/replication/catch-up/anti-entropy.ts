/**
 * Compares replicas at the same sequence, a few partitions at a time, each about every 30 seconds
 * (docs/internals/replication.md, "Anti-entropy"). A difference is a bug. It is reported, and the replicas that are
 * outvoted leave the in-sync set until their differing buckets are copied again. That may be the primary (R147).
 */

import type { PartitionEpoch } from '../../kernel/ids.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import {
  COMPARES_PER_FRAME,
  type Compare,
  type Compared,
  CompareStatus,
  encodeCompare,
  encodeCompared,
} from '../../wire/replica-frames.ts'
import type { LogSender } from '../followers/log-sender.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { ChangeBatcher } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import { differing, foldDigest, outvoted, suspects } from '../state/replicas/digests.ts'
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
  /** How each replica differs from the primary. Members that give the same answer count as agreeing. */
  readonly votes: Map<NodeIndex, string>
  /** Members that were asked and have not answered. */
  readonly awaited: Set<NodeIndex>
}

/** The vote of a replica whose digests equal the primary's. */
const EQUAL_TO_PRIMARY = 'equal'
/** A partition whose replicas disagree is compared again after this time. It is also the timeout of an answer. */
const DISPUTED_MS = 1000

const COMPARE_EVERY_MS = 30_000

export class AntiEntropy {
  readonly #parts: AntiEntropyParts
  readonly #comparisons = new WeakMap<Replica, Comparison>()
  #next = 0

  constructor(parts: AntiEntropyParts) {
    this.#parts = parts
  }

  /** Compares as many of this node's partitions as are due in `elapsedMs`, and the disputed ones. */
  tick(primaries: readonly Replica[], elapsedMs: number): void {
    if (primaries.length === 0) return
    const count = Math.min(primaries.length, Math.ceil((primaries.length * elapsedMs) / COMPARE_EVERY_MS))
    const dueMs = this.#parts.clock.monotonicMs() - DISPUTED_MS
    const due = new Set(
      primaries.filter((one) => one.isDisputed && (this.#comparisons.get(one)?.begunMs ?? dueMs) <= dueMs),
    )
    for (let i = 0; i < count; i++) {
      this.#next = (this.#next + 1) % primaries.length
      due.add(primaries[this.#next] as Replica)
    }
    this.compare(due)
  }

  /** Sends the comparisons, grouped by member. */
  compare(primaries: Iterable<Replica>): void {
    const compares = new Map<LogSender, Compare[]>()
    for (const replica of primaries) this.#collect(replica, compares)
    for (const [peer, list] of compares) {
      for (let at = 0; at < list.length; at += COMPARES_PER_FRAME)
        peer.send(encodeCompare(list.slice(at, at + COMPARES_PER_FRAME)))
    }
  }

  /** Whether the replicas are known to disagree, or a recent comparison still awaits an answer. */
  isInDoubt(replica: Replica): boolean {
    if (replica.isDisputed) return true
    const comparison = this.#comparisons.get(replica)
    if (comparison?.partitionEpoch !== replica.partitionEpoch || comparison.awaited.size === 0) return false
    return this.#parts.clock.monotonicMs() - comparison.begunMs < DISPUTED_MS
  }

  /** The members that the last comparison under this epoch left out, or that could not vote in it. */
  leftOut(replica: Replica): NodeIndex[] {
    const comparison = this.#comparisons.get(replica)
    const nodes = replica.members.map(({ node }) => node)
    if (comparison?.partitionEpoch !== replica.partitionEpoch) return nodes
    return nodes.filter((node) => !comparison.votes.has(node) && !comparison.awaited.has(node))
  }

  #collect(replica: Replica, compares: Map<LogSender, Compare[]>): void {
    const { partition, partitionEpoch, lastSequence, self } = replica
    const awaited = new Set<NodeIndex>()
    this.#comparisons.set(replica, {
      partitionEpoch,
      lastSequence,
      begunMs: this.#parts.clock.monotonicMs(),
      votes: new Map([[self, EQUAL_TO_PRIMARY]]),
      awaited,
    })
    if (replica.members.length === 0) replica.isDisputed = false
    for (const member of replica.members) {
      if (member.state !== 'replicating') continue
      const peer = this.#parts.shipping.peer(member.node)
      peer?.flush()
      // The comparison is sent in order with the log, so all records must have been sent before it.
      if (peer === undefined || member.sent !== replica.lastSequence) continue
      awaited.add(member.node)
      const digests = this.#parts.engine.digest(partition)
      const list = compares.get(peer) ?? []
      compares.set(peer, list)
      list.push({ partition, partitionEpoch, lastSequence, digests })
    }
  }

  /** A follower's answer to its primary. */
  answer(from: NodeIndex, compares: readonly Compare[]): Uint8Array {
    return encodeCompared(compares.map((compare) => this.#compared(from, compare)))
  }

  #compared(from: NodeIndex, compare: Compare): Compared {
    const { partition, partitionEpoch, lastSequence } = compare
    const replica = this.#parts.replicas.get(partition)
    const name = { partition, partitionEpoch, lastSequence }
    if (replica?.followsAt(from, compare) !== true)
      return { ...name, status: CompareStatus.elsewhere, low: 0, high: 0 }
    const { engine, topology } = this.#parts
    const buckets = differing(compare.digests, engine.digest(partition))
    if (buckets.low === 0 && buckets.high === 0) return { ...name, status: CompareStatus.equal, ...buckets }
    // Two members may differ from the primary in the same buckets, and still differ from each other. So the vote is the
    // member's own digest, if all nodes support that.
    const namesDigest = topology.current !== undefined && isSupported(topology.current, 'contentCheck')
    return {
      ...name,
      status: CompareStatus.differs,
      ...(namesDigest ? foldDigest(engine.digest(partition)) : buckets),
    }
  }

  answered(node: NodeIndex, compared: Compared): void {
    const { partition, partitionEpoch, lastSequence, low, high } = compared
    const replica = this.#parts.replicas.get(partition)
    const comparison = replica && this.#comparisons.get(replica)
    const isCurrent =
      comparison?.partitionEpoch === partitionEpoch && comparison.lastSequence === lastSequence
    if (isCurrent) comparison.awaited.delete(node)
    if (compared.status === CompareStatus.elsewhere) return
    if (replica?.partitionEpoch !== partitionEpoch || replica.member(node) === undefined) return
    if (compared.status === CompareStatus.differs) replica.isDisputed = true
    if (!isCurrent) return
    comparison.votes.set(node, compared.status === CompareStatus.equal ? EQUAL_TO_PRIMARY : `${low} ${high}`)
    // The decision needs all votes. A member that never answers is removed from the in-sync set, so the wait ends.
    if (replica.isDisputed && comparison.votes.size > replica.members.length)
      this.#decide(replica, comparison.votes)
  }

  #decide(replica: Replica, votes: Comparison['votes']): void {
    const wrong = outvoted(votes)
    const { faults, proposals } = this.#parts
    const { partition, self, members } = replica
    const suspected = suspects(votes)
    const kept = suspected.find((node) => !wrong.includes(node))
    if (wrong.length > 0) faults.differs(replica, suspected, 'digests', kept)
    if (wrong.includes(self)) {
      proposals.removeSilent({
        partition,
        partitionEpoch: replica.partitionEpoch as PartitionEpoch,
        node: self,
      })
      return
    }
    replica.isDisputed = false
    for (const member of members)
      if (wrong.includes(member.node)) faults.lags(replica, member, 'it has diverged from its primary')
  }
}
