/**
 * A frozen or unreachable process blocks its partitions long before the cluster declares it dead. This class has such a
 * *silent* process removed from their in-sync sets, by the topology change SilentRemoved
 * (docs/internals/replication/failover.md, "Silent processes").
 *
 * A member that receives nothing from its primary asks the other members whether they do. So does a new primary that
 * waits for a member's answer (R63). Once enough members agree that the silent process cannot have a majority (R60),
 * the asker proposes SilentRemoved.
 *
 * After a stall of the event loop, timers run before sockets are read, and every peer would seem silent. So a node
 * waits for two event-loop turns before it asks or answers (R61).
 *
 * Cost: one timer, which runs about once per `silentAfterMs` while no peer is silent.
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { alignedMs, type Timer } from '../../kernel/scheduler.ts'
import { GrowingLimit } from '../../kernel/timing/growing-limit.ts'
import type { NodeAt } from '../../topology/changes.ts'
import { isUp, majorityOf, type NodeIndex, type PartitionRecord } from '../../topology/topology.ts'
import { FrameType } from '../../wire/frames.ts'
import { encodeSilence, type Silence } from '../../wire/peers/silence-frames.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { ChangeBatcher } from '../state/cluster/change-batcher.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface SilenceWatchParts extends NodeState {
  readonly shipping: LogShipping
  readonly proposals: ChangeBatcher
  /** The initial interval between two questions. It grows if answers arrive only after the next question. */
  readonly askAgainMs: number
}

/** A silent process that blocks a partition. */
interface Blocker {
  readonly replica: Replica
  readonly record: PartitionRecord
  readonly node: NodeIndex
}

/** The latest question. Answers to earlier questions may be outdated, so they do not count (R61). */
interface Question {
  readonly round: number
  /** For each silent process, the other nodes that have reported it as silent too. */
  readonly reporters: ReadonlyMap<NodeIndex, Set<NodeIndex>>
  /** Partitions for which a removal was proposed. */
  readonly proposedPartitions: Set<number>
}

/** The report of a single member is not enough, because the fault may be in its own connection. */
const REPORTERS_MIN = 2
/** The upper limit of the interval. It is longer than the round-trip time of any node that can still serve. */
const ASK_AGAIN_MS_MAX = 4000

export class SilenceWatch {
  readonly #parts: SilenceWatchParts
  readonly #askInterval: GrowingLimit
  #round = 0
  /**
   * The first round that used the current interval. Late answers to earlier rounds do not lengthen the interval again.
   */
  #firstRoundOfInterval = 1
  #question: Question | undefined
  #timer: Timer | undefined
  #closed = false
  // The remaining fields have fixed values in production. Tests change them to break a safety rule.
  readonly #reportersMin: number
  readonly #needsMajority: boolean
  readonly #readsSocketsFirst: boolean
  readonly #helpsTakeovers: boolean
  readonly #ignoresOldAnswers: boolean

  constructor(parts: SilenceWatchParts) {
    this.#parts = parts
    this.#askInterval = new GrowingLimit({ firstMs: parts.askAgainMs, maxMs: ASK_AGAIN_MS_MAX })
    const { brokenRules } = parts
    this.#needsMajority = isRuleEnabled(brokenRules, 'silence-of-majority')
    this.#reportersMin = this.#needsMajority ? REPORTERS_MIN : 1
    this.#readsSocketsFirst = isRuleEnabled(brokenRules, 'silence-after-reading')
    this.#helpsTakeovers = isRuleEnabled(brokenRules, 'silence-in-takeover')
    this.#ignoresOldAnswers = isRuleEnabled(brokenRules, 'silence-latest-question')
    this.#scheduleCheck(parts.peerActivity.silentAfterMs)
  }

  /** Checks at once after a topology change, since a partition may now depend on a process that is already silent. */
  onTopologyChange(): void {
    // While a question is open, a new question would discard its answers.
    if (this.#question === undefined && this.#silentNodes().length > 0) this.#scheduleCheck(0)
  }

  /**
   * Answers which of the named processes are silent for this node too. If none is, nothing is sent.
   * @param send sends a frame to the asking node
   */
  onQuestion({ round, incarnations }: Silence, send: (message: Uint8Array) => void): void {
    this.#afterSocketReads(() => {
      const nodes = this.#parts.topology.current?.nodes ?? []
      const silent = this.#silentNodes().map((node) => nodes[node]?.incarnation as string)
      const silentHereToo = incarnations.filter((incarnation) => silent.includes(incarnation))
      if (silentHereToo.length > 0)
        send(encodeSilence(FrameType.silent, { round, incarnations: silentHereToo }))
    })
  }

  onAnswer(from: NodeIndex, { round, incarnations }: Silence): void {
    const question = this.#question
    if (question === undefined) return
    if (question.round !== round && this.#ignoresOldAnswers) {
      if (round < this.#firstRoundOfInterval) return
      this.#askInterval.timedOut()
      this.#firstRoundOfInterval = this.#round + 1
      return
    }
    const nodes = this.#parts.topology.current?.nodes ?? []
    for (const [node, reporters] of question.reporters)
      if (incarnations.includes(nodes[node]?.incarnation as string)) reporters.add(from)
    this.#proposeRemovals(question, this.#findBlockers())
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #scheduleCheck(delayMs: number): void {
    this.#timer?.cancel()
    if (this.#closed) return
    this.#timer = this.#parts.scheduler.after(delayMs, () => {
      this.#timer = undefined
      this.#afterSocketReads(() => this.#check())
    })
  }

  /** Runs the task after the sockets were read, so that frames which arrived during a stall are counted. */
  #afterSocketReads(task: () => void): void {
    const { scheduler } = this.#parts
    const run = (): void => {
      if (!this.#closed) task()
    }
    if (this.#readsSocketsFirst) scheduler.nextTurn(() => scheduler.nextTurn(run))
    else run()
  }

  #check(): void {
    const blockers = this.#findBlockers()
    if (blockers.length > 0) this.#ask(blockers)
    else {
      this.#question = undefined
      this.#askInterval.reset()
      this.#firstRoundOfInterval = this.#round + 1
    }
    if (this.#timer === undefined)
      this.#scheduleCheck(blockers.length > 0 ? this.#askInterval.ms : this.#nextCheckDelayMs())
  }

  #ask(blockers: readonly Blocker[]): void {
    const { shipping, topology } = this.#parts
    const question: Question = {
      round: ++this.#round,
      reporters: new Map(blockers.map(({ node }) => [node, new Set()])),
      proposedPartitions: new Set(),
    }
    this.#question = question
    const incarnations = [...question.reporters.keys()].map(
      (node) => topology.current?.nodes[node]?.incarnation as string,
    )
    const frame = { round: question.round, incarnations }
    const recipients = new Set(blockers.flatMap(({ record }) => record.inSync))
    for (const node of recipients)
      if (!question.reporters.has(node)) shipping.peer(node)?.send(encodeSilence(FrameType.silence, frame))
    this.#proposeRemovals(question, blockers)
  }

  /** Proposes the removals for which enough members have answered. */
  #proposeRemovals(question: Question, blockers: readonly Blocker[]): void {
    const { topology, logger, proposals } = this.#parts
    const { self } = topology
    const removalCounts = new Map<NodeIndex, number>()
    for (const { replica, record, node } of blockers) {
      const { partition, partitionEpoch } = replica
      const reporters = question.reporters.get(node)
      if (reporters === undefined || question.proposedPartitions.has(partition)) continue
      const count = record.inSync.filter((member) => member === self || reporters.has(member)).length
      if (count < this.#reportersNeeded(record)) continue
      question.proposedPartitions.add(partition)
      const removal = { partition, partitionEpoch: partitionEpoch as NodeAt['partitionEpoch'], node }
      proposals.removeSilent(removal)
      removalCounts.set(node, (removalCounts.get(node) ?? 0) + 1)
    }
    for (const [node, partitions] of removalCounts)
      logger.warn('replacing an unresponsive node', { peer: topology.nodeId(node), partitions })
  }

  /** The number of members that must report a process as silent, so that the rest cannot form a majority with it. */
  #reportersNeeded({ inSync }: PartitionRecord): number {
    const countToDenyMajority = this.#needsMajority ? inSync.length - majorityOf(inSync.length) + 1 : 1
    return Math.max(this.#reportersMin, countToDenyMajority)
  }

  /** The silent processes that partitions of this node wait for, one per partition. */
  #findBlockers(): Blocker[] {
    const { topology, replicas } = this.#parts
    const { current, self } = topology
    const silent = this.#silentNodes()
    if (current === undefined || silent.length === 0) return []
    const blockers: Blocker[] = []
    for (const replica of replicas) {
      const record = current.partitions[replica.partition]
      if (record?.partitionEpoch !== replica.partitionEpoch || !record.inSync.includes(self)) continue
      const waitsFor = record.primary === self ? this.#awaitedByTakeover(replica) : [record.primary]
      const node = waitsFor.find((peer) => silent.includes(peer))
      if (node !== undefined) blockers.push({ replica, record, node })
    }
    return blockers
  }

  #awaitedByTakeover({ state }: Replica): readonly NodeIndex[] {
    return state.kind === 'taking-over' && this.#helpsTakeovers ? state.takeover.awaitedNodes : []
  }

  /** The processes that are up in the topology, but from which this node has received nothing for too long. */
  #silentNodes(): NodeIndex[] {
    const { topology, clock, peerActivity } = this.#parts
    const nowMs = clock.monotonicMs()
    return (topology.current?.nodes ?? []).flatMap(({ state }, node) =>
      node !== topology.self && isUp(state) && peerActivity.isSilent(node, nowMs) ? [node] : [],
    )
  }

  /** The time until the next peer would count as silent, if nothing more arrived. */
  #nextCheckDelayMs(): number {
    const { topology, clock, peerActivity } = this.#parts
    const { silentAfterMs } = peerActivity
    const nowMs = clock.monotonicMs()
    let nextMs = silentAfterMs
    topology.current?.nodes.forEach(({ state }, node) => {
      if (node === topology.self || !isUp(state)) return
      const leftMs = silentAfterMs - peerActivity.silentMs(node, nowMs)
      if (leftMs >= 0) nextMs = Math.min(nextMs, leftMs + 1)
    })
    return Math.min(nextMs, alignedMs(this.#parts.scheduler, nextMs))
  }
}
