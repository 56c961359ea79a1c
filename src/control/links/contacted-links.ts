/**
 * Chooses the nodes to ask in a round of contact, by which a node checks that it still reaches a majority of the voters
 * (docs/internals/replication/consensus.md).
 */

import type { Liveness } from '../../membership/liveness.ts'
import { majorityOf, type Topology } from '../../topology/topology.ts'
import { voterName } from '../../topology/voters.ts'
import type { ControlLink } from './control-link.ts'

export interface ContactRound {
  readonly voters: Topology['voters']
  /** The name under which this node would vote, or undefined if it cannot vote. */
  readonly ownVote: string | undefined
  readonly liveness: Liveness
  /** If set, only a bare majority is asked, and this number picks the voters round-robin. Otherwise all are asked. */
  readonly rotation: number | undefined
}

/**
 * Returns the links to ask. Only the answers of voters count, but a process that gossip does not see alive is asked
 * too, because sending reveals a broken stream.
 */
export function contactedLinks(links: readonly ControlLink[], round: ContactRound): ControlLink[] {
  const { voters, ownVote, liveness, rotation } = round
  const voterLinks = links.filter(({ peer }) => voters.some(({ nodeId }) => nodeId === peer?.nodeId))
  const hasVote = voters.some(({ nodeId, diskId }) => voterName(nodeId, diskId) === ownVote)
  const answersNeeded = majorityOf(voters.length) - Number(hasVote)
  const chosenLinks = voterLinks.filter(
    (_, index) => rotation === undefined || (index + rotation) % voterLinks.length < answersNeeded,
  )
  return links.filter(
    (link) =>
      chosenLinks.includes(link) ||
      (link.peer !== undefined && liveness.verdict(link.peer.nodeId, link.peer.incarnation) !== 'alive'),
  )
}
