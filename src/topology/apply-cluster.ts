/**
 * Applies changes to the cluster-wide parts of the topology: voters, the ring, the feature level, placement groups and
 * regions.
 */

import type { RegionId } from '../kernel/ids.ts'
import { SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import { alterGroup, createGroup } from './apply-groups.ts'
import type { TopologyChange } from './changes.ts'
import { levelOf } from './feature-levels/features.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { withFailover } from './placement/failovers.ts'
import { isSameRing, nextPlacement } from './placement/placement.ts'
import { isWeight, REGION_ID_END, REGIONS_MAX, VOTERS_MAX } from './record-codec.ts'
import { FIXED_SETTINGS, settingOf, withSettings } from './region-settings.ts'
import {
  type Failover,
  isUp,
  type RegionRecord,
  type RingNode,
  type Topology,
  type VoterRecord,
} from './topology.ts'

export type ClusterChange = Extract<
  TopologyChange,
  {
    kind:
      | 'VoterAdded'
      | 'VoterRemoved'
      | 'RingChanged'
      | 'RingPaused'
      | 'FailoverBegun'
      | 'FailoverEnded'
      | 'LevelRaised'
      | 'GroupCreated'
      | 'GroupAltered'
      | 'RegionCreated'
      | 'RegionAltered'
      | 'RegionDropped'
  }
>

export function applyToCluster(topology: Topology, transform: ClusterChange): ChangeOutcome {
  const { regions, ring, voters } = topology
  switch (transform.kind) {
    case 'VoterAdded':
      return addVoter(topology, transform.voter)
    case 'VoterRemoved': {
      const others = voters.filter(
        ({ nodeId, diskId }) => nodeId !== transform.nodeId || diskId !== transform.diskId,
      )
      if (others.length === voters.length) return refuse(`${transform.nodeId} does not vote with that disk`)
      return others.length === 0 ? refuse('no voter would be left') : { ...topology, voters: others }
    }
    case 'RingChanged':
      return changeRing(topology, transform.expected, transform.nodes)
    case 'RingPaused':
      if (ring.paused === transform.paused) return refuse('the rebalance is in that state already')
      return { ...topology, ring: { ...ring, paused: transform.paused } }
    case 'FailoverBegun':
      return beginFailover(topology, transform)
    case 'FailoverEnded':
      if (!ring.failovers?.some(({ from }) => from === transform.from))
        return refuse(`${transform.from} is not failed over`)
      return { ...topology, ring: withFailover(ring, transform.from, undefined) }
    case 'LevelRaised':
      return raiseLevel(topology, transform)
    case 'GroupCreated':
      return createGroup(topology, transform.group)
    case 'GroupAltered':
      return alterGroup(topology, transform)
    case 'RegionCreated':
      return createRegion(topology, transform.region)
    case 'RegionAltered': {
      const { region } = transform
      const known = regions.find(({ regionId }) => regionId === region.regionId)
      if (known === undefined) return refuse(`there is no region ${region.regionId}`)
      if (known.name !== region.name || known.group !== region.group)
        return refuse(`region ${known.name} can change neither its name nor its group`)
      return { ...topology, regions: regions.map((one) => (one === known ? altered(region, known) : one)) }
    }
    case 'RegionDropped': {
      const others = regions.filter(({ regionId }) => regionId !== transform.regionId)
      if (others.length === regions.length) return refuse(`there is no region ${transform.regionId}`)
      return { ...topology, regions: others }
    }
  }
}

/**
 * Returns the region with its new settings. The settings in FIXED_SETTINGS keep their old values, because clients rely
 * on them. The list of sites is kept too, because only `SitesChanged` may alter it.
 */
function altered(given: Omit<RegionRecord, 'sites'>, known: RegionRecord): RegionRecord {
  const { regionId, name, group, sites } = known
  const fixed = Object.fromEntries(FIXED_SETTINGS.map((setting) => [setting, settingOf(known, setting)]))
  const maxPendingBytes = known.write === undefined ? 0 : (given.maxPendingBytes ?? known.maxPendingBytes)
  const settings = withSettings(given, { ...fixed, maxPendingBytes })
  return { regionId, name, group, ...settings, ...(sites && { sites }) }
}

function addVoter(topology: Topology, voter: VoterRecord): ChangeOutcome {
  const { nodes, voters } = topology
  const node = nodes.find(({ nodeId, state }) => nodeId === voter.nodeId && state === 'active')
  if (node === undefined || node.diskId !== voter.diskId || voter.diskId === '')
    return refuse(`${voter.nodeId} is not an active node with that disk`)
  if (voters.some(({ nodeId }) => nodeId === voter.nodeId))
    return refuse(`${voter.nodeId} is already a voter`)
  if (voters.length >= VOTERS_MAX) return refuse(`there are ${VOTERS_MAX} voters, no more are allowed`)
  return { ...topology, voters: [...voters, voter] }
}

function changeRing(
  topology: Topology,
  expected: readonly RingNode[],
  nodes: readonly RingNode[],
): ChangeOutcome {
  const { ring } = topology
  if (!isSameRing(ring.nodes, expected)) return refuse('the ring was changed concurrently')
  if (isSameRing(ring.nodes, nodes)) return refuse('the change would leave the ring as it is')
  const names = new Set(topology.nodes.filter(({ state }) => state !== 'gone').map(({ nodeId }) => nodeId))
  const unknown = nodes.find(({ nodeId }) => !names.has(nodeId))
  if (unknown !== undefined) return refuse(`${unknown.nodeId} is not a member`)
  if (new Set(nodes.map(({ nodeId }) => nodeId)).size < nodes.length)
    return refuse('the ring names a node twice')
  if (nodes.some(({ weight }) => weight !== 0 && !isWeight(weight))) return refuse('a weight is out of range')
  if (nodes.every(({ weight }) => weight === 0)) return refuse('the ring would be empty')
  const placement = nextPlacement(topology, nodes)
  const changed = { nodes, placement, previous: ring.nodes, previousPlacement: ring.placement }
  return { ...topology, ring: { ...ring, ...changed } }
}

function beginFailover(topology: Topology, { from, to }: Failover): ChangeOutcome {
  const { nodes, ring } = topology
  if (from === to) return refuse(`${from} cannot take over from itself: name another node`)
  if (!nodes.some(({ nodeId, state }) => nodeId === from && state !== 'gone'))
    return refuse(`${from} is not a member`)
  if (!nodes.some(({ nodeId, state }) => nodeId === to && state === 'active'))
    return refuse(`${to} has failed or is leaving: name another node`)
  if (!ring.nodes.some(({ nodeId, weight }) => nodeId === to && weight > 0))
    return refuse(`${to} is drained or still joining, so it holds no data: name another node`)
  if (ring.failovers?.some((one) => one.from === to))
    return refuse(`${to} is failed over itself: undo that first, or name another node`)
  return { ...topology, ring: withFailover(ring, from, to) }
}

function createRegion(topology: Topology, created: Omit<RegionRecord, 'regionId'>): ChangeOutcome {
  const { groups, regions, nextRegionId } = topology
  if (created.name === '' || regions.some(({ name }) => name === created.name))
    return refuse(`the region ${created.name} exists already`)
  if (!groups.some(({ name }) => name === created.group)) return refuse(`there is no group ${created.group}`)
  if (regions.length >= REGIONS_MAX) return refuse(`there are ${REGIONS_MAX} regions, no more are allowed`)
  if (nextRegionId >= REGION_ID_END) return refuse('all region ids are used up')
  const region: RegionRecord = { ...created, regionId: nextRegionId as RegionId }
  return { ...topology, regions: [...regions, region], nextRegionId: nextRegionId + 1 }
}

/**
 * Raises the feature level (features.ts). The change lists the processes that have announced support for the new level.
 * It is refused if a process is missing from that list, for example after a join or restart. It is also refused while a
 * node has failed, because that node might return with an older release. A raise to the lowest level at which this
 * release runs has no conditions, because no node that needs a lower level is accepted as a peer.
 */
function raiseLevel(
  topology: Topology,
  { from, to, members }: Extract<TopologyChange, { kind: 'LevelRaised' }>,
): ChangeOutcome {
  const level = levelOf(topology)
  if (level !== from || to <= from) return refuse(`the feature level is ${level}`)
  if (to <= SUPPORTED_LEVELS.min) return { ...topology, featureLevel: to }
  if (topology.ring.paused) return refuse('the feature level does not rise while the rebalance is paused')
  const present = topology.nodes.filter(({ state }) => state !== 'gone')
  const silent = present.find(
    ({ nodeId, incarnation, state }) =>
      !isUp(state) || !members.some((one) => one.nodeId === nodeId && one.incarnation === incarnation),
  )
  if (silent !== undefined) return refuse(`${silent.nodeId} does not announce feature level ${to}`)
  const voter = topology.voters.find(
    ({ nodeId, diskId }) => !present.some((node) => node.nodeId === nodeId && node.diskId === diskId),
  )
  if (voter !== undefined) return refuse(`the voter ${voter.nodeId} is down`)
  return { ...topology, featureLevel: to }
}
