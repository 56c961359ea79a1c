/**
 * The rules for *newcomers*: processes that have named no cluster in their handshake, because their disk was empty. A
 * newcomer may talk to two clusters of the same name, so a member lets it fetch the topology, and believes nothing that
 * it says. Once it has chosen a cluster, it connects anew (docs/internals/replication/streams.md, R169).
 */

import { CacheError } from '../kernel/errors.ts'
import type { Liveness } from '../membership/liveness.ts'
import { isUp, type NodeRecord, type Topology } from '../topology/topology.ts'
import type { PeerHello } from '../wire/peers/peer-frames.ts'
import { lineageOf } from './recovery/lineage.ts'

type Peer = Pick<PeerHello, 'nodeId' | 'incarnation' | 'clusterId'>

/**
 * Whether the handshake of a stream fails to show that the peer is in the cluster of this topology. The founders of a
 * cluster name none, but its topology lists their processes.
 */
export function isOutsider(peer: Peer, topology: Topology | undefined): boolean {
  if (topology === undefined) return false
  if (peer.clusterId !== '') return peer.clusterId !== lineageOf(topology)
  return !topology.nodes.some(({ incarnation }) => incarnation === peer.incarnation)
}

export function noClusterYet({ nodeId }: Pick<Peer, 'nodeId'>): CacheError {
  return new CacheError('NOT_READY', `${nodeId} has not joined a cluster yet`)
}

/**
 * Returns the running member that has the node id of a newcomer, and that the newcomer would displace.
 * @param isLinked whether this node has an open stream to the process
 */
export function runningNamesake(
  { nodeId, address }: PeerHello,
  topology: Topology | undefined,
  liveness: Liveness,
  isLinked: (member: NodeRecord) => boolean,
): NodeRecord | undefined {
  const member = topology?.nodes.find((node) => node.nodeId === nodeId && isUp(node.state))
  if (member === undefined) return undefined
  const verdict = liveness.verdict(nodeId, member.incarnation)
  // A node that is restarted in place need not wait for the verdict on its former process.
  const isGone = verdict === 'dead' || verdict === 'left' || (member.address === address && !isLinked(member))
  return isGone ? undefined : member
}

export function nodeIdTaken({ nodeId, address }: NodeRecord): CacheError {
  return new CacheError(
    'NOT_READY',
    `another process runs as ${nodeId} at ${address}: stop it first, choose another node id, or check whether the address leads to another cluster`,
  )
}
