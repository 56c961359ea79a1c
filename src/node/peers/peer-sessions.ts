/** The streams that other nodes have opened to this one. Keeps one stream per node and lane (kind of traffic). */

import { noClusterYet, nodeIdTaken } from '../../control/newcomers.ts'
import type { Gossip } from '../../membership/gossip.ts'
import type { PeerAccess } from '../../membership/peer-access.ts'
import type { FrameStream, Remote } from '../../wire/transport.ts'
import type { NodeContext } from '../node-context.ts'
import type { PassTunnel } from '../relay/incoming-tunnel.ts'
import type { PeerLinks } from './peer-links.ts'
import { PeerSession, type PeerSessionPorts } from './peer-session.ts'

const WRONG_CLUSTER_LOG_INTERVAL_MS = 30_000

export class PeerSessions {
  readonly #ports: PeerSessionPorts
  readonly #sessions = new Set<PeerSession>()

  constructor(
    node: NodeContext,
    gossip: Gossip,
    links: PeerLinks,
    access: PeerAccess,
    passTunnel: PassTunnel,
  ) {
    const { options, incarnation, ports, control } = node
    let nextLogMs = Number.NEGATIVE_INFINITY
    this.#ports = {
      ...ports,
      options,
      incarnation,
      access,
      passTunnel,
      connections: node.connections,
      dataPlane: () => node.dataPlane,
      diskId: () => (control.diskId === '' ? undefined : control.diskId),
      epoch: () => control.epoch,
      lineage: () => control.identity.clusterId(),
      isOtherLineage: ({ nodeId, clusterId }) => control.lineage.handlePeerLineage(nodeId, clusterId),
      admitNewcomer: (hello) => {
        if (hello.lane !== 'control') throw noClusterYet(hello)
        const namesake = control.namesakeOf(hello)
        const configured = options.nodes.find(({ nodeId }) => nodeId === hello.nodeId)?.address
        // The configured node may take its place back from a process at another address.
        if (namesake === undefined || (hello.address === configured && namesake.address !== configured))
          return
        if (
          node.admin.members().some(({ nodeId, liveness }) => nodeId === hello.nodeId && liveness === 'alive')
        )
          node.conditions.processes.recordRefusal(hello, namesake)
        throw nodeIdTaken(namesake)
      },
      control: (stream, hello) => control.accept(stream, hello),
      gossip: (stream, hello, prove) => gossip.adopt(stream, hello, prove),
      addressesOf: (nodeId) => addressesOf(node, nodeId),
      onAuthenticationFailed: () => ports.observer.count('ringcache_node_streams_refused_total'),
      mayLogWrongCluster: () => {
        const nowMs = ports.clock.monotonicMs()
        if (nowMs < nextLogMs) return false
        nextLogMs = nowMs + WRONG_CLUSTER_LOG_INTERVAL_MS
        return true
      },
      onAdmitted: (session, hello) => {
        if (hello.lane === 'control') node.conditions.processes.recordGreeting(hello)
        for (const { address } of [hello, ...(hello.knownIps ?? [])]) control.peerIsReachable(address)
        gossip.peerIsReachable(hello.nodeId)
        links.peerIsReachable(hello)
        for (const other of this.all())
          if (other !== session && other.hello?.nodeId === hello.nodeId && other.hello.lane === hello.lane)
            other.close()
      },
      ended: (session) => this.#sessions.delete(session),
    }
  }

  /** Returns a copy of the list, so that the caller may close sessions while it iterates. */
  all(): PeerSession[] {
    return [...this.#sessions]
  }

  accept(stream: FrameStream, remote: Remote): PeerSession {
    const session = new PeerSession(stream, remote, this.#ports)
    this.#sessions.add(session)
    return session
  }
}

/** The addresses in the topology, or those in the configuration if the topology does not name the node. */
function addressesOf({ control, options }: NodeContext, nodeId: string): readonly string[] {
  const hasId = (node: { readonly nodeId: string }): boolean => node.nodeId === nodeId
  const topologyEntries = control.topology?.nodes.filter((node) => hasId(node) && node.state !== 'gone') ?? []
  return (topologyEntries.length > 0 ? topologyEntries : options.nodes.filter(hasId)).map(
    ({ address }) => address,
  )
}
