/**
 * Manual failovers, in which an operator takes the primary roles away from a node. Failovers are stored in the ring's
 * record, so the rebalancer carries them out, and they survive restarts and changes of the ring. A failover only
 * reorders the target replicas of a partition, so no data moves.
 */

import type { NodeId } from '../../kernel/ids.ts'
import type { Failover, NodeIndex, RingRecord, Topology } from '../topology.ts'

export function failoverOf({ nodes, ring }: Topology, node: NodeIndex): Failover | undefined {
  return ring.failovers?.find(({ from }) => from === nodes[node]?.nodeId)
}

/**
 * Returns the replica that should be primary instead of the failed-over `node`. This is the failover's target if
 * possible, and otherwise the first eligible replica.
 * @returns undefined if the node is not failed over, or if no replica is eligible
 */
export function failoverTarget(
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

/** Returns the ring with a failover from `from` to `to`. If `to` is undefined, the failover of `from` is removed. */
export function withFailover(ring: RingRecord, from: NodeId, to: NodeId | undefined): RingRecord {
  const { failovers: known = [], ...rest } = ring
  const failovers = [...known.filter((one) => one.from !== from), ...(to === undefined ? [] : [{ from, to }])]
  return failovers.length === 0 ? rest : { ...rest, failovers }
}
