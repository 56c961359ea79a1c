/**
 * Places each partition's replicas on the hash ring. The placement is computed when the ring changes, and stored in the
 * topology record next to the previous placement. As a result, all nodes use the same placement, a change of the ring
 * moves no more data than necessary, and a cancelled change restores the exact earlier placement.
 *
 * A cluster's initial partition table matches its ring, so that a new cluster has nothing to move. Dealing the
 * partitions out round-robin would be exactly even, but the ring's bounded loads come within 5 % of that. Round-robin
 * would also put the copies of a node's partitions on its next neighbours, instead of spreading them over all nodes.
 */

import type { PartitionEpoch } from '../../kernel/ids.ts'
import type { GroupRecord, NodeIndex, PartitionRecord, RingNode, RingRecord, Topology } from '../topology.ts'
import { placeBounded } from './bounded-placement.ts'
import { failoverTarget } from './failovers.ts'
import { dataNodesOf } from './groups.ts'
import { ConsistentHashRing } from './hash-ring.ts'

/**
 * The replicas of each partition, as indexes into the ring's node list with the primary first. The outer index is the
 * cluster-wide partition number.
 */
export type RingPlacement = RingRecord['placement']

/** An earlier ring with its placement, which a new placement preserves as far as possible. */
export interface PlacedRing {
  readonly nodes: readonly RingNode[]
  readonly placement: RingPlacement
}

/** Places the partitions of each group on the nodes that belong to the group. Nodes of weight 0 get no partitions. */
export function placeOnRing(
  nodes: readonly RingNode[],
  groups: readonly GroupRecord[],
  earlier?: PlacedRing,
): number[][] {
  const placeOf = new Map(nodes.map(({ nodeId }, place) => [nodeId, place]))
  // Groups with the same nodes share one hash ring, because building a ring is slow.
  const rings = new Map<string, ConsistentHashRing>()
  const placement: number[][] = []
  for (const group of groups) {
    const { name, firstPartition, partitionCount, replicationFactor } = group
    const members = dataNodesOf(nodes, group).map(({ nodeId, weight, zone }) => ({
      id: nodeId,
      weight,
      zone,
    }))
    const takers = members.map(({ id }) => placeOf.get(id))
    const ring = rings.getOrInsertComputed(takers.join(), () => new ConsistentHashRing(members))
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
 * Reuses an earlier placement by converting its node indexes into indexes into `nodes`.
 * @returns undefined unless both rings have the same nodes, with the same weights and zones. Nodes of weight 0 are
 * ignored in this comparison.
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

/** Caches the latest result of `nextPlacement` for each ring. */
const NEXT = new WeakMap<
  RingRecord,
  {
    readonly nodes: readonly RingNode[]
    readonly groups: readonly GroupRecord[]
    readonly placement: RingPlacement
  }
>()

/**
 * Returns the placement that results from changing the ring to `nodes`.
 *
 * The computation takes many milliseconds, so the latest result is cached. The coordinator needs the same result twice,
 * and other nodes compute it in advance, before the change is committed (src/control/foreseen-ring.ts).
 */
export function nextPlacement(
  { ring, groups }: Pick<Topology, 'ring' | 'groups'>,
  nodes: readonly RingNode[],
): RingPlacement {
  const known = NEXT.get(ring)
  if (known?.groups === groups && isSameRing(known.nodes, nodes)) return known.placement
  // If the ring returns to its previous nodes, the previous placement is reused. Cancelling a rebalance thus restores
  // that placement exactly.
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

/**
 * Caches the latest result of `wantedPlacement` for each ring, because nearly all commits change neither the ring nor
 * the nodes.
 */
const WANTED = new WeakMap<RingRecord, { readonly nodes: Topology['nodes']; readonly placement: Wanted }>()

/**
 * The target replicas of each partition, as indexes into `Topology.nodes` with the primary first. The index -1 denotes
 * a node that is gone.
 */
export type Wanted = readonly (readonly NodeIndex[])[]

/** Returns the ring's target placement as indexes into `topology.nodes`, with manual failovers applied. */
export function wantedPlacement(topology: Topology): Wanted {
  const { nodes, ring } = topology
  const known = WANTED.get(ring)
  if (known?.nodes === nodes) return known.placement
  const positions = ring.nodes.map(({ nodeId }) =>
    nodes.findIndex((node) => node.nodeId === nodeId && node.state !== 'gone'),
  )
  const placement = ring.placement.map((places) => {
    const replicas = places.map((place) => positions[place] ?? -1)
    const first = failoverTarget(topology, replicas[0] ?? -1, replicas)
    return first === undefined ? replicas : [first, ...replicas.filter((node) => node !== first)]
  })
  WANTED.set(ring, { nodes, placement })
  return placement
}

/** Creates the initial ring record of a cluster, including its placement. */
export function firstRing(nodes: readonly RingNode[], groups: readonly GroupRecord[]): RingRecord {
  const placement = placeOnRing(nodes, groups)
  return { nodes, placement, previous: nodes, previousPlacement: placement, paused: false }
}

/** Creates the records of new, empty partitions with the given placement. */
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
