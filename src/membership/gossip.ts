/**
 * Runs the membership state machine (membership/membership.ts) on real streams and timers.
 *
 * Each node keeps one gossip stream to each other node. The stream has its own connection (the lane `gossip`), so that
 * data traffic cannot delay it. The node that opened the stream sends requests, and the accepting node answers on the
 * same stream.
 *
 * **Wiring into a node.** Create one instance per process, with the process's identity, the nodes of cluster.yaml and
 * the ports. Call `start` when the node is listening. Then:
 * - Call `joined` at the first topology. Until then streams are opened, but carry nothing, because the messages of gossip
 *   name no cluster.
 * - Pass each accepted stream whose PEER_HELLO names the lane `gossip` to `adopt`: `PeerSessionPorts.gossip = (stream,
 *   hello, prove) => gossip.adopt(stream, hello, prove)`.
 * - At each topology commit, call `setTopology(epoch, hash)`, and call `expect(processes)` with all serving processes.
 *   Call `setPeers` when the topology's nodes change. `topologyDiffers` names a node from which to fetch a later
 *   topology.
 * - Call `streamLost(nodeId, error)` when a non-gossip stream ends, so that the node is probed immediately.
 * - Handle `changed`. The verdicts `dead` and `left` are reasons to propose a topology change, and `proven` means that
 *   the process has certainly stopped serving. On `declared-dead`, stop serving and start a new process, because the
 *   other nodes will never readmit this process.
 * - To shut down, stop serving, `await leave()`, call `close()`, and only then close the listener.
 *
 * **Stalls.** After a stall of the event loop, expired timers run before the sockets are read. The timer therefore only
 * records its lag. The state machine decides two event-loop turns later, when all pending messages have been read.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Random } from '../kernel/random.ts'
import { alignedMs, type Scheduler, type Timer } from '../kernel/scheduler.ts'
import { negotiate } from '../wire/handshake.ts'
import { decodeGossip, encodeGossip, isGossipAnswer } from '../wire/peers/gossip-frames.ts'
import { encodePeerWelcome, type PeerHello, type PeerWelcome, type Prove } from '../wire/peers/peer-frames.ts'
import type { Dialer, FrameHandler, FrameStream } from '../wire/transport.ts'
import type { MembershipEffect, MembershipEvent, MembershipIdentity, MemberView, Verdict } from './events.ts'
import { GossipLink, type GossipLinkHandler } from './gossip-link.ts'
import { Membership } from './membership.ts'
import type { MembershipCounters } from './membership-counters.ts'
import { type MembershipOptions, resolveMembershipOptions } from './options.ts'
import type { PeerIdentity } from './peer-stream.ts'

export interface GossipPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly dialer: Dialer
}

/** The callbacks through which gossip reports its findings. They are called synchronously and must not throw. */
export interface GossipHandler {
  /** The verdict on a process changed; `before` is undefined for a process that was unknown. */
  changed(member: MemberView, before: Verdict | undefined): void
  /**
   * Called when the peer `nodeId` has a newer topology than this node, or a different topology with the same epoch. The
   * call is repeated for every message until the topologies agree.
   */
  topologyDiffers(nodeId: string, epoch: number, hash: number): void
  declaredDead(): void
  /** Whether the peer has not shown that it is in this node's cluster. Without this method, `joined` is not needed. */
  isOutsider?(peer: PeerWelcome): boolean
}

export interface GossipPeer {
  readonly nodeId: string
  readonly address: string
}

/** How long `leave` waits for acknowledgements. */
const LEAVE_TIMEOUT_MS = 1000
const QUEUE_BYTES_MAX = 256 * 1024

interface Accepted {
  readonly stream: FrameStream
  readonly hello: PeerHello
}

export class Gossip implements GossipLinkHandler {
  readonly #identity: PeerIdentity
  readonly #ports: GossipPorts
  readonly #handler: GossipHandler
  readonly #core: Membership
  readonly #links = new Map<string, GossipLink>()
  /** The newest inbound stream from each node, by node id. */
  readonly #accepted = new Map<string, Accepted>()
  #peers: readonly GossipPeer[]
  #timer: { readonly timer: Timer; readonly dueMs: number } | undefined
  /** Whether the timer has fired and the state machine's tick is waiting for pending messages to be read. */
  #isDeciding = false
  #state: 'new' | 'running' | 'closed' = 'new'
  #hasCluster: boolean
  #endGoodbye: (() => void) | undefined

  /** @throws CacheError CONFIGURATION when an option is out of range */
  constructor(
    identity: PeerIdentity,
    peers: readonly GossipPeer[],
    ports: GossipPorts,
    handler: GossipHandler,
    options: Partial<MembershipOptions> = {},
  ) {
    this.#identity = identity
    this.#peers = peers
    this.#ports = ports
    this.#handler = handler
    this.#hasCluster = handler.isOutsider === undefined
    const { nodeId, incarnation, address } = identity
    this.#core = new Membership(
      { nodeId, incarnation, address },
      resolveMembershipOptions(options),
      ports.random,
      ports.clock.monotonicMs(),
      (longestMs) => alignedMs(ports.scheduler, longestMs),
    )
  }

  start(): void {
    if (this.#state !== 'new') throw new CacheError('INTERNAL', 'gossip can be started only once')
    this.#state = 'running'
    this.#reconcileLinks()
    this.#arm()
  }

  /** @param isFounder whether the first topology lists this process, so that its peers accept the open streams */
  joined(isFounder: boolean): void {
    const links = [...this.#links.values()]
    for (const link of links)
      if (!isFounder || (link.peer && this.#handler.isOutsider?.(link.peer))) link.redial()
    this.#hasCluster = true
    for (const link of links) if (link.peer) this.up(link, link.peer.incarnation, Number.NEGATIVE_INFINITY)
  }

  /** Returns this process, followed by all other known processes, including processes that have ended. */
  members(): MemberView[] {
    return this.#core.members()
  }

  get counters(): MembershipCounters {
    return this.#core.counters
  }

  /** Sets the nodes to which gossip keeps a stream open, even if it has never heard from them. */
  setPeers(peers: readonly GossipPeer[]): void {
    this.#peers = peers
    this.#reconcileLinks()
  }

  /**
   * Sets the processes that the topology lists as serving. They are monitored from now on, even before first contact.
   * If a newly listed process was presumed dead, that verdict is withdrawn.
   */
  expect(members: readonly MembershipIdentity[]): void {
    this.#handle({ type: 'expect', members })
  }

  /**
   * Sets the topology that this node advertises in gossip.
   * @param hash the hash of the topology record, from 0 to 2^32 − 1
   */
  setTopology(epoch: number, hash: number): void {
    this.#handle({ type: 'topology', topology: { epoch, hash } })
  }

  /**
   * Called when a non-gossip stream to the node has ended or failed to open. Gossip then probes the node, or reconnects
   * to it, without delay.
   */
  streamLost(nodeId: string, error: CacheError | undefined): void {
    if (this.#state !== 'running' || error?.code !== 'UNAVAILABLE') return
    const link = this.#links.get(nodeId)
    if (link?.incarnation !== undefined) this.#handle({ type: 'check', nodeId })
    else link?.dial()
  }

  /** Called when the peer has opened any stream to this node, so that gossip can reconnect without delay. */
  peerIsReachable(nodeId: string): void {
    this.#links.get(nodeId)?.peerIsReachable()
  }

  /**
   * Takes over an inbound stream whose PEER_HELLO was accepted, and answers with PEER_WELCOME. The returned handler
   * throws CacheError for a malformed frame, and the caller must then notify the peer and end the stream.
   * @param prove computes this node's proof of the cluster secret, if the peer has authenticated itself
   */
  adopt(stream: FrameStream, hello: PeerHello, prove?: Prove): FrameHandler {
    const { nodeId, incarnation } = hello
    const older = this.#accepted.get(nodeId)
    if (older?.hello.incarnation === incarnation && older.hello.streamNumber > hello.streamNumber)
      throw new CacheError('CLOSED', 'this process already has a newer gossip stream')
    const mine: Accepted = { stream, hello }
    this.#accepted.set(nodeId, mine)
    older?.stream.close()
    stream.send(
      encodePeerWelcome(
        {
          version: negotiate(hello.versionMin, hello.versionMax),
          nodeId: this.#identity.nodeId,
          incarnation: this.#identity.incarnation,
          diskId: this.#identity.diskId(),
          clusterId: this.#identity.clusterId(),
          epoch: this.#core.epoch,
        },
        prove,
      ),
    )
    return {
      frame: (body) => {
        if (this.#accepted.get(nodeId) === mine) this.#receive(nodeId, incarnation, body, false)
      },
      drained: () => {},
      closed: () => {
        if (this.#accepted.get(nodeId) === mine) this.#accepted.delete(nodeId)
      },
    }
  }

  /**
   * Announces that this node is leaving. Resolves when every connected node has acknowledged that, or after one second.
   * Call this method after serving has stopped.
   */
  leave(): Promise<void> {
    if (this.#state !== 'running') return Promise.resolve()
    const acknowledged = new Promise<void>((resolve) => {
      const timer = this.#ports.scheduler.after(LEAVE_TIMEOUT_MS, () => this.#endGoodbye?.())
      this.#endGoodbye = () => {
        timer.cancel()
        resolve()
      }
    })
    this.#handle({ type: 'leave' })
    return acknowledged
  }

  close(): void {
    this.#state = 'closed'
    this.#endGoodbye?.()
    this.#timer?.timer.cancel()
    for (const link of this.#links.values()) link.close()
    for (const { stream } of this.#accepted.values()) stream.close()
    this.#links.clear()
    this.#accepted.clear()
  }

  check(peer: PeerWelcome): void {
    if (this.#handler.isOutsider?.(peer))
      throw new CacheError('NOT_READY', `${peer.nodeId} has not joined this cluster`)
  }

  up(link: GossipLink, incarnation: string, dialledMs: number): void {
    if (this.#hasCluster) this.#handle({ type: 'stream-up', nodeId: link.nodeId, incarnation, dialledMs })
  }

  down(link: GossipLink, incarnation: string, failure: CacheError['failure']): void {
    this.#handle({ type: 'stream-down', nodeId: link.nodeId, incarnation, failure })
  }

  refused(link: GossipLink): void {
    this.#handle({ type: 'refused', nodeId: link.nodeId })
  }

  received(link: GossipLink, incarnation: string, body: Uint8Array): void {
    this.#receive(link.nodeId, incarnation, body, true)
  }

  #receive(nodeId: string, incarnation: string, body: Uint8Array, isOwnStream: boolean): void {
    const { topology, message } = decodeGossip(body)
    if (isGossipAnswer(message) !== isOwnStream)
      throw new CacheError('PROTOCOL_ERROR', `${message.type} is for the other direction of a gossip stream`)
    if (this.#hasCluster) this.#handle({ type: 'message', nodeId, incarnation, topology, message })
  }

  #handle(event: MembershipEvent): void {
    if (this.#state === 'closed') return
    for (const effect of this.#core.handle(event, this.#ports.clock.monotonicMs())) this.#perform(effect)
    this.#arm()
  }

  #perform(effect: MembershipEffect): void {
    switch (effect.type) {
      case 'send':
        this.#links.get(effect.to)?.send(encodeGossip(effect.topology, effect.message))
        return
      case 'reply': {
        const stream = this.#accepted.get(effect.to)?.stream
        // Drop the reply if the peer is not reading, so that the send queue stays bounded.
        if (stream !== undefined && stream.queuedBytes <= QUEUE_BYTES_MAX)
          stream.send(encodeGossip(effect.topology, effect.message))
        return
      }
      case 'changed':
        this.#reconcileLinks(effect.member, effect.before)
        this.#handler.changed(effect.member, effect.before)
        return
      case 'topology-differs':
        this.#handler.topologyDiffers(effect.nodeId, effect.topology.epoch, effect.topology.hash)
        return
      case 'declared-dead':
        this.#ports.log.error('the cluster has declared this process dead: it must be restarted', {})
        this.#handler.declaredDead()
        return
      case 'goodbye-acknowledged':
        this.#endGoodbye?.()
    }
  }

  /**
   * Brings the gossip links in line with the known members: opens missing links, updates addresses, and closes links
   * that are no longer needed.
   */
  #reconcileLinks(changed?: MemberView, before?: Verdict): void {
    if (this.#state !== 'running') return
    const wanted = new Map(this.#peers.map(({ nodeId, address }) => [nodeId, address]))
    for (const { nodeId, address, verdict, proven } of this.#core.members()) {
      // Stop dialling a dead node that the topology does not list, because its death may never be proven. If the node
      // is alive after all, it connects to this node and refutes the verdict.
      const isRemoved = verdict === 'dead' && !wanted.has(nodeId)
      if (!proven && verdict !== 'left' && !isRemoved) wanted.set(nodeId, address)
    }
    wanted.delete(this.#identity.nodeId)
    for (const [nodeId, link] of this.#links) {
      if (wanted.has(nodeId)) continue
      const { incarnation } = link
      link.close()
      this.#links.delete(nodeId)
      // Tell the state machine that the stream has ended, because a closed link no longer calls its handler. Defer the
      // call, because the effects of another event may still be running.
      if (incarnation !== undefined)
        this.#ports.scheduler.endOfTurn(() => this.down(link, incarnation, undefined))
    }
    const isTakenBack = before === 'dead' && changed?.verdict === 'suspect'
    const returned = isTakenBack || changed?.verdict === 'alive' ? changed : undefined
    for (const [nodeId, address] of wanted) this.#reconcileLink(nodeId, address, returned)
  }

  /**
   * Opens the link to a node, or updates its address.
   * @param returned a process that is new or has come back, to which the link should connect immediately
   */
  #reconcileLink(nodeId: string, address: string, returned: MemberView | undefined): void {
    const link = this.#links.get(nodeId)
    if (link === undefined) {
      const opened = new GossipLink(nodeId, address, this.#identity, this.#ports, this)
      this.#links.set(nodeId, opened)
      opened.dial()
      return
    }
    link.address = address
    if (returned?.nodeId !== nodeId) return
    if (link.incarnation === undefined) link.dial()
    else if (link.incarnation !== returned.incarnation) link.redial()
  }

  /** Sets the timer to the state machine's next due time. */
  #arm(): void {
    if (this.#state !== 'running' || this.#isDeciding) return
    const { clock, scheduler } = this.#ports
    const nowMs = clock.monotonicMs()
    const dueMs = Math.max(nowMs, this.#core.dueMs)
    if (this.#timer !== undefined && this.#timer.dueMs === dueMs) return
    this.#timer?.timer.cancel()
    const timer = scheduler.after(dueMs - nowMs, () => {
      const lagMs = Math.max(0, clock.monotonicMs() - dueMs)
      this.#timer = undefined
      this.#isDeciding = true
      this.#handle({ type: 'late', lagMs })
      scheduler.nextTurn(() =>
        scheduler.nextTurn(() => {
          this.#isDeciding = false
          this.#handle({ type: 'tick', lagMs })
        }),
      )
    })
    this.#timer = { timer, dueMs }
  }
}
