/**
 * What can be served now, as far as this node can tell. The topology record alone does not show that: only a majority
 * of the voters can enter a failure there. So the record is combined with the verdicts of gossip and the contact with
 * the voters. `ringcache status`, `cluster check`, `cluster safe` and the dashboard all take their verdict from here.
 */

import type { ClusterControl } from '../../control/cluster-control.ts'
import {
  type CopyCounts,
  checkCluster,
  countPartitions,
  fewestCopies,
  type PartitionCounts,
} from '../../control/rebalance/cluster-check.ts'
import { bySeverity, type Finding, found, startCommand } from '../../control/rebalance/findings.ts'
import { checkGroups } from '../../control/rebalance/group-check.ts'
import {
  isUp,
  majorityOf,
  type NodeRecord,
  type Topology,
  type VoterRecord,
} from '../../topology/topology.ts'
import { levelFindings } from './views.ts'

export class Availability {
  readonly hasMajority: boolean
  readonly #nodeId: string
  readonly #members: ReturnType<ClusterControl['members']>
  readonly #silent: ReadonlySet<string>
  /** A copy of the topology in which the processes that are known to be dead are marked as failed. */
  readonly #observedTopology: Topology

  /**
   * Captures the current state. The object does not follow later changes.
   * @param nodeId the id of this node
   * @param silent nodes that have just failed to answer a call, which gossip may not know yet
   */
  constructor(
    control: ClusterControl,
    topology: Topology,
    nodeId: string,
    silent: ReadonlySet<string> = new Set(),
  ) {
    const { voters } = topology
    this.#nodeId = nodeId
    this.#members = control.members()
    this.#silent = silent
    this.hasMajority =
      control.hasMajority() &&
      voters.filter((one) => !silent.has(one.nodeId)).length >= majorityOf(voters.length)
    const isDown = (node: NodeRecord): boolean => isUp(node.state) && this.#isDown(node)
    this.#observedTopology = topology.nodes.some(isDown)
      ? {
          ...topology,
          nodes: topology.nodes.map((node) => (isDown(node) ? { ...node, state: 'failed' } : node)),
        }
      : topology
  }

  /** The nodes that run, with or without a role. */
  get nodesUp(): number {
    const isWaiting = (node: NodeRecord): boolean =>
      !this.hasMajority && node.state !== 'gone' && this.liveness(node) === 'restarted'
    return this.#observedTopology.nodes.filter((node) => isUp(node.state) || isWaiting(node)).length
  }

  get partitions(): PartitionCounts {
    const counts = countPartitions(this.#observedTopology)
    return this.hasMajority ? counts : { ...counts, full: 0, blocked: counts.all }
  }

  get copies(): CopyCounts {
    return fewestCopies(this.#observedTopology)
  }

  /**
   * The findings, most severe first. Without a majority, those about partitions and nodes are left out, because their
   * advice could not be followed.
   */
  get findings(): Finding[] {
    const seen = this.#observedTopology
    const state = this.hasMajority
      ? checkCluster(seen, (nodeId, incarnation) => this.liveness({ nodeId, incarnation }))
      : this.#lostMajority()
    return bySeverity([...state, ...levelFindings(seen), ...checkGroups(seen)])
  }

  /** The verdict of gossip; `restarted` if a later process of the node runs, which the record does not have yet. */
  liveness({ nodeId, incarnation }: { readonly nodeId: string; readonly incarnation: string }): string {
    const known = this.#members.filter((member) => member.nodeId === nodeId)
    const verdict = known.find((member) => member.incarnation === incarnation)?.liveness
    if (verdict !== 'alive' && known.some(({ liveness }) => liveness === 'alive')) return 'restarted'
    return verdict ?? (nodeId === this.#nodeId ? 'alive' : 'unknown')
  }

  #lostMajority(): Finding[] {
    const { voters } = this.#observedTopology
    const missing = voters.filter((voter) => !this.#answers(voter)).map(({ nodeId }) => nodeId)
    const who = missing.length === 0 ? '' : ` (missing: ${missing.join(', ')})`
    const force = 'ringcache cluster recover --force --dry-run'
    return found(
      'voters-lost',
      Math.max(1, missing.length),
      `${this.#nodeId} reaches no majority of the ${voters.length} voters${who}, so it serves no calls and nothing can be changed`,
      `start the missing voters with their data directories, or mend the network. If those directories are lost, do not restart the nodes that are left, and see \`${force}\``,
      [...missing.map(startCommand), force],
    )
  }

  /** With a majority, a node that is only suspected still has its roles. */
  #isDown(node: NodeRecord): boolean {
    const liveness = this.liveness(node)
    return liveness !== 'alive' && !(this.hasMajority && (liveness === 'suspect' || liveness === 'unknown'))
  }

  /**
   * Whether the voter is reachable. A node that has returned with another disk has lost its votes, and does not count.
   */
  #answers({ nodeId, diskId }: VoterRecord): boolean {
    if (this.#silent.has(nodeId)) return false
    return this.#members.some(
      (member) =>
        member.nodeId === nodeId && member.liveness === 'alive' && (member.diskId ?? diskId) === diskId,
    )
  }
}
