/**
 * Works out which partitions the cluster can serve now, as far as this node can tell. The topology alone does not show
 * that, because a failure is recorded there only while a majority of the voters is reachable. This class therefore also
 * uses gossip and this node's contact with the voters. `ringcache status`, `cluster check`, `cluster safe` and the
 * dashboard all rely on it.
 */

import type { ClusterControl } from '../../control/cluster-control.ts'
import {
  type CopyCounts,
  checkCluster,
  checkGroups,
  countPartitions,
  fewestCopies,
  type PartitionCounts,
} from '../../control/rebalance/cluster-check.ts'
import {
  type Finding,
  findingIfAny,
  sortedBySeverity,
  startCommand,
} from '../../control/rebalance/findings.ts'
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
  readonly #silentNodeIds: ReadonlySet<string>
  /** A copy of the topology in which the processes that are known to be dead are marked as failed. */
  readonly #observedTopology: Topology

  /**
   * Captures the current state. The object does not follow later changes.
   * @param nodeId the id of this node
   * @param silentNodeIds nodes that have just failed to answer a call, which gossip may not know yet
   */
  constructor(
    control: ClusterControl,
    topology: Topology,
    nodeId: string,
    silentNodeIds: ReadonlySet<string> = new Set(),
  ) {
    const { voters } = topology
    this.#nodeId = nodeId
    this.#members = control.members()
    this.#silentNodeIds = silentNodeIds
    this.hasMajority =
      control.hasMajority() &&
      voters.filter((one) => !silentNodeIds.has(one.nodeId)).length >= majorityOf(voters.length)
    const isDown = (node: NodeRecord): boolean => isUp(node.state) && this.#isDown(node)
    this.#observedTopology = topology.nodes.some(isDown)
      ? {
          ...topology,
          nodes: topology.nodes.map((node) => (isDown(node) ? { ...node, state: 'failed' } : node)),
        }
      : topology
  }

  /** The number of running nodes, including restarted nodes that cannot rejoin because there is no majority. */
  get nodesUp(): number {
    const isWaitingToRejoin = (node: NodeRecord): boolean =>
      !this.hasMajority && node.state !== 'gone' && this.liveness(node) === 'restarted'
    return this.#observedTopology.nodes.filter((node) => isUp(node.state) || isWaitingToRejoin(node)).length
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
    const observedTopology = this.#observedTopology
    const clusterFindings = this.hasMajority
      ? checkCluster(observedTopology, (nodeId, incarnation) => this.liveness({ nodeId, incarnation }))
      : this.#lostMajorityFindings()
    return sortedBySeverity([
      ...clusterFindings,
      ...levelFindings(observedTopology),
      ...checkGroups(observedTopology),
    ])
  }

  /**
   * The state of a process according to gossip, or `restarted` if another process of the same node is alive instead.
   */
  liveness({ nodeId, incarnation }: { readonly nodeId: string; readonly incarnation: string }): string {
    const processes = this.#members.filter((member) => member.nodeId === nodeId)
    const verdict = processes.find((member) => member.incarnation === incarnation)?.liveness
    if (verdict !== 'alive' && processes.some(({ liveness }) => liveness === 'alive')) return 'restarted'
    return verdict ?? (nodeId === this.#nodeId ? 'alive' : 'unknown')
  }

  #lostMajorityFindings(): Finding[] {
    const { voters } = this.#observedTopology
    const missing = voters.filter((voter) => !this.#isReachable(voter)).map(({ nodeId }) => nodeId)
    const missingText = missing.length === 0 ? '' : ` (missing: ${missing.join(', ')})`
    const recoverCommand = 'ringcache cluster recover --force --dry-run'
    return findingIfAny(
      'voters-lost',
      Math.max(1, missing.length),
      `${this.#nodeId} reaches no majority of the ${voters.length} voters${missingText}, so it serves no calls and nothing can be changed`,
      `start the missing voters with their data directories, or mend the network. If those directories are lost, do not restart the nodes that are left, and see \`${recoverCommand}\``,
      [...missing.map(startCommand), recoverCommand],
    )
  }

  /** While there is a majority, a node that is only suspected still serves, so it does not count as down. */
  #isDown(node: NodeRecord): boolean {
    const liveness = this.liveness(node)
    return liveness !== 'alive' && !(this.hasMajority && (liveness === 'suspect' || liveness === 'unknown'))
  }

  /**
   * Whether the voter is reachable. A node that has returned with another disk has lost its votes, and does not count.
   */
  #isReachable({ nodeId, diskId }: VoterRecord): boolean {
    if (this.#silentNodeIds.has(nodeId)) return false
    return this.#members.some(
      (member) =>
        member.nodeId === nodeId && member.liveness === 'alive' && (member.diskId ?? diskId) === diskId,
    )
  }
}
