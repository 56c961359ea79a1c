/** Builds the operators' views of the topology. */

import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import { copiesToMove, type EtaEstimator, progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import { levelOf } from '../../topology/feature-levels/features.ts'
import { placeAsBefore, placeOnRing, wantedPlacement } from '../../topology/placement/placement.ts'
import type { NodeRecord, RegionRecord, RingNode, Topology } from '../../topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../wire/feature-levels.ts'
import type {
  NodeLoadMessage,
  NodeViewMessage,
  ProgressMessage,
  RegionMessage,
} from '../../wire/services/admin.ts'

export function progressView(topology: Topology, estimator: EtaEstimator, nowMs: number): ProgressMessage {
  const progress = progressOf(topology)
  estimator.observe(stepsLeft(progress), nowMs)
  const view = { ...progress, stepsTotal: estimator.total, stepsLeft: stepsLeft(progress) }
  const etaMs = progress.state === 'running' ? estimator.etaMs(nowMs) : undefined
  return etaMs === undefined ? view : { ...view, etaMs }
}

export function nodeView(topology: Topology, node: NodeRecord, liveness: string): NodeViewMessage {
  const nodeIndex = topology.nodes.indexOf(node)
  const { nodeId, incarnation, address, zone, state, weight } = node
  const counts = { primaries: 0, backups: 0, learners: 0 }
  for (const { primary, inSync, learners } of topology.partitions) {
    if (primary === nodeIndex) counts.primaries++
    else if (inSync.includes(nodeIndex)) counts.backups++
    else if (learners.some((learner) => learner.node === nodeIndex)) counts.learners++
  }
  return {
    nodeId,
    incarnation,
    address,
    zone,
    state,
    liveness,
    drained: topology.ring.nodes.some((one) => one.nodeId === nodeId && one.weight === 0),
    voter: topology.voters.some((voter) => voter.nodeId === nodeId),
    weight,
    ...counts,
  }
}

export function regionView(region: RegionRecord): RegionMessage {
  return { ...region, coherent: region.coherent === true }
}

/** Returns a finding while this release supports a higher feature level than the cluster uses. */
export function levelFindings(topology: Topology): Finding[] {
  const level = levelOf(topology)
  const { max } = SUPPORTED_LEVELS
  if (level >= max) return []
  const advice = 'it rises once every node runs a release that supports more and the rebalance is not paused'
  return findingIfAny('feature-level', 1, `the feature level is ${level} of ${max}`, advice)
}

/** Counts the copies and primaries of each node, both now and under the given placement. */
export function loadsView(topology: Topology, placement: PlannedRing): NodeLoadMessage[] {
  const presentNodes = topology.nodes.filter(({ state }) => state !== 'gone')
  const targetPlacement = wantedPlacement({ ...topology, ring: { ...topology.ring, ...placement } })
  return presentNodes.map((node) => {
    const nodeIndex = topology.nodes.indexOf(node)
    const { partitions } = topology
    return {
      nodeId: node.nodeId,
      copies: partitions.filter(({ inSync }) => inSync.includes(nodeIndex)).length,
      copiesWanted: targetPlacement.filter((targetNodes) => targetNodes.includes(nodeIndex)).length,
      primaries: partitions.filter(({ primary }) => primary === nodeIndex).length,
      primariesWanted: targetPlacement.filter(([first]) => first === nodeIndex).length,
    }
  })
}

export interface PlannedRing {
  readonly nodes: readonly RingNode[]
  readonly placement: readonly (readonly number[])[]
}

/** The placement that the topology computes for this ring. */
export function plannedPlacement(topology: Topology, nodes: readonly RingNode[]): PlannedRing {
  const { ring, groups } = topology
  const previousRing = { nodes: ring.previous, placement: ring.previousPlacement }
  const placement =
    placeAsBefore(nodes, ring) ?? placeAsBefore(nodes, previousRing) ?? placeOnRing(nodes, groups, ring)
  return { nodes, placement }
}

/** The number of copies that must be made to get from the current replicas to the planned placement. */
export function copiesToBuild(topology: Topology, plan: PlannedRing): number {
  const nodes = topology.nodes.map(({ nodeId, weight, zone, state }) => {
    return { nodeId: (state === 'gone' ? '' : nodeId) as RingNode['nodeId'], weight, zone }
  })
  const currentPlacement = topology.partitions.map(({ inSync }) => inSync)
  return copiesToMove(nodes, currentPlacement, plan.nodes, plan.placement)
}
