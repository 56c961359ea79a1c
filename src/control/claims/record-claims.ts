/**
 * A node that has fallen behind receives a whole topology record from another node. If the record skips epochs, the
 * receiver cannot verify it. Adopting a false record could never be undone, because epochs only rise. So the record is
 * held back as a *claim* while the node asks the voters for their epochs, in rounds of contact (R96).
 *
 * - A majority of the voters knew epoch e − 1 before e was decided. So a record is *confirmed* by a second voter that
 *   reports at least that epoch.
 * - It is *refuted* if, after it arrived, a majority of the voters has accepted nothing beyond this node's epoch. That
 *   is a proof, so the records of that process are ignored from then on.
 * - If neither happens, it is believed after a while: its sender and this node may be the only majority that is left.
 */

import type { TopologyLog } from '../../consensus/topology-log.ts'
import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Topology } from '../../topology/topology.ts'
import { voterName, voterNames } from '../../topology/voters.ts'
import type { VoterRounds } from '../voter-rounds.ts'

/** A process, as it named itself when its stream opened. */
export interface Claimant {
  readonly nodeId: string
  readonly incarnation: string
  readonly diskId: string
}

export interface RecordClaimsPorts {
  readonly clock: Clock
  readonly topologyLog: Pick<TopologyLog, 'topology' | 'epoch'>
  readonly brokenRules?: BrokenRules | undefined
  readonly rounds: Pick<VoterRounds, 'begun' | 'answered'>
  /** Begins a round of contact with the voters soon. */
  askVoters(): void
  adoptRecord(topology: Topology): void
  refused(nodeId: string, reason: string): void
}

interface Claim {
  readonly from: Claimant
  readonly topology: Topology
  readonly arrived: Moment
}

interface Moment {
  readonly ms: number
  /** The last round of contact that had begun. */
  readonly round: number
}

/**
 * A claim waits at least this many rounds of contact. Time alone is not enough, because it also passes while this
 * process is paused.
 */
const ROUNDS_MIN = 3
/** The most nodes that each map remembers. */
const NODES_MAX = 16

export class RecordClaims {
  readonly #ports: RecordClaimsPorts
  readonly #waitMs: number
  /** This is false only in tests that break the rule. */
  readonly #holdsBack: boolean
  /** The record that is held back for each node id. */
  readonly #claims = new Map<string, Claim>()
  /**
   * For each node id, the incarnation (the id of one run of the node's process) that sent a topology record which the
   * voters' answers proved false. Further records from that incarnation are ignored.
   */
  readonly #refutedIncarnations = new Map<string, string>()
  /** The last epoch that each voter reported, by node. */
  readonly #reportedEpochs = new Map<string, number>()
  #lastAdoption: Moment | undefined

  /** @param waitMs how long a voter may take to answer */
  constructor(ports: RecordClaimsPorts, waitMs: number) {
    this.#ports = ports
    this.#holdsBack = isRuleEnabled(ports.brokenRules, 'far-record-confirmed')
    this.#waitMs = isRuleEnabled(ports.brokenRules, 'unrefuted-record-believed')
      ? waitMs
      : Number.POSITIVE_INFINITY
  }

  isRefuted({ nodeId, incarnation }: Claimant): boolean {
    return this.#refutedIncarnations.get(nodeId) === incarnation
  }

  /** Handles a record of a later epoch from another node: believes it at once, or holds it back. */
  onRecord(from: Claimant, topology: Topology): void {
    const { topologyLog } = this.#ports
    if (this.isRefuted(from)) return
    const claim = { from, topology, arrived: this.#now() }
    const isNextEpoch = topologyLog.topology === undefined || topology.epoch <= topologyLog.epoch + 1
    if (isNextEpoch || !this.#holdsBack || this.#isConfirmed(claim)) {
      this.#ports.adoptRecord(topology)
      return
    }
    // A node's first claim is not replaced, because each newer claim would restart the wait.
    if (this.#claims.has(from.nodeId)) return
    setBounded(this.#claims, from.nodeId, claim)
    this.#ports.askVoters()
  }

  /** Notes the epoch that a voter reported, which may confirm the claim of another node. */
  recordVoterEpoch(from: Claimant, epoch: number): void {
    const { topology } = this.#ports.topologyLog
    if (topology === undefined || this.isRefuted(from)) return
    if (voterNames(topology).includes(voterName(from.nodeId, from.diskId)))
      setBounded(this.#reportedEpochs, from.nodeId, epoch)
  }

  /**
   * Restarts the wait of all claims. A node that still advances by other means needs no unconfirmed record.
   * Also forgets the reports of nodes that have left.
   */
  onTopology(): void {
    this.#lastAdoption = this.#now()
    const nodes = this.#ports.topologyLog.topology?.nodes ?? []
    for (const nodeId of this.#reportedEpochs.keys())
      if (!nodes.some((node) => node.nodeId === nodeId && node.state !== 'gone'))
        this.#reportedEpochs.delete(nodeId)
  }

  /** Adopts the claims that are confirmed or overdue, and drops the claims that are refuted or outdated. */
  decide(): void {
    const { topologyLog, rounds } = this.#ports
    for (const [nodeId, claim] of this.#claims) {
      const isOverdue =
        this.#hasWaitedSince(claim.arrived) && this.#hasWaitedSince(this.#lastAdoption ?? claim.arrived)
      if (claim.topology.epoch <= topologyLog.epoch) {
        this.#claims.delete(nodeId)
      } else if (rounds.answered > claim.arrived.round) {
        this.#claims.delete(nodeId)
        this.#reportedEpochs.delete(nodeId)
        setBounded(this.#refutedIncarnations, nodeId, claim.from.incarnation)
        this.#ports.refused(nodeId, 'a topology that the voters did not decide on')
      } else if (isOverdue || this.#isConfirmed(claim)) {
        this.#claims.delete(nodeId)
        this.#ports.adoptRecord(claim.topology)
      }
    }
  }

  #now(): Moment {
    return { ms: this.#ports.clock.monotonicMs(), round: this.#ports.rounds.begun }
  }

  #hasWaitedSince({ ms, round }: Moment): boolean {
    const now = this.#now()
    return now.ms - ms >= this.#waitMs && now.round - round >= ROUNDS_MIN
  }

  #isConfirmed({ from, topology }: Claim): boolean {
    return [...this.#reportedEpochs].some(
      ([nodeId, epoch]) => nodeId !== from.nodeId && epoch >= topology.epoch - 1,
    )
  }
}

/** Sets a node's value. Beyond NODES_MAX nodes, it forgets the node that was set longest ago. */
function setBounded<T>(byNode: Map<string, T>, nodeId: string, value: T): void {
  byNode.delete(nodeId)
  byNode.set(nodeId, value)
  if (byNode.size > NODES_MAX) byNode.delete(byNode.keys().next().value as string)
}
