/**
 * Applies changes to placement groups. A group is never dropped and keeps its partitions, so partition numbers stay
 * valid. Altering a group changes only the target placement. The rebalancer then adds copies before it removes any.
 */

import type { TopologyChange } from './changes.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { isSamePlacing, placingOf } from './placement/groups.ts'
import { firstPartitions, type PlacedRing, placeOnRing, wantedPlacement } from './placement/placement.ts'
import { GROUPS_MAX, PARTITIONS_MAX } from './record-codec.ts'
import type { GroupRecord, NewGroup, RingRecord, Topology } from './topology.ts'

export function createGroup(topology: Topology, created: NewGroup): ChangeOutcome {
  const { groups, partitions } = topology
  const group: GroupRecord = { ...created, firstPartition: partitions.length }
  if (group.name === '' || groups.some(({ name }) => name === group.name))
    return refuse(`the group ${group.name} exists already`)
  if (groups.length >= GROUPS_MAX) return refuse(`there are ${GROUPS_MAX} groups, no more are allowed`)
  if (group.partitionCount < 1 || group.replicationFactor < 1) return refuse(`group ${group.name} is empty`)
  if (partitions.length + group.partitionCount > PARTITIONS_MAX)
    return refuse(`a cluster has ${PARTITIONS_MAX} partitions at most`)
  const grown = { ...topology, groups: [...groups, group], ring: withGroup(topology.ring, group) }
  const placed = wantedPlacement(grown).slice(partitions.length)
  const active = placed.map((places) => places.filter((node) => topology.nodes[node]?.state === 'active'))
  if (active.some((places) => places.length === 0)) return refuse('too few nodes of the ring are active')
  return { ...grown, partitions: [...partitions, ...firstPartitions(active)] }
}

export function alterGroup(
  topology: Topology,
  { name, expected, placing }: Extract<TopologyChange, { kind: 'GroupAltered' }>,
): ChangeOutcome {
  const known = topology.groups.find((one) => one.name === name)
  if (known === undefined) return refuse(`there is no group ${name}`)
  if (!isSamePlacing(placingOf(known), expected)) return refuse(`the group ${name} was changed concurrently`)
  if (isSamePlacing(expected, placing)) return refuse(`the change would leave the group ${name} as it is`)
  if (placing.replicationFactor < 1) return refuse(`group ${name} is empty`)
  const { nodes: _, ...kept } = known
  const { replicationFactor, nodes } = placing
  const group: GroupRecord = { ...kept, replicationFactor, ...(nodes.length > 0 && { nodes }) }
  const groups = topology.groups.map((one) => (one === known ? group : one))
  return { ...topology, groups, ring: withGroup(topology.ring, group) }
}

/**
 * Places the group's partitions on both the current and the previous ring, so that cancelling a rebalance does not
 * restore the group's earlier settings.
 */
function withGroup(ring: RingRecord, group: GroupRecord): RingRecord {
  const { firstPartition, partitionCount } = group
  const place = (earlier: PlacedRing): RingRecord['placement'] => [
    ...earlier.placement.slice(0, firstPartition),
    ...placeOnRing(earlier.nodes, [group], earlier).slice(firstPartition),
    ...earlier.placement.slice(firstPartition + partitionCount),
  ]
  const previousPlacement = place({ nodes: ring.previous, placement: ring.previousPlacement })
  return { ...ring, placement: place(ring), previousPlacement }
}
