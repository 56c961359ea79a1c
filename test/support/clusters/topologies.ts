/**
 * Builds topologies for tests. The nodes n0, n1, … form one placement group, partitions are placed round-robin, and no
 * move or failover is in progress.
 */

import type { ClusterId, Epoch, Incarnation, NodeId } from '../../../src/kernel/ids.ts'
import type { NodeRecord, PartitionRecord, RingNode, Topology } from '../../../src/topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { placeInTurn, placesInTurn } from './place-in-turn.ts'

export interface TopologyShape {
  readonly nodes: number
  readonly replicas?: number
  readonly partitions?: number
  /** Returns the zone of the node with the given index. By default, nodes have no zone. */
  readonly zone?: (node: number) => string
  readonly weight?: (node: number) => number
}

export function nodeNamed(name: string, incarnation: string, zone = '', weight = 1): NodeRecord {
  return {
    nodeId: name as NodeId,
    incarnation: incarnation as Incarnation,
    diskId: `disk-${name}`,
    address: `${name}:7401`,
    zone,
    weight,
    state: 'active',
  }
}

export function makeTopology(shape: TopologyShape): Topology {
  const { nodes: count, replicas = 3, partitions = 8, zone = () => '', weight = () => 1 } = shape
  const nodes = Array.from({ length: count }, (_, i) => nodeNamed(`n${i}`, `i${i}.1`, zone(i), weight(i)))
  const ring = nodes.map((node): RingNode => ({ nodeId: node.nodeId, weight: node.weight, zone: node.zone }))
  const group = {
    name: 'default',
    replicationFactor: replicas,
    firstPartition: 0,
    partitionCount: partitions,
  }
  const placement = placesInTurn(group, count)
  return {
    clusterId: 'c1' as ClusterId,
    clusterName: 'test',
    epoch: 1 as Epoch,
    featureLevel: SUPPORTED_LEVELS.max,
    hashKey: { low: 1, high: 2 },
    nodes,
    voters: nodes.slice(0, 3).map(({ nodeId, diskId, address }) => ({ nodeId, diskId, address })),
    ring: { nodes: ring, placement, previous: ring, previousPlacement: placement, paused: false },
    groups: [group],
    regions: [],
    nextRegionId: 0,
    partitions: placeInTurn(group, count),
  }
}

/** Returns a copy of the topology with `change` applied to partition `p`. */
export function withPartition(topology: Topology, p: number, change: Partial<PartitionRecord>): Topology {
  return {
    ...topology,
    partitions: topology.partitions.map((one, i) => (i === p ? { ...one, ...change } : one)),
  }
}
