/**
 * Chooses the voters. In a cluster of up to three nodes, all nodes vote. Four nodes have three voters, and larger
 * clusters have five. Voters are spread over the zones, so that the loss of a zone costs as few voters as possible.
 *
 * One voter changes per commit. A voter whose node has returned with a different disk can never vote again, and is
 * removed first. A voter whose node has failed is removed only after a long absence, and only if three other voters
 * remain. With two voters, both would be needed for every decision, even after the failed node has returned. A cluster
 * therefore drops below three voters only if an operator makes a node leave.
 */

import type { NodeId } from '../kernel/ids.ts'
import type { TopologyChange } from './changes.ts'
import {
  isUp,
  majorityOf,
  type NodeRecord,
  type NodeState,
  type Topology,
  type VoterRecord,
  wantedVoterCount,
} from './topology.ts'

type Voter = Pick<VoterRecord, 'nodeId' | 'diskId'>

/** The smallest number of voters that tolerates the loss of one voter. */
const VOTERS_MIN = 3

/**
 * Returns the name of a voter in the consensus protocol. The name includes the disk id, so a node that has lost its
 * disk, and with it its Paxos promises, no longer counts as the same voter.
 */
export function voterName(nodeId: string, diskId: string): string {
  return `${nodeId}/${diskId}`
}

export function voterNames(topology: Topology): string[] {
  return topology.voters.map((voter) => voterName(voter.nodeId, voter.diskId))
}

/** Returns the nodes that should be voters, preferring the nodes in `kept`. */
export function votersWanted(nodes: readonly NodeRecord[], kept: readonly NodeId[] = []): NodeRecord[] {
  const count = wantedVoterCount(nodes.length)
  const candidates = [...nodes].sort(
    (a, b) =>
      Number(kept.includes(b.nodeId)) - Number(kept.includes(a.nodeId)) || (a.nodeId < b.nodeId ? -1 : 1),
  )
  const chosen: NodeRecord[] = []
  const zones = new Map<string, number>()
  while (chosen.length < count) {
    let best: NodeRecord | undefined
    for (const node of candidates) {
      if (chosen.includes(node)) continue
      if (best === undefined || inZone(zones, node) < inZone(zones, best)) best = node
    }
    if (best === undefined) break
    chosen.push(best)
    zones.set(best.zone, inZone(zones, best) + 1)
  }
  return chosen
}

function inZone(zones: ReadonlyMap<string, number>, node: NodeRecord): number {
  // A node without a zone counts as a zone of its own.
  return node.zone === '' ? 0 : (zones.get(node.zone) ?? 0)
}

/**
 * The next change of voters, if one is needed.
 * @param replaceable whether a failed voter has been absent long enough to be replaced
 */
export function nextVoterChange(
  topology: Topology,
  replaceable: (voter: VoterRecord) => boolean,
): TopologyChange | undefined {
  const nodes = topology.nodes.filter((node) => isUp(node.state))
  const { voters } = topology
  const stays = nodes.filter((node) => node.state === 'active')
  const pool = stays.length > 0 ? stays : nodes
  // A failed voter remains a candidate until it has been absent long enough to be replaced.
  const away = topology.nodes.filter(
    (node) =>
      node.state === 'failed' &&
      voters.some((voter) => isVoter(voter, node) && !replaceable(voter)) &&
      !nodes.some((other) => other.nodeId === node.nodeId),
  )
  const wanted = votersWanted(
    [...pool, ...away],
    voters.filter((voter) => [...pool, ...away].some((node) => isVoter(voter, node))).map((v) => v.nodeId),
  )
  const lacking = wanted.find((node) => !voters.some((voter) => isVoter(voter, node)))
  // A live voter is removed only after its replacement has been added.
  const superfluous = voters.find(
    (voter) =>
      !wanted.some((node) => isVoter(voter, node)) &&
      mayLoseVote(topology, voter) &&
      (lacking === undefined || !isUp(stateOf(topology, voter))),
  )
  if (superfluous !== undefined)
    return { kind: 'VoterRemoved', nodeId: superfluous.nodeId, diskId: superfluous.diskId }
  if (lacking === undefined) return undefined
  const { nodeId, diskId, address } = lacking
  return { kind: 'VoterAdded', voter: { nodeId, diskId, address } }
}

/**
 * Returns whether a voter can be removed safely. The check is repeated just before the vote on a removal, because the
 * proposer may have used an outdated topology or run an earlier release.
 */
export function mayLoseVote(topology: Topology, voter: Voter): boolean {
  const left = topology.voters.filter(({ nodeId }) => nodeId !== voter.nodeId)
  if (left.filter((other) => isUp(stateOf(topology, other))).length < majorityOf(left.length)) return false
  const state = stateOf(topology, voter)
  return left.length >= VOTERS_MIN || state === 'leaving' || state === 'gone'
}

/** Returns the state of a voter's node. A voter whose node now has a different disk counts as `gone`. */
function stateOf({ nodes }: Topology, voter: Voter): NodeState {
  return nodes.find((node) => node.state !== 'gone' && isVoter(voter, node))?.state ?? 'gone'
}

function isVoter(voter: Voter, node: NodeRecord): boolean {
  return voter.nodeId === node.nodeId && voter.diskId === node.diskId
}
