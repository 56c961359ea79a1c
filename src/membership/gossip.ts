/**
 * Runs the membership state machine (membership/membership.ts) on real streams and timers.
 *
 * Each node keeps one stream of the lane `gossip` to each other node, on a connection of its own, so that data cannot
 * delay it. The node that opened the stream sends requests; the accepting node answers on the same stream.
 *
 * **Wiring into a node.** Create one instance per process, with its identity, the nodes of cluster.yaml and its ports.
 * Call `start` when the node listens. Then:
 * - Pass it each accepted stream whose PEER_HELLO names lane `gossip`: `PeerSessionPorts.gossip = (stream, hello,
 *   prove) => gossip.adopt(stream, hello, prove)`.
 * - Call `setTopology(epoch, hash)` at each commit, `expect(processes)` with all that serve in it, and `setPeers` when
 *   its nodes change. `topologyDiffers` names the node to fetch a later record from.
 * - Call `streamLost(nodeId, error)` when a stream of another lane ends, so that the node is probed at once.
 * - Handle `changed`: `dead` and `left` are reasons to propose a change to the topology; `proven` means that the
 *   process certainly serves no more. On `declared-dead`, stop serving and start a new process: the other nodes will
 *   never take this one back.
 * - To shut down, stop serving, `await leave()`, `close()`, and only then close the listener.
 *
 * **Stalls.** After a stall of the event loop, expired timers run before the sockets are read. So the timer only
 * records its lag. The state machine decides two turns later, when everything that had arrived is read.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Random } from '../kernel/random.ts'
import { alignedMs, type Scheduler, type Timer } from '../kernel/scheduler.ts'
import { decodeGossip, encodeGossip, isGossipAnswer } from '../wire/gossip-frames.ts'
import { negotiate } from '../wire/handshake.ts'
import { encodePeerWelcome, type PeerHello, type Prove } from '../wire/peer-frames.ts'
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

/** Called synchronously; must not throw. */
export interface GossipHandler {
  /** The verdict on a process changed; `before` is undefined for a process that was unknown. */
  changed(member: MemberView, before: Verdict | undefined): void
  /**
   * The node has a later topology, or a different one with the same epoch. Called for every message until the
   * topologies agree.
   */
  topologyDiffers(nodeId: string, epoch: number, hash: number): void
  declaredDead(): void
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
  /** The newest stream that each node opened to this one, by node id. */
  readonly #accepted = new Map<string, Accepted>()
  #peers: readonly GossipPeer[]
  #timer: { readonly timer: Timer; readonly dueMs: number } | undefined
  /** A timer has fired, and the messages that have arrived meanwhile are being read. */
  #isDeciding = false
  #state: 'new' | 'running' | 'closed' = 'new'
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
    this.#tendLinks()
    this.#arm()
  }

  /** This process first, then all other known ones, including those that ended. */
  members(): MemberView[] {
    return this.#core.members()
  }

  get counters(): MembershipCounters {
    return this.#core.counters
  }

  /** The nodes to stay connected to, even if none of their processes is known. */
  setPeers(peers: readonly GossipPeer[]): void {
    this.#peers = peers
    this.#tendLinks()
  }

  /**
   * Sets the processes that serve in the topology. They are monitored from now on, even before first contact. For a
   * process that was not in the previous list, earlier verdicts of death are void.
   */
  expect(members: readonly MembershipIdentity[]): void {
    this.#handle({ type: 'expect', members })
  }

  /** @param hash of the topology record, 0..2^32 − 1 */
  setTopology(epoch: number, hash: number): void {
    this.#handle({ type: 'topology', topology: { epoch, hash } })
  }

  /** A stream of another lane to this node ended, or could not be opened. */
  streamLost(nodeId: string, error: CacheError | undefined): void {
    if (this.#state !== 'running' || error?.code !== 'UNAVAILABLE') return
    const link = this.#links.get(nodeId)
    if (link?.incarnation !== undefined) this.#handle({ type: 'check', nodeId })
    else link?.dial()
  }

  /** The node has opened a stream to this one, of any lane. */
  peerIsReachable(nodeId: string): void {
    this.#links.get(nodeId)?.peerIsReachable()
  }

  /**
   * Takes over an accepted stream whose PEER_HELLO was accepted, and answers it. The handler throws CacheError when a
   * frame is malformed; the caller then notifies the peer and ends the stream.
   * @param prove for a node that has proved itself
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
   * Says goodbye. Resolves when every linked node has acknowledged it, or after a second. Call it when serving has
   * stopped.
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

  up(link: GossipLink, incarnation: string, dialledMs: number): void {
    this.#handle({ type: 'stream-up', nodeId: link.nodeId, incarnation, dialledMs })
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
    this.#handle({ type: 'message', nodeId, incarnation, topology, message })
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
        // A peer that does not read its answers gets no more of them.
        if (stream !== undefined && stream.queuedBytes <= QUEUE_BYTES_MAX)
          stream.send(encodeGossip(effect.topology, effect.message))
        return
      }
      case 'changed':
        this.#tendLinks(effect.member, effect.before)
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

  /** Opens, redirects and closes links to match the members. */
  #tendLinks(changed?: MemberView, before?: Verdict): void {
    if (this.#state !== 'running') return
    const wanted = new Map(this.#peers.map(({ nodeId, address }) => [nodeId, address]))
    for (const member of this.#core.members())
      if (!member.proven && member.verdict !== 'left') wanted.set(member.nodeId, member.address)
    wanted.delete(this.#identity.nodeId)
    for (const [nodeId, link] of this.#links) {
      if (wanted.has(nodeId)) continue
      const { incarnation } = link
      link.close()
      this.#links.delete(nodeId)
      // A closed link reports nothing. The report is deferred, because the effects of another event may be running.
      if (incarnation !== undefined)
        this.#ports.scheduler.endOfTurn(() => this.down(link, incarnation, undefined))
    }
    const isTakenBack = before === 'dead' && changed?.verdict === 'suspect'
    const returned = isTakenBack || changed?.verdict === 'alive' ? changed : undefined
    for (const [nodeId, address] of wanted) this.#tend(nodeId, address, returned)
  }

  /** @param returned a process that is new or came back */
  #tend(nodeId: string, address: string, returned: MemberView | undefined): void {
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
