/**
 * Founds a cluster: the nodes of the bootstrap list connect, and one of them proposes the first topology.
 *
 * The node with the lowest id proposes once it is connected to all others and none of them knows a topology. Each node
 * accepts a proposal that names its own process. When all have accepted, the topology is committed, written to the
 * founder's disk and sent to the others. A node that connects to one that knows a topology does not found a cluster: it
 * joins (control-plane.ts).
 *
 * Invariant: a proposal is committed only if no node has restarted since accepting it.
 *
 * This is a state machine without timers or network: the caller performs the effects it returns.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Epoch, Incarnation, NodeId, RegionId } from '../kernel/ids.ts'
import type { Random } from '../kernel/random.ts'
import { newClusterId } from '../topology/cluster-id.ts'
import { firstPartitions, firstRing } from '../topology/placement/placement.ts'
import { DEFAULT_SETTINGS, REGION_SETTINGS, withSettings } from '../topology/region-settings.ts'
import { NO_SITES } from '../topology/sites.ts'
import type {
  GroupRecord,
  NewGroup,
  NodeRecord,
  RegionRecord,
  Topology,
  VoterRecord,
} from '../topology/topology.ts'
import { votersWanted } from '../topology/voters.ts'
import { type LevelRange, SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import { highestCommonLevel } from './level-watch.ts'
import type { BootstrapRegion, NodeOptions } from './node-options.ts'

/** What the caller must do: send the proposal to the others, or adopt the topology that all have accepted. */
export type BootstrapEffect =
  | { readonly kind: 'propose'; readonly topology: Topology }
  | { readonly kind: 'found'; readonly topology: Topology }

/** A process of a node in the list, as announced in its handshake. */
export interface Founder {
  readonly incarnation: string
  readonly diskId: string
  /** The feature levels that the process supports. */
  readonly levels?: LevelRange
}

interface ConnectedFounder extends Founder {
  accepted: boolean
}

export class Bootstrap {
  readonly #options: NodeOptions
  readonly #self: Founder
  readonly #random: Random
  readonly #clock: Clock
  readonly #connected = new Map<string, ConnectedFounder>()
  #proposal: Topology | undefined
  #isFinished = false

  constructor(options: NodeOptions, self: Founder, random: Random, clock: Clock) {
    this.#options = options
    this.#self = self
    this.#random = random
    this.#clock = clock
  }

  /** Call once at the start. A cluster of one node is founded at once. */
  start(): BootstrapEffect | undefined {
    return this.#proposeIfReady()
  }

  /** Called when a stream to another node of the list is open, and that node knows no topology. */
  onConnected(nodeId: string, founder: Founder): BootstrapEffect | undefined {
    if (this.#isFinished || !this.#options.nodes.some((node) => node.nodeId === nodeId)) return undefined
    const known = this.#connected.get(nodeId)
    if (known?.incarnation !== founder.incarnation) this.#proposal = undefined
    this.#connected.set(nodeId, { ...founder, accepted: false })
    return this.#proposeIfReady()
  }

  /** The stream to the node is closed: its acceptance no longer counts. */
  onDisconnected(nodeId: string): void {
    if (this.#connected.delete(nodeId)) this.#proposal = undefined
  }

  /**
   * Processes the proposal of another node.
   * @returns whether it is accepted.
   */
  acceptsProposal(topology: Topology): boolean {
    if (this.#isFinished) return false
    return (
      topology.clusterName === this.#options.clusterName &&
      topology.nodes.some(
        (node) => node.nodeId === this.#options.nodeId && node.incarnation === this.#self.incarnation,
      )
    )
  }

  /** Records that a node has accepted the proposal. The last acceptance founds the cluster. */
  accepted(nodeId: string, clusterId: string): BootstrapEffect | undefined {
    const proposal = this.#proposal
    const acceptor = this.#connected.get(nodeId)
    if (
      this.#isFinished ||
      proposal === undefined ||
      acceptor === undefined ||
      proposal.clusterId !== clusterId
    )
      return undefined
    acceptor.accepted = true
    for (const peer of this.#connected.values()) if (!peer.accepted) return undefined
    return this.#foundCluster(proposal)
  }

  /** Ends the bootstrap, because a topology is known. */
  stop(): void {
    this.#isFinished = true
    this.#proposal = undefined
  }

  /** Nodes of the list that are not connected. */
  missingNodes(): string[] {
    const { nodes, nodeId } = this.#options
    return nodes.map((node) => node.nodeId).filter((id) => id !== nodeId && !this.#connected.has(id))
  }

  #proposeIfReady(): BootstrapEffect | undefined {
    const { nodes, nodeId } = this.#options
    if (this.#isFinished || this.#proposal !== undefined || this.missingNodes().length > 0) return undefined
    // A node that joins a running cluster takes no part in founding one.
    if (!nodes.some((node) => node.nodeId === nodeId)) return undefined
    if (nodes.some((node) => node.nodeId < nodeId)) return undefined
    const topology = this.#firstTopology()
    if (nodes.length === 1) return this.#foundCluster(topology)
    this.#proposal = topology
    // Acceptances of an earlier proposal do not count for this one.
    for (const peer of this.#connected.values()) peer.accepted = false
    return { kind: 'propose', topology }
  }

  #foundCluster(topology: Topology): BootstrapEffect {
    this.stop()
    return { kind: 'found', topology }
  }

  #firstTopology(): Topology {
    const options = this.#options
    const nodes = options.nodes.map((node): NodeRecord => {
      const founder = node.nodeId === options.nodeId ? this.#self : this.#connected.get(node.nodeId)
      return {
        nodeId: node.nodeId as NodeId,
        incarnation: (founder?.incarnation ?? '') as Incarnation,
        diskId: founder?.diskId ?? '',
        address: node.address,
        zone: node.zone,
        weight: node.weight ?? 1,
        state: 'active',
      }
    })
    const level = highestCommonLevel([this.#self, ...this.#connected.values()].map(({ levels }) => levels))
    const groups = firstGroups(options)
    const ring = firstRing(
      nodes.map(({ nodeId, weight, zone }) => ({ nodeId, weight, zone })),
      groups,
    )
    return {
      clusterId: newClusterId(this.#random, this.#clock.wallMs()),
      clusterName: options.clusterName,
      epoch: 1 as Epoch,
      hashKey: { low: this.#random.uint32(), high: this.#random.uint32() },
      nodes,
      voters: firstVoters(nodes),
      ring,
      groups,
      regions: options.regions.map((region, i) => firstRegion(region, i as RegionId)),
      nextRegionId: options.regions.length,
      // The ring lists the nodes in the order of `nodes`, so the indexes of its placement are valid node indexes.
      partitions: firstPartitions(ring.placement),
      featureLevel: Math.max(level, SUPPORTED_LEVELS.min),
    }
  }
}

function firstRegion(configured: BootstrapRegion, regionId: RegionId): RegionRecord {
  const { name, group = 'default', sites, write } = configured
  return {
    regionId,
    name,
    group,
    ...withSettings(
      DEFAULT_SETTINGS,
      Object.fromEntries(REGION_SETTINGS.map((setting) => [setting, configured[setting]])),
    ),
    ...(sites !== undefined && write === undefined && { sites: { ...NO_SITES, ...sites } }),
  }
}

function firstGroups({ groups, replicationFactor, partitionCount }: NodeOptions): GroupRecord[] {
  const configured: readonly NewGroup[] = groups ?? [{ name: 'default', replicationFactor, partitionCount }]
  let nextPartition = 0
  return configured.map(({ nodes, ...group }) => {
    const firstPartition = nextPartition
    nextPartition += group.partitionCount
    return {
      ...group,
      firstPartition,
      ...(nodes !== undefined && { nodes }),
    }
  })
}

function firstVoters(nodes: readonly NodeRecord[]): VoterRecord[] {
  return votersWanted(nodes).map(({ nodeId, diskId, address }) => ({ nodeId, diskId, address }))
}
