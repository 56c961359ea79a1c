/**
 * Makes sure that the remaining cluster loses no data when a node stops (docs/internals/replication/recovery.md,
 * "Orderly stops").
 *
 * A partition is *passed on* if enough of its in-sync replicas stay for it to continue. Otherwise it would start over
 * without this node's entries, which also makes the node's snapshot obsolete. So the node notifies all others that it
 * is stopping, and names the handoff targets: the nodes that have agreed to take those partitions (handoff-targets.ts).
 * The coordinator has the partitions copied there (control/rebalance/plan.ts), and their primaries hand over.
 *
 * A partition that no node takes is *kept*: only this node's snapshot has it. The node records that in the topology, so
 * that the partition waits for its return (topology/kept-partitions.ts). If that fails, the stop ends with an error.
 *
 * If no majority of the voters stays, the whole cluster is stopping. Nothing is copied then, and no partition starts
 * over until a majority is back. A replica that stays is still made primary, because it could not tell later that its
 * entries are current. The next majority might not include any replica of some partitions, so the node also tries to
 * record those partitions as kept.
 */

import type { ControlPlane } from '../../control/control-plane.ts'
import type { NodeCalls } from '../../control/node-calls.ts'
import {
  type HandoffTarget,
  majorityStays,
  STOPPING_TOPIC,
  type StopNotice,
} from '../../control/node-phases.ts'
import type { FullDataPlane } from '../../features/features.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Log } from '../../kernel/log.ts'
import { every, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { Liveness } from '../../membership/liveness.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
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
  readonly control: Pick<ControlPlane, 'linkTo' | 'propose'>
  readonly liveness: Pick<Liveness, 'verdict'>
}

interface Peer {
  isCallPending: boolean
  isStopping: boolean
  answeredMs: number | undefined
}

const NOTIFY_MS = 250
const CHECK_MS = 10
/** A node that has not answered for this long does not count as staying. */
const SILENT_MS = 5000
/** How long the node waits while the replication of its changes to other clusters (sites) makes no progress. */
const SITE_STALL_LIMIT_MS = 10_000
/**
 * How long the node waits for its kept partitions to be committed if no majority stays. The wait is short, because the
 * voters may be gone at any moment.
 */
const LAST_COMMIT_WAIT_MS = 1000
/** How long the node waits for replicas that stay to become primaries, if no majority stays. */
const LAST_MOVES_WAIT_MS = 5000

export class ShutdownHandoff {
  readonly #plane: FullDataPlane
  readonly #ports: ShutdownHandoffPorts
  readonly #begunMs: number
  readonly #timer: Timer
  /** What each process has answered to the stop notice, by incarnation. */
  readonly #peers = new Map<string, Peer>()
  readonly #targets: HandoffTargets
  /** The partitions that no node takes. */
  #keptPartitions: ReadonlySet<number> = new Set()
  /** Once this is set, every partition that is not passed on counts as kept. */
  #isHandOverEnded = false
  #isClosed = false
  #isSnapshotSaved = true
  #undeliveredCount = 0
  /** When the number of partitions with undelivered changes for other sites last changed. */
  #lastSiteProgressMs: number
  #hasGivenUpSites = false

  /** Starts the handoff at once. */
  constructor(plane: FullDataPlane, ports: ShutdownHandoffPorts) {
    this.#plane = plane
    this.#ports = ports
    this.#begunMs = ports.clock.monotonicMs()
    this.#lastSiteProgressMs = this.#begunMs
    this.#targets = new HandoffTargets(plane, ports.calls, () => this.#step())
    this.#timer = every(ports.scheduler, NOTIFY_MS, () => this.#step())
    this.#step()
  }

  /** Whether the remaining nodes can continue with all partitions that this node holds. */
  get isPassedOn(): boolean {
    return this.#clusterContinues() && this.#dependentPartitions().length === 0
  }

  /**
   * Waits until the node may leave.
   * @param handOverByMs monotonic time after which partitions that are not handed over count as kept
   * @param recordByMs monotonic time until which the node waits for the topology to list the kept partitions
   * @returns a description of what is lost if the node leaves now, or undefined if nothing is
   */
  async complete(handOverByMs: number, recordByMs: number): Promise<string | undefined> {
    const hasPendingHandoffs = (): boolean =>
      this.#dependentPartitions().some((partition) => !this.#keptPartitions.has(partition))
    await this.#waitWhile(
      () => this.#clusterContinues() && (hasPendingHandoffs() || this.#neededBySites().length > 0),
      handOverByMs,
    )
    this.#isHandOverEnded = true
    this.#proposeKept()
    const hasUnrecordedPartitions = (): boolean =>
      this.#unrecordedKeptPartitions(this.#plane.replicator.self).length > 0
    await this.#waitWhile(() => this.#clusterContinues() && hasUnrecordedPartitions(), recordByMs)
    if (!this.#clusterContinues()) {
      const movesByMs = Math.min(recordByMs, this.#ports.clock.monotonicMs() + LAST_MOVES_WAIT_MS)
      await this.#waitWhile(() => this.#majorityRuns() && this.#hasPrimariesToMove(), movesByMs)
      const untilMs = Math.min(recordByMs, this.#ports.clock.monotonicMs() + LAST_COMMIT_WAIT_MS)
      await this.#waitWhile(() => this.#majorityRuns() && hasUnrecordedPartitions(), untilMs)
      return undefined
    }
    const remainingPartitions = this.#dependentPartitions()
    const recorded = this.#recordedKeptPartitions(this.#plane.replicator.self)
    if (remainingPartitions.some((partition) => !recorded.has(partition)))
      return this.#describeLoss(remainingPartitions.length, hasPendingHandoffs())
    if (remainingPartitions.length > 0)
      this.#ports.log.warn(
        `only the snapshot of this node has some partitions, and they do not serve: start it again within ${KEPT_WAIT_MS / 60_000} minutes, or run \`ringcache cluster recover --accept-loss\` to go on without their entries`,
        { partitions: remainingPartitions.length },
      )
    if (this.#hasGivenUpSites || this.#neededBySites().length > 0)
      return 'other sites lack changes that the remaining nodes cannot send, and may empty those partitions: keep the synchronizer running while nodes stop'
    return undefined
  }

  /** Called when the snapshot has failed. No partition should then wait for this node's return. */
  onSnapshotFailed(): void {
    this.#isSnapshotSaved = false
  }

  close(): void {
    this.#isClosed = true
    this.#timer.cancel()
  }

  async #waitWhile(condition: () => boolean, untilMs: number): Promise<void> {
    const { clock, scheduler } = this.#ports
    while (condition() && clock.monotonicMs() < untilMs) await sleep(scheduler, CHECK_MS)
  }

  #describeLoss(count: number, hasPendingHandoffs: boolean): string {
    if (hasPendingHandoffs)
      return `${count} partitions were not handed over in time, and start over if the cluster goes on without this node: raise snapshots.stopTimeout, or drain the node first`
    if (!this.#isSnapshotSaved)
      return `${count} partitions are neither handed over nor saved, and lose their latest entries: repair the disk of the snapshots, and start the node again`
    return `${count} partitions were not handed over, because no other node has room for them, or can take them with its settings. They do not serve, and lose their entries unless this node is back within 10 s, since the voters have not recorded that in time: start it again at once`
  }

  #step(): void {
    const { topology, replicator } = this.#plane
    const self = topology.nodes[replicator.self]
    if (self === undefined || this.#isClosed) return
    const clusterContinues = this.#clusterContinues()
    const notice = {
      nodeId: self.nodeId,
      incarnation: self.incarnation,
      heirs: clusterContinues ? this.#seekTargets() : [],
    }
    for (const { nodeId, incarnation, state } of topology.nodes)
      if (isUp(state)) void this.#notify(nodeId, incarnation, notice)
    if (this.#isHandOverEnded || !clusterContinues) this.#proposeKept()
    if (!clusterContinues && !this.#majorityRuns()) return
    const undeliveredReplicas = this.#neededBySites()
    const nowMs = this.#ports.clock.monotonicMs()
    if (undeliveredReplicas.length === 0 || undeliveredReplicas.length !== this.#undeliveredCount)
      this.#lastSiteProgressMs = nowMs
    this.#undeliveredCount = undeliveredReplicas.length
    this.#hasGivenUpSites ||= nowMs - this.#lastSiteProgressMs >= SITE_STALL_LIMIT_MS
    for (const replica of replicator.primaries) {
      const record = topology.partitions[replica.partition]
      if (record === undefined || this.#isPassedOn(record) || undeliveredReplicas.includes(replica)) continue
      const newPrimary = record.inSync.find((node) => this.#stays(node))
      if (newPrimary !== undefined) replicator.movePrimary(replica.partition, newPrimary)
    }
  }

  /** Whether a replica stays in a partition that is not passed on yet. */
  #hasPrimariesToMove(): boolean {
    const { partitions } = this.#plane.topology
    return this.#dependentPartitions().some((partition) =>
      partitions[partition]?.inSync.some((node) => this.#stays(node, this.#begunMs)),
    )
  }

  #seekTargets(): readonly HandoffTarget[] {
    const { nodes } = this.#plane.topology
    const stays = (node: NodeIndex): boolean => this.#stays(node, this.#begunMs)
    const eligibleNodes = nodes.flatMap(({ state }, node) => (state === 'active' && stays(node) ? node : []))
    const { targets, kept } = this.#targets.findTargets(
      this.#dependentPartitions().filter((partition) => !this.#targets.reachesStayingNode(partition, stays)),
      eligibleNodes,
    )
    this.#keptPartitions = kept
    return targets
  }

  /**
   * Proposes to record the kept partitions, also on behalf of other stopping nodes. Another node may have relied on
   * this node to stay, and so recorded nothing itself, although it is still the primary and has newer writes.
   */
  #proposeKept(): void {
    const { topology, replicator } = this.#plane
    topology.nodes.forEach(({ nodeId, incarnation, state }, node) => {
      const isStopping = node === replicator.self || this.#peers.get(incarnation)?.isStopping === true
      const partitions = isStopping && isUp(state) ? this.#unrecordedKeptPartitions(node) : []
      if (partitions.length > 0)
        this.#ports.control.propose({ kind: 'PartitionsKept', process: { nodeId, incarnation }, partitions })
    })
  }

  /** The partitions that must wait for the return of `node`, but that the topology does not list as kept by it yet. */
  #unrecordedKeptPartitions(node: NodeIndex): number[] {
    const { topology } = this.#plane
    if (!this.#isSnapshotSaved && node === this.#plane.replicator.self) return []
    const recorded = this.#recordedKeptPartitions(node)
    return this.#dependentPartitions().filter((partition) => {
      const { inSync = [] } = topology.partitions[partition] ?? {}
      return inSync.includes(node) && !recorded.has(partition) && this.#majorityMayLackCopy(inSync)
    })
  }

  #recordedKeptPartitions(node: NodeIndex): ReadonlySet<number> {
    return new Set(this.#plane.topology.nodes[node]?.kept)
  }

  /** Whether none of these members stays, and the voters can form a majority without them. */
  #majorityMayLackCopy(members: readonly NodeIndex[]): boolean {
    const { nodes, voters } = this.#plane.topology
    if (members.some((node) => this.#stays(node))) return false
    const others = voters.filter(({ nodeId }) => !members.some((node) => nodes[node]?.nodeId === nodeId))
    return others.length >= majorityOf(voters.length)
  }

  async #notify(nodeId: string, incarnation: string, self: StopNotice): Promise<void> {
    const { calls, clock } = this.#ports
    const peer = this.#peers.get(incarnation) ?? {
      isCallPending: false,
      isStopping: false,
      answeredMs: undefined,
    }
    this.#peers.set(incarnation, peer)
    if (peer.isCallPending) return
    peer.isCallPending = true
    try {
      const reply = await calls.call(nodeId, STOPPING_TOPIC, self, { timeoutMs: SILENT_MS })
      if (reply.incarnation !== incarnation) return
      peer.isStopping = reply.isStopping
      peer.answeredMs = clock.monotonicMs()
    } catch {
      // The next notice repeats the call.
    } finally {
      peer.isCallPending = false
    }
  }

  /**
   * Whether `node` keeps running after this node has stopped.
   * @param assumedAnswerMs the answer time to assume for a node that has not answered yet
   */
  #stays(node: NodeIndex, assumedAnswerMs: number = Number.NEGATIVE_INFINITY): boolean {
    const { topology, replicator } = this.#plane
    const record = topology.nodes[node]
    if (record === undefined || !isUp(record.state) || node === replicator.self) return false
    if (this.#hasEnded(record)) return false
    const { isStopping = false, answeredMs = assumedAnswerMs } = this.#peers.get(record.incarnation) ?? {}
    return !isStopping && this.#ports.clock.monotonicMs() - answeredMs < SILENT_MS
  }

  /**
   * Whether the process has ended, judged by its connection and by gossip. Without a majority the topology cannot
   * record a failure, and a single survivor gets no confirmation from others.
   */
  #hasEnded({ nodeId, incarnation, address }: NodeRecord): boolean {
    const { control, liveness } = this.#ports
    if (control.linkTo(nodeId, address).isRefused) return true
    const verdict = liveness.verdict(nodeId, incarnation)
    // A process that has answered the stop notice counts as running, even if gossip has declared it dead.
    return (
      verdict === 'left' || (verdict === 'dead' && this.#peers.get(incarnation)?.answeredMs === undefined)
    )
  }

  /** Whether a majority of the voters remains after all stopping nodes have left. */
  #clusterContinues(): boolean {
    return majorityStays(this.#plane.topology, (node) => !this.#stays(node, this.#begunMs))
  }

  /** Whether a majority of the voters runs now, including voters that are stopping. */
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

  /**
   * The partitions that cannot continue without this node. Those without a primary cannot be copied, and are omitted.
   */
  #dependentPartitions(): number[] {
    const { topology, replicator } = this.#plane
    return topology.partitions.flatMap((record, partition) =>
      record.inSync.includes(replicator.self) && !isBlocked(topology, record) && !this.#isPassedOn(record)
        ? partition
        : [],
    )
  }

  /** The primary replicas with changes that other sites still need, and that a newly copied replica could not send. */
  #neededBySites(): Replica[] {
    const { primaries } = this.#plane.replicator
    const sites = this.#plane.features.links
    return this.#hasGivenUpSites ? [] : primaries.filter((replica) => sites.wouldMoveCauseGap(replica))
  }
}
