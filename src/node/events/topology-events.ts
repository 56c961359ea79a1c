/**
 * Derives cluster events by comparing each topology with the previous topology, and counts the partitions that this
 * node takes over or receives. A node reports only while it is a member. Otherwise it would, on rejoining, report
 * changes that happened long ago.
 */

import { progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type NodeRecord, type Topology } from '../../topology/topology.ts'
import { type ReportPorts, reportEvent } from './report.ts'

/** Whether a partition that was just reset still holds every write of its former primary, given by `incarnation`. */
export type LosslessCheck = (partition: number, incarnation: string) => boolean

export class TopologyEvents {
  readonly #ports: ReportPorts
  readonly #isLossless: LosslessCheck
  /** The last adopted topology. Undefined while this process is not a member. */
  #topology: Topology | undefined
  #rebalanceSteps = 0
  #lastCheckedTopology: Topology | undefined
  /**
   * How many partitions were taken over from each node. A failover takes several commits, so it is reported only after
   * a whole tick without a further change.
   */
  readonly #failovers = new Map<string, { partitions: number; hasJustChanged: boolean }>()
  #resetPartitionCount = 0
  #resumedPartitionCount = 0

  constructor(ports: ReportPorts, isLossless: LosslessCheck = () => false) {
    this.#ports = ports
    this.#isLossless = isLossless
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
    if (this.#resetPartitionCount > 0) {
      const message =
        this.#topology !== undefined && isAlone(this.#topology)
          ? `${this.#resetPartitionCount} partitions have no other node, and continue with what this one holds: after a restart, its last snapshot or nothing`
          : `${this.#resetPartitionCount} partitions lost a majority of their copies, and continue with what is left`
      reportEvent(this.#ports, 'cluster.reset', {
        message,
        details: { partitions: this.#resetPartitionCount },
        cause: 'copies',
      })
      this.#resetPartitionCount = 0
    }
    if (this.#resumedPartitionCount > 0) {
      reportEvent(this.#ports, 'cluster.resumed', {
        message: `${this.#resumedPartitionCount} partitions continue from the snapshot of an orderly stop, and have lost no write`,
        details: { partitions: this.#resumedPartitionCount },
        cause: 'copies',
      })
      this.#resumedPartitionCount = 0
    }
    this.#checkRebalance()
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_moves_pending', this.#rebalanceSteps)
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
        if (formerPrimary !== undefined && this.#isLossless(partition, formerPrimary.incarnation))
          this.#resumedPartitionCount++
        else this.#resetPartitionCount++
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
export function isAlone({ nodes }: Topology): boolean {
  return new Set(nodes.flatMap(({ nodeId, state }) => (state === 'gone' ? [] : nodeId))).size === 1
}

function isStillUp(previous: NodeRecord, current: NodeRecord | undefined): boolean {
  return current?.incarnation === previous.incarnation && isUp(current.state)
}
