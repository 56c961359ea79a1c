/**
 * Runs consensus on this node: the acceptor with its state on disk, and the node's proposals for the next epoch.
 *
 * Proposed changes are collected, and one attempt at a time proposes all changes that apply to the current topology.
 * The decided value goes to the control plane, which learns the value and sends it to the other nodes. The remaining
 * changes are then checked again. If this node has accepted a value whose proposer seems to have given up, the node
 * drives that value to a decision itself.
 *
 * A vote is sent only after it is on disk. If the disk fails, this node does not vote until a write succeeds again.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Log } from '../kernel/log.ts'
import { type Random, uniform } from '../kernel/random.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import type { Backoff } from '../kernel/timing/backoff.ts'
import { GrowingLimit } from '../kernel/timing/growing-limit.ts'
import type { TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'
import { voterName, voterNames } from '../topology/voters.ts'
import type { ControlMessage, Vote } from '../wire/peers/control-frames.ts'
import { Acceptor } from './acceptor.ts'
import { pauseMs } from './commit-batching.ts'
import type { ConsensusStore } from './consensus-store.ts'
import { changeKey, decodeValue, draftValue } from './decided-value.ts'
import { Proposer, type ProposerStep } from './proposer.ts'
import type { TopologyLog } from './topology-log.ts'

export interface TopologyConsensusPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly store: ConsensusStore
  readonly topologyLog: TopologyLog
  /** Sends a message to a voter. Returns false if the voter cannot be reached now. */
  send(voter: string, message: ControlMessage): boolean
  /** Called when this node's proposer has reached a decision for the slot. */
  decided(slot: number, value: Uint8Array): void
}

type Question = Extract<ControlMessage, { kind: 'prepare' | 'accept' }>

const AGENDA_MAX = 8192
const ATTEMPT_MS = 250
/**
 * How long a proposer pauses after a competing proposer has used a higher ballot. The competitor needs time for two
 * round trips and two disk syncs, and a shorter pause would preempt it before it finishes.
 */
const CONTESTED: Backoff = { firstMs: 100, maxMs: 16_000 }
/** The maximum random jitter that is subtracted from the `CONTESTED` pause. */
const CONTESTED_SPREAD_MS = 90
const DISK_RETRY_MS = 1000
/** How long a voter waits for the decision on a value that it has accepted, before it proposes the value itself. */
const FINISH_AFTER_MS = 400

export class TopologyConsensus {
  readonly #ports: TopologyConsensusPorts
  readonly #name: string
  readonly #acceptor: Acceptor
  /** The changes that wait for a decision, indexed by `changeKey`. */
  readonly #agenda = new Map<string, TopologyChange>()
  #proposer: Proposer | undefined
  /** The time at which `#proposer` began its latest ballot. */
  #ballotMs = 0
  readonly #contested = new GrowingLimit(CONTESTED)
  #lastSlot = 0
  #lastRound = 0
  #attempt: Timer | undefined
  #finish: Timer | undefined
  #diskRetry: Timer | undefined
  #patience: Timer | undefined
  /**
   * The delay of the `#patience` timer, counted from the latest commit. The timer postpones the next proposal, so that
   * more changes can be batched together.
   */
  #patienceMs = 0
  #adoptedMs = Number.NEGATIVE_INFINITY
  #isScheduled = false
  #closed = false
  /** Resolves when all disk writes begun so far have ended. The result is true if the acceptor state is on disk. */
  #written: Promise<boolean> = Promise.resolve(true)
  #diskFailed = false

  /** @param incarnation identifies this process, and forms the proposer's name together with `nodeId` */
  constructor(nodeId: string, incarnation: string, ports: TopologyConsensusPorts) {
    this.#ports = ports
    this.#name = `${nodeId}/${incarnation}`
    const { store, topologyLog: chain } = ports
    this.#acceptor = new Acceptor(voterName(nodeId, store.diskId), chain.epoch, store.kept.acceptor)
    this.#armFinish()
  }

  /** This node's name as a voter. */
  get voter(): string {
    return this.#acceptor.voter
  }

  /** The highest epoch this node knows or has accepted a value for. */
  get highestAccepted(): number {
    return this.#acceptor.highestAccepted
  }

  /**
   * The topology that results from the value that this voter has accepted for the next epoch, if any. That topology may
   * already be in effect on other nodes.
   */
  get acceptedRecord(): Topology | undefined {
    const { accepted } = this.#acceptor.state
    return accepted && this.#ports.topologyLog.successor(accepted.value)
  }

  /** The changes that lead to `acceptedRecord`. */
  get acceptedChanges(): readonly TopologyChange[] {
    const { accepted } = this.#acceptor.state
    return accepted && this.acceptedRecord ? decodeValue(accepted.value).changes : []
  }

  /** Whether this node can persist its votes. False while writes to the disk fail. */
  get canPersistVotes(): boolean {
    return !this.#diskFailed
  }

  /**
   * Votes on a proposer's prepare or accept message. `answer` is called once the vote is durable, so no vote is sent
   * while disk writes fail.
   */
  ask(question: Question, answer: (vote: Vote) => void): void {
    const { vote, persist } =
      question.kind === 'prepare'
        ? this.#acceptor.prepare(question.slot, question.ballot)
        : this.#acceptor.accept(question.slot, question.ballot, question.value)
    if (vote.kind === 'decided' || vote.kind === 'behind') {
      answer(vote)
      return
    }
    if (persist) this.#save()
    if (persist && question.kind === 'accept') this.#armFinish()
    this.#written.then(
      (ok) => {
        if (ok && !this.#closed) answer(vote)
      },
      () => {},
    )
  }

  /** Processes the vote of a voter on a proposal of this node. */
  vote(vote: Vote): void {
    const proposer = this.#proposer
    if (proposer === undefined || this.#closed) return
    this.#perform(proposer.vote(vote))
    if (vote.kind === 'refused' && vote.slot === proposer.slot && !proposer.isOver) {
      this.#armAttempt(this.#contested.ms - (1 - uniform(this.#ports.random)) * CONTESTED_SPREAD_MS)
    }
  }

  /** Resends the proposer's current `prepare` or `accept` message to a node that may have missed it, if it is a voter. */
  repeat(voter: string): void {
    const { topology } = this.#ports.topologyLog
    if (topology === undefined || !voterNames(topology).includes(voter)) return
    const step = this.#proposer?.current()
    if (step?.kind === 'prepare' || step?.kind === 'accept') this.#send(voter, step)
  }

  /** Queues topology changes for a decision. Changes that do not apply to the current topology are dropped. */
  propose(changes: readonly TopologyChange[]): void {
    const { topology } = this.#ports.topologyLog
    let leastMs = Number.POSITIVE_INFINITY
    for (const change of changes) {
      if (this.#agenda.size >= AGENDA_MAX) break
      this.#agenda.set(changeKey(change), change)
      if (topology !== undefined) leastMs = Math.min(leastMs, pauseMs(topology, change))
    }
    // Schedule a proposal. If a batching timer is already running, reschedule only if a new change cannot wait that
    // long. During a rebalance, this leaves the timer alone for most changes.
    if (this.#patience === undefined || leastMs < this.#patienceMs) this.#schedule()
  }

  /** Forgets the changes that are not decided yet. */
  dropAgenda(): void {
    this.#agenda.clear()
  }

  /** Called after the topology log has advanced. Drops the decided changes and schedules the next attempt. */
  adopted(): void {
    const { topologyLog: chain } = this.#ports
    this.#acceptor.learned(chain.epoch)
    this.#adoptedMs = this.#ports.clock.monotonicMs()
    this.#patience?.cancel()
    this.#patience = undefined
    if (this.#agenda.size > 0)
      for (const change of chain.last?.changes ?? []) this.#agenda.delete(changeKey(change))
    if (this.#proposer !== undefined && this.#proposer.slot <= chain.epoch) {
      this.#proposer = undefined
      this.#contested.succeeded(this.#adoptedMs - this.#ballotMs)
    }
    this.#finish?.cancel()
    this.#finish = undefined
    this.#armFinish()
    this.#schedule()
  }

  close(): void {
    this.#closed = true
    this.#attempt?.cancel()
    this.#finish?.cancel()
    this.#diskRetry?.cancel()
    this.#patience?.cancel()
  }

  #schedule(): void {
    if (this.#isScheduled || this.#closed) return
    const pauseMs = this.#leastPauseMs()
    const waitMs = this.#adoptedMs + pauseMs - this.#ports.clock.monotonicMs()
    if (waitMs > 0) {
      this.#patience?.cancel()
      this.#patienceMs = pauseMs
      this.#patience = this.#ports.scheduler.after(waitMs, () => {
        this.#patience = undefined
        this.#schedule()
      })
      return
    }
    this.#isScheduled = true
    this.#ports.scheduler.endOfTurn(() => {
      this.#isScheduled = false
      this.#begin(false)
    })
  }

  /**
   * Returns how long after the latest commit the next attempt may wait in order to batch more changes. The most urgent
   * pending change sets the limit.
   */
  #leastPauseMs(): number {
    const { topology } = this.#ports.topologyLog
    if (topology === undefined || this.#agenda.size === 0) return 0
    let leastMs = Number.POSITIVE_INFINITY
    for (const change of this.#agenda.values()) {
      leastMs = Math.min(leastMs, pauseMs(topology, change))
      if (leastMs === 0) return 0
    }
    return leastMs
  }

  /**
   * Starts a proposer for the next epoch, unless a proposer is already running.
   * @param completing whether to start even without a pending change, so that a value which this voter has already
   * accepted gets decided
   */
  #begin(completing: boolean): void {
    const { topologyLog: chain } = this.#ports
    const { topology } = chain
    if (this.#closed || topology === undefined) return
    if (this.#proposer !== undefined && !this.#proposer.isOver) return
    const draft = this.#draft()
    if (draft === undefined && !completing) return
    const slot = topology.epoch + 1
    // The first promises may not mention the accepted value. A proposer without a value would then give up, and its
    // repeated attempts could keep every other proposer from finishing.
    const { state } = this.#acceptor
    const value = draft ?? (state.slot === slot ? state.accepted?.value : undefined)
    const round = slot === this.#lastSlot ? this.#lastRound + 1 : 1
    this.#proposer = new Proposer(this.#name, slot, voterNames(topology), value, round)
    this.#ballotMs = this.#ports.clock.monotonicMs()
    this.#perform(this.#proposer.current())
    this.#armAttempt(this.#attemptMs())
  }

  #draft(): Uint8Array | undefined {
    const { topologyLog: chain } = this.#ports
    const { topology } = chain
    if (topology === undefined || this.#agenda.size === 0) return undefined
    const draft = draftValue(topology, [...this.#agenda.values()], (next) => chain.hashOf(next))
    for (const change of draft.refused) this.#agenda.delete(changeKey(change))
    return draft.value
  }

  #perform(step: ProposerStep | undefined): void {
    const proposer = this.#proposer
    if (proposer !== undefined) {
      this.#lastSlot = proposer.slot
      this.#lastRound = proposer.round
    }
    switch (step?.kind) {
      case undefined:
        return
      case 'prepare':
      case 'accept': {
        const { topology } = this.#ports.topologyLog
        if (topology === undefined) return
        const voters = voterNames(topology)
        for (const voter of voters) if (voter !== this.voter) this.#send(voter, step)
        if (voters.includes(this.voter)) this.#send(this.voter, step)
        return
      }
      case 'decided':
        this.#attempt?.cancel()
        this.#ports.decided(step.slot, step.value)
        return
      case 'idle':
        this.#attempt?.cancel()
        this.#schedule()
    }
  }

  #send(voter: string, question: Question): void {
    if (voter === this.voter) this.ask(question, (vote) => this.vote(vote))
    else this.#ports.send(voter, question)
  }

  #armAttempt(delayMs: number): void {
    this.#attempt?.cancel()
    this.#attempt = this.#ports.scheduler.after(delayMs, () => {
      const proposer = this.#proposer
      if (proposer === undefined || proposer.isOver) return
      const { round } = proposer
      const step = proposer.retry()
      if (proposer.round > round) {
        this.#contested.timedOut()
        this.#ballotMs = this.#ports.clock.monotonicMs()
      }
      this.#perform(step)
      this.#armAttempt(this.#attemptMs())
    })
  }

  #attemptMs(): number {
    return ATTEMPT_MS * (1 + uniform(this.#ports.random))
  }

  #armFinish(): void {
    const { scheduler, random, topologyLog: chain } = this.#ports
    if (this.#finish !== undefined || this.highestAccepted <= chain.epoch) return
    this.#finish = scheduler.after(FINISH_AFTER_MS * (1 + 2 * uniform(random)), () => {
      this.#finish = undefined
      if (this.highestAccepted > chain.epoch) this.#begin(true)
      this.#armFinish()
    })
  }

  #save(): void {
    const { store, log, scheduler } = this.#ports
    const write = store.saveSlot(this.#acceptor.state).then(
      () => true,
      (error: unknown) => {
        if (!this.#diskFailed && !this.#closed) {
          this.#diskFailed = true
          log.error('the data directory cannot be written: this node does not vote until it can', {
            reason: error instanceof Error ? error.message : String(error),
          })
        }
        return false
      },
    )
    const before = this.#written
    this.#written = Promise.all([before, write]).then(([earlier, ok]) => {
      if (ok && earlier) return true
      // A successful write makes up for earlier failed writes, because every write contains the whole state.
      if (ok) {
        this.#diskFailed = false
        return true
      }
      if (!this.#closed) {
        this.#diskRetry?.cancel()
        this.#diskRetry = scheduler.after(DISK_RETRY_MS, () => this.#save())
      }
      return false
    })
  }
}
