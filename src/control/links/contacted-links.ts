/** Chooses the nodes that a round of contact asks (docs/internals/replication.md, "Consensus"). */

import type { Liveness } from '../../membership/liveness.ts'
import { majorityOf, type Topology } from '../../topology/topology.ts'
import { voterName } from '../../topology/voters.ts'
import type { ControlLink } from './control-link.ts'

export interface ContactRound {
  readonly voters: Topology['voters']
  /** The name under which this node would vote. Undefined: it cannot. */
  readonly ownVote: string | undefined
  readonly liveness: Liveness
  /** Given if a bare majority is enough. It chooses the voters, so that all have their turn. */
  readonly turn: number | undefined
}

/** Only the answers of voters count. A process in doubt is asked so that its stream ends if it is broken. */
export function contactedLinks(links: readonly ControlLink[], round: ContactRound): ControlLink[] {
  const { voters, ownVote, liveness, turn } = round
  const ofVoters = links.filter(({ peer }) => voters.some(({ nodeId }) => nodeId === peer?.nodeId))
  const hasVote = voters.some(({ nodeId, diskId }) => voterName(nodeId, diskId) === ownVote)
  const needed = majorityOf(voters.length) - Number(hasVote)
  const asked = ofVoters.filter((_, at) => turn === undefined || (at + turn) % ofVoters.length < needed)
  return links.filter(
    (link) =>
      asked.includes(link) ||
      (link.peer !== undefined && liveness.verdict(link.peer.nodeId, link.peer.incarnation) !== 'alive'),
  )
}
