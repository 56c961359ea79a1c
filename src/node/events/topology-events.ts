/**
 * Finds the events of the cluster by comparing each topology with the one before, and counts this node's takeovers and
 * moves. A node reports only while it is a member: after an absence, it would report old news.
 */

import { progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type NodeRecord, type Topology } from '../../topology/topology.ts'
import { type ReportPorts, report } from './report.ts'

/** Whether a partition that has just started over holds all that the process with this incarnation wrote to it. */
export type LosslessCheck = (partition: number, incarnation: string) => boolean

export class TopologyEvents {
  readonly #ports: ReportPorts
  readonly #isLossless: LosslessCheck
  /** The last adopted topology. Undefined while this process is not a member. */
  #topology: Topology | undefined
  #rebalanceSteps = 0
  #countedTopology: Topology | undefined
  /**
   * How many partitions were taken over from each node. A failover takes several commits, so it is reported only after
   * a whole tick without a further change.
   */
  readonly #failovers = new Map<string, { partitions: number; hasJustChanged: boolean }>()
  #resets = 0
  #resumed = 0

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
      report(this.#ports, 'cluster.failover', { message, details: { nodeId, partitions }, cause: nodeId })
    }
    if (this.#resets > 0) {
      const message =
        this.#topology !== undefined && isAlone(this.#topology)
          ? `${this.#resets} partitions have no other node, and continue with what this one holds: after a restart, its last snapshot or nothing`
          : `${this.#resets} partitions lost a majority of their copies, and continue with what is left`
      report(this.#ports, 'cluster.reset', {
        message,
        details: { partitions: this.#resets },
        cause: 'copies',
      })
      this.#resets = 0
    }
    if (this.#resumed > 0) {
      report(this.#ports, 'cluster.resumed', {
        message: `${this.#resumed} partitions continue from the snapshot of an orderly stop, and have lost no write`,
        details: { partitions: this.#resumed },
        cause: 'copies',
      })
      this.#resumed = 0
    }
    this.#checkRebalance()
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_moves_pending', this.#rebalanceSteps)
  }

  #checkRebalance(): void {
    const topology = this.#topology
    if (topology === undefined || topology === this.#countedTopology) return
    this.#countedTopology = topology
    const steps = isAlone(topology) ? 0 : stepsLeft(progressOf(topology))
    const cause = 'placement'
    if (steps > 0 && this.#rebalanceSteps === 0)
      report(this.#ports, 'rebalance.started', {
        message: `a rebalance of ${steps} steps began`,
        details: { steps },
        cause,
      })
    if (steps === 0 && this.#rebalanceSteps > 0)
      report(this.#ports, 'rebalance.finished', { message: 'the rebalance is finished', cause })
    this.#rebalanceSteps = steps
  }

  #compareNodes(before: Topology, after: Topology): void {
    for (const was of before.nodes) {
      const { nodeId, address } = was
      const now = after.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
      // A node that is no longer in the topology was removed on purpose, so it is not reported as down.
      if (was.state === 'gone' || now === undefined) continue
      const isRestarted = now.incarnation !== was.incarnation
      const event = { details: { nodeId, address }, cause: nodeId }
      if (isUp(was.state) && (isRestarted || !isUp(now.state)))
        report(this.#ports, 'node.down', { ...event, message: `${nodeId} is down` })
      if (isUp(now.state) && (isRestarted || !isUp(was.state)))
        report(this.#ports, 'node.recovered', { ...event, message: `${nodeId} is up again` })
    }
  }

  #comparePartitions(before: Topology, after: Topology, self: NodeIndex): void {
    const { observer } = this.#ports
    after.partitions.forEach((now, p) => {
      const was = before.partitions[p]
      if (was === undefined || was === now) return
      const former = before.nodes[was.primary]
      if (now.recoveredAt > was.recoveredAt) {
        if (former !== undefined && this.#isLossless(p, former.incarnation)) this.#resumed++
        else this.#resets++
      }
      // A restarted node that leads its own partitions again counts as neither a failover nor a move.
      if (now.primary !== was.primary && former?.nodeId === after.nodes[now.primary]?.nodeId) return
      if (now.inSync.includes(self) && !was.inSync.includes(self))
        observer.count('ringcache_moves_total', { kind: 'copy' })
      if (now.primary === was.primary || former === undefined) return
      // A planned move keeps the former primary in sync if the ring still wants it, so its removal means a failover.
      const isExpelled = !now.inSync.includes(was.primary) && wantedPlacement(after)[p]?.includes(was.primary)
      if (isExpelled || !isStillUp(former, after.nodes[was.primary])) {
        const partitions = (this.#failovers.get(former.nodeId)?.partitions ?? 0) + 1
        this.#failovers.set(former.nodeId, { partitions, hasJustChanged: true })
        if (now.primary === self) observer.count('ringcache_takeovers_total')
      } else if (now.primary === self) observer.count('ringcache_moves_total', { kind: 'primary' })
    })
  }
}

/** Whether the cluster has one node. Ids are counted, because a restarted node is listed once per process. */
export function isAlone({ nodes }: Topology): boolean {
  return new Set(nodes.flatMap(({ nodeId, state }) => (state === 'gone' ? [] : nodeId))).size === 1
}

function isStillUp(was: NodeRecord, now: NodeRecord | undefined): boolean {
  return now?.incarnation === was.incarnation && isUp(now.state)
}
