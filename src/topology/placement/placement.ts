/**
 * The placement of each partition's replicas on the hash ring. It is computed when the ring changes, and kept in the
 * record next to the previous placement. So all nodes use the same placement, a change of the ring moves no more than
 * necessary, and a cancelled change restores the exact earlier placement.
 *
 * The first table of a cluster matches its ring, so that a new cluster has nothing to move.
 */

import type { PartitionEpoch } from '../../kernel/ids.ts'
import type { GroupRecord, NodeIndex, PartitionRecord, RingNode, RingRecord, Topology } from '../topology.ts'
import { placeBounded } from './bounded-placement.ts'
import { standIn } from './failovers.ts'
import { takersOf } from './groups.ts'
import { ConsistentHashRing } from './hash-ring.ts'

/** By cluster-wide partition: indexes in the list of ring nodes, the primary's first. */
export type RingPlacement = RingRecord['placement']

/** An earlier ring, of which as much as possible is kept. */
export interface PlacedRing {
  readonly nodes: readonly RingNode[]
  readonly placement: RingPlacement
}

/** Places the partitions of each group on its share of these nodes. Nodes of weight 0 get none. */
export function placeOnRing(
  nodes: readonly RingNode[],
  groups: readonly GroupRecord[],
  earlier?: PlacedRing,
): number[][] {
  const placeOf = new Map(nodes.map(({ nodeId }, place) => [nodeId, place]))
  // Groups with the same nodes share a hash ring, which takes long to build.
  const rings = new Map<string, ConsistentHashRing>()
  const placement: number[][] = []
  for (const group of groups) {
    const { name, firstPartition, partitionCount, replicationFactor } = group
    const members = takersOf(nodes, group).map(({ nodeId, weight, zone }) => ({ id: nodeId, weight, zone }))
    const takers = members.map(({ id }) => placeOf.get(id))
    const ring = rings.get(takers.join()) ?? new ConsistentHashRing(members)
    rings.set(takers.join(), ring)
    const memberOf = new Map(members.map(({ id }, member) => [id, member]))
    const keys = Array.from({ length: partitionCount }, (_, p) => `${name}/${p}`)
    const kept = earlier?.placement
      .slice(firstPartition, firstPartition + partitionCount)
      .map((places) =>
        places
          .map((place) => memberOf.get(earlier.nodes[place]?.nodeId ?? ('' as RingNode['nodeId'])))
          .filter((member) => member !== undefined),
      )
    const placed = placeBounded(ring, keys, replicationFactor, kept)
    placed.forEach((members, p) => {
      placement[firstPartition + p] = members.map((member) => takers[member] as number)
    })
  }
  return placement
}

/**
 * The same placement for another list of the same nodes. Nodes without replicas are ignored.
 * @returns undefined if the nodes with replicas differ in name, weight or zone
 */
export function placeAsBefore(nodes: readonly RingNode[], earlier: PlacedRing): number[][] | undefined {
  const takers = (ring: readonly RingNode[]): Set<string> =>
    new Set(
      ring
        .filter(({ weight }) => weight > 0)
        .map((node) => JSON.stringify([node.nodeId, node.weight, node.zone])),
    )
  const now = takers(nodes)
  const before = takers(earlier.nodes)
  if (now.size !== before.size || [...now].some((node) => !before.has(node))) return undefined
  const places = new Map(nodes.map(({ nodeId }, place) => [nodeId, place]))
  return earlier.placement.map((list) =>
    list.map((place) => places.get((earlier.nodes[place] as RingNode).nodeId) as number),
  )
}

/** The placement computed last for the change of a ring. */
const NEXT = new WeakMap<
  RingRecord,
  {
    readonly nodes: readonly RingNode[]
    readonly groups: readonly GroupRecord[]
    readonly placement: RingPlacement
  }
>()

/**
 * The placement once the ring has these nodes. Computing it takes many milliseconds, so the last one is remembered: a
 * node can compute it before the change is decided (src/control/foreseen-ring.ts), and the coordinator needs it twice.
 */
export function nextPlacement(
  { ring, groups }: Pick<Topology, 'ring' | 'groups'>,
  nodes: readonly RingNode[],
): RingPlacement {
  const known = NEXT.get(ring)
  if (known?.groups === groups && isSameRing(known.nodes, nodes)) return known.placement
  // A cancelled rebalance must restore the exact earlier placement.
  const placement =
    placeAsBefore(nodes, { nodes: ring.previous, placement: ring.previousPlacement }) ??
    placeOnRing(nodes, groups, { nodes: ring.nodes, placement: ring.placement })
  NEXT.set(ring, { nodes, groups, placement })
  return placement
}

export function isSameRing(a: readonly RingNode[], b: readonly RingNode[]): boolean {
  return (
    a.length === b.length &&
    a.every((node, i) => {
      const other = b[i] as RingNode
      return node.nodeId === other.nodeId && node.weight === other.weight && node.zone === other.zone
    })
  )
}

/** The placement computed last for a ring. Nearly all commits leave both the ring and the nodes as they are. */
const WANTED = new WeakMap<RingRecord, { readonly nodes: Topology['nodes']; readonly placement: Wanted }>()

/** By partition: indexes in `Topology.nodes` of the wanted replicas, the primary's first. -1: a node that is gone. */
export type Wanted = readonly (readonly NodeIndex[])[]

/** The placement of the ring, in terms of `topology.nodes` and with its failovers. */
export function wantedPlacement(topology: Topology): Wanted {
  const { nodes, ring } = topology
  const known = WANTED.get(ring)
  if (known?.nodes === nodes) return known.placement
  const positions = ring.nodes.map(({ nodeId }) =>
    nodes.findIndex((node) => node.nodeId === nodeId && node.state !== 'gone'),
  )
  const placement = ring.placement.map((places) => {
    const replicas = places.map((place) => positions[place] ?? -1)
    const first = standIn(topology, replicas[0] ?? -1, replicas)
    return first === undefined ? replicas : [first, ...replicas.filter((node) => node !== first)]
  })
  WANTED.set(ring, { nodes, placement })
  return placement
}

/** The ring of these nodes with its placement. */
export function firstRing(nodes: readonly RingNode[], groups: readonly GroupRecord[]): RingRecord {
  const placement = placeOnRing(nodes, groups)
  return { nodes, placement, previous: nodes, previousPlacement: placement, paused: false }
}

/** The records of new, empty partitions, placed on these nodes. */
export function firstPartitions(placement: readonly (readonly NodeIndex[])[]): PartitionRecord[] {
  return placement.map((inSync) => ({
    partitionEpoch: 1 as PartitionEpoch,
    primary: inSync[0] as NodeIndex,
    inSync,
    learners: [],
    unsettled: [],
    recoveredAt: 0,
  }))
}
