/**
 * A simulated process with only the parts of a node that replication needs: a data plane, client sessions, streams to
 * its peers, and its own view of the topology.
 */

import { type NodeOptions, SINGLE_NODE } from '../../../src/control/node-options.ts'
import { type FullDataPlane, startDataPlane } from '../../../src/features/features.ts'
import { CallMonitor } from '../../../src/features/inspection/call-monitor.ts'
import { StreamFeatures } from '../../../src/features/stream-features.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import type { Incarnation, NodeId } from '../../../src/kernel/ids.ts'
import { type Log, silentLog } from '../../../src/kernel/log.ts'
import type { ConnectionBudget } from '../../../src/kernel/memory/connection-budget.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import type { BrokenRules } from '../../../src/kernel/rule-switch.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { LogReceiver } from '../../../src/replication/followers/log-receiver.ts'
import { NO_AUDIT } from '../../../src/security/audit.ts'
import { Callers } from '../../../src/security/callers.ts'
import { ClientSession } from '../../../src/server/client-session.ts'
import { SendScheduler } from '../../../src/server/send-scheduler.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { SimulatedNetwork } from '../../../src/testing/simulated-network.ts'
import { positionOf } from '../../../src/topology/apply-nodes.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { isUp, type NodeIndex, type Topology } from '../../../src/topology/topology.ts'
import { beginFrame, FrameType, finishFrame } from '../../../src/wire/frames.ts'
import {
  decodeAck,
  decodeResume,
  decodeStage,
  encodeResume,
  encodeStageState,
} from '../../../src/wire/peers/peer-frames.ts'
import type { FrameHandler, FrameStream } from '../../../src/wire/transport.ts'
import { budgetOf } from './connection-budget.ts'

export interface ReplicaNodePorts {
  readonly network: SimulatedNetwork
  readonly brokenRules: BrokenRules | undefined
  readonly log: Log | undefined
  propose(transform: TopologyChange): void
  isProvenDead(nodeId: string, incarnation: string): boolean
  /** Returns the newest committed topology. It stands in for the topology that a real node has accepted as a voter. */
  newestRecord(): Topology
}

interface Greeting {
  readonly nodeId: string
  readonly incarnation: string
  readonly target: string
  readonly lane: 'operations' | 'bulk'
}

const REDIAL_MS = 40

export class ReplicaNode {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
  readonly host: SimulatedHost
  readonly options: NodeOptions
  readonly memory: MemoryAccount
  readonly #work: WorkScheduler
  readonly #connections: ConnectionBudget
  readonly #ports: ReplicaNodePorts
  readonly #dialed = new Map<string, FrameStream>()
  readonly #accepted = new Set<IncomingPeerStream>()
  plane: FullDataPlane | undefined
  topology: Topology | undefined
  contactMs: number = Number.NEGATIVE_INFINITY
  ended = false

  constructor(
    host: SimulatedHost,
    address: string,
    incarnation: string,
    options: Partial<NodeOptions>,
    ports: ReplicaNodePorts,
  ) {
    this.host = host
    this.nodeId = host.name
    this.address = address
    this.incarnation = incarnation
    this.options = { ...SINGLE_NODE, ...options, nodeId: host.name }
    this.memory = new MemoryAccount(this.options.memoryLimitBytes)
    this.#ports = ports
    this.#connections = budgetOf(host, this.memory)
    this.#work = new WorkScheduler(host, host)
    ports.network.listen(address, host, (service, stream) => {
      if (service === 'cluster') return this.#accept(stream)
      const calls = new CallMonitor({ clock: host, scheduler: host, log: silentLog }, 1)
      const streamPorts = { calls, sends: new SendScheduler(host), dataPlane: () => this.plane }
      return new ClientSession(
        stream,
        { address: 'client' },
        {
          clock: host,
          scheduler: host,
          log: silentLog,
          audit: NO_AUDIT,
          callers: new Callers({ clock: host, scheduler: host }),
          options: this.options,
          incarnation,
          connections: this.#connections,
          ...streamPorts,
          isStopping: () => false,
          hasMajority: () => true,
          refusals: calls.refusals,
          openFeatures: (connection, responses) => new StreamFeatures(streamPorts, connection, responses),
          work: this.#work,
          relay: {
            isSelf: () => false,
            locate: async () => ({ reach: 'unsupported', roundTripMs: 0 }),
            open: () => {
              throw new Error('this node relays nothing')
            },
          },
          admitted: () => {},
          ended: () => {},
        },
      )
    })
  }

  get self(): NodeIndex {
    return this.topology === undefined ? -1 : positionOf(this.topology, this.name)
  }

  get name(): { nodeId: NodeId; incarnation: Incarnation } {
    return { nodeId: this.nodeId as NodeId, incarnation: this.incarnation as Incarnation }
  }

  learned(topology: Topology, sentMs: number): void {
    if (this.ended) return
    this.contactMs = Math.max(this.contactMs, sentMs)
    if (this.topology !== undefined && topology.epoch <= this.topology.epoch) return
    this.topology = topology
    if (this.plane === undefined) {
      this.plane = startDataPlane(topology, this.self, {
        clock: this.host,
        scheduler: this.host,
        log: this.#ports.log ?? silentLog,
        memory: this.memory,
        connections: this.#connections,
        work: this.#work,
        uncompress: (stored) => stored,
        options: this.options,
        brokenRules: this.#ports.brokenRules,
        cluster: {
          propose: (transform) => this.#ports.propose(transform),
          isProvenDead: (node) => {
            const { nodeId, incarnation } = this.topology?.nodes[node] ?? { nodeId: '', incarnation: '' }
            return this.#ports.isProvenDead(nodeId, incarnation)
          },
          voterContactMs: () => this.contactMs,
          acceptedRecord: () => this.#ports.newestRecord(),
          refused: () => {},
        },
      })
    } else {
      this.plane.adopt(topology, this.self)
    }
    this.#dialAll()
    for (const accepted of [...this.#accepted]) accepted.adopted()
  }

  close(): void {
    this.ended = true
    this.plane?.close()
  }

  #dialAll(): void {
    if (this.self < 0 || this.topology === undefined) return
    this.topology.nodes.forEach((node, index) => {
      if (index === this.self || !isUp(node.state)) return
      for (const lane of ['operations', 'bulk'] as const) this.#dial(node.nodeId, node.incarnation, lane)
    })
  }

  #dial(nodeId: string, incarnation: string, lane: 'operations' | 'bulk'): void {
    const name = `${nodeId}/${incarnation}/${lane}`
    const address = this.topology?.nodes.find((node) => node.incarnation === incarnation)?.address
    if (this.#dialed.has(name) || this.ended || address === undefined) return
    const index = (): NodeIndex =>
      this.topology === undefined
        ? -1
        : positionOf(this.topology, { nodeId: nodeId as NodeId, incarnation: incarnation as Incarnation })
    let up = false
    const stream = this.#ports.network.dialer(this.host).open(
      address,
      { service: 'cluster', lane, connectTimeoutMs: 500 },
      {
        frame: (body) => {
          const replicator = this.plane?.replicator
          if (replicator === undefined) return
          const r = new ByteReader(body, 1)
          switch (body[0]) {
            case FrameType.resume:
              up = true
              if (lane === 'bulk') replicator.largeValuesOut.linkUp(index(), stream)
              else replicator.peerLinked(index(), stream, decodeResume(r))
              return
            case FrameType.ack:
              replicator.peerAcked(index(), decodeAck(r))
              return
            case FrameType.staged:
              replicator.largeValuesOut.onPeerAnswer(index(), r.uint32(), r.uint8() === 1)
              return
            default:
              replicator.peerAnswered(index(), body)
          }
        },
        drained: () => {
          if (lane === 'bulk') this.plane?.replicator.largeValuesOut.onDrain(index())
        },
        closed: () => {
          this.#dialed.delete(name)
          const node = index()
          if (up && node >= 0 && lane === 'bulk') this.plane?.replicator.largeValuesOut.linkDown(node)
          if (up && node >= 0 && lane === 'operations') this.plane?.replicator.peerLost(node)
          const known = node >= 0 && isUp(this.topology?.nodes[node]?.state)
          if (known) this.host.after(REDIAL_MS, () => this.#dial(nodeId, incarnation, lane))
        },
      },
    )
    this.#dialed.set(name, stream)
    const w = new ByteWriter(128)
    beginFrame(w, FrameType.peerHello)
    w.text(this.nodeId)
    w.text(this.incarnation)
    w.text(incarnation)
    w.uint8(lane === 'bulk' ? 1 : 0)
    stream.send(finishFrame(w))
  }

  #accept(stream: FrameStream): FrameHandler {
    const accepted = new IncomingPeerStream(this, stream, () => this.#accepted.delete(accepted))
    this.#accepted.add(accepted)
    return accepted
  }
}

/** Handles an incoming stream from a peer. */
class IncomingPeerStream implements FrameHandler {
  readonly #node: ReplicaNode
  readonly #stream: FrameStream
  readonly #ended: () => void
  #greeting: Greeting | undefined
  #receiver: LogReceiver | undefined
  #resumed = false

  constructor(node: ReplicaNode, stream: FrameStream, ended: () => void) {
    this.#node = node
    this.#stream = stream
    this.#ended = ended
  }

  adopted(): void {
    const { plane } = this.#node
    const index = this.#index()
    if (plane === undefined || this.#greeting === undefined || this.#resumed) return
    if (index < 0 || this.#node.self < 0) return
    this.#resumed = true
    if (this.#greeting.lane === 'bulk') {
      this.#stream.send(encodeResume([]))
      return
    }
    this.#receiver = new LogReceiver(index, this.#stream, plane.replicator.receiverParts())
    this.#stream.send(encodeResume(this.#receiver.positions(plane.replicator.replicas())))
  }

  frame(body: Uint8Array): void {
    const r = new ByteReader(body, 1)
    if (this.#greeting === undefined) {
      this.#greeting = {
        nodeId: r.text(64),
        incarnation: r.text(64),
        target: r.text(64),
        lane: r.uint8() === 1 ? 'bulk' : 'operations',
      }
      if (this.#greeting.target !== this.#node.incarnation) {
        this.#stream.close(true)
        return
      }
      this.adopted()
      return
    }
    const replicator = this.#node.plane?.replicator
    if (replicator === undefined) return
    switch (body[0]) {
      case FrameType.replicate:
        this.#receiver?.replicate(body)
        return
      case FrameType.recordValue:
        this.#receiver?.onValueChunk(body)
        return
      case FrameType.stage: {
        const chunk = decodeStage(r)
        const result = replicator.largeValuesIn.chunk(this.#index(), chunk, body)
        if (result !== 'more')
          this.#stream.send(encodeStageState(FrameType.staged, chunk.stageId, result === 'whole'))
        return
      }
      case FrameType.stageDrop:
        replicator.largeValuesIn.drop(this.#index(), r.uint32())
        return
      default:
        if (this.#receiver !== undefined) replicator.peerAsked(this.#receiver, body)
    }
  }

  drained(): void {}

  closed(): void {
    this.#receiver?.close()
    if (this.#greeting?.lane === 'bulk') this.#node.plane?.replicator.largeValuesIn.dropSender(this.#index())
    this.#ended()
  }

  #index(): NodeIndex {
    const { topology } = this.#node
    if (topology === undefined || this.#greeting === undefined) return -1
    return positionOf(topology, {
      nodeId: this.#greeting.nodeId as NodeId,
      incarnation: this.#greeting.incarnation as Incarnation,
    })
  }
}
