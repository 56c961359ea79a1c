/**
 * A faulty node could keep the cluster from deciding anything by sending certain Paxos messages. This class drops those
 * messages (R97 to R99). Paxos tolerates lost messages, so its safety does not depend on these checks.
 *
 * - A ballot's round must not be too high to be outbid. A ballot at a fixed limit could never be outbid, so the limit
 *   is the wall-clock time in milliseconds. Correct nodes begin at round 1 in each slot, far below that.
 * - A node that keeps outbidding the others must pause between its ballots, so that another proposer can finish.
 * - A proposed value must yield a topology record. Otherwise the voters could decide a value that no node can apply.
 */

import type { TopologyLog } from '../../consensus/topology-log.ts'
import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { voterName } from '../../topology/voters.ts'
import type { ControlMessage, Vote } from '../../wire/peers/control-frames.ts'
import type { Claimant } from './record-claims.ts'

export interface VoteChecksPorts {
  readonly clock: Clock
  readonly topologyLog: Pick<TopologyLog, 'epoch' | 'successor'>
  readonly brokenRules?: BrokenRules | undefined
  refused(nodeId: string, reason: string): void
}

type ProposerMessage = Extract<ControlMessage, { kind: 'prepare' | 'accept' }>

/** The ballots that one node has started in the undecided slot, with the round and time of the latest. */
interface BallotHistory {
  readonly count: number
  readonly round: number
  readonly lastMs: number
}

/** Rounds up to this number are allowed whatever the clock shows. */
const ROUND_LIMIT_MIN = 2 ** 32
/** A node may start this many ballots in one slot. After that, it must leave BALLOT_PAUSE_MS between them. */
const BALLOT_BURST = 32
const BALLOT_PAUSE_MS = 1000
const PROPOSERS_MAX = 512

export class VoteChecks {
  readonly #ports: VoteChecksPorts
  // The following flags are false only in tests that break their rules.
  readonly #limitsRounds: boolean
  readonly #limitsBallotRate: boolean
  readonly #checksValues: boolean
  readonly #ballotsByNode = new Map<string, BallotHistory>()
  #slot = 0

  constructor(ports: VoteChecksPorts) {
    this.#ports = ports
    this.#limitsRounds = isRuleEnabled(ports.brokenRules, 'ballot-can-be-outbid')
    this.#limitsBallotRate = isRuleEnabled(ports.brokenRules, 'ballots-leave-pauses')
    this.#checksValues = isRuleEnabled(ports.brokenRules, 'value-yields-record')
  }

  /** Whether the acceptor gets to see the message of a proposer. */
  admitsProposerMessage(from: Claimant, message: ProposerMessage): boolean {
    const { slot, ballot } = message
    // The acceptor votes only in the slot of the next epoch, so a message for another slot is harmless.
    if (slot !== this.#ports.topologyLog.epoch + 1) return true
    return (
      this.#checkSender(from, ballot.proposer === `${from.nodeId}/${from.incarnation}`) &&
      this.#canBeOutbid(from, ballot.round) &&
      this.#mayStartBallot(from, slot, ballot.round) &&
      (message.kind === 'prepare' || this.#yieldsRecord(from, message.value))
    )
  }

  /** Whether the proposer gets to see the vote. */
  admitsVote(from: Claimant, vote: Vote): boolean {
    if (!this.answersInOwnName(from, vote.voter)) return false
    if (vote.slot !== this.#ports.topologyLog.epoch + 1) return true
    if (vote.kind === 'refused') return this.#canBeOutbid(from, vote.promised.round)
    if (vote.kind !== 'promised' || vote.accepted === undefined) return true
    return this.#yieldsRecord(from, vote.accepted.value)
  }

  /** Whether the node answers in its own name. */
  answersInOwnName(from: Claimant, voter: string): boolean {
    return this.#checkSender(from, voter === voterName(from.nodeId, from.diskId))
  }

  #checkSender(from: Claimant, isInOwnName: boolean): boolean {
    return isInOwnName || this.#refuse(from, 'a ballot or vote in the name of another node')
  }

  #canBeOutbid(from: Claimant, round: number): boolean {
    if (!this.#limitsRounds || round <= Math.max(ROUND_LIMIT_MIN, this.#ports.clock.wallMs())) return true
    return this.#refuse(from, 'a ballot too high to be superseded')
  }

  #yieldsRecord(from: Claimant, value: Uint8Array): boolean {
    if (!this.#checksValues || this.#ports.topologyLog.successor(value) !== undefined) return true
    return this.#refuse(from, 'a change that does not yield the topology that it names')
  }

  /**
   * Limits the rate of a node's ballots. An excess is not reported, because correct proposers can also outbid each
   * other for a long time while disks are slow.
   */
  #mayStartBallot({ nodeId }: Claimant, slot: number, round: number): boolean {
    if (slot !== this.#slot || this.#ballotsByNode.size > PROPOSERS_MAX) this.#ballotsByNode.clear()
    this.#slot = slot
    const history = this.#ballotsByNode.get(nodeId)
    if (!this.#limitsBallotRate || round === history?.round) return true
    const nowMs = this.#ports.clock.monotonicMs()
    if (history !== undefined && history.count >= BALLOT_BURST && nowMs - history.lastMs < BALLOT_PAUSE_MS)
      return false
    this.#ballotsByNode.set(nodeId, { count: (history?.count ?? 0) + 1, round, lastMs: nowMs })
    return true
  }

  #refuse({ nodeId }: Claimant, reason: string): false {
    this.#ports.refused(nodeId, reason)
    return false
  }
}
