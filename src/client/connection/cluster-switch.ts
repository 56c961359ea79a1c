/**
 * An operator may delete a cluster and create a new one at the same addresses, which then has another cluster id. This
 * class decides when a running client switches to the new cluster.
 *
 * The client opens each stream with a HELLO frame that carries its cluster id, and a node of another cluster refuses
 * it. The next HELLO on that link carries no id, so that the node sends its topology. The client sends operations on
 * that stream only if the topology turns out to be that of its own cluster.
 *
 * The new cluster is adopted if it has the same name, answers at an address that the client was given, and every node
 * of the old one has failed to answer *since the new one was seen*. So a single node that was set up wrongly never
 * draws clients away from their cluster, even if it is the first to answer after an outage of the network.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Topology } from '../../topology/topology.ts'
import type { LinkTable } from './link-table.ts'
import type { NodeLink } from './node-link.ts'
import type { TurnClock } from './turn-clock.ts'

export interface ClusterSwitchOptions {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly adoptsNewCluster: boolean
}

/**
 * How long failed connections count as evidence that the old cluster is gone. After that, its nodes are tried again.
 */
const PROBE_VALIDITY_MS = 10_000

export class ClusterSwitch {
  readonly #options: ClusterSwitchOptions
  readonly #links: LinkTable
  /** Links that last led to another cluster. */
  readonly #foreignLinks = new WeakSet<NodeLink>()
  /** Links that last led to a cluster of another name. */
  readonly #strangerLinks = new WeakSet<NodeLink>()
  /** When the client last began to probe the old cluster's nodes, after seeing a new cluster. */
  #probedAtMs = Number.NEGATIVE_INFINITY

  constructor(options: ClusterSwitchOptions, links: LinkTable) {
    this.#options = options
    this.#links = links
  }

  isForeign(link: NodeLink): boolean {
    return this.#foreignLinks.has(link)
  }

  /**
   * Handles a node's refusal of the cluster id in HELLO.
   * @returns the error for the stream, which is retryable if the client may adopt a new cluster
   */
  onWrongCluster(link: NodeLink, error: CacheError): CacheError {
    if (!this.#options.adoptsNewCluster) return error
    if (!this.#foreignLinks.has(link))
      this.#options.scheduler.endOfTurn(() => link.operations.skipReconnectDelay())
    this.#foreignLinks.add(link)
    return notYetAdoptedError('it has seen the name of that cluster')
  }

  /** The node belongs to the client's cluster. */
  onOwnCluster(link: NodeLink): void {
    this.#foreignLinks.delete(link)
    this.#strangerLinks.delete(link)
    this.#probedAtMs = Number.NEGATIVE_INFINITY
  }

  /**
   * Handles a node that has no topology yet.
   * @throws CacheError if HELLO named no cluster, because the node might then turn out to belong to any cluster
   */
  onNodeStarting(link: NodeLink): void {
    if (this.#foreignLinks.delete(link)) throw new CacheError('UNAVAILABLE', 'is still starting')
  }

  /**
   * Handles a node that belongs to another cluster than `ownTopology`.
   * @throws CacheError unless the client should adopt it now
   */
  admit(link: NodeLink, otherTopology: Topology, ownTopology: Topology): void {
    const { adoptsNewCluster, clock, scheduler } = this.#options
    if (!adoptsNewCluster || otherTopology.clusterName !== ownTopology.clusterName) {
      const advice = adoptsNewCluster
        ? 'correct the address'
        : 'if it was created anew, close this client and connect again'
      const finding = `belongs to the cluster ${otherTopology.clusterName} (${otherTopology.clusterId}), this client to ${ownTopology.clusterName} (${ownTopology.clusterId})`
      if (adoptsNewCluster && this.#mayBeStaleAddress(link, ownTopology))
        throw new CacheError('UNAVAILABLE', finding)
      throw new CacheError('WRONG_CLUSTER', `${finding}: ${advice}`)
    }
    this.#foreignLinks.add(link)
    const { all, seedAddresses, byNodeIndex } = this.#links
    if (!seedAddresses.includes(link.address))
      throw notYetAdoptedError('it answers at an address that the client was given')
    if (this.#hasOnlyInheritedAddress(link, otherTopology, ownTopology))
      throw notYetAdoptedError('it has taken the place of the present cluster')
    const others = all.filter((otherLink) => otherLink !== link)
    if (others.some((otherLink) => otherLink.operations.isReady && byNodeIndex.includes(otherLink))) {
      this.#probedAtMs = Number.NEGATIVE_INFINITY
    } else if (clock.nowMs() - this.#probedAtMs > PROBE_VALIDITY_MS) {
      this.#probedAtMs = clock.nowMs()
      for (const otherLink of others) otherLink.retryNow()
      scheduler.endOfTurn(() => link.retryNow())
    } else if (others.every((otherLink) => otherLink.isDown || otherLink.operations.isReady)) return
    throw notYetAdoptedError('no node of its present cluster answers')
  }

  /**
   * Whether the other cluster may merely have got the IP address of a member that has moved. A successor advertises an
   * address of its predecessor, or has at least as many nodes and answers at all their addresses.
   */
  #hasOnlyInheritedAddress(link: NodeLink, other: Topology, own: Topology): boolean {
    const advertised = new Set(own.nodes.flatMap(({ address, state }) => (state === 'gone' ? [] : address)))
    if (!advertised.has(link.address) || other.nodes.some(({ address }) => advertised.has(address)))
      return false
    const unseen = this.#links.byNodeIndex.filter((member) => member !== undefined && !this.isForeign(member))
    if (other.nodes.length < advertised.size) return true
    for (const member of unseen) member?.operations.connect()
    return unseen.length > 0
  }

  /**
   * Records that a cluster of another name answers on the link. A member that has moved may have left its IP address to
   * that cluster, so the client is wrong about its cluster only if this holds for all members.
   */
  #mayBeStaleAddress(link: NodeLink, own: Topology): boolean {
    const members = this.#links.byNodeIndex.filter((other) => other !== undefined)
    const others = members.filter((other) => other !== link && !this.#strangerLinks.has(other))
    if (!this.#strangerLinks.has(link)) for (const other of others) other.retryNow()
    this.#strangerLinks.add(link)
    // A member that is reached at another address may return to the link of its own address, and inherit its error.
    const isOfMember = members.includes(link) || own.nodes.some(({ address }) => address === link.address)
    return isOfMember && others.length > 0
  }
}

function notYetAdoptedError(condition: string): CacheError {
  return new CacheError(
    'UNAVAILABLE',
    `belongs to another cluster, which this client may adopt once ${condition}`,
  )
}
