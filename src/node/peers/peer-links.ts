/**
 * Holds one link to each other process that the topology names. Frames on the links go to replication, which identifies
 * a process by its position in the topology.
 *
 * A process is a node id with an incarnation. A restarted node is another process, with another link.
 */

import type { ControlPlane } from '../../control/control-plane.ts'
import type { NodeOptions } from '../../control/node-options.ts'
import type { PeerIdentity, PeerStreamPorts } from '../../membership/peer-stream.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import type { Topology } from '../../topology/topology.ts'
import type { Ack, ReplicaPosition } from '../../wire/peers/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { PeerStatus } from '../node-status.ts'
import { PeerLink, type PeerLinkHandler } from './peer-link.ts'

export interface PeerLinksPorts extends PeerStreamPorts {
  dataPlane(): DataPlane | undefined
}

export class PeerLinks implements PeerLinkHandler {
  readonly #options: NodeOptions
  readonly #identity: PeerIdentity
  readonly #ports: PeerLinksPorts
  /** The links, keyed by `processName`. */
  readonly #links = new Map<string, PeerLink>()
  #closed = false

  constructor(options: NodeOptions, identity: PeerIdentity, ports: PeerLinksPorts) {
    this.#options = options
    this.#identity = identity
    this.#ports = ports
  }

  /** Called when the process has opened any stream to this node, which shows that it is up and can be dialled. */
  peerIsReachable(process: ProcessName): void {
    this.#links.get(processName(process))?.peerIsReachable()
  }

  /**
   * Describes the link to each peer. Until there is a topology, it describes the control streams to configured nodes.
   */
  status(control: ControlPlane): PeerStatus[] {
    const { topology } = control
    const shipping = this.#ports.dataPlane()?.replicator.shipping
    const nodes = topology?.nodes.filter((node) => node.state !== 'gone') ?? this.#options.nodes
    return nodes
      .filter((node) => node.nodeId !== this.#options.nodeId)
      .map((node) => {
        const link = this.#links.get(processName(node))
        const controlLink = control.linkTo(node.nodeId, node.address)
        const linked = topology === undefined ? controlLink.linked : link?.isLinked === true
        return {
          nodeId: node.nodeId,
          address: node.address,
          linked,
          following: link !== undefined && shipping?.isAvailable(this.#indexOf(link)) === true,
          reason: linked ? undefined : (link?.lastError?.message ?? controlLink.reason),
        }
      })
  }

  /** For how long the stream to the process at this index has not been open. */
  unlinkedMs(node: number): number {
    const link = [...this.#links.values()].find((one) => this.#indexOf(one) === node)
    return link === undefined || link.isLinked ? 0 : this.#ports.clock.monotonicMs() - link.lostMs
  }

  /** Closes links to processes that left the cluster. Call it before the topology is adopted. */
  closeObsolete(topology: Topology, self: number): void {
    for (const [name, link] of this.#links) {
      const stays = topology.nodes.some(
        (node) => processName(node) === name && node.address === link.address && node.state !== 'gone',
      )
      if (stays && self >= 0) continue
      this.#links.delete(name)
      if (link.isLinked) this.lost(link)
      this.onBulkClosed(link)
      link.close()
    }
  }

  /** Opens missing links, once the topology is adopted. A process that is not a member (`self` < 0) needs none. */
  openMissing(topology: Topology, self: number): void {
    if (self < 0 || this.#closed) return
    topology.nodes.forEach((node, index) => {
      const name = processName(node)
      if (index === self || node.state === 'gone' || this.#links.has(name)) return
      const link = new PeerLink(node, this.#identity, this.#ports, this)
      this.#links.set(name, link)
      link.start()
    })
  }

  /** Closes links to silent peers: a half-open connection must not look alive. */
  checkSilence(): void {
    const limitMs = 3 * this.#options.replicaTimeoutMs
    for (const link of this.#links.values()) {
      const silentMs = this.#ports.dataPlane()?.replicator.shipping.silenceMs(this.#indexOf(link))
      if (silentMs !== undefined && silentMs > limitMs) link.hangUp(`silent for ${Math.round(silentMs)} ms`)
    }
  }

  close(): void {
    this.#closed = true
    for (const link of this.#links.values()) link.close()
  }

  // Callbacks of the links.

  onResume(link: PeerLink, stream: FrameStream, positions: readonly ReplicaPosition[]): void {
    this.#ports.dataPlane()?.replicator.peerLinked(this.#indexOf(link), stream, positions)
    link.startBulk()
  }

  onAck(link: PeerLink, ack: Ack): void {
    this.#ports.dataPlane()?.replicator.peerAcked(this.#indexOf(link), ack)
  }

  onReply(link: PeerLink, body: Uint8Array): void {
    this.#ports.dataPlane()?.replicator.peerAnswered(this.#indexOf(link), body)
  }

  lost(link: PeerLink): void {
    this.#ports.dataPlane()?.replicator.peerLost(this.#indexOf(link))
  }

  onBulkOpened(link: PeerLink, stream: FrameStream): void {
    this.#ports.dataPlane()?.replicator.largeValuesOut.linkUp(this.#indexOf(link), stream)
  }

  onBulkDrained(link: PeerLink): void {
    this.#ports.dataPlane()?.replicator.largeValuesOut.onDrain(this.#indexOf(link))
  }

  onBulkClosed(link: PeerLink): void {
    this.#ports.dataPlane()?.replicator.largeValuesOut.linkDown(this.#indexOf(link))
  }

  onValueStaged(link: PeerLink, stageId: number, ok: boolean): void {
    this.#ports.dataPlane()?.replicator.largeValuesOut.onPeerAnswer(this.#indexOf(link), stageId, ok)
  }

  #indexOf({ nodeId, incarnation }: PeerLink): number {
    const nodes = this.#ports.dataPlane()?.topology.nodes
    return nodes?.findIndex((node) => node.nodeId === nodeId && node.incarnation === incarnation) ?? -1
  }
}

interface ProcessName {
  readonly nodeId: string
  /** Undefined for a node that is known only from the configuration. There is no link to such a node. */
  readonly incarnation?: string
}

function processName({ nodeId, incarnation }: ProcessName): string {
  return `${nodeId}/${incarnation ?? ''}`
}
