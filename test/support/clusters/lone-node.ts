/**
 * Runs one real node of a cluster whose other nodes are played by the test. The test handles the node's incoming and
 * outgoing streams frame by frame.
 */

import { DEFAULT_REGION, type NodeOptions, SINGLE_NODE } from '../../../src/control/node-options.ts'
import type { Incarnation, NodeId, RegionId } from '../../../src/kernel/ids.ts'
import { type Log, silentLog } from '../../../src/kernel/log.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { PeerAccess } from '../../../src/membership/peer-access.ts'
import { NodeCore, type NodePorts } from '../../../src/node/node-core.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import {
  FRAME_HEADROOM,
  FrameType,
  PROTOCOL_VERSION_MAX,
  PROTOCOL_VERSION_MIN,
} from '../../../src/wire/frames.ts'
import { encodeControl } from '../../../src/wire/peers/control-frames.ts'
import { encodePeerHello, type PeerHello } from '../../../src/wire/peers/peer-frames.ts'
import type { Lane, Remote } from '../../../src/wire/transport.ts'
import { DirectStream } from '../protocol/direct-stream.ts'
import { placeInTurn, placesInTurn } from './place-in-turn.ts'

const NAMES = ['a', 'b', 'c']
const INCARNATION_A = 'aaaaaaaaaaaaaaaa'

export interface Dialed {
  readonly address: string
  readonly lane: string
  readonly stream: DirectStream
}

/** The real node `b` of a cluster with the three nodes `a`, `b` and `c`. */
export class LoneNode {
  readonly time: VirtualTime = new VirtualTime()
  readonly core: NodeCore
  /** The streams that the node has opened, in order. */
  readonly dialed: Dialed[] = []
  readonly topology: Topology
  /** The topology in the encoding that is sent to nodes. */
  readonly encoded: Uint8Array
  readonly #hellos = new Map<string, Uint8Array>()
  readonly #random = new SeededRandom(10)
  #streams = 0

  constructor(options: Partial<NodeOptions> = {}, log: Log = silentLog, ports: Partial<NodePorts> = {}) {
    const nodes = NAMES.map((nodeId, i) => ({ nodeId, address: `10.0.0.${i + 1}:7401`, zone: '' }))
    this.core = new NodeCore(
      { ...SINGLE_NODE, nodeId: 'b', nodes, partitionCount: 6, replicationFactor: 3, ...options },
      {
        clock: this.time,
        scheduler: this.time,
        random: new SeededRandom(9),
        log,
        uncompress: (stored) => stored,
        dialer: {
          open: (address, { lane }, handler) => {
            const stream = new DirectStream()
            stream.handler = handler
            this.dialed.push({ address, lane: lane ?? 'operations', stream })
            return stream
          },
          close: () => {},
        },
        ...ports,
      },
    )
    this.topology = this.#topology()
    this.encoded = encodeTopology(this.topology, 'node')
    this.core.start()
  }

  /** Creates a node, and waits until it has opened its disk and accepts streams. */
  static async open(
    options: Partial<NodeOptions> = {},
    log: Log = silentLog,
    ports: Partial<NodePorts> = {},
  ): Promise<LoneNode> {
    const node = new LoneNode(options, log, ports)
    await node.time.advance(1)
    return node
  }

  /** Creates a node and sends it the topology, so that it serves. */
  static async serving(
    options: Partial<NodeOptions> = {},
    log: Log = silentLog,
    ports: Partial<NodePorts> = {},
  ): Promise<LoneNode> {
    const node = await LoneNode.open(options, log, ports)
    await node.learn(node.encoded)
    return node
  }

  /**
   * Sends the node a topology in the name of node `a`.
   * @returns the stream on which the topology was sent
   */
  async learn(topology: Uint8Array): Promise<DirectStream> {
    const stream = this.fromA('control')
    stream.handler?.frame(encodeControl({ kind: 'record', topology }).slice(FRAME_HEADROOM))
    await this.time.advance(1)
    return stream
  }

  /** Opens a stream to the node, and sends the handshake of node `a` on it. */
  fromA(lane: Lane = 'operations'): DirectStream {
    const stream = new DirectStream()
    stream.handler = this.core.accept('cluster', stream, { address: 'a' })
    stream.handler.frame(this.#cachedHello(lane))
    return stream
  }

  /**
   * Opens a stream whose sender claims to be node `a`, and authenticates it with the secrets of `access`.
   * @param remote the origin of the stream
   */
  claiming(lane: Lane, access: PeerAccess, remote: Remote): DirectStream {
    const stream = new DirectStream()
    stream.handler = this.core.accept('cluster', stream, remote)
    const proof = access.opening(this.#random)
    const hello = encodePeerHello({ ...this.#helloFields(lane, ''), nonce: proof?.nonce })
    proof?.recordHello(hello)
    stream.handler.frame(hello.slice(FRAME_HEADROOM))
    const [challenge] = stream.sent
    if (challenge?.[0] === FrameType.peerChallenge && proof !== undefined) {
      stream.take()
      stream.handler.frame(proof.answer(challenge).slice(FRAME_HEADROOM))
    }
    return stream
  }

  /**
   * Returns the standard handshake frame of node `a`. The frame is encoded only once per lane, because tests open
   * hundreds of thousands of streams.
   */
  #cachedHello(lane: Lane): Uint8Array {
    let hello = this.#hellos.get(lane)
    if (hello === undefined) {
      hello = this.helloOfA(lane)
      this.#hellos.set(lane, hello)
    }
    return hello
  }

  helloOfA(lane: Lane, targetIncarnation = ''): Uint8Array {
    return encodePeerHello(this.#helloFields(lane, targetIncarnation)).slice(FRAME_HEADROOM)
  }

  #helloFields(lane: Lane, targetIncarnation: string): PeerHello {
    return {
      versionMin: PROTOCOL_VERSION_MIN,
      versionMax: PROTOCOL_VERSION_MAX,
      clusterName: 'ringcache',
      clusterId: this.topology.clusterId,
      nodeId: 'a',
      incarnation: INCARNATION_A,
      diskId: '',
      address: '10.0.0.1:7401',
      targetNodeId: 'b',
      targetIncarnation,
      streamNumber: ++this.#streams,
      lane,
    }
  }

  #topology(): Topology {
    const { options, incarnation } = this.core
    const group = {
      name: 'default',
      replicationFactor: 3,
      firstPartition: 0,
      partitionCount: options.partitionCount,
    }
    const ring = options.nodes.map(({ nodeId, zone }) => ({ nodeId: nodeId as NodeId, weight: 1, zone }))
    const placement = placesInTurn(group, 3)
    return {
      clusterId: 'c0ffee00c0ffee00c0ffee00c0ffee00' as Topology['clusterId'],
      clusterName: 'ringcache',
      epoch: 1 as Topology['epoch'],
      featureLevel: SUPPORTED_LEVELS.max,
      hashKey: { low: 1, high: 2 },
      nodes: options.nodes.map((node) => ({
        ...node,
        nodeId: node.nodeId as NodeId,
        incarnation: (node.nodeId === 'b' ? incarnation : INCARNATION_A) as Incarnation,
        diskId: '',
        weight: 1,
        state: 'active',
      })),
      groups: [group],
      regions: [{ ...DEFAULT_REGION, regionId: 0 as RegionId, group: 'default' }],
      nextRegionId: 1,
      voters: [],
      ring: { nodes: ring, placement, previous: ring, previousPlacement: placement, paused: false },
      partitions: placeInTurn(group, 3),
    }
  }
}
