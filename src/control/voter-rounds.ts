/**
 * Contacts the voters in rounds to learn whether this node still reaches them, and whether any knows a later epoch.
 * `VoterContact` evaluates the answers. A round begins every 500 ms, or every 100 ms while this node is not a member. A
 * caller can also request a round at once.
 */

import type { TopologyConsensus } from '../consensus/topology-consensus.ts'
import type { TopologyLog } from '../consensus/topology-log.ts'
import { VoterContact } from '../consensus/voter-contact.ts'
import type { Clock } from '../kernel/clock.ts'
import { alignedMs, type Scheduler } from '../kernel/scheduler.ts'
import type { Topology } from '../topology/topology.ts'
import { voterNames } from '../topology/voters.ts'
import type { Contacted, ControlMessage } from '../wire/peers/control-frames.ts'

export interface VoterRoundsPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly topologyLog: Pick<TopologyLog, 'topology'>
  /** This node's state as a voter, which counts only if `canPersistVotes` is true. Undefined until the disk is open. */
  consensus(): Pick<TopologyConsensus, 'canPersistVotes' | 'voter' | 'highestAccepted'> | undefined
  /** Sends to the voters, and to whoever else should answer. */
  send(message: ControlMessage): void
  /** Whether this process is a member of the cluster. */
  isMember(): boolean
}

const ROUND_INTERVAL_MS = 500
const NON_MEMBER_INTERVAL_MS = 100

export class VoterRounds {
  readonly #ports: VoterRoundsPorts
  readonly #contact = new VoterContact()
  #onAnswered: ((round: number) => void) | undefined
  #isRoundScheduled = false
  #dueMs = 0
  /** The only voter of the epoch that was reviewed last, or undefined if there are several voters. */
  #soleVoter: { readonly voter: string | undefined; readonly epoch: number } | undefined
  #closed = false

  constructor(ports: VoterRoundsPorts) {
    this.#ports = ports
  }

  /**
   * Monotonic time of the last confirmed contact with a majority of the voters, or −∞ if there was none. A node that is
   * the only voter needs nobody's answer, so it is in contact even right after a stall.
   */
  get contactMs(): number {
    const soleVoter = this.#soleVoter
    if (soleVoter === undefined) return this.#contact.contactMs
    const localVoter = this.#ports.consensus()
    const isAlone =
      localVoter?.canPersistVotes === true &&
      localVoter.voter === soleVoter.voter &&
      localVoter.highestAccepted <= soleVoter.epoch
    return isAlone ? this.#ports.clock.monotonicMs() : this.#contact.contactMs
  }

  /** Number of the last round that began. */
  get begun(): number {
    return this.#contact.begun
  }

  /** Number of the last round in which a majority knew no later epoch than this node. */
  get answered(): number {
    return this.#contact.answered
  }

  /** Monotonic time at which the next round is due. */
  get dueMs(): number {
    return this.#dueMs
  }

  /** Whether no majority has answered for two intervals. */
  isOverdue(nowMs: number): boolean {
    return nowMs - this.#contact.contactMs > 2 * ROUND_INTERVAL_MS
  }

  /** Makes the next `tick` begin a round, for example because a voter may have returned. */
  makeDue(): void {
    this.#dueMs = 0
  }

  /** Begins a round if one is due. */
  tick(topology: Topology, nowMs: number): void {
    if (nowMs < this.#dueMs) return
    const { consensus, isMember, send, scheduler } = this.#ports
    this.#dueMs = nowMs + (isMember() ? alignedMs(scheduler, ROUND_INTERVAL_MS) : NON_MEMBER_INTERVAL_MS)
    const round = this.#contact.begin(nowMs)
    send({ kind: 'contact', round, epoch: topology.epoch })
    const localVoter = consensus()
    if (localVoter?.canPersistVotes === true)
      this.recordAnswer({
        round,
        voter: localVoter.voter,
        epoch: topology.epoch,
        accepted: localVoter.highestAccepted,
      })
  }

  /**
   * Requests a round that begins after this call. All calls of one event-loop turn share a round.
   * @param onAnswered called with the number of each round that a majority answered without knowing a later epoch
   * @returns the number of the requested round
   */
  request(onAnswered: (round: number) => void): number {
    this.#onAnswered = onAnswered
    if (!this.#isRoundScheduled) {
      this.#isRoundScheduled = true
      this.#ports.scheduler.endOfTurn(() => {
        this.#isRoundScheduled = false
        this.#beginRequested()
      })
    }
    return this.#contact.request()
  }

  /** Processes the answer of a voter. */
  recordAnswer(answer: Contacted): void {
    this.#contact.heard(answer)
    this.review()
  }

  /** Evaluates the answers against the current topology. Call it only after the node has applied that topology. */
  review(): void {
    const { topology } = this.#ports.topologyLog
    if (topology === undefined) return
    const previousRound = this.#contact.answered
    const voters = voterNames(topology)
    this.#soleVoter = voters.length === 1 ? { voter: voters[0], epoch: topology.epoch } : undefined
    this.#contact.review(topology.epoch, voters)
    if (this.#contact.answered === previousRound) return
    this.#onAnswered?.(this.#contact.answered)
    this.#beginRequested()
  }

  close(): void {
    this.#closed = true
  }

  #beginRequested(): void {
    const { topology } = this.#ports.topologyLog
    if (this.#closed || topology === undefined || !this.#contact.isDue) return
    this.#dueMs = Number.NEGATIVE_INFINITY
    this.tick(topology, this.#ports.clock.monotonicMs())
  }
}
