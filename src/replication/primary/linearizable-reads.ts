/**
 * A primary may have been replaced without knowing it, and would then answer with outdated data. This file delays the
 * answers for which that must not happen: linearizable and majority reads, and writes that change nothing but reveal
 * the state of an entry (docs/internals/replication/leases.md).
 *
 * The value has already been read. Before it is sent, two conditions must hold:
 * - No other node was primary when it was read: a quorum acknowledges a frame that was sent after the request arrived
 *   (R26; ReadIndex, Ongaro 2014, 6.4). This relies on no clock, since those of a suspended machine stop with it (R27).
 * - A quorum holds all that the log held at that moment, even if no entry was found (R25).
 *
 * The exchange that proves the first condition is a confirmation round, and all requests of one event-loop turn share
 * it. A primary without followers asks the voters instead: if a majority of them knows no later epoch, no other node
 * was made primary.
 *
 * A lease can replace the confirmation round. The answer is then only as reliable as the clocks. A lease ends early when
 * the streams to its grantors break, because they may then take this node for dead and replace it at once (R181).
 */

import { CacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { WaitingList } from '../../kernel/waiting-list.ts'
import { majorityOf } from '../../topology/topology.ts'
import type { FrameStamps } from '../followers/log-sender.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { ClusterPort } from '../state/cluster/cluster-port.ts'
import { LEASE_MS, LEASE_SHARE, SuspendDetector } from '../state/cluster/lease-grants.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { PendingOutcomes } from './pending-outcomes.ts'

export interface LinearizableReadsParts extends NodeState {
  readonly cluster: VotersPort
  readonly selfFencingAfterMs: number
  readonly shipping: LogShipping
  readonly stamps: FrameStamps
  readonly outcomes: PendingOutcomes
}

export interface VotersPort extends ClusterPort {
  /**
   * Asks the voters in a round that begins after this call, and returns the number of that round. Calls `onAnswer` for
   * each round that a majority answered without knowing a later epoch. If a port lacks this method, any contact with
   * the voters after the arrival of a request confirms that request.
   */
  askVoters?(onAnswer: (round: number) => void): number
}

/** The way to prove that no other node was primary when the value was read. */
export type LeadershipProof = 'round' | 'lease'

/** A request to confirm that this node is still primary. */
export interface ConfirmationRound {
  /** Called whenever the round may have been confirmed. Only rounds from `beginRound` have it. */
  readonly advanced?: (nowMs: number) => void
  /**
   * Frames to followers carry rising numbers, called stamps. Those above this stamp were sent after the request
   * arrived.
   */
  readonly stamp: number
  readonly arrivedMs: number
  /** The number of the query to the voters whose answer confirms this request. It is undefined until they are asked. */
  votersRound: number | undefined
}

/** An answer that waits for its confirmation round. */
interface WaitingAnswer extends ConfirmationRound {
  readonly outcome: Outcome
}

/** Tests that break the rule `confirm-after-arrival` accept an acknowledgement of this age as a confirmation. */
const OLD_ACK_AGE_MS_MAX = 600

export class LinearizableReads {
  readonly #parts: LinearizableReadsParts
  readonly #suspendDetector: SuspendDetector
  /** The waiting answers of each replica, in order of arrival. */
  readonly #answersByReplica = new Map<Replica, WaitingAnswer[]>()
  #waitingAnswerCount = 0
  /** The confirmation rounds of requests that concern many partitions. */
  readonly #rounds = new WaitingList<ConfirmationRound>()
  /** The end of the last suspension of the machine that has ended the leases. */
  #suspensionEndMs = Number.NEGATIVE_INFINITY
  /** The time of the last request for which `hasLeaseAt` looked for a suspension. */
  #suspensionCheckMs = Number.NEGATIVE_INFINITY
  /** Whether a lease may have ended early since the last call of `wereLeasesCutShort`. */
  #wereLeasesCutShort = false
  /** Whether the voters to which this node has no stream are a majority, so that they can replace it unnoticed. */
  #hasLostVoters = false
  /** The last round that a majority of the voters answered. */
  #lastAnsweredVotersRound = 0
  /**
   * Tests that break a rule change the following fields. Otherwise the flags are true, and the share is LEASE_SHARE.
   */
  readonly #needsGrants: boolean
  readonly #leaseStartsAtSend: boolean
  readonly #leaseShare: number
  readonly #needsLease: boolean
  readonly #confirmsDespiteLease: boolean
  readonly #waitsForCommit: boolean
  readonly #confirmsAfterArrival: boolean
  readonly #lonePrimaryNeedsVoters: boolean
  readonly #brokenStreamEndsLease: boolean

  constructor(parts: LinearizableReadsParts) {
    this.#parts = parts
    const { brokenRules } = parts
    this.#suspendDetector = new SuspendDetector(parts.clock)
    this.#needsGrants = isRuleEnabled(brokenRules, 'lease-needs-grants')
    this.#leaseStartsAtSend = isRuleEnabled(brokenRules, 'lease-from-send')
    this.#leaseShare = isRuleEnabled(brokenRules, 'lease-ends-early') ? LEASE_SHARE : 1
    this.#needsLease = isRuleEnabled(brokenRules, 'read-under-lease')
    this.#confirmsDespiteLease = isRuleEnabled(brokenRules, 'confirm-despite-lease') && this.#needsLease
    this.#waitsForCommit = isRuleEnabled(brokenRules, 'read-waits-for-commit')
    this.#confirmsAfterArrival = isRuleEnabled(brokenRules, 'confirm-after-arrival')
    this.#lonePrimaryNeedsVoters = isRuleEnabled(brokenRules, 'lone-primary-needs-voters')
    this.#brokenStreamEndsLease = isRuleEnabled(brokenRules, 'broken-stream-ends-lease')
  }

  get waiting(): number {
    return this.#waitingAnswerCount + this.#rounds.size
  }

  /** Whether no other node can be primary of the partition in this event-loop turn, by the clocks of this machine. */
  hasLease(replica: Replica): boolean {
    if (replica.role !== 'primary') return false
    if (!this.#needsGrants || !this.#needsLease) return true
    const nowMs = this.#parts.clock.monotonicMs()
    if (replica.quorum === 1) return !this.#lonePrimaryNeedsVoters || nowMs < this.leasedUntilMs(replica)
    const steadySinceMs = this.#suspendDetector.steadySinceMs()
    let grantCount = 1
    for (const member of replica.members) {
      if (!member.hasAdopted) continue
      const peer = this.#parts.shipping.peer(member.node)
      if (peer === undefined) continue
      const sinceMs = this.#leaseStartsAtSend ? peer.grantSentMs : peer.lastAckMs
      if (sinceMs >= steadySinceMs && nowMs - sinceMs < this.#leaseShare * LEASE_MS) grantCount++
    }
    return grantCount >= replica.quorum
  }

  /**
   * A cheaper `hasLease` for a request that arrived before `nowMs`. It computes the lease only when the last known one
   * is over, and reads the wall clock once for all requests that share `nowMs`.
   */
  hasLeaseAt(replica: Replica, nowMs: number): boolean {
    if (nowMs !== this.#suspensionCheckMs && replica.members.length > 0) {
      this.#suspensionCheckMs = nowMs
      this.#checkSuspension(nowMs)
    }
    if (nowMs >= replica.knownLeaseEndMs) replica.knownLeaseEndMs = this.leasedUntilMs(replica)
    return nowMs < replica.knownLeaseEndMs
  }

  /** The monotonic time at which the lease ends, unless it is renewed or cut short. */
  leasedUntilMs(replica: Replica): number {
    if (replica.role !== 'primary') return Number.NEGATIVE_INFINITY
    if (replica.quorum === 1) {
      if (this.#hasLostVoters) return Number.NEGATIVE_INFINITY
      return this.#parts.cluster.voterContactMs() + LEASE_SHARE * this.#parts.selfFencingAfterMs
    }
    const steadySinceMs = this.#suspendDetector.steadySinceMs()
    const grantTimesMs: number[] = []
    for (const member of replica.members) {
      const peer = member.hasAdopted ? this.#parts.shipping.peer(member.node) : undefined
      if (peer !== undefined && peer.grantSentMs >= steadySinceMs) grantTimesMs.push(peer.grantSentMs)
    }
    const quorumGrantMs = grantTimesMs.sort((a, b) => b - a)[replica.quorum - 2] ?? Number.NEGATIVE_INFINITY
    return quorumGrantMs + LEASE_SHARE * LEASE_MS
  }

  /** Whether a suspension of the machine or a broken stream may have ended a lease since the last call. */
  wereLeasesCutShort(): boolean {
    this.#checkSuspension()
    const wereCutShort = this.#wereLeasesCutShort
    this.#wereLeasesCutShort = false
    return wereCutShort
  }

  /** Call this after the log's stream to a peer has broken (R181). */
  onStreamLost(): void {
    this.reviewVoters()
    this.#forgetKnownLeases()
  }

  /** Checks whether the voters can grant a lease (R181). Call it after a stream has opened or the topology has changed. */
  reviewVoters(): void {
    const { topology, shipping } = this.#parts
    const { nodes = [], voters = [] } = topology.current ?? {}
    const reached = nodes.filter((_, node) => node === topology.self || shipping.peer(node)?.linked === true)
    const lost = voters.filter((voter) => !reached.some(({ nodeId }) => nodeId === voter.nodeId))
    const hadLostVoters = this.#hasLostVoters
    this.#hasLostVoters = this.#brokenStreamEndsLease && lost.length >= majorityOf(voters.length)
    if (this.#hasLostVoters && !hadLostVoters) this.#forgetKnownLeases()
  }

  /** Whether an answer that shows the replica's present state may be sent in this event-loop turn, without a round. */
  isCurrent(replica: Replica, assurance: LeadershipProof = 'round'): boolean {
    return (
      (replica.commitSequence >= replica.lastSequence || !this.#waitsForCommit) &&
      this.#isProvenByLease(replica, assurance)
    )
  }

  /**
   * Completes the outcome once it may be sent, perhaps at once. Its value must have been read in this event-loop turn.
   */
  admit(replica: Replica, outcome: Outcome, assurance: LeadershipProof = 'round'): void {
    if (this.#isProvenByLease(replica, assurance)) {
      this.#awaitCommit(replica, outcome)
      return
    }
    outcome.wait()
    const stamp = this.#parts.stamps.next()
    const arrivedMs = this.#parts.clock.monotonicMs()
    const votersRound = replica.quorum === 1 ? this.#askVoters() : undefined
    const request: WaitingAnswer = { outcome, stamp, arrivedMs, votersRound }
    const waiting = this.#answersByReplica.get(replica)
    if (waiting === undefined) this.#answersByReplica.set(replica, [request])
    else waiting.push(request)
    this.#waitingAnswerCount++
    this.#parts.outcomes.requestConfirmation(replica)
    if (!this.#confirmsAfterArrival) this.check()
  }

  /**
   * Begins a confirmation round for a request that concerns many partitions, by sending a frame to every peer. Until
   * `endRound`, the callback gets the monotonic time after each acknowledgement and periodically.
   */
  beginRound(advanced: (nowMs: number) => void): ConfirmationRound {
    const { stamps, clock, outcomes } = this.#parts
    const round: ConfirmationRound = {
      stamp: stamps.next(),
      arrivedMs: clock.monotonicMs(),
      votersRound: undefined,
      advanced,
    }
    this.#rounds.add(round)
    outcomes.requestAllConfirmations()
    return round
  }

  /** Whether no other node was primary of the partition when the round began. */
  confirms(round: ConfirmationRound, replica: Replica): boolean {
    if (replica.quorum === 1) return this.isConfirmedByVoters(round)
    let confirmedCount = 1
    for (const member of replica.members)
      if (member.hasAdopted && (this.#parts.shipping.peer(member.node)?.ackedStamp ?? 0) > round.stamp)
        confirmedCount++
    return confirmedCount >= replica.quorum
  }

  /** Whether a majority of the voters knew no later epoch after the round began. The first call asks them. */
  isConfirmedByVoters(round: ConfirmationRound): boolean {
    round.votersRound ??= this.#askVoters()
    return round.votersRound === undefined
      ? this.#parts.cluster.voterContactMs() > round.arrivedMs
      : round.votersRound <= this.#lastAnsweredVotersRound
  }

  endRound(round: ConfirmationRound): void {
    this.#rounds.delete(round)
  }

  /** Releases the answers that are now confirmed. Call it after an acknowledgement or an answer of the voters. */
  check(): void {
    if (this.#rounds.size > 0) {
      const nowMs = this.#parts.clock.monotonicMs()
      for (const round of this.#rounds.toArray()) round.advanced?.(nowMs)
    }
    for (const [replica, waiting] of this.#answersByReplica) {
      const confirmedCount =
        replica.role === 'primary' ? this.#countConfirmed(replica, waiting) : waiting.length
      if (confirmedCount === 0) continue
      if (confirmedCount === waiting.length) this.#answersByReplica.delete(replica)
      this.#waitingAnswerCount -= confirmedCount
      for (const { outcome } of waiting.splice(0, confirmedCount)) {
        if (outcome.settled) continue
        if (replica.role === 'primary') this.#awaitCommit(replica, outcome)
        else
          outcome.fail(
            new CacheError('NOT_PRIMARY', 'another node became primary: send the request to that node'),
          )
      }
    }
  }

  /** Fails answers past their deadline. */
  expire(nowMs: number): void {
    for (const [replica, waiting] of this.#answersByReplica) {
      if (!waiting.some(({ outcome }) => outcome.deadlineMs <= nowMs)) continue
      const stillWaiting = waiting.filter(({ outcome }) => outcome.deadlineMs > nowMs)
      this.#waitingAnswerCount -= waiting.length - stillWaiting.length
      if (stillWaiting.length === 0) this.#answersByReplica.delete(replica)
      else this.#answersByReplica.set(replica, stillWaiting)
      for (const { outcome } of waiting) {
        if (outcome.settled || outcome.deadlineMs > nowMs) continue
        outcome.fail(
          outcome.applied
            ? new CacheError(
                'OUTCOME_UNKNOWN',
                'no quorum confirmed in time that this node is still primary: it may have taken effect',
              )
            : new CacheError(
                'TIMEOUT',
                'no quorum confirmed in time that this node is still primary; nothing was changed',
              ),
        )
      }
    }
    this.check()
  }

  close(): void {
    const waiting = [...this.#answersByReplica.values()].flat()
    this.#answersByReplica.clear()
    this.#waitingAnswerCount = 0
    for (const { outcome } of waiting)
      outcome.fail(new CacheError('UNAVAILABLE', 'the node stopped: use another node'))
  }

  #checkSuspension(nowMs?: number): void {
    const steadySinceMs = this.#suspendDetector.steadySinceMs(nowMs)
    if (steadySinceMs === this.#suspensionEndMs) return
    this.#suspensionEndMs = steadySinceMs
    this.#forgetKnownLeases()
  }

  #forgetKnownLeases(): void {
    this.#wereLeasesCutShort = true
    for (const replica of this.#parts.replicas) replica.knownLeaseEndMs = Number.NEGATIVE_INFINITY
  }

  #isProvenByLease(replica: Replica, assurance: LeadershipProof): boolean {
    return (assurance === 'lease' || !this.#confirmsDespiteLease) && this.hasLease(replica)
  }

  #askVoters(): number | undefined {
    return this.#parts.cluster.askVoters?.(this.#onVotersAnswer)
  }

  readonly #onVotersAnswer = (round: number): void => {
    this.#lastAnsweredVotersRound = round
    this.check()
  }

  #awaitCommit(replica: Replica, outcome: Outcome): void {
    if (!this.#waitsForCommit) {
      outcome.complete()
      return
    }
    this.#parts.outcomes.add(replica, outcome, 'quorum')
  }

  /** Counts the confirmed answers. They are at the start of `waiting`, because it is in order of arrival. */
  #countConfirmed(replica: Replica, waiting: readonly WaitingAnswer[]): number {
    let count = 0
    if (replica.quorum === 1) {
      while (count < waiting.length && this.isConfirmedByVoters(waiting[count] as WaitingAnswer)) count++
      return count
    }
    const stamp = this.#quorumStamp(replica)
    while (count < waiting.length && (waiting[count] as WaitingAnswer).stamp < stamp) count++
    return count
  }

  /** The latest stamp up to which a quorum, this node included, has acknowledged frames. */
  #quorumStamp(replica: Replica): number {
    const ackedStamps: number[] = []
    for (const member of replica.members) {
      const peer = member.hasAdopted ? this.#parts.shipping.peer(member.node) : undefined
      if (peer === undefined) continue
      const isRecent =
        !this.#confirmsAfterArrival && this.#parts.clock.monotonicMs() - peer.lastAckMs < OLD_ACK_AGE_MS_MAX
      ackedStamps.push(isRecent ? Number.POSITIVE_INFINITY : peer.ackedStamp)
    }
    return ackedStamps.sort((a, b) => b - a)[replica.quorum - 2] ?? Number.NEGATIVE_INFINITY
  }
}
