/** Serves the admin calls for the cluster, its nodes and its regions, from the newest topology that this node knows. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { bySeverity, type Finding, messageOf } from '../../control/rebalance/findings.ts'
import { EtaEstimator, LastChange, progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import { cancelledRing, drainedRing, fullRing, ringChange } from '../../control/rebalance/ring-change.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { everyAligned, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import type { StartOver, TopologyChange } from '../../topology/changes.ts'
import { ownTakersOf, starvedGroup } from '../../topology/placement/groups.ts'
import { isLinked } from '../../topology/sites.ts'
import type { NodeRecord, RingNode, Topology } from '../../topology/topology.ts'
import { isBlocked, lacksValidSet } from '../../topology/validity.ts'
import type * as api from '../../wire/admin.ts'
import { RELEASE_VERSION } from '../../wire/release.ts'
import { Availability } from './availability.ts'
import { findGroup } from './groups-admin.ts'
import { alteredRegion, createdRegion, findRegion } from './region-settings.ts'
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
   * @param probe whether the nodes first test their disks with a write
   */
  readonly dangers?: (topology: Topology, probe: boolean) => Promise<Finding[]>
}

const PROGRESS_SAMPLE_MS = 1000

export class AdminService implements Partial<api.AdminApi> {
  readonly #ports: AdminPorts
  readonly #eta = new EtaEstimator()
  readonly #lastChange = new LastChange()
  #timer: Timer | undefined

  constructor(ports: AdminPorts) {
    this.#ports = ports
  }

  /** Samples the progress of rebalances, to estimate when they end. */
  start(): void {
    const ports = this.#ports
    let counted: { readonly topology: Topology; readonly steps: number } | undefined
    this.#timer = everyAligned(ports.scheduler, PROGRESS_SAMPLE_MS, () => {
      const topology = ports.control.topology()
      if (topology === undefined) return
      this.#lastChange.observe(topology)
      if (counted?.topology !== topology) counted = { topology, steps: stepsLeft(progressOf(topology)) }
      this.#eta.observe(counted.steps, ports.clock.monotonicMs())
    })
  }

  close(): void {
    this.#timer?.cancel()
  }

  async status(): Promise<api.StatusReply> {
    const dangers = (await this.#ports.dangers?.(this.#topology(), false)) ?? []
    const topology = this.#topology()
    const present = topology.nodes.filter(({ state }) => state !== 'gone')
    const availability = this.#availability(topology)
    const { all, full, blocked, unsettled } = availability.partitions
    const findings = bySeverity([...availability.findings, ...dangers])
    return {
      clusterId: topology.clusterId,
      clusterName: topology.clusterName,
      epoch: topology.epoch,
      nodeId: this.#ports.nodeId,
      nodes: present.length,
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
    const surveyed = (await this.#ports.survey?.(topology)) ?? []
    const findings = bySeverity([...this.#availability(topology).findings, ...surveyed])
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
    const known = (): Finding[] => this.#availability(this.#topology()).findings
    // Commands that wait for safety poll this call, so disks are tested only when the answer depends on them.
    const probe = !known().some(({ unsafe }) => unsafe)
    const dangers = (await this.#ports.dangers?.(this.#topology(), probe)) ?? []
    const reasons = [...known(), ...dangers].filter(({ unsafe }) => unsafe).map(messageOf)
    return { safe: reasons.length === 0, reasons }
  }

  async rebalance({ action, includeDrained }: api.RebalanceRequest): Promise<api.RebalanceReply> {
    const target = (topology: Topology): RingNode[] =>
      fullRing(topology, includeDrained ? 'take back' : 'keep')
    switch (action) {
      case 'SHOW':
        break
      case 'START':
        await this.#change((topology) => [
          ringChange(topology, target(topology)),
          pauseChange(topology, false),
        ])
        break
      case 'DRY_RUN': {
        const topology = this.#topology()
        const planned = plannedPlacement(topology, target(topology))
        return {
          progress: this.#progress(topology),
          copiesToMove: copiesToBuild(topology, planned),
          loads: loadsView(topology, planned),
        }
      }
      case 'PAUSE':
      case 'RESUME':
        await this.#change((topology) => [pauseChange(topology, action === 'PAUSE')])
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

  async recover(): Promise<api.RecoverReply> {
    this.#requireMajority()
    const [silent] = await this.#ports.control.surveyCopies(this.#topology())
    if (silent !== undefined)
      throw new CacheError('NOT_READY', `${silent} may have the best copies, but does not answer: try again`)
    let count = 0
    await this.#change((topology) => {
      const partitions = lostPartitions(topology, (partition, load) =>
        this.#ports.control.chooseStartOver(topology, partition, load),
      )
      count = Math.max(count, partitions.length)
      return partitions.length === 0 ? [] : [{ kind: 'Recovered', partitions }]
    })
    return { partitions: count }
  }

  async listNodes(): Promise<api.ListNodesReply> {
    const topology = this.#topology()
    const present = topology.nodes.filter(({ state }) => state !== 'gone')
    const availability = this.#availability(topology)
    return { nodes: present.map((node) => nodeView(topology, node, availability.liveness(node))) }
  }

  async getNode({ nodeId }: api.GetNodeRequest): Promise<api.NodeReply> {
    return this.#reply(nodeId)
  }

  async drainNode({ nodeId, undo, force }: api.DrainNodeRequest): Promise<api.NodeReply> {
    await this.#change((topology) => {
      const node = find(topology, nodeId)
      const listed = topology.ring.nodes.find((one) => one.nodeId === nodeId)
      if (listed !== undefined && (listed.weight === 0) !== undo) return []
      if (!undo && !force) requireEnoughNodes(topology, nodeId)
      return [ringChange(topology, drainedRing(topology, node, !undo))]
    })
    return this.#reply(nodeId)
  }

  async decommissionNode({ nodeId, undo, force }: api.DecommissionNodeRequest): Promise<api.NodeReply> {
    await this.#change((topology) => {
      const node = find(topology, nodeId)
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
    return node === undefined ? { node: this.#removedNodeView(nodeId) } : this.#reply(nodeId)
  }

  async removeNode({ nodeId }: api.RemoveNodeRequest): Promise<api.Nothing> {
    find(this.#topology(), nodeId)
    this.#requireMajority()
    await this.#change((topology) => {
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
    const place = findGroup(this.#topology(), group || 'default')
    const region = createdRegion(this.#topology(), name, place, settings ?? {})
    await this.#change((topology) =>
      topology.regions.some((one) => one.name === name) ? [] : [{ kind: 'RegionCreated', region }],
    )
    return { region: regionView(findRegion(this.#topology(), name)) }
  }

  async alterRegion({ name, settings }: api.AlterRegionRequest): Promise<api.RegionReply> {
    await this.#change((topology) => {
      const region = alteredRegion(topology, name, settings ?? {})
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
    await this.#change((topology) =>
      topology.regions.some((region) => region.regionId === regionId)
        ? [{ kind: 'RegionDropped', regionId }]
        : [],
    )
    return {}
  }

  /** Stops the running rebalance and moves the copies back. */
  async #cancel(): Promise<void> {
    const start = this.#topology()
    if (progressOf(start).copiesTotal === 0) throw invalidArgument('there is no rebalance to cancel')
    const target = cancelledRing(start)
    const starved = starvedGroup(start, target)
    if (starved !== undefined)
      throw invalidArgument(
        `the earlier nodes cannot hold the ${starved.replicationFactor} copies of the group ${starved.name}: first change it with \`ringcache group alter\``,
      )
    await this.#change((topology) => {
      // Do not revert a change that another operator made since.
      if (topology.ring.nodes !== start.ring.nodes) {
        const same = JSON.stringify(topology.ring.nodes) === JSON.stringify(start.ring.nodes)
        if (!same) return []
      }
      return [ringChange(topology, target)]
    })
  }

  #change(changesFor: (topology: Topology) => (TopologyChange | undefined)[]): Promise<void> {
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

  #view(topology: Topology, node: NodeRecord): api.NodeViewMessage {
    return nodeView(topology, node, this.#availability(topology).liveness(node))
  }

  #reply(nodeId: string): api.NodeReply {
    const topology = this.#topology()
    return { node: this.#view(topology, find(topology, nodeId)) }
  }

  #removedNodeView(nodeId: string): api.NodeViewMessage {
    const none = { incarnation: '', address: '', zone: '', liveness: 'left', drained: true, voter: false }
    return { nodeId, state: 'gone', ...none, weight: 0, primaries: 0, backups: 0, learners: 0 }
  }
}

/** @throws CacheError INVALID_ARGUMENT when the other nodes could not hold all copies of a partition */
function requireEnoughNodes(topology: Topology, nodeId: string): void {
  const next = topology.ring.nodes.filter((node) => node.nodeId !== nodeId)
  const group = starvedGroup(topology, next)
  if (group === undefined) return
  const ofGroup = topology.groups.length > 1 ? ` of the group ${group.name}` : ''
  const left = ownTakersOf(next, group).length
  throw invalidArgument(
    `without ${nodeId} there ${left === 1 ? 'is 1 node' : `are ${left} nodes`} for ${group.replicationFactor} copies of each partition${ofGroup}: add a node first, or use --force to continue with fewer copies`,
  )
}

function pauseChange(topology: Topology, isPaused: boolean): TopologyChange | undefined {
  return topology.ring.paused === isPaused ? undefined : { kind: 'RingPaused', paused: isPaused }
}

function find(topology: Topology, nodeId: string): NodeRecord {
  const node = topology.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
  if (node !== undefined) return node
  const known = topology.nodes.filter(({ state }) => state !== 'gone').map((one) => one.nodeId)
  throw invalidArgument(`there is no node ${nodeId}; there are ${known.join(', ')}`)
}

/** The partitions that have too few in-sync replicas left to continue, each with the new primary that restarts it. */
function lostPartitions(
  topology: Topology,
  startOverOf: (partition: number, load: readonly number[]) => StartOver | undefined,
): StartOver[] {
  const load = topology.nodes.map(() => 0)
  for (const { primary } of topology.partitions) load[primary] = (load[primary] ?? 0) + 1
  return topology.partitions.flatMap((record, partition) => {
    if (!isBlocked(topology, record) || !lacksValidSet(topology, record)) return []
    const startOver = startOverOf(partition, load)
    if (startOver === undefined) return []
    load[startOver.node] = (load[startOver.node] ?? 0) + 1
    return [startOver]
  })
}

/** The first critical finding, or the empty string. */
function problemOf([worst]: readonly Finding[]): string {
  return worst?.severity === 'critical' ? messageOf(worst) : ''
}
