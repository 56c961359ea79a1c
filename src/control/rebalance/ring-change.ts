/**
 * Builds the node list of the next ring, for example after a join or a drain. A `RingChanged` change carries the whole
 * list. It also names the ring that it replaces, so that two concurrent requests do not undo each other.
 */

import type { NodeId } from '../../kernel/ids.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import type { NodeRecord, RingNode, Topology } from '../../topology/topology.ts'

/** The change that makes `nodes` the ring, or undefined if they already are. */
export function ringChange(topology: Topology, nodes: readonly RingNode[]): TopologyChange | undefined {
  const { ring } = topology
  const serialize = (list: readonly RingNode[]): string =>
    JSON.stringify(list.map(({ nodeId, weight, zone }) => [nodeId, weight, zone]))
  return serialize(nodes) === serialize(ring.nodes)
    ? undefined
    : { kind: 'RingChanged', expected: ring.nodes, nodes }
}

function ringNode({ nodeId, weight, zone }: NodeRecord): RingNode {
  return { nodeId, weight, zone }
}

/** The ring with all active nodes. Drained nodes stay at weight 0 with `keep`, and otherwise get their weight back. */
export function fullRing(topology: Topology, drained: 'keep' | 'take back'): RingNode[] {
  const ringNodesById = new Map(topology.ring.nodes.map((node) => [node.nodeId, node]))
  const activeNodes = topology.nodes.filter(({ state }) => state === 'active')
  const nodes = activeNodes.map((node) => {
    const isDrained = ringNodesById.get(node.nodeId)?.weight === 0
    return isDrained && drained === 'keep' ? { ...ringNode(node), weight: 0 } : ringNode(node)
  })
  // Members that are briefly absent keep their place. The order is kept, so that an unchanged ring is recognized.
  const nodeIds = new Set(nodes.map(({ nodeId }) => nodeId))
  const failedOrLeaving = topology.ring.nodes.filter(
    ({ nodeId }) =>
      !nodeIds.has(nodeId) &&
      topology.nodes.some(
        (node) => node.nodeId === nodeId && (node.state === 'failed' || node.state === 'leaving'),
      ),
  )
  return inRingOrder(topology, [...nodes, ...failedOrLeaving])
}

/** The ring with one node drained (weight 0), or with its own weight again. */
export function drainedRing(topology: Topology, node: NodeRecord, isDrained: boolean): RingNode[] {
  const others = topology.ring.nodes.filter(({ nodeId }) => nodeId !== node.nodeId)
  return inRingOrder(topology, [...others, { ...ringNode(node), weight: isDrained ? 0 : node.weight }])
}

/** The ring before its last change. Nodes that joined since stay, with weight 0. */
export function cancelledRing(topology: Topology): RingNode[] {
  const { nodes, previous } = topology.ring
  const nodeIds = new Set(topology.nodes.filter(({ state }) => state !== 'gone').map(({ nodeId }) => nodeId))
  const restoredNodes = previous.filter(({ nodeId }) => nodeIds.has(nodeId))
  const joinedSince = nodes.filter(({ nodeId }) => !previous.some((oldNode) => oldNode.nodeId === nodeId))
  return [...restoredNodes, ...joinedSince.map((node) => ({ ...node, weight: 0 }))]
}

/** Nodes of the current ring in their order, then the others. */
function inRingOrder(topology: Topology, nodes: readonly RingNode[]): RingNode[] {
  const ringIndexes = new Map<NodeId, number>(topology.ring.nodes.map(({ nodeId }, i) => [nodeId, i]))
  const ringIndexOf = ({ nodeId }: RingNode): number => ringIndexes.get(nodeId) ?? Number.MAX_SAFE_INTEGER
  return [...nodes].sort((a, b) => ringIndexOf(a) - ringIndexOf(b) || (a.nodeId < b.nodeId ? -1 : 1))
}
