/**
 * Applies changes to the nodes of the topology. An index in `nodes` belongs to one process for as long as any partition
 * refers to it. A restarted node gets a new index, because it has lost its in-memory data.
 */

import type { BrokenRules } from '../kernel/rule-switch.ts'
import type { ProcessName, TopologyChange } from './changes.ts'
import { levelOf } from './feature-levels/features.ts'
import { unservedOf, withKept } from './kept-partitions.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { withFailover } from './placement/failovers.ts'
import { placeOnRing } from './placement/placement.ts'
import { isWeight, NODES_MAX } from './record-codec.ts'
import { withoutLost } from './set-change.ts'
import {
  isUp,
  type NodeIndex,
  type NodeRecord,
  type NodeState,
  type PartitionRecord,
  type RingNode,
  type Topology,
} from './topology.ts'

export type NodeChange = Extract<
  TopologyChange,
  { kind: 'NodeJoined' | 'NodeRestarted' | 'NodeFailed' | 'NodeLeaving' | 'NodeRemoved' }
>

export function applyToNodes(topology: Topology, transform: NodeChange, broken?: BrokenRules): ChangeOutcome {
  switch (transform.kind) {
    case 'NodeJoined':
    case 'NodeRestarted': {
      const { levelMax = 1, node } = transform
      const level = levelOf(topology)
      if (levelMax < level)
        return refuse(`${node.nodeId} supports feature level ${levelMax} at most, the cluster has ${level}`)
      if (transform.kind === 'NodeJoined') return join(topology, node, broken)
      return restart(topology, transform.old, node, broken)
    }
    case 'NodeFailed':
      return fail(topology, transform.process, broken)
    case 'NodeLeaving':
      return leave(topology, transform.process, transform.leaving)
    case 'NodeRemoved':
      return remove(topology, transform.process, broken)
  }
}

/** Returns the index of a process in `topology.nodes`, or -1 if the process is unknown or has the state `gone`. */
export function positionOf(topology: Topology, { nodeId, incarnation }: ProcessName): NodeIndex {
  return topology.nodes.findIndex(
    (node) => node.nodeId === nodeId && node.incarnation === incarnation && node.state !== 'gone',
  )
}

/**
 * Returns whether any partition refers to the node as an in-sync replica, as a learner, or in `unsettled` (former
 * in-sync sets whose writes a new primary may still need).
 */
export function isReferenced(partitions: readonly PartitionRecord[], node: NodeIndex): boolean {
  return partitions.some(
    ({ inSync, learners, unsettled }) =>
      inSync.includes(node) ||
      learners.some((learner) => learner.node === node) ||
      unsettled.some((set) => set.primary === node || set.members.includes(node)),
  )
}

/** Whether the process at this index has left the cluster, and no partition refers to it any more. */
export function isVacant({ nodes, partitions }: Topology, node: NodeIndex): boolean {
  return nodes[node]?.state === 'gone' && !isReferenced(partitions, node)
}

function join(
  topology: Topology,
  node: Omit<NodeRecord, 'state'>,
  broken: BrokenRules | undefined,
): ChangeOutcome {
  const { nodes } = topology
  const known = nodes.find((one) => one.nodeId === node.nodeId && one.state !== 'gone')
  if (known === undefined) return place(topology, node, 'active')
  if (known.incarnation !== node.incarnation)
    return refuse(`${node.nodeId} has restarted with a new incarnation`)
  if (known.state !== 'failed') return refuse(`${node.nodeId} is a member already`)
  return withState(topology, nodes.indexOf(known), 'active', broken)
}

function restart(
  topology: Topology,
  old: ProcessName,
  node: Omit<NodeRecord, 'state'>,
  broken: BrokenRules | undefined,
): ChangeOutcome {
  const at = positionOf(topology, old)
  const before = topology.nodes[at]
  if (before === undefined)
    return refuse(`${old.nodeId} is not a member under incarnation ${old.incarnation}`)
  if (node.nodeId !== old.nodeId || node.incarnation === old.incarnation)
    return refuse(`${node.nodeId} is not a new incarnation of ${old.nodeId}`)
  const left = withState(topology, at, 'gone', broken)
  return place(left, node, before.state === 'leaving' ? 'leaving' : 'active', unservedOf(left, before))
}

function fail(topology: Topology, process: ProcessName, broken: BrokenRules | undefined): ChangeOutcome {
  const at = positionOf(topology, process)
  if (at < 0 || !isUp(topology.nodes[at]?.state))
    return refuse(`${process.nodeId} does not serve under incarnation ${process.incarnation}`)
  return withState(topology, at, 'failed', broken)
}

function leave(topology: Topology, process: ProcessName, leaving: boolean): ChangeOutcome {
  const at = positionOf(topology, process)
  const expected: NodeState = leaving ? 'active' : 'leaving'
  if (at < 0 || topology.nodes[at]?.state !== expected) return refuse(`${process.nodeId} is not ${expected}`)
  return withState(topology, at, leaving ? 'leaving' : 'active', undefined)
}

function remove(topology: Topology, process: ProcessName, broken: BrokenRules | undefined): ChangeOutcome {
  const at = positionOf(topology, process)
  const node = topology.nodes[at]
  if (node === undefined) return refuse(`${process.nodeId} is not a member under that incarnation`)
  if (node.state === 'active') return refuse(`${node.nodeId} must leave or fail first`)
  if (node.state === 'leaving') {
    if (isReferenced(topology.partitions, at)) return refuse(`${node.nodeId} still holds data`)
    if (topology.voters.some((voter) => voter.nodeId === node.nodeId))
      return refuse(`${node.nodeId} still votes`)
  }
  const ring = topology.ring.failovers ? withFailover(topology.ring, node.nodeId, undefined) : topology.ring
  const left = { ...withState(topology, at, 'gone', broken), ring }
  const { nodes, previous } = ring
  const isOther = ({ nodeId }: RingNode): boolean => nodeId !== node.nodeId
  const stays = nodes.filter(isOther)
  if (stays.every(({ weight }) => weight === 0)) return refuse('the ring would be empty')
  if (stays.length === nodes.length && previous.every(isOther)) return left
  // The previous ring is overwritten too, so that cancelling a rebalance cannot restore a ring with the removed node.
  const placement = placeOnRing(stays, topology.groups, { nodes, placement: ring.placement })
  return {
    ...left,
    ring: { ...ring, nodes: stays, placement, previous: stays, previousPlacement: placement },
  }
}

/** Returns the topology with one node's state changed, and the in-sync sets updated accordingly. */
function withState(
  topology: Topology,
  at: NodeIndex,
  state: NodeState,
  broken: BrokenRules | undefined,
): Topology {
  const nodes = topology.nodes.map((node, i) => (i === at ? inState(node, state) : node))
  return { ...topology, nodes, partitions: withoutLost(topology.partitions, nodes, broken) }
}

/**
 * Returns the node record with a new state. If the state is `gone`, partitions stop waiting for this process's saved
 * data, so the list of these partitions (`kept`) is cleared.
 */
function inState(node: NodeRecord, state: NodeState): NodeRecord {
  return state === 'gone' ? withKept({ ...node, state }, []) : { ...node, state }
}

/** Adds a process to `topology.nodes` at the first free index. */
function place(
  topology: Topology,
  node: Omit<NodeRecord, 'state'>,
  state: NodeState,
  kept: readonly number[] = [],
): ChangeOutcome {
  const { nodes, partitions } = topology
  if (nodes.some((one) => one.nodeId === node.nodeId && one.incarnation === node.incarnation))
    return refuse(`this process of ${node.nodeId} has left: start it again`)
  if (!isWeight(node.weight)) return refuse(`${node.nodeId} has the weight ${node.weight}`)
  const record = withKept({ ...node, state }, kept)
  const free = nodes.findIndex((one, i) => one.state === 'gone' && !isReferenced(partitions, i))
  if (free < 0 && nodes.length >= NODES_MAX)
    return refuse(`there are ${NODES_MAX} nodes, no more are allowed`)
  const placed = free < 0 ? [...nodes, record] : nodes.map((one, i) => (i === free ? record : one))
  const voters = topology.voters.map((voter) =>
    voter.nodeId === node.nodeId && voter.diskId === node.diskId
      ? { ...voter, address: node.address }
      : voter,
  )
  return { ...topology, nodes: placed, voters }
}
