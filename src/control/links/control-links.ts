/**
 * This node's control streams: one to each address at which a node of its cluster listens or may listen.
 */

import type { PeerIdentity, PeerStreamPorts } from '../../membership/peer-stream.ts'
import type { Topology } from '../../topology/topology.ts'
import { voterName } from '../../topology/voters.ts'
import type { ControlMessage } from '../../wire/peers/control-frames.ts'
import type { NodeOptions } from '../node-options.ts'
import { ControlLink, type ControlLinkHandler } from './control-link.ts'

/**
 * The configured nodes that the topology does not know, if they are the majority of the configuration. A cluster of several
 * nodes has none, so that foreign nodes cannot make its members doubt it.
 */
export function strangers({ nodes }: NodeOptions, topology: Topology | undefined): NodeOptions['nodes'] {
  if (new Set(topology?.nodes.map(({ nodeId }) => nodeId)).size > 1) return []
  const unknown = nodes.filter(({ nodeId }) => !topology?.nodes.some((node) => node.nodeId === nodeId))
  return unknown.length > nodes.length / 2 ? unknown : []
}

export class ControlLinks {
  readonly #options: NodeOptions
  readonly #identity: PeerIdentity
  readonly #ports: PeerStreamPorts
  readonly #handler: ControlLinkHandler
  /** The link to each address. */
  readonly #links = new Map<string, ControlLink>()

  constructor(
    options: NodeOptions,
    identity: PeerIdentity,
    ports: PeerStreamPorts,
    handler: ControlLinkHandler,
  ) {
    this.#options = options
    this.#identity = identity
    this.#ports = ports
    this.#handler = handler
  }

  all(): Iterable<ControlLink> {
    return this.#links.values()
  }

  /**
   * Keeps a stream to every node of the topology and, while this node is not a member, also to the configured nodes.
   * A member also dials its `strangers`, to learn whether they form another cluster.
   */
  update(topology: Topology | undefined, isMember: boolean): void {
    const { nodeId, nodes, join = [] } = this.#options
    const wantedAddresses = new Set<string>()
    for (const node of topology?.nodes ?? []) {
      if (node.state !== 'gone' && node.nodeId !== nodeId) wantedAddresses.add(node.address)
    }
    for (const voter of topology?.voters ?? [])
      if (voter.nodeId !== nodeId) wantedAddresses.add(voter.address)
    if (!isMember)
      for (const address of [...nodes.map((node) => node.address), ...join]) wantedAddresses.add(address)
    else for (const { address } of strangers(this.#options, topology)) wantedAddresses.add(address)
    wantedAddresses.delete(this.#identity.address)
    for (const link of [...this.#links.values()]) if (!wantedAddresses.has(link.address)) this.drop(link)
    for (const address of wantedAddresses) {
      if (this.#links.has(address)) continue
      const link = new ControlLink(address, this.#identity, this.#ports, this.#handler)
      this.#links.set(address, link)
      link.start()
    }
  }

  /** Drops the links whose peer matches, so that the next `update` opens them anew. */
  renew(matches: (peer: ControlLink['peer']) => boolean): void {
    for (const link of [...this.#links.values()]) if (matches(link.peer)) this.drop(link)
  }

  drop(link: ControlLink): void {
    this.#links.delete(link.address)
    link.close()
  }

  /** Called when the node at the address opens a stream to this node, which shows that it can be dialled now. */
  peerIsReachable(address: string): void {
    this.#links.get(address)?.peerIsReachable()
  }

  /** The stream to the address, open or not. */
  at(address: string): ControlLink | undefined {
    return this.#links.get(address)
  }

  /** The open stream to the node. */
  to(nodeId: string): ControlLink | undefined {
    for (const link of this.#links.values()) if (link.peer?.nodeId === nodeId) return link
    return undefined
  }

  /** @returns false if the voter cannot be reached now. */
  sendToVoter(voter: string, message: ControlMessage): boolean {
    for (const link of this.#links.values()) {
      const { peer } = link
      if (peer !== undefined && voterName(peer.nodeId, peer.diskId) === voter) return link.send(message)
    }
    return false
  }

  sendToAll(message: ControlMessage): void {
    for (const link of this.#links.values()) link.send(message)
  }

  close(): void {
    for (const link of this.#links.values()) link.close()
    this.#links.clear()
  }
}
