/**
 * Makes sure that a cluster which goes on loses nothing with a node that stops (docs/internals/replication.md, "Orderly stops").
 *
 * A partition is *passed on* if its members that stay are a valid set. Otherwise it would start over without this node, and
 * that outdates the node's snapshot. So the node tells all others that it is stopping, and which nodes have agreed to take such
 * partitions (handoff-targets.ts). The coordinator has them copied there (control/rebalance/plan.ts), and their primaries hand over.
 * A partition that no node takes is *kept*: only the snapshot has it. The node has that recorded, so that the partition waits
 * for it (topology/kept-partitions.ts). Otherwise the stop ends with an error.
 *
 * If no majority stays, nothing is handed over, and nothing starts over before a majority is back. The node still tries to
 * have the partitions recorded that such a majority could lack.
 */

import type { ControlPlane } from '../../control/control-plane.ts'
import type { NodeCalls } from '../../control/node-calls.ts'
import { type HandoffTarget, majorityStays, STOPPING } from '../../control/node-phases.ts'
import type { Clock } from '../../kernel/clock.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { every, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import { sleep } from '../../kernel/sleep.ts'
import type { Liveness } from '../../membership/liveness.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { KEPT_WAIT_MS } from '../../topology/kept-partitions.ts'
import {
  isUp,
  majorityOf,
  type NodeIndex,
  type NodeRecord,
  type PartitionRecord,
} from '../../topology/topology.ts'
import { isBlocked, setsToHold, validInSync } from '../../topology/validity.ts'
import { HandoffTargets } from './handoff-targets.ts'

export interface ShutdownHandoffPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly calls: Pick<NodeCalls, 'call'>
  readonly control: Pick<ControlPlane, 'coordinator' | 'linkTo' | 'propose'>
  readonly liveness: Pick<Liveness, 'verdict'>
}

interface Peer {
  isAsked: boolean
  isStopping: boolean
  /** It runs a release that knows no heirs. */
  isEarlier: boolean
  answeredMs: number | undefined
}

const TELL_MS = 250
const CHECK_MS = 10
/** A node that does not answer for so long does not count as one that stays. */
const SILENT_MS = 5000
/** How long the node waits for other sites that receive nothing. */
const UNDELIVERED_MS = 10_000
/** How long the node waits for the record if no majority stays. The voters may be gone at any moment. */
const LAST_COMMIT_MS = 1000

export class ShutdownHandoff {
  readonly #plane: DataPlane
  readonly #ports: ShutdownHandoffPorts
  readonly #begunMs: number
  readonly #timer: Timer
  /** By incarnation. */
  readonly #peers = new Map<string, Peer>()
  readonly #heirs: HandoffTargets
  /** The partitions that no node takes. */
  #kept: ReadonlySet<number> = new Set()
  /** A coordinator whose release knows no heirs. */
  #earlierCoordinator: string | undefined
  /** From then on the node keeps whatever depends on it. */
  #isHandOverEnded = false
  #isClosed = false
  #isSaved = true
  #undelivered = 0
  /** When the number of partitions last changed for which other sites are waited. */
  #deliveredMs: number
  #hasGivenUpSites = false

  /** Begins at once. */
  constructor(plane: DataPlane, ports: ShutdownHandoffPorts) {
    this.#plane = plane
    this.#ports = ports
    this.#begunMs = ports.clock.monotonicMs()
    this.#deliveredMs = this.#begunMs
    this.#heirs = new HandoffTargets(plane, ports.calls, () => this.#step())
    this.#timer = every(ports.scheduler, TELL_MS, () => this.#step())
    this.#step()
  }

  /** Whether the other nodes go on with all that this one holds. */
  get isPassedOn(): boolean {
    return this.#goesOn() && this.#left().length === 0
  }

  /**
   * Waits until the node may leave.
   * @param handOverByMs monotonic time from which it keeps what it has not handed over
   * @param recordByMs monotonic time until which it waits for the record to show that
   * @returns what is lost if it leaves now
   */
  async complete(handOverByMs: number, recordByMs: number): Promise<string | undefined> {
    const isLate = (): boolean => this.#left().some((partition) => !this.#kept.has(partition))
    await this.#waitWhile(() => this.#goesOn() && (isLate() || this.#awaited().length > 0), handOverByMs)
    this.#isHandOverEnded = true
    this.#proposeKept()
    const isPending = (): boolean => this.#unrecorded(this.#plane.replicator.self).length > 0
    await this.#waitWhile(() => this.#goesOn() && isPending(), recordByMs)
    if (!this.#goesOn()) {
      const untilMs = Math.min(recordByMs, this.#ports.clock.monotonicMs() + LAST_COMMIT_MS)
      await this.#waitWhile(() => this.#majorityRuns() && isPending(), untilMs)
      return undefined
    }
    const left = this.#left()
    const recorded = this.#recorded(this.#plane.replicator.self)
    if (left.some((partition) => !recorded.has(partition))) return this.#loss(left.length, isLate())
    if (left.length > 0)
      this.#ports.log.warn(
        `only the snapshot of this node has some partitions, and they do not serve: start it again within ${KEPT_WAIT_MS / 60_000} minutes, or run \`ringcache cluster recover --accept-loss\` to go on without their entries`,
        { partitions: left.length },
      )
    if (this.#hasGivenUpSites || this.#awaited().length > 0)
      return 'other sites lack changes that the remaining nodes cannot send, and may empty those partitions: keep the synchronizer running while nodes stop'
    return undefined
  }

  /** The snapshot has failed, so no partition is to wait for it. */
  keepNothing(): void {
    this.#isSaved = false
  }

  close(): void {
    this.#isClosed = true
    this.#timer.cancel()
  }

  async #waitWhile(condition: () => boolean, untilMs: number): Promise<void> {
    const { clock, scheduler } = this.#ports
    while (condition() && clock.monotonicMs() < untilMs) await sleep(scheduler, CHECK_MS)
  }

  #loss(count: number, isLate: boolean): string {
    if (isLate)
      return `${count} partitions were not handed over in time, and start over if the cluster goes on without this node: raise snapshots.stopTimeout, or drain the node first`
    if (!this.#isSaved)
      return `${count} partitions are neither handed over nor saved, and lose their latest entries: repair the disk of the snapshots, and start the node again`
    const why = isSupported(this.#plane.topology, 'keptPartitions')
      ? 'the voters have not recorded that in time'
      : 'the cluster waits longer only once all nodes are upgraded'
    const cause =
      this.#earlierCoordinator === undefined
        ? 'no other node has room for them, or can take them with its release and settings'
        : `${this.#earlierCoordinator} coordinates and runs an earlier release`
    return `${count} partitions were not handed over, because ${cause}. They do not serve, and lose their entries unless this node is back within 10 s, since ${why}: start it again at once`
  }

  #step(): void {
    const { topology, replicator } = this.#plane
    const self = topology.nodes[replicator.self]
    if (self === undefined || this.#isClosed) return
    const goesOn = this.#goesOn()
    const said = {
      nodeId: self.nodeId,
      incarnation: self.incarnation,
      heirs: goesOn ? this.#seekTargets() : [],
    }
    for (const { nodeId, incarnation, state } of topology.nodes)
      if (isUp(state)) void this.#tell(nodeId, incarnation, said)
    if (this.#isHandOverEnded || !goesOn) this.#proposeKept()
    if (!goesOn) return
    const awaited = this.#awaited()
    const nowMs = this.#ports.clock.monotonicMs()
    if (awaited.length === 0 || awaited.length !== this.#undelivered) this.#deliveredMs = nowMs
    this.#undelivered = awaited.length
    this.#hasGivenUpSites ||= nowMs - this.#deliveredMs >= UNDELIVERED_MS
    for (const replica of replicator.primaries) {
      const record = topology.partitions[replica.partition]
      if (record === undefined || this.#isPassedOn(record) || awaited.includes(replica)) continue
      const heir = record.inSync.find((node) => this.#stays(node))
      if (heir !== undefined) replicator.movePrimary(replica.partition, heir)
    }
  }

  #seekTargets(): readonly HandoffTarget[] {
    const { nodes } = this.#plane.topology
    const stays = (node: NodeIndex): boolean => this.#stays(node, this.#begunMs)
    const { coordinator } = this.#ports.control
    const isEarlier = nodes.some(
      ({ nodeId, incarnation, state }) =>
        nodeId === coordinator && isUp(state) && this.#peers.get(incarnation)?.isEarlier === true,
    )
    const able = nodes.flatMap(({ state }, node) =>
      !isEarlier && state === 'active' && stays(node) ? node : [],
    )
    const { heirs, kept } = this.#heirs.seek(
      this.#left().filter((partition) => !this.#heirs.goesTo(partition, stays)),
      able,
    )
    this.#kept = kept
    this.#earlierCoordinator = isEarlier ? coordinator : undefined
    return heirs
  }

  /** Also for other members that stop: one that has left a partition to this node may still be its primary, and have more. */
  #proposeKept(): void {
    const { topology, replicator } = this.#plane
    topology.nodes.forEach(({ nodeId, incarnation, state }, node) => {
      const isStopping = node === replicator.self || this.#peers.get(incarnation)?.isStopping === true
      const partitions = isStopping && isUp(state) ? this.#unrecorded(node) : []
      if (partitions.length > 0)
        this.#ports.control.propose({ kind: 'PartitionsKept', process: { nodeId, incarnation }, partitions })
    })
  }

  /** The partitions that are to wait for this member, and that the record does not list for it yet. */
  #unrecorded(node: NodeIndex): number[] {
    const { topology } = this.#plane
    if (!isSupported(topology, 'keptPartitions')) return []
    if (!this.#isSaved && node === this.#plane.replicator.self) return []
    const recorded = this.#recorded(node)
    return this.#left().filter((partition) => {
      const { inSync = [] } = topology.partitions[partition] ?? {}
      return inSync.includes(node) && !recorded.has(partition) && this.#mayBeLacked(inSync)
    })
  }

  #recorded(node: NodeIndex): ReadonlySet<number> {
    return new Set(this.#plane.topology.nodes[node]?.kept)
  }

  /** Whether none of these members stays, and the voters can form a majority without them. */
  #mayBeLacked(members: readonly NodeIndex[]): boolean {
    const { nodes, voters } = this.#plane.topology
    if (members.some((node) => this.#stays(node))) return false
    const others = voters.filter(({ nodeId }) => !members.some((node) => nodes[node]?.nodeId === nodeId))
    return others.length >= majorityOf(voters.length)
  }

  async #tell(nodeId: string, incarnation: string, self: object): Promise<void> {
    const { calls, clock } = this.#ports
    const peer = this.#peers.get(incarnation) ?? {
      isAsked: false,
      isStopping: false,
      isEarlier: false,
      answeredMs: undefined,
    }
    this.#peers.set(incarnation, peer)
    if (peer.isAsked) return
    peer.isAsked = true
    try {
      const reply = await calls.call(nodeId, STOPPING, self, { timeoutMs: SILENT_MS })
      if ('incarnation' in reply && reply.incarnation !== incarnation) return
      peer.isEarlier = !('incarnation' in reply)
      peer.isStopping = 'isStopping' in reply && reply.isStopping === true
      peer.answeredMs = clock.monotonicMs()
    } catch (error) {
      if (toCacheError(error).code !== 'UNSUPPORTED') return
      peer.isEarlier = true
      peer.answeredMs = clock.monotonicMs()
    } finally {
      peer.isAsked = false
    }
  }

  /** @param unansweredMs stands in for the time of the first answer until that arrives */
  #stays(node: NodeIndex, unansweredMs: number = Number.NEGATIVE_INFINITY): boolean {
    const { topology, replicator } = this.#plane
    const record = topology.nodes[node]
    if (record === undefined || !isUp(record.state) || node === replicator.self) return false
    if (this.#hasEnded(record)) return false
    const { isStopping = false, answeredMs = unansweredMs } = this.#peers.get(record.incarnation) ?? {}
    return !isStopping && this.#ports.clock.monotonicMs() - answeredMs < SILENT_MS
  }

  /** Without a majority the record cannot show that, and a single survivor gets no proof of it. */
  #hasEnded({ nodeId, incarnation, address }: NodeRecord): boolean {
    const { control, liveness } = this.#ports
    if (control.linkTo(nodeId, address).isRefused) return true
    const verdict = liveness.verdict(nodeId, incarnation)
    // An answer refutes a declared death.
    return (
      verdict === 'left' || (verdict === 'dead' && this.#peers.get(incarnation)?.answeredMs === undefined)
    )
  }

  #goesOn(): boolean {
    return majorityStays(this.#plane.topology, (node) => !this.#stays(node, this.#begunMs))
  }

  #majorityRuns(): boolean {
    const { topology } = this.#plane
    const ended = topology.nodes.map((record) => this.#hasEnded(record))
    return majorityStays(topology, (node) => ended[node] === true)
  }

  #isPassedOn(record: PartitionRecord): boolean {
    return validInSync(
      setsToHold(record),
      record.inSync.filter((node) => this.#stays(node)),
    )
  }

  /** The partitions that depend on this node. One without a primary cannot be copied. */
  #left(): number[] {
    const { topology, replicator } = this.#plane
    return topology.partitions.flatMap((record, partition) =>
      record.inSync.includes(replicator.self) && !isBlocked(topology, record) && !this.#isPassedOn(record)
        ? partition
        : [],
    )
  }

  /** The replicas that the other sites still need. */
  #awaited(): Replica[] {
    const { primaries, sites } = this.#plane.replicator
    return this.#hasGivenUpSites ? [] : primaries.filter((replica) => sites.isAheadOfCopies(replica))
  }
}
