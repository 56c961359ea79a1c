/** Serves the admin calls for the cluster, its nodes and its regions, from the newest topology that this node knows. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { type Finding, messageOf, sortedBySeverity } from '../../control/rebalance/findings.ts'
import { EtaEstimator, progressOf, RingChangeTracker, stepsLeft } from '../../control/rebalance/progress.ts'
import { cancelledRing, drainedRing, fullRing, ringChange } from '../../control/rebalance/ring-change.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { everyAligned, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import type { StartOver, TopologyChange } from '../../topology/changes.ts'
import { ownDataNodesOf, starvedGroup } from '../../topology/placement/groups.ts'
import { isLinked } from '../../topology/sites.ts'
import type { NodeRecord, RingNode, Topology } from '../../topology/topology.ts'
import { isBlocked, lacksValidSet } from '../../topology/validity.ts'
import { RELEASE_VERSION } from '../../wire/release.ts'
import type * as api from '../../wire/services/admin.ts'
import { Availability } from './availability.ts'
import { findGroup } from './groups-admin.ts'
import { buildAlteredRegion, buildNewRegion, findRegion } from './region-settings.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'
import { copiesToBuild, loadsView, nodeView, plannedPlacement, progressView, regionView } from './views.ts'

export interface AdminPorts {
  readonly control: ClusterControl
  readonly nodeId: string
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Gathers the findings that the topology does not show, by asking the nodes. */
  readonly survey?: (topology: Topology) => Promise<Finding[]>
  /**
   * Gathers only the findings that endanger the next failover.
   * @param testsDisks whether the nodes first test their disks with a write
   */
  readonly dangers?: (topology: Topology, testsDisks: boolean) => Promise<Finding[]>
}

const PROGRESS_SAMPLE_MS = 1000

export class AdminService implements Partial<api.AdminApi> {
  readonly #ports: AdminPorts
  readonly #eta = new EtaEstimator()
  readonly #lastChange = new RingChangeTracker()
  #timer: Timer | undefined

  constructor(ports: AdminPorts) {
    this.#ports = ports
  }

  /** Samples the progress of rebalances, to estimate when they end. */
  start(): void {
    const ports = this.#ports
    let lastCount: { readonly topology: Topology; readonly steps: number } | undefined
    this.#timer = everyAligned(ports.scheduler, PROGRESS_SAMPLE_MS, () => {
      const topology = ports.control.topology()
      if (topology === undefined) return
      this.#lastChange.observe(topology)
      if (lastCount?.topology !== topology) lastCount = { topology, steps: stepsLeft(progressOf(topology)) }
      this.#eta.observe(lastCount.steps, ports.clock.monotonicMs())
    })
  }

  close(): void {
    this.#timer?.cancel()
  }

  async status(): Promise<api.StatusReply> {
    const dangers = (await this.#ports.dangers?.(this.#topology(), false)) ?? []
    const topology = this.#topology()
    const presentNodes = topology.nodes.filter(({ state }) => state !== 'gone')
    const availability = this.#availability(topology)
    const { all, full, blocked, unsettled } = availability.partitions
    const findings = sortedBySeverity([...availability.findings, ...dangers])
    return {
      clusterId: topology.clusterId,
      clusterName: topology.clusterName,
      epoch: topology.epoch,
      nodeId: this.#ports.nodeId,
      nodes: presentNodes.length,
      nodesUp: availability.nodesUp,
      partitions: all,
      partitionsFull: full,
      partitionsBlocked: blocked,
      partitionsUnsettled: unsettled,
      voters: topology.voters.map(({ nodeId }) => nodeId),
      regions: topology.regions.map(({ name }) => name),
      safe: !findings.some(({ unsafe }) => unsafe),
      majorityLost: !availability.hasMajority,
      problem: problemOf(findings),
      version: RELEASE_VERSION,
      ...availability.copies,
      progress: this.#progress(topology),
    }
  }

  async clusterCheck(): Promise<api.ClusterCheckReply> {
    const topology = this.#topology()
    const nodeFindings = (await this.#ports.survey?.(topology)) ?? []
    const findings = sortedBySeverity([...this.#availability(topology).findings, ...nodeFindings])
    return {
      safe: !findings.some(({ unsafe }) => unsafe),
      findings: findings.map((one) => ({
        severity: one.severity,
        code: one.code,
        message: messageOf(one),
        count: one.count,
      })),
    }
  }

  async clusterSafe(): Promise<api.ClusterSafeReply> {
    const localFindings = (): Finding[] => this.#availability(this.#topology()).findings
    // Commands that wait for safety poll this call, so disks are tested only when the answer depends on them.
    const testsDisks = !localFindings().some(({ unsafe }) => unsafe)
    const dangers = (await this.#ports.dangers?.(this.#topology(), testsDisks)) ?? []
    const reasons = [...localFindings(), ...dangers].filter(({ unsafe }) => unsafe).map(messageOf)
    return { safe: reasons.length === 0, reasons }
  }

  async rebalance({ action, includeDrained }: api.RebalanceRequest): Promise<api.RebalanceReply> {
    const targetRingOf = (topology: Topology): RingNode[] =>
      fullRing(topology, includeDrained ? 'take back' : 'keep')
    switch (action) {
      case 'SHOW':
        break
      case 'START':
        await this.#commit((topology) => [
          ringChange(topology, targetRingOf(topology)),
          pauseChange(topology, false),
        ])
        break
      case 'DRY_RUN': {
        const topology = this.#topology()
        const plan = plannedPlacement(topology, targetRingOf(topology))
        return {
          progress: this.#progress(topology),
          copiesToMove: copiesToBuild(topology, plan),
          loads: loadsView(topology, plan),
        }
      }
      case 'PAUSE':
      case 'RESUME':
        await this.#commit((topology) => [pauseChange(topology, action === 'PAUSE')])
        break
      case 'CANCEL':
        await this.#cancel()
        break
      default:
        throw invalidArgument(`unknown rebalance action ${String(action)}`)
    }
    const topology = this.#topology()
    this.#lastChange.observe(topology)
    return {
      progress: this.#progress(topology),
      copiesToMove: 0,
      loads: loadsView(topology, topology.ring),
      changeRunning: this.#lastChange.isRunning,
    }
  }

  /** Restarts each partition that has lost too many replicas, from the best copy that is left. */
  async recover(): Promise<api.RecoverReply> {
    this.#requireMajority()
    const [silentNodeId] = await this.#ports.control.surveyCopies(this.#topology())
    if (silentNodeId !== undefined)
      throw new CacheError(
        'NOT_READY',
        `${silentNodeId} may have the best copies, but does not answer: try again`,
      )
    let count = 0
    await this.#commit((topology) => {
      const partitions = lostPartitions(topology, (partition, primaryCounts) =>
        this.#ports.control.chooseStartOver(topology, partition, primaryCounts),
      )
      count = Math.max(count, partitions.length)
      return partitions.length === 0 ? [] : [{ kind: 'Recovered', partitions }]
    })
    return { partitions: count }
  }

  async listNodes(): Promise<api.ListNodesReply> {
    const topology = this.#topology()
    const presentNodes = topology.nodes.filter(({ state }) => state !== 'gone')
    const availability = this.#availability(topology)
    return { nodes: presentNodes.map((node) => nodeView(topology, node, availability.liveness(node))) }
  }

  async getNode({ nodeId }: api.GetNodeRequest): Promise<api.NodeReply> {
    return this.#nodeReply(nodeId)
  }

  async drainNode({ nodeId, undo, force }: api.DrainNodeRequest): Promise<api.NodeReply> {
    await this.#commit((topology) => {
      const node = requireNode(topology, nodeId)
      const ringNode = topology.ring.nodes.find((one) => one.nodeId === nodeId)
      if (ringNode !== undefined && (ringNode.weight === 0) !== undo) return []
      if (!undo && !force) requireEnoughNodes(topology, nodeId)
      return [ringChange(topology, drainedRing(topology, node, !undo))]
    })
    return this.#nodeReply(nodeId)
  }

  async decommissionNode({ nodeId, undo, force }: api.DecommissionNodeRequest): Promise<api.NodeReply> {
    await this.#commit((topology) => {
      const node = requireNode(topology, nodeId)
      const { state, incarnation } = node
      if (state === 'failed')
        throw invalidArgument(
          `${nodeId} has failed: restart it first, or remove it with \`ringcache node remove ${nodeId}\``,
        )
      const leaving = state === 'leaving'
      if (!undo && !force && !leaving) requireEnoughNodes(topology, nodeId)
      return [
        leaving === undo
          ? { kind: 'NodeLeaving', process: { nodeId: node.nodeId, incarnation }, leaving: !undo }
          : undefined,
        ringChange(topology, drainedRing(topology, node, !undo)),
      ]
    })
    const node = this.#topology().nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
    // The node held nothing and is already removed from the topology.
    return node === undefined ? { node: this.#removedNodeView(nodeId) } : this.#nodeReply(nodeId)
  }

  async removeNode({ nodeId }: api.RemoveNodeRequest): Promise<api.Nothing> {
    requireNode(this.#topology(), nodeId)
    this.#requireMajority()
    await this.#commit((topology) => {
      const node = topology.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
      if (node === undefined) return []
      if (node.state === 'active' && this.#availability(topology).liveness(node) !== 'alive')
        throw new CacheError(
          'NOT_READY',
          `${nodeId} does not answer, but is not declared failed yet: try again`,
        )
      if (node.state === 'active')
        throw invalidArgument(
          `${nodeId} is up: use \`ringcache node decommission ${nodeId}\`, which moves its data away first`,
        )
      return [{ kind: 'NodeRemoved', process: { nodeId: node.nodeId, incarnation: node.incarnation } }]
    })
    return {}
  }

  async listRegions(): Promise<api.ListRegionsReply> {
    return { regions: this.#topology().regions.map(regionView) }
  }

  async createRegion({ name, group, settings }: api.CreateRegionRequest): Promise<api.RegionReply> {
    if (this.#topology().regions.some((region) => region.name === name))
      throw invalidArgument(`the region ${name} exists already; \`region alter\` changes it`)
    const groupRecord = findGroup(this.#topology(), group || 'default')
    const region = buildNewRegion(name, groupRecord, settings ?? {})
    await this.#commit((topology) =>
      topology.regions.some((one) => one.name === name) ? [] : [{ kind: 'RegionCreated', region }],
    )
    return { region: regionView(findRegion(this.#topology(), name)) }
  }

  async alterRegion({ name, settings }: api.AlterRegionRequest): Promise<api.RegionReply> {
    await this.#commit((topology) => {
      const region = buildAlteredRegion(topology, name, settings ?? {})
      return region === undefined ? [] : [{ kind: 'RegionAltered', region }]
    })
    return { region: regionView(findRegion(this.#topology(), name)) }
  }

  async dropRegion({ name, force }: api.DropRegionRequest): Promise<api.Nothing> {
    if (name === 'default')
      throw invalidArgument('the default region cannot be dropped; `region alter` changes it')
    const { regionId, write, sites } = findRegion(this.#topology(), name)
    if (isLinked(sites))
      throw invalidArgument(
        `other sites exchange changes with the region ${name}: first run \`ringcache site remove ${sites.site} --region ${name}\``,
      )
    if (write !== undefined && force !== true)
      throw invalidArgument(
        `the region ${name} may hold writes that its database does not have yet: check with \`ringcache store pending\`, and set force`,
      )
    await this.#commit((topology) =>
      topology.regions.some((region) => region.regionId === regionId)
        ? [{ kind: 'RegionDropped', regionId }]
        : [],
    )
    return {}
  }

  /** Stops the running rebalance and moves the copies back. */
  async #cancel(): Promise<void> {
    const initialTopology = this.#topology()
    if (progressOf(initialTopology).copiesTotal === 0)
      throw invalidArgument('there is no rebalance to cancel')
    const earlierRing = cancelledRing(initialTopology)
    const groupLackingNodes = starvedGroup(initialTopology, earlierRing)
    if (groupLackingNodes !== undefined)
      throw invalidArgument(
        `the earlier nodes cannot hold the ${groupLackingNodes.replicationFactor} copies of the group ${groupLackingNodes.name}: first change it with \`ringcache group alter\``,
      )
    await this.#commit((topology) => {
      // If another operator has changed the ring since this call began, do not revert that change.
      if (topology.ring.nodes !== initialTopology.ring.nodes) {
        const isSameRing = JSON.stringify(topology.ring.nodes) === JSON.stringify(initialTopology.ring.nodes)
        if (!isSameRing) return []
      }
      return [ringChange(topology, earlierRing)]
    })
  }

  #commit(changesFor: (topology: Topology) => (TopologyChange | undefined)[]): Promise<void> {
    return commitChanges(this.#ports.control, changesFor)
  }

  #topology(): Topology {
    return requireTopology(this.#ports.control)
  }

  #availability(topology: Topology): Availability {
    return new Availability(this.#ports.control, topology, this.#ports.nodeId)
  }

  /** @throws CacheError UNAVAILABLE, with the cause and the next step */
  #requireMajority(): void {
    const availability = this.#availability(this.#topology())
    if (!availability.hasMajority) throw new CacheError('UNAVAILABLE', problemOf(availability.findings))
  }

  #progress(topology: Topology): api.ProgressMessage {
    return progressView(topology, this.#eta, this.#ports.clock.monotonicMs())
  }

  #nodeView(topology: Topology, node: NodeRecord): api.NodeViewMessage {
    return nodeView(topology, node, this.#availability(topology).liveness(node))
  }

  #nodeReply(nodeId: string): api.NodeReply {
    const topology = this.#topology()
    return { node: this.#nodeView(topology, requireNode(topology, nodeId)) }
  }

  #removedNodeView(nodeId: string): api.NodeViewMessage {
    const blankFields = {
      incarnation: '',
      address: '',
      zone: '',
      liveness: 'left',
      drained: true,
      voter: false,
    }
    return { nodeId, state: 'gone', ...blankFields, weight: 0, primaries: 0, backups: 0, learners: 0 }
  }
}

/** @throws CacheError INVALID_ARGUMENT when the other nodes could not hold all copies of a partition */
function requireEnoughNodes(topology: Topology, nodeId: string): void {
  const otherNodes = topology.ring.nodes.filter((node) => node.nodeId !== nodeId)
  const group = starvedGroup(topology, otherNodes)
  if (group === undefined) return
  const ofGroup = topology.groups.length > 1 ? ` of the group ${group.name}` : ''
  const nodesLeft = ownDataNodesOf(otherNodes, group).length
  throw invalidArgument(
    `without ${nodeId} there ${nodesLeft === 1 ? 'is 1 node' : `are ${nodesLeft} nodes`} for ${group.replicationFactor} copies of each partition${ofGroup}: add a node first, or use --force to continue with fewer copies`,
  )
}

function pauseChange(topology: Topology, isPaused: boolean): TopologyChange | undefined {
  return topology.ring.paused === isPaused ? undefined : { kind: 'RingPaused', paused: isPaused }
}

function requireNode(topology: Topology, nodeId: string): NodeRecord {
  const node = topology.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
  if (node !== undefined) return node
  const nodeIds = topology.nodes.filter(({ state }) => state !== 'gone').map((one) => one.nodeId)
  throw invalidArgument(`there is no node ${nodeId}; there are ${nodeIds.join(', ')}`)
}

/** The partitions that have too few in-sync replicas left to continue, each with the new primary that restarts it. */
function lostPartitions(
  topology: Topology,
  startOverOf: (partition: number, primaryCounts: readonly number[]) => StartOver | undefined,
): StartOver[] {
  const primaryCounts = topology.nodes.map(() => 0)
  for (const { primary } of topology.partitions) primaryCounts[primary] = (primaryCounts[primary] ?? 0) + 1
  return topology.partitions.flatMap((record, partition) => {
    if (!isBlocked(topology, record) || !lacksValidSet(topology, record)) return []
    const startOver = startOverOf(partition, primaryCounts)
    if (startOver === undefined) return []
    primaryCounts[startOver.node] = (primaryCounts[startOver.node] ?? 0) + 1
    return [startOver]
  })
}

/** The message of the first finding if it is critical, or else ''. The findings must be sorted by severity. */
function problemOf([worst]: readonly Finding[]): string {
  return worst?.severity === 'critical' ? messageOf(worst) : ''
}
