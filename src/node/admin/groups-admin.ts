/**
 * Serves the admin calls for placement groups: sets of partitions with their own replication factor and nodes (together
 * called the placing). These calls change only the topology, and the rebalancer then moves the data.
 */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { fullRing, ringChange } from '../../control/rebalance/ring-change.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { NodeId } from '../../kernel/ids.ts'
import { integerIn } from '../../kernel/option-checks.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { FACTOR_MAX, GROUP_PARTITIONS, isSamePlacing, placingOf } from '../../topology/placement/groups.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { PARTITIONS_MAX } from '../../topology/record-codec.ts'
import type { GroupPlacing, GroupRecord, NodeRecord, Topology } from '../../topology/topology.ts'
import type { AdminApi, GroupMessage } from '../../wire/services/admin.ts'
import { checkName } from './region-settings.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'

export function groupsAdmin(control: ClusterControl): Partial<AdminApi> {
  const replyFor = (name: string): GroupMessage => {
    const topology = requireTopology(control)
    return groupView(topology, findGroup(topology, name))
  }
  return {
    async listGroups() {
      const topology = requireTopology(control)
      return { groups: topology.groups.map((group) => groupView(topology, group)) }
    },

    async createGroup({ name, factor, partitions, nodes }) {
      checkName('group', name)
      const partitionCount = integerIn(partitions || GROUP_PARTITIONS, 'partitions', 1, PARTITIONS_MAX)
      const initialTopology = requireTopology(control)
      const existsError = invalidArgument(
        `the group ${name} exists already; \`ringcache group alter\` changes it`,
      )
      if (initialTopology.groups.some((group) => group.name === name)) throw existsError
      const defaultFactor = findGroup(initialTopology, 'default').replicationFactor
      const replicationFactor = factor || Math.min(defaultFactor, new Set(nodes).size || defaultFactor)
      const placing = { replicationFactor, nodes: nodeIdsOf(initialTopology, nodes) }
      checkPlacing(initialTopology, name, placing)
      const group = {
        name,
        replicationFactor,
        partitionCount,
        ...(nodes.length > 0 && { nodes: placing.nodes }),
      }
      await commitChanges(control, (topology) => {
        const existingGroup = topology.groups.find((one) => one.name === name)
        if (existingGroup === undefined)
          return [changeForJoinedNodes(topology) ?? { kind: 'GroupCreated', group }]
        if (
          existingGroup.partitionCount !== partitionCount ||
          !isSamePlacing(placingOf(existingGroup), placing)
        )
          throw existsError
        return []
      })
      return replyFor(name)
    },

    async alterGroup({ name, factor, nodes, allNodes }) {
      if (allNodes && nodes.length > 0) throw invalidArgument('give either some nodes or all nodes')
      await commitChanges(control, (topology) => {
        const expected = placingOf(findGroup(topology, name))
        const placing = {
          replicationFactor: factor || expected.replicationFactor,
          nodes: allNodes || nodes.length > 0 ? nodeIdsOf(topology, nodes) : expected.nodes,
        }
        if (isSamePlacing(expected, placing)) return []
        checkPlacing(topology, name, placing)
        return [changeForJoinedNodes(topology) ?? { kind: 'GroupAltered', name, expected, placing }]
      })
      return replyFor(name)
    },
  }
}

/** @throws CacheError INVALID_ARGUMENT if there is no such group. The message lists the existing groups. */
export function findGroup({ groups }: Topology, name: string): GroupRecord {
  const group = groups.find((one) => one.name === name)
  if (group !== undefined) return group
  throw invalidArgument(`there is no group ${name}; there are ${groups.map((one) => one.name).join(', ')}`)
}

/**
 * Returns the change that puts newly joined nodes on the ring, if any are missing. It must come first, because a group
 * that names nodes which are not on the ring would drop copies.
 */
function changeForJoinedNodes(topology: Topology): TopologyChange | undefined {
  const ringNodeIds = new Set(topology.ring.nodes.map(({ nodeId }) => nodeId))
  const isComplete = eligibleNodes(topology, []).every(({ nodeId }) => ringNodeIds.has(nodeId))
  return isComplete ? undefined : ringChange(topology, fullRing(topology, 'keep'))
}

function nodeIdsOf({ nodes }: Topology, names: readonly string[]): NodeId[] {
  const presentIds = nodes.filter(({ state }) => state !== 'gone').map(({ nodeId }) => nodeId)
  return [...new Set(names)].map((name) => {
    const nodeId = presentIds.find((one) => one === name)
    if (nodeId === undefined)
      throw invalidArgument(`there is no node ${name}; there are ${presentIds.join(', ')}`)
    return nodeId
  })
}

/**
 * @throws CacheError INVALID_ARGUMENT if the group has too few nodes for its copies, or too few copies for
 *   the `minInSync` of a region
 */
function checkPlacing(topology: Topology, name: string, placing: GroupPlacing): void {
  const factor = integerIn(placing.replicationFactor, 'factor', 1, FACTOR_MAX)
  const eligibleIds = eligibleNodes(topology, placing.nodes).map(({ nodeId }) => nodeId)
  if (eligibleIds.length < factor)
    throw invalidArgument(
      `the group ${name} needs ${factor} nodes for its copies, and ${eligibleIds.join(', ') || 'none'} can take data: add nodes, or lower the factor`,
    )
  const blockingRegion = topology.regions.find(({ group, minInSync }) => group === name && minInSync > factor)
  if (blockingRegion !== undefined)
    throw invalidArgument(
      `the region ${blockingRegion.name} needs ${blockingRegion.minInSync} replicas in sync, and would refuse writes: first run \`ringcache region alter ${blockingRegion.name} --min-in-sync ${factor}\``,
    )
}

/** The nodes in `nodeIds` that are up and not drained. An empty list means all nodes. */
function eligibleNodes({ nodes, ring }: Topology, nodeIds: readonly NodeId[]): NodeRecord[] {
  return nodes.filter(
    ({ nodeId, state }) =>
      state === 'active' &&
      (nodeIds.length === 0 || nodeIds.includes(nodeId)) &&
      !ring.nodes.some((one) => one.nodeId === nodeId && one.weight === 0),
  )
}

function groupView(topology: Topology, group: GroupRecord): GroupMessage {
  const { name, replicationFactor, firstPartition, partitionCount, nodes = [] } = group
  const end = firstPartition + partitionCount
  const placement = wantedPlacement(topology).slice(firstPartition, end)
  // Only copies count as remaining work. Balancing the primaries may take minutes, and moves no data.
  const unfinishedPartitions = placement
    .map((places, p) => {
      const inSync = topology.partitions[firstPartition + p]?.inSync ?? []
      const lacks = places.some((node) => !inSync.includes(node))
      return { places, lacks, extra: inSync.length - places.length }
    })
    .filter(({ lacks, extra }) => lacks || extra > 0)
  const failedNode = topology.nodes.find(
    ({ state }, node) =>
      state === 'failed' && unfinishedPartitions.some(({ places }) => places.includes(node)),
  )
  // A pause stops only moves: missing copies are still made, and extra ones removed.
  const isPaused =
    topology.ring.paused && unfinishedPartitions.some(({ lacks, extra }) => lacks && extra >= 0)
  return {
    name,
    factor: replicationFactor,
    partitions: partitionCount,
    nodes,
    regions: topology.regions.filter((region) => region.group === name).map((region) => region.name),
    partitionsLeft: unfinishedPartitions.length,
    obstacle: failedNode ? `${failedNode.nodeId} has failed` : isPaused ? 'the rebalance is paused' : '',
  }
}
