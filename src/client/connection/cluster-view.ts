/**
 * A client's view of its cluster: the current topology, and the link to each node and to each partition's primary.
 *
 * The topology arrives with the first contact and is pushed when it changes. The first topology fixes the cluster's id:
 * nodes of another cluster are refused, unless the client switches to that cluster (cluster-switch.ts). Each node has
 * one link (link-table.ts).
 *
 * The topology names each node with its incarnation, which identifies one run of its process. A restarted node has no
 * role until a topology names its new process. Until then it receives only operations addressed to it by name.
 */

import { CacheError } from '../../kernel/errors.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { disproves, readPartitionChanges } from '../../topology/partition-changes.ts'
import { NO_RING, type NodeRecord, type Topology } from '../../topology/topology.ts'
import type { Welcome } from '../../wire/handshake.ts'
import { Target } from '../calls/target.ts'
import { ClusterSwitch } from './cluster-switch.ts'
import type { ConnectionStatus } from './connection-status.ts'
import { LinkTable } from './link-table.ts'
import { type LinkEvents, type LinkOptions, NodeLink } from './node-link.ts'
import { Reachability } from './reachability.ts'
import { Relays } from './relays.ts'
import { StreamFences } from './stream-fences.ts'
import { TopologyCache } from './topology-cache.ts'
import type { TurnClock } from './turn-clock.ts'

export interface ClusterViewOptions extends LinkOptions {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  /** Milliseconds since the Unix epoch. */
  wallMs(): number
  readonly status: ConnectionStatus
  readonly adoptsNewCluster: boolean
  readonly brokenRules?: BrokenRules | undefined
}

/** The events that the router needs in order to retry or reroute operations. */
export interface ClusterViewEvents {
  /** The links call these handlers directly, because the events do not change the view. */
  readonly operations: Pick<LinkEvents, 'failed' | 'answeredLate' | 'replaced' | 'messages'>
  streamLost(link: NodeLink): void
  /** The topology lists the node as failed, which it also does after an orderly stop. */
  nodeFailed(link: NodeLink): void
  /** The primaries or epochs of partitions may have changed. This event comes before `primaryReplaced`. */
  primariesUpdated(): void
  /** At least one partition whose primary was reached over this link now has another link, or none. */
  primaryReplaced(former: NodeLink): void
  /** A change of the topology or of the nodes' links is complete. */
  topologyChanged(): void
  /** The client has switched to a new cluster, and the old links were closed with this error. */
  clusterReplaced(error: CacheError): void
}

const TUNNEL_CHECK_MS = 10

const EMPTY_TOPOLOGY: Topology = {
  clusterId: '' as Topology['clusterId'],
  clusterName: '',
  epoch: 0 as Topology['epoch'],
  hashKey: undefined,
  nodes: [],
  voters: [],
  ring: NO_RING,
  groups: [],
  regions: [],
  nextRegionId: 0,
  partitions: [],
}

export class ClusterView {
  readonly links: LinkTable = new LinkTable((...link) => this.#createLink(...link))
  /** The link to each partition's primary, indexed by partition. */
  primaries: (NodeLink | undefined)[] = []
  /** When the topology last changed. */
  topologyChangedAtMs = 0
  isClosed = false
  readonly reachability: Reachability
  /** Holds the current topology. The router reuses this object to locate each operation. */
  readonly target: Target = new Target(EMPTY_TOPOLOGY)
  readonly #options: ClusterViewOptions
  readonly #events: ClusterViewEvents
  readonly #clusterSwitch: ClusterSwitch
  readonly #relays: Relays
  readonly #fences: StreamFences
  readonly #topologyCache = new TopologyCache()
  #clientId: string | undefined
  #contactTimer: Timer | undefined
  #onContact: ((error: CacheError | undefined, address: string) => void) | undefined

  constructor(options: ClusterViewOptions, events: ClusterViewEvents) {
    this.#options = options
    this.#events = events
    this.#clusterSwitch = new ClusterSwitch(options, this.links)
    this.#fences = new StreamFences({
      ...options,
      links: this.links,
      topology: () => this.topology,
      fenced: () => events.topologyChanged(),
    })
    this.#relays = new Relays({
      ...options.ports,
      status: options.status,
      credentials: options.credentials,
      links: this.links,
      topology: () => this.topology,
      hasRecentCalls: () => this.reachability.isWatching,
    })
    this.reachability = new Reachability({
      onWatch: () => this.#relays.watch(),
      clock: options.clock,
      scheduler: options.scheduler,
      wallMs: () => options.wallMs(),
      timeoutMs: options.timeoutMs,
      status: options.status,
      nodes: () => (this.hasTopology ? this.nodes : this.links.all),
      primaries: () => this.primaries,
    })
  }

  get topology(): Topology {
    return this.target.topology
  }

  get hasTopology(): boolean {
    return this.topology.epoch > 0
  }

  get nodes(): readonly NodeLink[] {
    return this.links.byNodeIndex.filter((link) => link !== undefined)
  }

  /** Opens links to these addresses. `onContact` gets each failure, and undefined once a topology is known. */
  start(
    addresses: readonly string[],
    onContact: (error: CacheError | undefined, address: string) => void,
  ): void {
    this.#onContact = onContact
    this.links.seedAddresses = addresses
    for (const address of addresses) this.links.getOrCreate(address).operations.connect()
    this.reachability.watch()
  }

  close(error: CacheError): void {
    this.isClosed = true
    this.reachability.close(error)
    this.#relays.close()
    this.#fences.close()
    this.#contactTimer?.cancel()
  }

  #createLink(address: string, requiredNodeId?: string): NodeLink {
    const events: LinkEvents = {
      ...this.#events.operations,
      relays: this.#relays,
      fences: this.#fences,
      clusterId: (link, lane) =>
        lane === 'operations' && this.#clusterSwitch.isForeign(link) ? '' : this.topology.clusterId,
      clientId: (session) => {
        this.#clientId ??= session
        return this.#clientId
      },
      wrongCluster: (from, error) => this.#clusterSwitch.onWrongCluster(from, error),
      welcomed: (from, welcome) => this.#onWelcome(from, welcome),
      topology: (from, bytes) => this.#onTopology(from, from.name, this.#topologyCache.decode(bytes)),
      topologyChange: (from, r) =>
        this.#onTopology(from, from.name, readPartitionChanges(r, this.topology, 'client')),
      refusing: (from) => (from.isPresent ? this.reachability.onNodeAnswer() : undefined),
      lost: (from, error) => {
        this.#events.streamLost(from)
        this.reachability.onConnectionLost()
        this.#onContact?.(error, from.address)
        this.#reassignLinks()
      },
    }
    return new NodeLink(address, this.#options, events, requiredNodeId)
  }

  #onWelcome(link: NodeLink, welcome: Welcome): void {
    if (welcome.topology.length > 0) {
      this.#onTopology(link, welcome.nodeId, this.#topologyCache.decode(welcome.topology))
      return
    }
    this.#clusterSwitch.onNodeStarting(link)
    const owner = this.topology.nodes[this.links.byNodeIndex.indexOf(link)]
    if (owner?.address === link.address && owner.nodeId !== welcome.nodeId)
      throw new CacheError(
        'UNAVAILABLE',
        `${link.address} leads to ${welcome.nodeId}, which is still starting`,
      )
    // The node is still starting, and may yet get a role. Sending to it is safe, since it answers NOT_READY until then.
    link.hasRole = true
    this.#reportContact()
  }

  /** Handles the topology that a node sent. */
  #onTopology(link: NodeLink, nodeId: string, topology: Topology): void {
    if (this.hasTopology && topology.clusterId !== this.topology.clusterId) {
      this.#clusterSwitch.admit(link, topology, this.topology)
      this.#replaceCluster(topology)
      return
    }
    this.#clusterSwitch.onOwnCluster(link)
    const isNewlyIdentified =
      link.connectedNodeId === undefined && link.welcomedNodeId === nodeId && link.operations.isOpen
    link.name = nodeId
    if (isNewlyIdentified) link.connectedNodeId = nodeId
    this.#adopt(topology)
    if (isNewlyIdentified) this.#reassignLinks()
    this.#updateRole(link)
    // A cluster that restarted as a whole has no roles at first, and serves nothing.
    if (!link.hasRole || !this.links.byNodeIndex.includes(link)) return
    link.markPresent()
    this.reachability.onNodeAnswer()
  }

  /** Starts over with new links, so that nothing that was encoded for the old cluster is sent. */
  #replaceCluster(topology: Topology): void {
    const error = new CacheError('UNAVAILABLE', 'the cluster was created anew')
    this.links.clear(error)
    this.links.byNodeIndex = []
    this.primaries = []
    this.#setTopology(topology, EMPTY_TOPOLOGY)
    this.#events.clusterReplaced(error)
  }

  /**
   * Reassigns links to nodes after a link was lost or has identified its node, since another link may now be the better
   * one.
   */
  #reassignLinks(): void {
    if (!this.hasTopology || this.isClosed) return
    const { topology } = this
    if (this.links.assign(topology.nodes)) {
      const replaced = new Set<NodeLink>()
      this.#updatePrimaries(topology, replaced)
      this.#events.primariesUpdated()
      for (const link of replaced) this.#events.primaryReplaced(link)
      for (const link of this.nodes) link.operations.connect()
      this.#events.topologyChanged()
    }
    this.links.explore(topology.nodes)
    this.#reportContact()
  }

  /** Reports the first contact, but only after every address was tried, so that the first calls find working links. */
  #reportContact(): void {
    if (this.#onContact === undefined || !this.hasTopology || this.links.isExploring) return
    this.#contactTimer?.cancel()
    if (this.#relays.awaitsSlowTunnels(this.#options.timeoutMs)) {
      this.#contactTimer = this.#options.scheduler.after(TUNNEL_CHECK_MS, () => this.#reportContact())
      return
    }
    this.#onContact(undefined, '')
    this.#onContact = undefined
  }

  /**
   * Checks whether the process behind a link is the one in the topology, which may still list earlier processes of the
   * node.
   */
  #updateRole(link: NodeLink): void {
    const { nodes } = this.topology
    const isLinkedProcess = (node: NodeRecord, index: number): boolean =>
      this.links.byNodeIndex[index] === link && node.incarnation === link.incarnation
    link.hasRole =
      link.incarnation === '' || !this.links.byNodeIndex.includes(link) || nodes.some(isLinkedProcess)
  }

  #adopt(topology: Topology): void {
    const former = this.topology
    if (topology === former || this.isClosed) return
    // A topology whose epoch is not higher is adopted only if it proves a record of the current topology wrong
    // (partition-changes.ts). `acceptsOlderEpoch` is false only in tests that break this rule.
    const acceptsOlderEpoch = isRuleEnabled(this.#options.brokenRules, 'client-drops-disproved-record')
    if (topology.epoch <= former.epoch && !(acceptsOlderEpoch && disproves(topology, former))) return
    this.#setTopology(topology, former)
    this.#events.topologyChanged()
    this.#reportContact()
  }

  #setTopology(topology: Topology, former: Topology): void {
    this.target.topology = topology
    this.topologyChangedAtMs = this.#options.clock.nowMs()
    const replaced = new Set<NodeLink>()
    if (topology.nodes === former.nodes) {
      // Most changes concern a few partitions only; the records of the others are the same objects.
      topology.partitions.forEach((partition, p) => {
        if (partition !== former.partitions[p])
          this.#setPrimary(p, this.links.byNodeIndex[partition.primary], replaced)
      })
    } else this.#adoptNodes(topology, former.nodes, replaced)
    this.#events.primariesUpdated()
    if (isRuleEnabled(this.#options.brokenRules, 'unanswered-calls-move'))
      for (const link of replaced) this.#events.primaryReplaced(link)
  }

  /** Sets the primary of a partition. @param replaced receives the link to the former primary */
  #setPrimary(partition: number, link: NodeLink | undefined, replaced: Set<NodeLink>): void {
    const formerPrimary = this.primaries[partition]
    if (formerPrimary !== undefined && formerPrimary !== link) replaced.add(formerPrimary)
    this.primaries[partition] = link
  }

  #updatePrimaries({ partitions }: Topology, replaced: Set<NodeLink>): void {
    this.#fences.review()
    for (const link of this.nodes) this.#updateRole(link)
    for (const [p, { primary }] of partitions.entries())
      this.#setPrimary(p, this.links.byNodeIndex[primary], replaced)
  }

  #adoptNodes(topology: Topology, former: readonly NodeRecord[], replaced: Set<NodeLink>): void {
    this.links.assign(topology.nodes)
    this.#updatePrimaries(topology, replaced)
    this.links.explore(topology.nodes)
    topology.nodes.forEach((node, i) => {
      const link = this.links.byNodeIndex[i]
      // Unanswered operations move to the nodes that took over.
      if (node.state === 'failed' && link !== undefined) this.#events.nodeFailed(link)
      // Reconnect now, because the node may get partitions back before the next scheduled attempt.
      else if (!former.some((other) => isSameProcess(other, node) && other.state === node.state))
        link?.retryNow()
      link?.operations.connect()
    })
  }
}

function isSameProcess(a: NodeRecord, b: NodeRecord): boolean {
  return a.nodeId === b.nodeId && a.incarnation === b.incarnation
}
