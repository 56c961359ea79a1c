/**
 * Manual failovers: nodes that an operator has relieved of the primary role. They are part of the ring's record, so the
 * rebalancer works towards them, and they outlast restarts and changes of the ring. They only reorder the wanted
 * replicas of a partition, so no data moves.
 */

import type { NodeId } from '../../kernel/ids.ts'
import type { Failover, NodeIndex, RingRecord, Topology } from '../topology.ts'

export function failoverOf({ nodes, ring }: Topology, node: NodeIndex): Failover | undefined {
  return ring.failovers?.find(({ from }) => from === nodes[node]?.nodeId)
}

/**
 * Which of these replicas should be primary in place of `node`: the target of its failover, or else the first that can.
 * @returns undefined if the node is not failed over, or no replica can
 */
export function standIn(
  topology: Topology,
  node: NodeIndex,
  replicas: readonly NodeIndex[],
): NodeIndex | undefined {
  const failover = failoverOf(topology, node)
  if (failover === undefined) return undefined
  const { nodes } = topology
  const able = replicas.filter((one) => nodes[one]?.state === 'active' && !failoverOf(topology, one))
  return able.find((one) => nodes[one]?.nodeId === failover.to) ?? able[0]
}

/** @param to undefined ends the failover of `from` */
export function withFailover(ring: RingRecord, from: NodeId, to: NodeId | undefined): RingRecord {
  const { failovers: known = [], ...rest } = ring
  const failovers = [...known.filter((one) => one.from !== from), ...(to === undefined ? [] : [{ from, to }])]
  return failovers.length === 0 ? rest : { ...rest, failovers }
}
