/**
 * Serves manual failovers, by which an operator moves the primary roles off a node (topology/placement/failovers.ts).
 * This call only records the request. The primaries then hand over their partitions, a few at a time.
 */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { failoverOf, failoverTarget } from '../../topology/placement/failovers.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import type { NodeIndex, NodeRecord, Topology } from '../../topology/topology.ts'
import type { AdminApi, FailoverNodeRequest, FailoverReply } from '../../wire/services/admin.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'

export function failoverAdmin(control: ClusterControl): Pick<AdminApi, 'failoverNode'> {
  return {
    async failoverNode({ action, from, to }: FailoverNodeRequest): Promise<FailoverReply> {
      if (action !== 'SHOW' && action !== 'START' && action !== 'UNDO')
        throw invalidArgument(`unknown failover action ${String(action)}`)
      await commitChanges(control, (topology) => {
        const node = requireNode(topology, from)
        const failover = failoverOf(topology, topology.nodes.indexOf(node))
        if (action === 'SHOW') return []
        if (action === 'UNDO') return [failover && { kind: 'FailoverEnded', from: node.nodeId }]
        const targetId = requireNode(topology, to).nodeId
        return failover?.to === targetId ? [] : [{ kind: 'FailoverBegun', from: node.nodeId, to: targetId }]
      })
      const topology = requireTopology(control)
      const node = requireNode(topology, from)
      const nodeIndex = topology.nodes.indexOf(node)
      return {
        from: node.nodeId,
        to: failoverOf(topology, nodeIndex)?.to ?? '',
        primaries: topology.partitions.filter(({ primary }) => primary === nodeIndex).length,
        handoversLeft: handoversLeft(topology, nodeIndex),
      }
    },
  }
}

/**
 * Counts the primaries that still have to move: away from the node if it is failed over, and otherwise back to it.
 * Handovers that wait for a copy or for a paused rebalance do not count.
 */
function handoversLeft(topology: Topology, node: NodeIndex): number {
  const placement = wantedPlacement(topology)
  const isFailedOver = failoverOf(topology, node) !== undefined
  return topology.partitions.filter(({ primary, inSync }, partition) => {
    const candidates = (placement[partition] ?? []).filter((one) => inSync.includes(one))
    if (isFailedOver) return primary === node && failoverTarget(topology, node, candidates) !== undefined
    return (
      primary !== node &&
      placement[partition]?.[0] === node &&
      candidates[0] === node &&
      !topology.ring.paused
    )
  }).length
}

/** @param name an id or an address */
function requireNode({ nodes }: Topology, name: string): NodeRecord {
  const present = nodes.filter(({ state }) => state !== 'gone')
  const node = present.find(({ nodeId, address }) => nodeId === name || address === name)
  if (node !== undefined) return node
  throw invalidArgument(`there is no node ${name}; there are ${present.map((one) => one.nodeId).join(', ')}`)
}
