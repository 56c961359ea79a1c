/**
 * Runs a primary's side of failover (docs/internals/replication/failover.md):
 * - It takes over the partitions of which the topology makes this node primary.
 * - It *settles* earlier in-sync sets: once the present set holds all their writes, the topology may forget them.
 * - It proposes to remove members that lag or do not answer.
 * Settled and Recovered are topology changes. Recovered restarts a partition that has lost its whole in-sync set.
 *
 * Invariants:
 * - A replica becomes `primary` only in this file, when `Takeover.step` allows the replica to serve. The only exception
 *   is a partition's first epoch.
 * - The primary proposes Settled once a quorum has acknowledged, under the epoch being served, every record that the
 *   log held when the primary began to serve that epoch (R37).
 * - A member of the in-sync set counts for quorums until this node has learned that the member's removal is committed
 *   (R19). A silent member is removed from a set of two only if the link to that member stays cut (R156).
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { NodeAt } from '../../topology/changes.ts'
import {
  majorityOf,
  type NodeIndex,
  type PartitionRecord,
  type UnsettledSet,
} from '../../topology/topology.ts'
import {
  decodeTailHead,
  encodeFetchTail,
  type Position,
  TailStatus,
} from '../../wire/peers/replica-frames.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { LogFollower } from '../log/log-follower.ts'
import { type ChangeBatcher, PROPOSE_AGAIN_MS } from '../state/cluster/change-batcher.ts'
import type { ClusterPort } from '../state/cluster/cluster-port.ts'
import { LEASE_MS } from '../state/cluster/lease-grants.ts'
import type { NodeState } from '../state/node-state.ts'
import { foldDigest } from '../state/replicas/digests.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import { NO_NODE, PRIMARY } from '../state/replicas/role.ts'
import { Takeover } from '../state/replicas/takeover.ts'
import type { StartOvers } from './start-overs.ts'

export interface FailoverParts extends NodeState {
  readonly cluster: ClusterPort
  readonly proposals: ChangeBatcher
  readonly follower: LogFollower
  readonly shipping: LogShipping
  readonly startOvers: StartOvers
  readonly selfFencingAfterMs: number
  readonly replicaTimeoutMs: number
}

/** The context of a running takeover. The times say when it last made each request, and limit the repeats. */
interface RunningTakeover {
  readonly replica: Replica
  readonly record: PartitionRecord
  lastFetchMs: number
  handOverProposedMs: number
  removalProposedMs: number
}

const FETCH_AGAIN_MS = 200
/**
 * A safety factor on the time for which a lost primary may still serve, until its lease ends or it fences itself (R35).
 */
const RECOVERED_MARGIN = 1.1
/** A member counts as silent if it reports no log position for this many replica timeouts, even if it sends ACKs. */
const PROBING_TIMEOUTS = 3
/** A member counts as reachable if it has acknowledged something within this time. */
const REACHABLE_WITHIN_MS = 500
/** After this silence, the link to a member counts as cut. A node that nobody reaches is declared dead much sooner. */
const CUT_AFTER_MS = 10_000
const NEVER = Number.NEGATIVE_INFINITY

export class Failover {
  readonly #parts: FailoverParts
  readonly #runningTakeovers = new Map<Replica, RunningTakeover>()
  /** When Settled was last proposed for each replica. */
  readonly #settleProposedMs = new Map<Replica, number>()
  /**
   * Partitions that this node took over during its shutdown, and whose logs go beyond its final snapshot. Their in-sync
   * sets are neither settled nor shrunk, because the topology would then forget the earlier primaries (R177).
   */
  readonly #aheadOfSnapshot = new Set<number>()
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY
  /** The last time at which this node had no contact with the voters. */
  #lastIsolatedMs = 0
  #closed = false
  // The following flags are false only in tests that break a safety rule.
  readonly #awaitsAllMembers: boolean
  readonly #waitsForLeases: boolean
  readonly #countsOwnGrant: boolean
  readonly #needsProofOfDeath: boolean
  readonly #longestLogWins: boolean
  readonly #settlesByQuorum: boolean
  readonly #waitsAfterRecovery: boolean
  readonly #shrinksAfterCommit: boolean
  readonly #shrinksOnlyWithContact: boolean
  readonly isProvenDead: (node: NodeIndex) => boolean
  /** Completed takeovers. */
  takeovers = 0

  constructor(parts: FailoverParts) {
    this.#parts = parts
    const { brokenRules, cluster } = parts
    this.#awaitsAllMembers = isRuleEnabled(brokenRules, 'takeover-hears-all')
    this.#waitsForLeases = isRuleEnabled(brokenRules, 'takeover-waits-for-leases')
    this.#countsOwnGrant = isRuleEnabled(brokenRules, 'lease-own-grant')
    this.#needsProofOfDeath = isRuleEnabled(brokenRules, 'proven-dead-by-process')
    this.#longestLogWins = isRuleEnabled(brokenRules, 'takeover-longest-log')
    this.#settlesByQuorum = isRuleEnabled(brokenRules, 'settle-after-quorum')
    this.#waitsAfterRecovery = isRuleEnabled(brokenRules, 'recovered-waits')
    this.#shrinksAfterCommit = isRuleEnabled(brokenRules, 'shrink-after-commit')
    this.#shrinksOnlyWithContact = isRuleEnabled(brokenRules, 'shrink-in-touch')
    this.isProvenDead = (node) => !this.#needsProofOfDeath || cluster.isProvenDead(node)
  }

  /** Creates the takeover for a topology record that names this node primary. */
  createTakeover(
    replica: Replica,
    record: PartitionRecord,
    previousRecord: PartitionRecord | undefined,
  ): Takeover {
    const { clock } = this.#parts
    const { self } = replica
    const members = record.inSync.filter((node) => node !== self)
    const isRecovery = record.recoveredAt === record.partitionEpoch
    const former = isRecovery
      ? lostPrimaries(record, previousRecord, self)
      : primariesOf(record.unsettled, self)
    const waitMs = RECOVERED_MARGIN * Math.max(LEASE_MS, this.#parts.selfFencingAfterMs)
    return new Takeover({
      members,
      formerPrimaries: this.#waitsForLeases && (!isRecovery || this.#waitsAfterRecovery) ? former : [],
      ownLeaseUntilMs: this.#countsOwnGrant ? replica.leaseUntilMs : NEVER,
      recoveredUntilMs: isRecovery ? clock.monotonicMs() + waitMs : undefined,
      longestWins: this.#longestLogWins,
      ...(this.#awaitsAllMembers
        ? {}
        : { answersMin: record.inSync.length - majorityOf(record.inSync.length) }),
    })
  }

  /** Starts the takeover. The replica must have entered the role `taking-over`. */
  startTakeover(replica: Replica, record: PartitionRecord): void {
    this.#runningTakeovers.set(replica, {
      replica,
      record,
      lastFetchMs: NEVER,
      handOverProposedMs: NEVER,
      removalProposedMs: NEVER,
    })
    for (const member of replica.members) this.#parts.shipping.peer(member.node)?.ask(replica)
    this.#parts.shipping.flushSoon()
    this.#step(replica)
  }

  /**
   * The replica stays primary under a new epoch. It serves while members adopt the epoch and report their positions.
   */
  continueAsPrimary(replica: Replica, record: PartitionRecord): void {
    this.#beginSettling(replica, record)
    for (const member of replica.members) this.#parts.shipping.peer(member.node)?.ask(replica)
    for (const learner of replica.learners) this.#parts.shipping.peer(learner.node)?.ask(replica)
    this.#parts.shipping.flushSoon()
    replica.advance()
    this.advanced(replica)
  }

  /** Applies a record of the same epoch, whose learners or unsettled sets may have changed. */
  updateRecord(replica: Replica, record: PartitionRecord): void {
    if (record.unsettled.length === 0) {
      replica.settleSequence = Number.POSITIVE_INFINITY
      this.#settleProposedMs.delete(replica)
    }
    const running = this.#runningTakeovers.get(replica)
    if (running !== undefined) this.#runningTakeovers.set(replica, { ...running, record })
  }

  /** Discards the state of a replica that is no longer primary or taking over. */
  forget(replica: Replica): void {
    this.#runningTakeovers.delete(replica)
    this.#settleProposedMs.delete(replica)
  }

  onPosition(replica: Replica, node: NodeIndex, position: Position): void {
    const { state } = replica
    if (state.kind !== 'taking-over') return
    const nowMs = this.#parts.clock.monotonicMs()
    state.takeover.recordAnswer(node, {
      epoch: position.lastEpoch,
      sequence: position.lastSequence,
      leaseUntilMs: position.leaseMs > 0 ? nowMs + position.leaseMs : NEVER,
      digestLow: position.digestLow,
      digestHigh: position.digestHigh,
    })
    this.#step(replica)
  }

  /**
   * Applies a TAIL frame, which brings the log records that this node lacks for a takeover.
   * @throws CacheError PROTOCOL_ERROR if the frame is malformed
   */
  onTail(from: NodeIndex, body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    const head = decodeTailHead(r)
    const replica = this.#parts.replicas.get(head.partition)
    const running = replica === undefined ? undefined : this.#runningTakeovers.get(replica)
    if (replica === undefined || running === undefined) return
    const { state } = replica
    if (state.kind !== 'taking-over' || head.partitionEpoch !== replica.partitionEpoch) return
    const nowMs = this.#parts.clock.monotonicMs()
    if (head.status === TailStatus.unavailable) state.takeover.onTailUnavailable(from)
    // Any other answer counts as progress, even without records, because a large value may take a while to transfer.
    else state.takeover.onFetchProgress(nowMs)
    let hasLogGrown = false
    while (r.remaining > 0) {
      const sequence = r.uint48()
      const versionEpoch = r.varint()
      const bytes = r.varint()
      const start = r.skip(bytes)
      const result = this.#parts.follower.apply(
        replica,
        from,
        body,
        start,
        start + bytes,
        versionEpoch,
        sequence,
        head.clockMs,
      )
      // This node has no memory for the records. It hands the partition to their holder, instead of fetching forever.
      if (result === 'full') state.takeover.onTailUnavailable(from)
      if (result === 'applied') hasLogGrown = true
      else if (result !== 'repeated') break
    }
    if (hasLogGrown) running.lastFetchMs = NEVER
    this.#step(replica)
  }

  /** Proposes Settled if a quorum holds all writes of the earlier in-sync sets. Call it after acknowledgements. */
  advanced(replica: Replica): void {
    if (replica.quorumAckedSequence < replica.settleSequence || replica.role !== 'primary') return
    const nowMs = this.#parts.clock.monotonicMs()
    if (nowMs - (this.#settleProposedMs.get(replica) ?? NEVER) < PROPOSE_AGAIN_MS) return
    if (this.#aheadOfSnapshot.has(replica.partition)) return
    this.#settleProposedMs.set(replica, nowMs)
    this.#parts.proposals.settle(partitionAt(replica))
  }

  /** Advances takeovers, and proposes the changes that are due. Call it every quarter of a second. */
  tick(primaries: Iterable<Replica>): void {
    this.#parts.startOvers.report()
    for (const replica of [...this.#runningTakeovers.keys()]) this.#step(replica)
    const nowMs = this.#parts.clock.monotonicMs()
    const { cluster, selfFencingAfterMs } = this.#parts
    if (nowMs - cluster.voterContactMs() > selfFencingAfterMs) this.#lastIsolatedMs = nowMs
    for (const running of this.#runningTakeovers.values()) this.#removeUnreachable(running, nowMs)
    for (const replica of primaries) {
      if (replica.role !== 'primary') continue
      this.advanced(replica)
      this.#shrinkInSyncSet(replica, nowMs)
    }
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #step(replica: Replica): void {
    const { state } = replica
    const running = this.#runningTakeovers.get(replica)
    if (state.kind !== 'taking-over' || running === undefined || this.#closed) return
    const nowMs = this.#parts.clock.monotonicMs()
    const own = { epoch: replica.lastEpoch, sequence: replica.lastSequence }
    const step = state.takeover.step(own, nowMs, this.isProvenDead)
    switch (step.kind) {
      case 'ask':
        return
      case 'fetch':
        this.#fetch(running, step.holder, nowMs)
        return
      case 'hand-over':
        if (nowMs - running.handOverProposedMs < PROPOSE_AGAIN_MS) return
        running.handOverProposedMs = nowMs
        this.#parts.proposals.move({ ...partitionAt(replica), node: step.to })
        return
      case 'wait':
        this.#wakeAt(step.untilMs, nowMs)
        return
      case 'serve':
        this.#serve(replica, running.record, state.takeover)
    }
  }

  #fetch(running: RunningTakeover, holder: NodeIndex, nowMs: number): void {
    if (nowMs - running.lastFetchMs < FETCH_AGAIN_MS) return
    running.lastFetchMs = nowMs
    this.#wakeAt(nowMs + FETCH_AGAIN_MS, nowMs)
    const { partition, partitionEpoch, lastEpoch, lastSequence } = running.replica
    this.#parts.shipping
      .peer(holder)
      ?.send(encodeFetchTail({ partition, partitionEpoch, lastEpoch, fromSequence: lastSequence + 1 }))
  }

  #serve(replica: Replica, record: PartitionRecord, takeover: Takeover): void {
    const { clientCopies, logExport, roles } = this.#parts.features
    this.#runningTakeovers.delete(replica)
    clientCopies.inherit(replica, record, takeover)
    // Forget the lease that this replica granted to earlier primaries, none of which serves any more. If this node
    // reported that lease in the next takeover, the next primary would mistake it for the lease of a client.
    replica.leaseUntilMs = NEVER
    this.takeovers++
    if (this.#parts.startOvers.isAheadOfSaved(replica)) this.#aheadOfSnapshot.add(replica.partition)
    replica.become(PRIMARY)
    replica.termEpoch = replica.partitionEpoch
    replica.termSequence = replica.lastSequence
    this.#parts.engine.setPrimary(replica.partition, true)
    roles.servingBegan(replica)
    replica.setLearners(record.learners)
    this.#beginSettling(replica, record)
    const own = foldDigest(this.#parts.engine.digest(replica.partition))
    this.#parts.replicas.rebuildListsSoon()
    replica.barrierSequence = replica.lastSequence + 1
    replica.settleSequence = Number.isFinite(replica.settleSequence)
      ? replica.settleSequence + (this.#settlesByQuorum ? 1 : 0)
      : replica.settleSequence
    for (const member of replica.members) {
      const answer = takeover.answers.get(member.node)
      const peer = this.#parts.shipping.peer(member.node)
      if (answer === undefined) {
        peer?.ask(replica)
        continue
      }
      const isAtSamePosition = answer.epoch === replica.lastEpoch && answer.sequence === replica.lastSequence
      if (isAtSamePosition && (answer.digestLow !== own.low || answer.digestHigh !== own.high)) {
        replica.isDisputed = true
        this.#parts.faults.reportContradiction(
          replica,
          `node ${member.node} has other entries at ${answer.sequence}`,
        )
      }
      peer?.resumeIfPrefix(replica, member, answer)
    }
    // The new primary logs its first record only now, after sending to each member has resumed from its position.
    this.#parts.replicas.time.add(replica)
    const moreEffects = logExport.firstEffects(replica, record)
    const clearedRegionIds = this.#parts.startOvers
      .regionsToClear(replica, record)
      .filter((regionId) => moreEffects?.clearedRegionIds.includes(regionId) !== true)
    this.#parts.shipping.beginTerm(replica, clearedRegionIds, moreEffects)
    for (const learner of replica.learners) this.#parts.shipping.peer(learner.node)?.ask(replica)
    this.#parts.shipping.flushSoon()
    replica.advance()
    this.advanced(replica)
  }

  #beginSettling(replica: Replica, record: PartitionRecord): void {
    this.#settleProposedMs.delete(replica)
    if (record.unsettled.length === 0) replica.settleSequence = Number.POSITIVE_INFINITY
    else replica.settleSequence = this.#settlesByQuorum ? replica.lastSequence : 0
  }

  #shrinkInSyncSet(replica: Replica, nowMs: number): void {
    if (this.#aheadOfSnapshot.has(replica.partition)) return
    let remainingMembers = replica.members.length + 1
    for (const member of replica.members) {
      const why = this.#removalReason(replica, member, nowMs)
      if (why === undefined) continue
      // An in-sync set of two shrinks only if the link is cut, or if the member is connected but lags. A lagging member
      // must leave, because only a learner can be copied again.
      const linked = this.#parts.shipping.peer(member.node)?.available === true
      if (
        remainingMembers <= 2 &&
        !(why === 'lags' && linked) &&
        !this.#isLinkCut(replica, member.node, nowMs)
      )
        continue
      if (why === 'silent' && !this.#hasMajorityWithout(replica, member, remainingMembers - 1, nowMs))
        continue
      remainingMembers--
      if (nowMs - member.removalProposedMs < PROPOSE_AGAIN_MS) continue
      member.removalProposedMs = nowMs
      this.#parts.proposals.shrink({ ...partitionAt(replica), node: member.node })
      this.#parts.logger.warn('removing a replica from the in-sync set', {
        partition: replica.partition,
        peer: this.#parts.topology.nodeId(member.node),
        why,
      })
      if (!this.#shrinksAfterCommit) replica.removeEarly(member)
    }
  }

  /** Whether the member has not answered for long, although this node has reached the voters all the time (R156). */
  #isLinkCut(replica: Replica, node: NodeIndex, nowMs: number): boolean {
    const lastAckMs = this.#parts.shipping.peer(node)?.lastAckMs ?? 0
    return nowMs - Math.max(lastAckMs, replica.enteredMs, this.#lastIsolatedMs) > CUT_AFTER_MS
  }

  /**
   * Proposes to remove a member that blocks a takeover because the link to it is cut. The topology refuses the change
   * unless the other members hold all acknowledged writes.
   */
  #removeUnreachable(running: RunningTakeover, nowMs: number): void {
    const { replica } = running
    const { topology, proposals, logger } = this.#parts
    if (replica.state.kind !== 'taking-over' || nowMs - running.removalProposedMs < CUT_AFTER_MS) return
    const node = replica.state.takeover.awaitedNodes.find((member) => this.#isLinkCut(replica, member, nowMs))
    if (node === undefined) return
    running.removalProposedMs = nowMs
    proposals.removeSilent({ ...partitionAt(replica), node })
    logger.warn('a takeover waits for a node that this one does not reach: repair the network between them', {
      partition: replica.partition,
      peer: topology.nodeId(node),
    })
  }

  /**
   * Whether a majority of the remaining in-sync set has answered recently (R64). A primary that is cut off from its
   * followers must not remove one of them, because too few would be left to replace the primary.
   */
  #hasMajorityWithout(
    replica: Replica,
    silent: FollowerProgress,
    remainingMembers: number,
    nowMs: number,
  ): boolean {
    if (!this.#shrinksOnlyWithContact) return true
    const reachableMembers = replica.members.filter(
      ({ node }) =>
        node !== silent.node &&
        nowMs - (this.#parts.shipping.peer(node)?.lastAckMs ?? 0) <= REACHABLE_WITHIN_MS,
    )
    return 1 + reachableMembers.length >= majorityOf(remainingMembers)
  }

  #removalReason(replica: Replica, member: FollowerProgress, nowMs: number): 'silent' | 'lags' | undefined {
    if (member.state === 'needs-sync') return 'lags'
    const { replicaTimeoutMs } = this.#parts
    if (member.state === 'probing' && nowMs - replica.enteredMs > PROBING_TIMEOUTS * replicaTimeoutMs)
      return 'silent'
    const lastAckMs = Math.max(this.#parts.shipping.peer(member.node)?.lastAckMs ?? 0, replica.enteredMs)
    return nowMs - lastAckMs > replicaTimeoutMs ? 'silent' : undefined
  }

  #wakeAt(atMs: number, nowMs: number): void {
    if (this.#closed || (this.#timer !== undefined && this.#timerDueMs <= atMs && this.#timerDueMs > nowMs))
      return
    this.#timer?.cancel()
    this.#timerDueMs = atMs
    this.#timer = this.#parts.scheduler.after(Math.max(0, atMs - nowMs), () => {
      this.#timer = undefined
      for (const replica of [...this.#runningTakeovers.keys()]) this.#step(replica)
    })
  }
}

export function primariesOf(sets: readonly UnsettledSet[], self: NodeIndex): NodeIndex[] {
  return [...new Set(sets.map((set) => set.primary))].filter((node) => node !== self)
}

/**
 * The primaries that may still serve after Recovered, which removes them from the record. Only the immediately
 * preceding record names them. If this node missed that record, the result is NO_NODE, which stands for any node.
 */
function lostPrimaries(
  record: PartitionRecord,
  previousRecord: PartitionRecord | undefined,
  self: NodeIndex,
): NodeIndex[] {
  if (previousRecord?.partitionEpoch !== record.partitionEpoch - 1) return [NO_NODE]
  const present: UnsettledSet = { primary: previousRecord.primary, members: previousRecord.inSync }
  return primariesOf([...previousRecord.unsettled, present], self)
}

function partitionAt(replica: Replica): Omit<NodeAt, 'node'> {
  return {
    partition: replica.partition,
    partitionEpoch: replica.partitionEpoch as NodeAt['partitionEpoch'],
  }
}
