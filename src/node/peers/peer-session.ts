/**
 * Handles a stream that another node opened to this node. The handshake (peer-admission.ts) names the stream's *lane*,
 * its kind of traffic. This class receives the peer's replication log on the lane `operations`, and large values on the
 * lane `bulk`. It passes the frames of the lanes `control`, `gossip` and `relay` to their own handlers.
 */

import { isOutsider } from '../../control/newcomers.ts'
import { type NodeOptions, ownLevels } from '../../control/node-options.ts'
import { wrongCluster } from '../../control/wrong-cluster.ts'
import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { ConnectionBudget } from '../../kernel/memory/connection-budget.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { StreamSlice } from '../../kernel/timing/stream-slice.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { PeerIps } from '../../membership/peer-ips.ts'
import { LogReceiver } from '../../replication/followers/log-receiver.ts'
import type { Audit } from '../../security/audit.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { levelOf } from '../../topology/feature-levels/features.ts'
import { requireLevel, SUPPORTED_LEVELS } from '../../wire/feature-levels.ts'
import { FrameType, unexpectedFrame } from '../../wire/frames.ts'
import { encodeError, negotiate } from '../../wire/handshake.ts'
import {
  decodeStage,
  encodePeerWelcome,
  encodeResume,
  encodeStageState,
  type PeerHello,
  type Prove,
} from '../../wire/peers/peer-frames.ts'
import type { AcceptTunnel, FrameHandler, FrameStream, Remote } from '../../wire/transport.ts'
import { incomingTunnel, type PassTunnel } from '../relay/incoming-tunnel.ts'
import { PeerAdmission, type PeerAdmissionPorts } from './peer-admission.ts'

export interface PeerSessionPorts extends PeerAdmissionPorts {
  readonly options: NodeOptions
  readonly incarnation: string
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly log: Log
  readonly audit: Audit
  /** The other end did not prove that it is a node of this cluster. */
  onAuthenticationFailed(): void
  /** Whether to log a refusal with WRONG_CLUSTER now. The other node tries again several times a second. */
  mayLogWrongCluster(): boolean
  dataPlane(): DataPlane | undefined
  /** The peer has identified itself: older streams of its lane are closed. */
  onAdmitted(session: PeerSession, hello: PeerHello): void
  ended(session: PeerSession): void
  /** Id of this node's disk; undefined until it is opened. */
  diskId(): string | undefined
  /** The epoch of this node's topology, or 0 if it has no topology yet. */
  epoch(): number
  /** The cluster id that this node sends in handshakes, which a forced recovery changes. Empty if it has no cluster. */
  lineage(): string
  /** Whether a forced recovery has left the two nodes with different histories of the cluster. */
  isOtherLineage(hello: PeerHello): boolean
  /** @throws CacheError NOT_READY unless a process without a cluster may open this stream */
  admitNewcomer(hello: PeerHello): void
  /** Takes over a stream of the lane `control` after PEER_WELCOME. */
  control(stream: FrameStream, hello: PeerHello): FrameHandler
  /** Takes over a stream of the lane `gossip` after its PEER_HELLO was accepted. */
  gossip(stream: FrameStream, hello: PeerHello, prove: Prove | undefined): FrameHandler
  readonly acceptTunnel?: AcceptTunnel
  readonly connections: ConnectionBudget
  readonly passTunnel: PassTunnel
  readonly peerIps?: PeerIps
}

const HELLO_TIMEOUT_MS = 5000
/** A shorter frame takes too little time to be worth measuring. */
const TIMED_FRAME_BYTES = 2048
/** No frame is applied faster than this. */
const BYTES_PER_MS_MAX = 1024 * 1024

export class PeerSession implements FrameHandler {
  readonly #stream: FrameStream
  readonly #remote: Remote
  readonly #ports: PeerSessionPorts
  readonly #admission: PeerAdmission
  #handshakeTimer: Timer | undefined
  #receiver: LogReceiver | undefined
  #closed = false
  /** Whether this node had no cluster at the handshake, and has not checked the peer since. */
  #predatesCluster = false
  readonly #slice: StreamSlice
  /**
   * The node index under which the peer has staged large values (sent them ahead of their log records), or −1. It is
   * remembered for the cleanup, because the peer may have left the topology by then.
   */
  #stagingIndex = -1
  /** Who is at the other end. Undefined until it has proved that it may take part. */
  hello: PeerHello | undefined
  /** Set on the lanes gossip, control and relay: receives all frames after PEER_HELLO. */
  #laneHandler: FrameHandler | undefined

  constructor(stream: FrameStream, remote: Remote, ports: PeerSessionPorts) {
    this.#stream = stream
    this.#remote = remote
    this.#ports = ports
    this.#slice = new StreamSlice(ports.work, 'replication', () => stream.resume(), { isPeer: true })
    this.#admission = new PeerAdmission(remote, ports)
    this.#handshakeTimer = ports.scheduler.after(HELLO_TIMEOUT_MS, () =>
      this.#refuse(new CacheError('PROTOCOL_ERROR', `no handshake within ${HELLO_TIMEOUT_MS} ms`)),
    )
  }

  frame(body: Uint8Array): void {
    if (this.#closed) return
    try {
      if (this.#laneHandler !== undefined) this.#laneHandler.frame(body)
      else if (body.length < TIMED_FRAME_BYTES) this.#receive(body)
      else this.#receiveInSlices(body)
    } catch (error) {
      this.#refuse(toCacheError(error))
    }
  }

  drained(): void {
    if (this.hello?.lane === 'relay') this.#laneHandler?.drained()
  }

  closed(error: CacheError | undefined): void {
    this.#end(error)
  }

  close(): void {
    if (this.#closed) return
    this.#stream.close()
    this.#end()
  }

  /**
   * Called when this node has adopted a topology. Starts to accept the peer's log if the topology lists the peer, and
   * closes the stream if the peer was removed.
   */
  adopted(plane: DataPlane): void {
    const { hello } = this
    if (hello === undefined) return
    try {
      if (this.#predatesCluster && isOutsider(hello, plane.topology))
        throw new CacheError('NOT_READY', `${this.#ports.options.nodeId} has joined a cluster: connect again`)
      this.#predatesCluster = false
      // The cluster's feature level may have been raised since the peer was admitted.
      requireLevel(levelOf(plane.topology), hello.levels ?? SUPPORTED_LEVELS, hello.nodeId)
    } catch (error) {
      this.#refuse(toCacheError(error))
      return
    }
    const node = this.#peerIndex(plane)
    // Closing drops the staged values of a removed peer before another process can reuse its node index.
    if (this.#stagingIndex >= 0 && node < 0) this.close()
    if (hello.lane !== 'operations') return
    if (this.#receiver !== undefined) {
      // The index of a removed peer may be given to another process, so no more records may arrive under it.
      if (node < 0) this.close()
      return
    }
    if (node < 0 || plane.replicator.self < 0) return
    this.#receiver = new LogReceiver(node, this.#stream, plane.replicator.receiverParts())
    this.#stream.send(encodeResume(this.#receiver.positions(plane.replicator.replicas())))
  }

  #receive(body: Uint8Array): void {
    if (this.hello === undefined) {
      const peer = this.#admission.receive(body, (challenge) => this.#stream.send(challenge))
      if (peer !== undefined) this.#completeHandshake(peer.hello, peer.prove)
      return
    }
    const r = new ByteReader(body, 1)
    switch (body[0]) {
      case FrameType.replicate:
      case FrameType.recordValue:
        if (this.#receiver === undefined)
          throw new CacheError('PROTOCOL_ERROR', 'log records arrived before RESUME')
        if (body[0] === FrameType.replicate) this.#receiver.replicate(body)
        else this.#receiver.onValueChunk(body)
        this.#ports.dataPlane()?.replicator.room.divideIfChanged()
        return
      case FrameType.ask:
      case FrameType.fetchTail:
      case FrameType.syncBegin:
      case FrameType.syncIds:
      case FrameType.syncRange:
      case FrameType.syncEnd:
      case FrameType.compare:
      case FrameType.verify:
      case FrameType.uses:
      case FrameType.silence:
      case FrameType.invalidationStamps:
        if (this.#receiver === undefined)
          throw new CacheError('PROTOCOL_ERROR', 'a request arrived before RESUME')
        this.#ports.dataPlane()?.replicator.peerAsked(this.#receiver, body)
        return
      case FrameType.stage:
        this.#receiveValueChunk(r, body)
        return
      case FrameType.stageDrop: {
        const plane = this.#ports.dataPlane()
        if (plane !== undefined) plane.replicator.largeValuesIn.drop(this.#peerIndex(plane), r.uint32())
        return
      }
      default:
        throw unexpectedFrame(body[0], 'on this stream')
    }
  }

  /** A peer can send faster than this node applies, and the node must still serve its clients. */
  #receiveInSlices(body: Uint8Array): void {
    this.#slice.begin(this.#ports.work.clock.monotonicMs())
    this.#receive(body)
    this.#slice.check(body.length / BYTES_PER_MS_MAX)
    if (this.#slice.isOver) this.#stream.pause()
  }

  #completeHandshake(hello: PeerHello, prove: Prove | undefined): void {
    const { options, incarnation } = this.#ports
    const version = negotiate(hello.versionMin, hello.versionMax)
    if (hello.clusterName !== options.clusterName) {
      throw new CacheError(
        'WRONG_CLUSTER',
        `the cluster of ${options.nodeId} is named ${options.clusterName}, and that of ${hello.nodeId} is named ${hello.clusterName}: correct \`name\` or the addresses in the cluster.yaml that is wrong, and restart its node`,
      )
    }
    if (hello.targetNodeId !== '' && hello.targetNodeId !== options.nodeId) {
      throw new CacheError('CONFIGURATION', `this is node ${options.nodeId}, not ${hello.targetNodeId}`)
    }
    // The peer wants an earlier process of this node. Refusing at once tells the peer that its topology is outdated.
    // Safety does not depend on this check: this process accepts no log before it is a member, and afterwards its newer
    // epochs fence off records that were meant for the earlier process.
    if (hello.targetIncarnation !== '' && hello.targetIncarnation !== incarnation) {
      throw new CacheError('UNAVAILABLE', `${options.nodeId} was started again: this is another process`)
    }
    const plane = this.#ports.dataPlane()
    const lineage = this.#ports.lineage()
    if (this.#ports.isOtherLineage(hello)) {
      if (hello.lane !== 'control')
        throw new CacheError('NOT_READY', 'a forced recovery has parted the two nodes')
      // Send a welcome, because it is authenticated and an error frame is not. The peer learns from it whether to adopt
      // this node's history or to stop.
      this.#sendWelcome(version, this.#ports.diskId() ?? '', prove)
      this.close()
      return
    }
    if (lineage !== '' && hello.clusterId !== '' && hello.clusterId !== lineage) {
      throw wrongCluster({ nodeId: options.nodeId, clusterId: lineage }, hello)
    }
    if (plane !== undefined)
      requireLevel(levelOf(plane.topology), hello.levels ?? SUPPORTED_LEVELS, hello.nodeId)
    const diskId = this.#ports.diskId()
    if (diskId === undefined) throw new CacheError('NOT_READY', `${options.nodeId} is still opening its data`)
    const isNewcomer = hello.lane !== 'relay' && isOutsider(hello, plane?.topology)
    if (isNewcomer) this.#ports.admitNewcomer(hello)
    this.#predatesCluster = plane === undefined
    this.hello = hello
    this.#handshakeTimer?.cancel()
    if (hello.lane === 'relay') {
      this.#laneHandler = this.#acceptTunnel(hello, plane)
      this.#sendWelcome(version, diskId, prove)
      return
    }
    if (!isNewcomer) this.#ports.peerIps?.learn(hello, this.#remote.address)
    if (!isNewcomer) this.#ports.onAdmitted(this, hello)
    if (hello.lane === 'gossip') {
      this.#laneHandler = this.#ports.gossip(this.#stream, hello, prove)
      return
    }
    this.#sendWelcome(version, diskId, prove)
    // A node dials itself if a list of addresses contains its own, and the welcome lets it notice that. Further frames
    // are refused, because they could be this node's own frames, reflected by an attacker.
    if (hello.incarnation === incarnation) {
      this.close()
      return
    }
    if (hello.lane === 'control') this.#laneHandler = this.#ports.control(this.#stream, hello)
    else if (plane !== undefined) this.adopted(plane)
  }

  /** Only a member may state the address of a caller. */
  #acceptTunnel({ nodeId }: PeerHello, plane: DataPlane | undefined): FrameHandler {
    const { acceptTunnel, options } = this.#ports
    if (acceptTunnel === undefined || plane === undefined || this.#peerIndex(plane) < 0)
      throw new CacheError('NOT_READY', `${options.nodeId} accepts tunnels only from members of its cluster`)
    return incomingTunnel(this.#stream, nodeId, acceptTunnel, this.#ports.passTunnel, this.#ports.connections)
  }

  #sendWelcome(version: number, diskId: string, prove: Prove | undefined): void {
    const { options, incarnation } = this.#ports
    const identity = { nodeId: options.nodeId, incarnation, diskId, levels: ownLevels(options) }
    const clusterState = { clusterId: this.#ports.lineage(), epoch: this.#ports.epoch() }
    this.#stream.send(encodePeerWelcome({ version, ...identity, ...clusterState }, prove))
  }

  #receiveValueChunk(r: ByteReader, body: Uint8Array): void {
    const plane = this.#ports.dataPlane()
    const node = plane === undefined ? -1 : this.#peerIndex(plane)
    if (plane === undefined || node < 0) return
    this.#stagingIndex = node
    const chunk = decodeStage(r)
    const result = plane.replicator.largeValuesIn.chunk(node, chunk, body)
    if (result !== 'more')
      this.#stream.send(encodeStageState(FrameType.staged, chunk.stageId, result === 'whole'))
  }

  /** The peer's index in the topology, or −1 if the topology does not list this incarnation of the peer. */
  #peerIndex(plane: DataPlane): number {
    const { hello } = this
    return plane.topology.nodes.findIndex(
      (node) =>
        node.nodeId === hello?.nodeId && node.incarnation === hello.incarnation && node.state !== 'gone',
    )
  }

  #refuse(error: CacheError): void {
    if (this.#closed) return
    const { log } = this.#ports
    // UNAVAILABLE and NOT_READY are normal while nodes restart, so they are logged only at debug level.
    const isNormal = error.code === 'UNAVAILABLE' || error.code === 'NOT_READY'
    const isRepeated = error.code === 'WRONG_CLUSTER' && !this.#ports.mayLogWrongCluster()
    const report = isNormal || isRepeated ? log.debug : log.warn
    report.call(log, 'a stream of a peer was refused', {
      node: this.hello?.nodeId,
      code: error.code,
      reason: error.message,
    })
    if (error.code === 'UNAUTHENTICATED') {
      const { claimedIdentity } = this.#admission
      this.#ports.onAuthenticationFailed()
      this.#ports.audit.record({
        action: 'node.connected',
        outcome: 'refused',
        address: this.#remote.address,
        details: { claimed: claimedIdentity?.nodeId, lane: claimedIdentity?.lane, reason: error.message },
      })
    }
    this.#stream.send(encodeError(error.code, error.message))
    this.#stream.close()
    this.#end()
  }

  #end(error?: CacheError): void {
    if (this.#closed) return
    this.#closed = true
    this.#laneHandler?.closed(error)
    this.#handshakeTimer?.cancel()
    this.#receiver?.close()
    if (this.#stagingIndex >= 0)
      this.#ports.dataPlane()?.replicator.largeValuesIn.dropSender(this.#stagingIndex)
    this.#ports.ended(this)
  }
}
