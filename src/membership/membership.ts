/**
 * Detects failures with SWIM and Lifeguard, as a state machine. `handle` takes an event and the time, and returns
 * effects. membership/gossip.ts owns the streams and timers. The state machine does not decide who owns partitions: a
 * verdict can only lead to a proposal to change the topology.
 *
 * A silent member becomes suspect, and then dead. The member can refute both verdicts by raising its counter. In two
 * cases a death is *proven*, which makes it final:
 *
 * - **Two refused connections.** The process's streams to two nodes broke, and both nodes were refused when they
 *   reconnected, so no process is listening. Each node gossips its report, and reports from two different nodes are the
 *   proof. A timeout is not evidence. A node whose own stream to the accused process is still open withholds the proof
 *   until that stream breaks, because it sees the process alive. If only one other node remains, there is no second
 *   report and no proof, and the member is declared dead when its suspicion expires.
 * - **A later incarnation.** Two processes with the same node id never run at the same time. A process that answers a
 *   connection attempt or a ping therefore proves the death of every other incarnation that was known when the request
 *   was sent.
 *
 * A process that the topology readmits has shown that it is alive. Earlier verdicts on it are void, and it becomes a
 * suspect with the full time to refute. Until the process is heard from or that time is over, other nodes' reports of
 * its death count only as suspicions.
 *
 * After a stall of its event loop, a node receives messages late. The `tick` event carries the lag. A lag above the
 * probe timeout extends every running suspicion, and may void the current probe round (prober.ts).
 */

import { type Random, shuffled } from '../kernel/random.ts'
import {
  GOSSIP_MEMBERS_MAX,
  type GossipMessage,
  type GossipUpdate,
  type MemberRecord,
  type TopologyMark,
} from '../wire/peers/gossip-frames.ts'
import { Awareness } from './awareness.ts'
import type { MembershipEffect, MembershipEvent, MembershipIdentity, MemberView } from './events.ts'
import { LoopLag } from './loop-lag.ts'
import { isFinal, type MemberState } from './member-state.ts'
import { type Member, MemberTable } from './member-table.ts'
import { MembershipCounters } from './membership-counters.ts'
import type { MembershipOptions } from './options.ts'
import { Outbox } from './outbox.ts'
import { PendingPings } from './pending-pings.ts'
import { Prober } from './prober.ts'
import { confirmationsExpected, Suspicion } from './suspicion.ts'

/** A member is proven dead once this many different nodes report that their connection to it was refused. */
const REPORTERS_FOR_PROOF = 2
/**
 * When this node pings a member on behalf of another node, it waits this fraction of the probe timeout for the ack.
 * After that, it sends a nack to the requesting node.
 */
const NACK_SHARE = 0.8

export class Membership {
  readonly counters: MembershipCounters = new MembershipCounters()
  readonly #self: MembershipIdentity
  readonly #options: MembershipOptions
  readonly #random: Random
  readonly #table: MemberTable
  readonly #outbox: Outbox
  readonly #awareness: Awareness
  readonly #lag: LoopLag
  readonly #prober: Prober
  readonly #pendingPings = new PendingPings()
  /** This node's open streams: node id → incarnation. */
  readonly #streams = new Map<string, string>()
  /** Processes that the topology names as serving. */
  #expected: ReadonlySet<string> = new Set()
  #state: MemberState = { counter: 1, status: 'alive', proven: false }
  #declaredDead = false
  #pushDueMs: number
  /** The nodes that have not yet acknowledged that this node is leaving. */
  #unaware: Set<string> | undefined
  #nowMs: number

  /** @param pauseMs chooses the pause between a successful probe and the next probe, given the longest allowed pause */
  constructor(
    self: MembershipIdentity,
    options: MembershipOptions,
    random: Random,
    nowMs: number,
    pauseMs: (longestMs: number) => number = (ms) => ms,
  ) {
    this.#self = self
    this.#options = options
    this.#random = random
    this.#nowMs = nowMs
    this.#table = new MemberTable(options.membersMax)
    this.#outbox = new Outbox(options, random)
    this.#awareness = new Awareness(options.awarenessMax)
    this.#lag = new LoopLag(2 * options.probeIntervalMs)
    this.#pushDueMs = nowMs + options.pushPullIntervalMs
    this.#prober = new Prober(
      options,
      this.#awareness,
      random,
      () => this.#pendingPings.next(),
      {
        candidates: () => [...this.#table.all()],
        ping: (target, sequence) => this.#ping(target, sequence),
        ask: (target, sequence) => this.#ask(target, sequence),
        failed: (target) => this.#failed(target),
        pauseMs,
      },
      nowMs,
    )
  }

  /** When the next `tick` is due. */
  get dueMs(): number {
    let dueMs = Math.min(this.#outbox.dueMs, this.#pushDueMs, this.#nackDueMs)
    if (!this.#hasLeft) dueMs = Math.min(dueMs, this.#prober.dueMs)
    for (const member of this.#table.all()) {
      if (member.suspicion !== undefined) dueMs = Math.min(dueMs, this.#deadlineMs(member.suspicion))
    }
    return dueMs
  }

  /** The number of updates that wait to be gossiped, and the number of updates dropped from the full queue. */
  get news(): { readonly size: number; readonly dropped: number } {
    return { size: this.#outbox.newsSize, dropped: this.#outbox.newsDropped }
  }

  /** The epoch of this node's topology, or 0 if the node has no topology yet. */
  get epoch(): number {
    return this.#outbox.topology.epoch
  }

  get awareness(): number {
    return this.#awareness.score
  }

  /** Returns this process, followed by all other known processes, including processes that have ended. */
  members(): MemberView[] {
    const self = viewOf(this.#self, this.#state, 0, this.#lag.recent(this.#nowMs))
    return [self, ...[...this.#table.all()].map(memberView)]
  }

  handle(event: MembershipEvent, nowMs: number): MembershipEffect[] {
    this.#nowMs = nowMs
    switch (event.type) {
      case 'late':
        // Record the lag now rather than at the tick, so that acks sent before the tick already report the stall that
        // delayed them.
        this.#lag.note(event.lagMs, nowMs)
        break
      case 'tick':
        this.#tick(event.lagMs)
        break
      case 'message':
        this.#message(event.nodeId, event.incarnation, event.topology, event.message)
        break
      case 'stream-up':
        this.#streamUp(event.nodeId, event.incarnation, event.dialledMs)
        break
      case 'stream-down':
        this.#streamDown(event.nodeId, event.incarnation, event.failure !== 'timeout')
        break
      case 'refused':
        this.#refused(event.nodeId)
        break
      case 'check':
        for (const member of this.#table.ofNode(event.nodeId)) this.#ping(member, this.#pendingPings.next())
        break
      case 'expect':
        this.#expectAll(event.members)
        break
      case 'topology':
        this.#outbox.topology = event.topology
        break
      case 'leave':
        this.#leave()
    }
    return this.#outbox.takeEffects()
  }

  // The following methods handle timers and deadlines.

  #tick(lagMs: number): void {
    const { probeTimeoutMs, probeIntervalMs, pushPullIntervalMs } = this.#options
    if (lagMs > probeTimeoutMs) {
      if (this.#prober.stalled(lagMs, this.#nowMs)) this.counters.roundsVoided++
      this.#awareness.change(1)
      for (const { suspicion } of this.#table.all()) suspicion?.postpone(lagMs)
    }
    if (!this.#hasLeft) this.#prober.tick(this.#nowMs)
    for (const member of this.#table.all()) {
      if (member.suspicion === undefined || this.#nowMs < this.#deadlineMs(member.suspicion)) continue
      this.counters.deaths++
      member.returnedCounter = -1
      this.#join(member, { ...member.state, status: 'dead' }, this.#self.nodeId)
    }
    for (const { nodeId, sequence } of this.#pendingPings.overdue(
      this.#nowMs,
      NACK_SHARE * probeTimeoutMs,
      4 * probeIntervalMs,
    )) {
      this.#outbox.reply(nodeId, { type: 'nack', sequence, updates: this.#updates() })
    }
    if (this.#nowMs >= this.#outbox.dueMs)
      this.#outbox.gossip([...this.#streams.keys()], this.#memberCount, this.#nowMs)
    if (this.#nowMs >= this.#pushDueMs) {
      this.#pushDueMs = this.#nowMs + pushPullIntervalMs
      const [peer] = shuffled([...this.#streams.keys()], this.#random)
      if (peer !== undefined) this.#push(peer)
    }
  }

  get #hasLeft(): boolean {
    return this.#state.status === 'left'
  }

  get #nackDueMs(): number {
    return this.#pendingPings.nackDueMs(NACK_SHARE * this.#options.probeTimeoutMs)
  }

  #deadlineMs(suspicion: Suspicion): number {
    const { suspicionMultiplier, probeIntervalMs } = this.#options
    return suspicion.deadlineMs(suspicionMultiplier, probeIntervalMs, this.#memberCount)
  }

  /** The number of members that are not declared dead, including this process. */
  get #memberCount(): number {
    return this.#table.aliveCount + 1
  }

  // The following methods send probes and handle their results.

  #ping(target: Member, sequence: number, onBehalf?: { nodeId: string; sequence: number }): boolean {
    const { nodeId, incarnation } = target
    if (this.#streams.get(nodeId) !== incarnation) return false
    this.counters.probes++
    this.#pendingPings.add(sequence, { nodeId, incarnation, askedMs: this.#nowMs, onBehalf })
    this.#outbox.send(nodeId, { type: 'ping', sequence, updates: this.#updates(target) })
    return true
  }

  #ask(target: Member, sequence: number): readonly string[] {
    const { nodeId, incarnation } = target
    const well = [...this.#streams].filter(
      ([id, process]) => id !== nodeId && this.#table.get(id, process)?.state.status === 'alive',
    )
    const helpers = shuffled(well, this.#random).slice(0, this.#options.indirectProbes)
    for (const [helper] of helpers) {
      this.#outbox.send(helper, {
        type: 'ping-request',
        sequence,
        nodeId,
        incarnation,
        updates: this.#updates(),
      })
    }
    return helpers.map(([id]) => id)
  }

  #failed(target: Member): void {
    this.counters.probesFailed++
    if (target.state.status === 'alive') this.counters.suspicions++
    this.#join(target, { ...target.state, status: 'suspect' }, this.#self.nodeId)
  }

  /**
   * Handles a peer's answer to a request sent at `askedMs`. A node runs only one process at a time, so any other
   * process of that node that was already known at `askedMs` is marked as proven dead.
   */
  #answered(nodeId: string, incarnation: string, askedMs: number): void {
    for (const member of this.#table.ofNode(nodeId)) {
      if (member.incarnation !== incarnation && member.knownSinceMs < askedMs) this.#prove(member)
    }
  }

  // The following methods handle incoming gossip messages.

  #message(nodeId: string, incarnation: string, topology: TopologyMark, message: GossipMessage): void {
    const mine = this.#outbox.topology
    if (topology.epoch > mine.epoch || (topology.epoch === mine.epoch && topology.hash !== mine.hash)) {
      this.#outbox.effect({ type: 'topology-differs', nodeId, topology })
    }
    const sender = this.#table.get(nodeId, incarnation)
    // Ignore gossip updates from a sender that is proven dead or has left, because they are outdated. Still answer the
    // sender, so that it learns of its status.
    const heeded = sender === undefined || !isFinal(sender.state)
    if ('updates' in message && heeded) for (const update of message.updates) this.#update(update)
    if ('members' in message && heeded) for (const record of message.members) this.#merge(record)
    switch (message.type) {
      case 'ping': {
        const { sequence } = message
        const lagMs = this.#lag.recent(this.#nowMs)
        this.#outbox.reply(nodeId, { type: 'ack', sequence, lagMs, updates: this.#updates(sender) })
        return
      }
      case 'ping-request':
        this.#relay(nodeId, message)
        return
      case 'push':
        this.#outbox.reply(nodeId, { type: 'pull', members: this.#records() })
        return
      case 'ack':
        this.#ack(nodeId, incarnation, message)
        return
      case 'nack':
        this.#prober.nack(message.sequence, nodeId)
    }
  }

  #relay(from: string, request: Extract<GossipMessage, { type: 'ping-request' }>): void {
    const { sequence, nodeId, incarnation } = request
    const target = this.#table.get(nodeId, incarnation)
    const asked =
      target !== undefined && this.#ping(target, this.#pendingPings.next(), { nodeId: from, sequence })
    // Send the nack immediately, because no ack can arrive without a stream to the target.
    if (!asked) this.#outbox.reply(from, { type: 'nack', sequence, updates: this.#updates() })
  }

  #ack(nodeId: string, incarnation: string, ack: Extract<GossipMessage, { type: 'ack' }>): void {
    const { sequence, lagMs } = ack
    this.#prober.ack(sequence, nodeId, this.#nowMs)
    const question = this.#pendingPings.answered(sequence, nodeId, incarnation)
    if (question === undefined) return
    const member = this.#table.get(nodeId, incarnation)
    if (member !== undefined) member.loopLagMs = lagMs
    this.#answered(nodeId, incarnation, question.askedMs)
    const { onBehalf } = question
    if (onBehalf !== undefined) {
      this.#outbox.reply(onBehalf.nodeId, {
        type: 'ack',
        sequence: onBehalf.sequence,
        lagMs,
        updates: this.#updates(),
      })
    }
    if (this.#unaware?.delete(nodeId) && this.#unaware.size === 0)
      this.#outbox.effect({ type: 'goodbye-acknowledged' })
  }

  // The following methods merge other nodes' views of the members into the local table.

  #update(update: GossipUpdate): void {
    if (update.kind === 'member') this.#learn(update.record, update.by)
    else this.#report(update)
  }

  /**
   * Merges one row of another node's member table. If the row says `dead` without proof, the member only becomes a
   * suspect, because it may have refuted that verdict long ago.
   */
  #merge(record: MemberRecord): void {
    const isRumour = record.status === 'dead' && !record.proven
    // Do not count the sender as confirming the suspicion, because the sender may only be passing on what it has heard.
    this.#learn(isRumour ? { ...record, status: 'suspect' } : record, this.#self.nodeId)
  }

  #learn(record: MemberRecord, by: string): void {
    if (record.nodeId === this.#self.nodeId) {
      if (record.incarnation === this.#self.incarnation) this.#hearOfSelf(record)
      return
    }
    const { counter, status, proven } = record
    const opinion: MemberState = { counter, status, proven }
    const member = this.#table.get(record.nodeId, record.incarnation)
    if (member === undefined) {
      const isHeld = proven && this.#streams.get(record.nodeId) === record.incarnation
      this.#admit(record, isHeld ? { counter, status: 'suspect', proven: false } : opinion, by)
      return
    }
    if (!isFinal(member.state) && record.address !== '' && counter > member.state.counter)
      member.address = record.address
    if (proven && status === 'dead' && !isFinal(member.state)) this.#prove(member, counter)
    else if (status === 'dead' && !proven && counter <= member.returnedCounter)
      this.#join(member, { ...opinion, status: 'suspect' }, by)
    else this.#join(member, opinion, by)
  }

  #admit(identity: MembershipIdentity, state: MemberState, by: string): void {
    const member = this.#table.add(identity, state, this.#nowMs)
    if (member === undefined) return
    if (state.status === 'suspect') member.suspicion = new Suspicion(by, this.#nowMs)
    this.#changed(member, undefined, by)
  }

  #expectAll(identities: readonly MembershipIdentity[]): void {
    const before = this.#expected
    this.#expected = new Set(identities.map(nameOf))
    for (const identity of identities) {
      if (identity.nodeId === this.#self.nodeId) continue
      const member = this.#table.get(identity.nodeId, identity.incarnation)
      // Add an unknown process with counter 0, so that any update from the process itself overrides this state.
      if (member === undefined)
        this.#admit(identity, { counter: 0, status: 'alive', proven: false }, this.#self.nodeId)
      else if (!before.has(nameOf(identity))) this.#takeBack(member)
    }
  }

  #takeBack(member: Member): void {
    const before = member.state
    const suspicion = new Suspicion(this.#self.nodeId, this.#nowMs)
    if (!this.#table.takeBack(member, suspicion, this.#nowMs)) return
    this.#changed(member, before, this.#self.nodeId)
    this.#ping(member, this.#pendingPings.next())
  }

  /**
   * Merges the state that node `by` reports for a member, and gossips any change. If the member is already suspected
   * and `by` suspects it too, that counts as a confirmation, which shortens the suspicion timeout.
   */
  #join(member: Member, opinion: MemberState, by: string): void {
    const before = member.state
    const changed = this.#table.join(member, opinion, this.#nowMs)
    const { state } = member
    if (changed) {
      if (before.status === 'dead' && state.status === 'alive') this.counters.deathsRefuted++
      if (state.status === 'suspect') member.suspicion = new Suspicion(by, this.#nowMs)
      this.#changed(member, before, by)
    } else if (opinion.status === 'suspect' && opinion.counter === state.counter && by !== member.nodeId) {
      const expected = confirmationsExpected(this.#options.suspicionMultiplier, this.#memberCount)
      if (member.suspicion?.confirm(by, expected)) this.#gossipMember(member, by)
    }
  }

  #changed(member: Member, before: MemberState | undefined, by: string): void {
    const { state } = member
    this.#gossipMember(member, by, isFinal(state) || before?.status === 'dead')
    if (before?.status === state.status && before.proven === state.proven) return
    this.#outbox.effect({ type: 'changed', member: memberView(member), before: before?.status })
  }

  #hearOfSelf(record: MemberRecord): void {
    const isGoodbye = this.#hasLeft
    if (isFinal(record)) {
      if (isGoodbye || this.#declaredDead) return
      this.#declaredDead = true
      this.#outbox.effect({ type: 'declared-dead' })
      return
    }
    if (record.status === 'alive' || isGoodbye) {
      if (record.counter > this.#state.counter) this.#state = { ...this.#state, counter: record.counter }
      return
    }
    this.#refuteSuspicion(record.counter)
  }

  /**
   * Refutes the suspicion that this process has failed. If the suspicion was already refuted, some node must have
   * missed the refutation, so the refutation is gossiped again.
   */
  #refuteSuspicion(counter: number): void {
    if (this.#declaredDead) return
    if (counter >= this.#state.counter) {
      this.#state = { ...this.#state, counter: counter + 1 }
      this.counters.selfRefuted++
      this.#awareness.change(1)
    }
    this.#gossipSelf()
  }

  // The following methods collect evidence of deaths from broken streams and refused connections.

  #streamUp(nodeId: string, incarnation: string, dialledMs: number): void {
    this.#streams.set(nodeId, incarnation)
    const member = this.#table.get(nodeId, incarnation)
    if (member !== undefined) {
      member.lostStream = false
      member.refusals.delete(this.#self.nodeId)
    }
    this.#answered(nodeId, incarnation, dialledMs)
    this.#push(nodeId)
  }

  #streamDown(nodeId: string, incarnation: string, brokeOff: boolean): void {
    if (this.#streams.get(nodeId) === incarnation) this.#streams.delete(nodeId)
    const member = this.#table.get(nodeId, incarnation)
    if (member === undefined) return
    member.lostStream = brokeOff
    if (member.proofHeld) this.#prove(member)
    else this.#checkRefusalReports(member)
    if (this.#unaware?.delete(nodeId) && this.#unaware.size === 0)
      this.#outbox.effect({ type: 'goodbye-acknowledged' })
  }

  /**
   * Handles a refused connection to a node. If this node has lost its stream to a process of that node, the refusal is
   * gossiped as evidence that the process has died.
   */
  #refused(nodeId: string): void {
    for (const member of this.#table.ofNode(nodeId)) {
      if (!member.lostStream || member.state.proven) continue
      const { incarnation, state } = member
      this.#report({
        kind: 'refused',
        nodeId,
        incarnation,
        counter: state.counter,
        by: this.#self.nodeId,
      })
    }
  }

  #report(report: Extract<GossipUpdate, { kind: 'refused' }>): void {
    const { nodeId, incarnation, counter, by } = report
    if (nodeId === this.#self.nodeId) {
      if (incarnation === this.#self.incarnation) this.#refuteSuspicion(counter)
      return
    }
    const member = this.#table.get(nodeId, incarnation)
    if (member === undefined || member.state.proven || counter < member.state.counter) return
    if (by === nodeId || !this.#isWitness(by)) return
    const known = member.refusals.get(by)
    const isNews =
      known === undefined ||
      known.counter < counter ||
      this.#nowMs - known.receivedMs > this.#options.evidenceTtlMs / 2
    if (!isNews) return
    member.refusals.set(by, { counter, receivedMs: this.#nowMs })
    this.#outbox.tell(report, this.#nowMs, true)
    this.#join(member, { counter, status: 'suspect', proven: false }, by)
    this.#checkRefusalReports(member)
  }

  /**
   * Returns whether to trust the reports of `nodeId` about other nodes. The reporting node must be known, and must not
   * be declared dead.
   */
  #isWitness(nodeId: string): boolean {
    return (
      nodeId === this.#self.nodeId ||
      this.#table.ofNode(nodeId).some(({ state }) => state.status === 'alive' || state.status === 'suspect')
    )
  }

  #checkRefusalReports(member: Member): void {
    let reporters = 0
    for (const { counter, receivedMs } of member.refusals.values()) {
      const isFresh = this.#nowMs - receivedMs <= this.#options.evidenceTtlMs
      if (isFresh && counter >= member.state.counter) reporters++
    }
    if (reporters >= REPORTERS_FOR_PROOF) this.#prove(member)
  }

  /**
   * Marks the member as proven dead. If this node's stream to the member is still open, the change is deferred until
   * the stream ends.
   * @param counter the member's last gossip counter, as known to the node that found the proof
   */
  #prove(member: Member, counter: number = member.state.counter): void {
    if (member.state.proven) return
    const { nodeId, incarnation } = member
    if (this.#streams.get(nodeId) === incarnation) {
      if (!member.proofHeld) this.#ping(member, this.#pendingPings.next())
      member.proofHeld = true
      return
    }
    this.#join(member, { counter, status: 'dead', proven: true }, this.#self.nodeId)
  }

  // The following methods spread updates to the other nodes.

  #leave(): void {
    if (this.#hasLeft) return
    this.#state = { ...this.#state, status: 'left' }
    this.#gossipSelf()
    this.#unaware = new Set(this.#streams.keys())
    for (const [nodeId, incarnation] of this.#streams) {
      const sequence = this.#pendingPings.next()
      this.#pendingPings.add(sequence, { nodeId, incarnation, askedMs: this.#nowMs, onBehalf: undefined })
      this.#outbox.send(nodeId, { type: 'ping', sequence, updates: [this.#selfUpdate()] })
    }
    if (this.#unaware.size === 0) this.#outbox.effect({ type: 'goodbye-acknowledged' })
  }

  #gossipMember(member: Member, by: string, urgent = false): void {
    this.#outbox.tell({ kind: 'member', record: recordOf(member), by }, this.#nowMs, urgent)
  }

  #gossipSelf(): void {
    this.#outbox.tell(this.#selfUpdate(), this.#nowMs, true)
  }

  #selfUpdate(): GossipUpdate {
    return { kind: 'member', record: { ...this.#self, ...this.#state }, by: this.#self.nodeId }
  }

  /**
   * Returns the updates for one frame. If the recipient is itself suspected, that suspicion comes first, so that the
   * recipient can refute it.
   */
  #updates(target?: Member): GossipUpdate[] {
    if (target === undefined || target.state.status === 'alive')
      return this.#outbox.updates(this.#memberCount)
    const doubt: GossipUpdate = { kind: 'member', record: recordOf(target), by: this.#self.nodeId }
    return this.#outbox.updates(this.#memberCount, [doubt])
  }

  #push(nodeId: string): void {
    this.#outbox.send(nodeId, { type: 'push', members: this.#records() })
  }

  #records(): MemberRecord[] {
    const others = [...this.#table.all()].map(recordOf).slice(0, GOSSIP_MEMBERS_MAX - 1)
    return [{ ...this.#self, ...this.#state }, ...others]
  }
}

function nameOf({ nodeId, incarnation }: MembershipIdentity): string {
  return `${nodeId}/${incarnation}`
}

function recordOf({ nodeId, incarnation, address, state }: Member): MemberRecord {
  return { nodeId, incarnation, address, ...state }
}

function memberView(member: Member): MemberView {
  return viewOf(member, member.state, member.changedMs, member.loopLagMs)
}

function viewOf(
  { nodeId, incarnation, address }: MembershipIdentity,
  { counter, status, proven }: MemberState,
  sinceMs: number,
  loopLagMs: number,
): MemberView {
  return { nodeId, incarnation, address, verdict: status, proven, counter, sinceMs, loopLagMs }
}
