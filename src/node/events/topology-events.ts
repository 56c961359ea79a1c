/**
 * Derives cluster events by comparing each topology with the previous topology, and counts the partitions that this
 * node takes over or receives. A node reports only while it is a member. Otherwise it would, on rejoining, report
 * changes that happened long ago.
 */

import { progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type NodeRecord, type Topology } from '../../topology/topology.ts'
import { setsToHold } from '../../topology/validity.ts'
import { type ReportPorts, reportEvent } from './report.ts'

/** Finds the incarnations of the processes that stopped in order, and whose final snapshots were loaded. */
type OrderlyStops = () => Promise<ReadonlySet<string | undefined>>

export class TopologyEvents {
  readonly #ports: ReportPorts
  readonly #orderlyStops: OrderlyStops | undefined
  /** The last adopted topology. Undefined while this process is not a member. */
  #topology: Topology | undefined
  #rebalanceSteps = 0
  #lastCheckedTopology: Topology | undefined
  /**
   * How many partitions were taken over from each node. A failover takes several commits, so it is reported only after
   * a whole tick without a further change.
   */
  readonly #failovers = new Map<string, { partitions: number; hasJustChanged: boolean }>()
  /** For each partition that was reset since the last tick, the incarnations of the processes that had its copies. */
  #resets: string[][] = []

  constructor(ports: ReportPorts, orderlyStops?: OrderlyStops) {
    this.#ports = ports
    this.#orderlyStops = orderlyStops
  }

  adopted(topology: Topology, self: NodeIndex): void {
    const before = this.#topology
    this.#topology = isUp(topology.nodes[self]?.state) ? topology : undefined
    if (before === undefined || this.#topology === undefined) return
    if (before.nodes !== topology.nodes) this.#compareNodes(before, topology)
    this.#comparePartitions(before, topology, self)
    // A short rebalance may begin and end between two ticks.
    if (this.#rebalanceSteps === 0) this.#checkRebalance()
  }

  /** To be called once a second. */
  tick(): void {
    for (const [nodeId, failover] of this.#failovers) {
      const { partitions, hasJustChanged } = failover
      failover.hasJustChanged = false
      if (hasJustChanged) continue
      this.#failovers.delete(nodeId)
      const message = `other nodes took over ${partitions} partitions from ${nodeId}`
      reportEvent(this.#ports, 'cluster.failover', {
        message,
        details: { nodeId, partitions },
        cause: nodeId,
      })
    }
    if (this.#resets.length > 0) void this.#reportResets()
    this.#checkRebalance()
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_moves_pending', this.#rebalanceSteps)
  }

  async #reportResets(): Promise<void> {
    const resets = this.#resets
    this.#resets = []
    const stopped = this.#orderlyStops && (await this.#orderlyStops())
    const resumed = resets.filter((holders) => holders.every((one) => stopped?.has(one))).length
    const lost = resets.length - resumed
    if (lost > 0) {
      const message =
        this.#topology !== undefined && isAlone(this.#topology)
          ? `${lost} partitions have no other node, and may have lost writes in its restart`
          : `${lost} partitions lost a majority of their copies, and may have lost writes`
      reportEvent(this.#ports, 'cluster.reset', { message, details: { partitions: lost }, cause: 'copies' })
    }
    if (resumed > 0)
      reportEvent(this.#ports, 'cluster.resumed', {
        message: `${resumed} partitions continue from the snapshot of an orderly stop, and have lost no write`,
        details: { partitions: resumed },
        cause: 'copies',
      })
  }

  #checkRebalance(): void {
    const topology = this.#topology
    if (topology === undefined || topology === this.#lastCheckedTopology) return
    this.#lastCheckedTopology = topology
    const steps = isAlone(topology) ? 0 : stepsLeft(progressOf(topology))
    const cause = 'placement'
    if (steps > 0 && this.#rebalanceSteps === 0)
      reportEvent(this.#ports, 'rebalance.started', {
        message: `a rebalance of ${steps} steps began`,
        details: { steps },
        cause,
      })
    if (steps === 0 && this.#rebalanceSteps > 0)
      reportEvent(this.#ports, 'rebalance.finished', { message: 'the rebalance is finished', cause })
    this.#rebalanceSteps = steps
  }

  #compareNodes(before: Topology, after: Topology): void {
    for (const previous of before.nodes) {
      const { nodeId, address } = previous
      const current = after.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
      // A node that is no longer in the topology was removed on purpose, so it is not reported as down.
      if (previous.state === 'gone' || current === undefined) continue
      const isRestarted = current.incarnation !== previous.incarnation
      const event = { details: { nodeId, address }, cause: nodeId }
      if (isUp(previous.state) && (isRestarted || !isUp(current.state)))
        reportEvent(this.#ports, 'node.down', { ...event, message: `${nodeId} is down` })
      if (isUp(current.state) && (isRestarted || !isUp(previous.state)))
        reportEvent(this.#ports, 'node.recovered', { ...event, message: `${nodeId} is up again` })
    }
  }

  #comparePartitions(before: Topology, after: Topology, self: NodeIndex): void {
    const { observer } = this.#ports
    after.partitions.forEach((current, partition) => {
      const previous = before.partitions[partition]
      if (previous === undefined || previous === current) return
      const formerPrimary = before.nodes[previous.primary]
      if (current.recoveredAt > previous.recoveredAt) {
        const holders = setsToHold(previous).flatMap(({ primary, members }) => [primary, ...members])
        this.#resets.push(holders.map((node) => before.nodes[node]?.incarnation ?? ''))
      }
      // A restarted node that leads its own partitions again counts as neither a failover nor a move.
      if (
        current.primary !== previous.primary &&
        formerPrimary?.nodeId === after.nodes[current.primary]?.nodeId
      )
        return
      if (current.inSync.includes(self) && !previous.inSync.includes(self))
        observer.count('ringcache_moves_total', { kind: 'copy' })
      if (current.primary === previous.primary || formerPrimary === undefined) return
      // A planned move leaves the former primary in the in-sync set if the placement still includes that node. If the
      // node was removed nevertheless, this was a failover.
      const isExpelled =
        !current.inSync.includes(previous.primary) &&
        wantedPlacement(after)[partition]?.includes(previous.primary)
      if (isExpelled || !isStillUp(formerPrimary, after.nodes[previous.primary])) {
        const partitions = (this.#failovers.get(formerPrimary.nodeId)?.partitions ?? 0) + 1
        this.#failovers.set(formerPrimary.nodeId, { partitions, hasJustChanged: true })
        if (current.primary === self) observer.count('ringcache_takeovers_total')
      } else if (current.primary === self) observer.count('ringcache_moves_total', { kind: 'primary' })
    })
  }
}

/** Whether the cluster has one node. Ids are counted, because a restarted node is listed once per process. */
function isAlone({ nodes }: Topology): boolean {
  return new Set(nodes.flatMap(({ nodeId, state }) => (state === 'gone' ? [] : nodeId))).size === 1
}

function isStillUp(previous: NodeRecord, current: NodeRecord | undefined): boolean {
  return current?.incarnation === previous.incarnation && isUp(current.state)
}
