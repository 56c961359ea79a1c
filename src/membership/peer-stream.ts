/**
 * Keeps one stream to another node open. `PeerStream` connects, sends PEER_HELLO, authenticates if the peer asks for it
 * (peer-access.ts), checks the PEER_WELCOME, passes on the following frames, and reconnects whenever the stream ends.
 *
 * Connecting may take 1 to 8 s (connect-limit.ts), and the PEER_WELCOME another 2 s. The n-th attempt after a loss
 * waits for a random 50 to 100 % of min(1 s, 50 ms · 2^(n−1)), so that nodes do not all reconnect at the same moment. A
 * starting node cuts its peers' wait short by opening its own first stream to them (`peerIsReachable`), so a cluster
 * forms as soon as its last node is up.
 *
 * All lanes (kinds of node-to-node streams) use this class. The handler decides what a lost stream means for the peer's
 * health.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../kernel/timing/backoff.ts'
import { ConnectLimit, type SlowAddresses } from '../kernel/timing/connect-limit.ts'
import type { LevelRange } from '../wire/feature-levels.ts'
import { FrameType, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../wire/frames.ts'
import { checkChosenVersion, decodeError } from '../wire/handshake.ts'
import { decodePeerWelcome, encodePeerHello, type PeerWelcome } from '../wire/peers/peer-frames.ts'
import type { Dialer, FrameStream, Lane } from '../wire/transport.ts'
import type { OpeningProof, PeerAccess } from './peer-access.ts'
import type { PeerIp, PeerIps } from './peer-ips.ts'

/** Identity of this process, as sent in PEER_HELLO. */
export interface PeerIdentity {
  readonly clusterName: string
  readonly nodeId: string
  /** The random id of this run of the node's process, as 16 hex digits. */
  readonly incarnation: string
  /** The address at which other nodes connect to this node. */
  readonly address: string
  /** The IP addresses at which other nodes may dial this node without DNS (peer-ips.ts). */
  readonly ipAddresses?: readonly string[] | undefined
  /** The feature levels that this process supports, by default the levels of this release. */
  readonly levels?: LevelRange
  /** The authentication by which nodes prove that they belong to the cluster. By default there is no authentication. */
  readonly access?: PeerAccess | undefined
  /** Returns the id of this node's disk, or an empty string until the disk is opened. */
  diskId(): string
  /** Returns the cluster's id, or an empty string while this node has no topology. */
  clusterId(): string
}

/** The other end of a stream. */
export interface PeerTarget {
  readonly address: string
  /** The id of the node that must answer. If it is undefined, any node is accepted. */
  readonly nodeId?: string
  /** The process incarnation that must answer. If it is undefined, any process of the node is accepted. */
  readonly incarnation?: string
}

export interface PeerStreamPolicy {
  readonly lane: Lane
  /**
   * Whether to reconnect immediately after the stream is lost, and to apply the backoff only from the second attempt.
   * Default: false.
   */
  readonly reconnectsAtOnce?: boolean
  /**
   * How long a stream must have been open to reset the backoff, in milliseconds. With the default of 0, every opened
   * stream resets it.
   */
  readonly steadyMs?: number
}

export interface PeerStreamPorts {
  readonly dialer: Dialer
  readonly scheduler: Scheduler
  readonly clock: { monotonicMs(): number }
  readonly random: Random
  readonly log: Log
  /**
   * The connect timeouts learned for slow addresses, shared by a node's streams. By default each stream has its own
   * map.
   */
  readonly slowAddresses?: SlowAddresses
  /** Set if the owner closes each stream after a failed attempt. A timeout then raises the limit of the next stream. */
  readonly passedOnTimeouts?: SlowAddresses
  /** The IP addresses that are dialled instead of the names of peers. By default, only names are dialled. */
  readonly peerIps?: PeerIps
  /** Called when the peer at the address has failed to prove that it is a node of the cluster. */
  unproven?(address: string, error: CacheError): void
}

export interface PeerStreamHandler {
  /** Called before the stream is used. @throws CacheError when the peer is refused */
  check?(peer: PeerWelcome): void
  /** Called when the stream has opened. @param dialledMs the start time of the successful connection attempt */
  opened(peer: PeerWelcome, stream: FrameStream, dialledMs: number): void
  /** Called for each frame after the handshake. @throws CacheError for a malformed frame, which closes the stream */
  received(body: Uint8Array, stream: FrameStream): void
  drained?(): void
  /**
   * Called when the stream has ended or failed to open. The next attempt is already scheduled.
   * @param error the cause, or undefined after an orderly end
   * @param peer the process at the other end, or undefined if the stream never opened
   */
  lost(error: CacheError | undefined, peer: PeerWelcome | undefined): void
}

const RETRY: Backoff = { firstMs: 50, maxMs: 1000 }
const WELCOME_TIMEOUT_MS = 2000

interface Dialling {
  readonly is: 'dialling'
  readonly stream: FrameStream
  readonly timer: Timer
  readonly dialledMs: number
  /** The state of the authentication handshake, or undefined if this node has no cluster secret. */
  readonly proof: OpeningProof | undefined
}

interface Open {
  readonly is: 'open'
  readonly stream: FrameStream
  readonly peer: PeerWelcome
  readonly sinceMs: number
}

type State =
  { readonly is: 'idle' | 'closed' } | { readonly is: 'waiting'; readonly timer: Timer } | Dialling | Open

export class PeerStream {
  /** The peer to connect to. If the target is replaced, the next attempt uses the new target. */
  target: PeerTarget
  readonly #identity: PeerIdentity
  readonly #policy: PeerStreamPolicy
  readonly #ports: PeerStreamPorts
  readonly #handler: PeerStreamHandler
  readonly #limit: ConnectLimit
  #state: State = { is: 'idle' }
  /** The number of failed attempts since a stream last stayed open for `steadyMs`. */
  #failures = 0
  #streamNumber = 0
  /** The IP address that the last attempt dialled instead of the peer's name. */
  #ip: PeerIp | undefined
  #lastError: CacheError | undefined

  constructor(
    target: PeerTarget,
    identity: PeerIdentity,
    policy: PeerStreamPolicy,
    ports: PeerStreamPorts,
    handler: PeerStreamHandler,
  ) {
    this.target = target
    this.#identity = identity
    this.#policy = policy
    this.#ports = ports
    this.#handler = handler
    this.#limit = new ConnectLimit(ports.slowAddresses ?? new Map(), undefined, ports.passedOnTimeouts)
  }

  /** The process at the other end; undefined while the stream is not open. */
  get peer(): PeerWelcome | undefined {
    return this.#state.is === 'open' ? this.#state.peer : undefined
  }

  /** The stream, while it is open. */
  get stream(): FrameStream | undefined {
    return this.#state.is === 'open' ? this.#state.stream : undefined
  }

  /** Why the last attempt failed, or the last stream ended; undefined while the stream is open. */
  get lastError(): CacheError | undefined {
    return this.#lastError
  }

  /** Makes the first attempt. Later calls do nothing. */
  start(): void {
    if (this.#state.is === 'idle') this.dial()
  }

  /** Connects now, unless a stream is open or being opened. */
  dial(): void {
    const state = this.#state
    if (state.is === 'open' || state.is === 'dialling' || state.is === 'closed') return
    if (state.is === 'waiting') state.timer.cancel()
    const { clock, dialer, scheduler } = this.#ports
    const dialledMs = clock.monotonicMs()
    const connectTimeoutMs = this.#limit.begin(this.target.address, dialledMs)
    this.#ip = this.#ports.peerIps?.of(this.target.address)
    const stream = dialer.open(
      this.target.address,
      { service: 'cluster', lane: this.#policy.lane, connectTimeoutMs, ip: this.#ip?.ip },
      {
        frame: (body) => this.#frame(stream, body),
        drained: () => {
          if (this.stream === stream) this.#handler.drained?.()
        },
        closed: (error) => {
          if (error?.failure === 'timeout' && this.#stateOf(stream)?.is === 'dialling') this.#limit.timedOut()
          this.#ended(stream, error)
        },
      },
    )
    const timer = scheduler.after(connectTimeoutMs + WELCOME_TIMEOUT_MS, () => {
      this.#limit.timedOut()
      this.#abort(stream, this.#unavailable(`${this.#name} accepted a connection and does not answer`))
    })
    const proof = this.#identity.access?.opening(this.#ports.random)
    const hello = this.#hello(proof?.nonce)
    proof?.recordHello(hello)
    this.#state = { is: 'dialling', stream, timer, dialledMs, proof }
    stream.send(hello)
  }

  /**
   * Called when the peer has opened a stream to this node, which shows that the peer is up.
   *
   * - If the last attempt failed because the peer was not listening or not ready, this node reconnects immediately.
   * - After any other failure, the backoff still applies. Otherwise two nodes that reject each other would reconnect
   *   endlessly.
   * - If an attempt is in progress and unusually slow, it is restarted, because it may have begun while the peer was
   *   down.
   * - If the peer has come from a new IP address, that address is dialled at once.
   */
  peerIsReachable(): void {
    const state = this.#state
    const hasMoved = (this.#ports.peerIps?.of(this.target.address) ?? this.#ip) !== this.#ip
    if (state.is === 'dialling' && (hasMoved || this.#limit.peerReturned(this.#ports.clock.monotonicMs()))) {
      state.timer.cancel()
      this.#state = { is: 'idle' }
      state.stream.close(true)
      this.dial()
      return
    }
    const error = this.#lastError
    const cameEarly = error?.failure === 'refused' || error?.code === 'NOT_READY'
    if (state.is === 'waiting' && (cameEarly || hasMoved)) this.dial()
  }

  /** Closes the current stream or connection attempt. The next attempt starts after the backoff. */
  hangUp(why: string): void {
    const state = this.#state
    if (state.is === 'open' || state.is === 'dialling') this.#abort(state.stream, this.#unavailable(why))
  }

  /** Ends the stream for good. The handler is no longer called. */
  close(): void {
    const state = this.#state
    this.#state = { is: 'closed' }
    if (state.is === 'waiting' || state.is === 'dialling') state.timer.cancel()
    if (state.is === 'open' || state.is === 'dialling') state.stream.close()
  }

  get #name(): string {
    return this.target.nodeId ?? this.target.address
  }

  #unavailable(message: string): CacheError {
    return new CacheError('UNAVAILABLE', message, { node: this.#name, failure: 'timeout' })
  }

  #hello(nonce: Uint8Array | undefined): Uint8Array {
    const identity = this.#identity
    return encodePeerHello({
      ...identity,
      versionMin: PROTOCOL_VERSION_MIN,
      versionMax: PROTOCOL_VERSION_MAX,
      clusterId: identity.clusterId(),
      diskId: identity.diskId(),
      targetNodeId: this.target.nodeId ?? '',
      targetIncarnation: this.target.incarnation ?? '',
      streamNumber: ++this.#streamNumber,
      lane: this.#policy.lane,
      nonce,
      knownIps:
        this.#policy.lane === 'control' ? this.#ports.peerIps?.proven(this.target.address) : undefined,
    })
  }

  /** Returns the current state if it belongs to `stream`, or undefined if that stream was abandoned. */
  #stateOf(stream: FrameStream): Dialling | Open | undefined {
    const state = this.#state
    return (state.is === 'open' || state.is === 'dialling') && state.stream === stream ? state : undefined
  }

  #frame(stream: FrameStream, body: Uint8Array): void {
    const state = this.#stateOf(stream)
    if (state === undefined) return
    if (this.#ip?.state === 'untried') this.#ip.state = 'proven'
    try {
      if (body[0] === FrameType.error) throw decodeError(new ByteReader(body, 1))
      if (state.is === 'open') this.#handler.received(body, stream)
      else if (body[0] === FrameType.peerChallenge && state.proof !== undefined)
        stream.send(state.proof.answer(body))
      else this.#welcomed(state, body)
    } catch (error) {
      this.#abort(stream, toCacheError(error))
    }
  }

  #welcomed({ stream, timer, dialledMs, proof }: Dialling, body: Uint8Array): void {
    if (body[0] !== FrameType.peerWelcome)
      throw new CacheError('PROTOCOL_ERROR', `${this.#name} does not answer PEER_HELLO with PEER_WELCOME`)
    const r = new ByteReader(body, 1)
    const peer = decodePeerWelcome(r)
    const { address, nodeId = peer.nodeId } = this.target
    try {
      proof?.check(body, r)
    } catch (error) {
      this.#ports.unproven?.(address, toCacheError(error))
      throw error
    }
    if (peer.nodeId !== nodeId) {
      const what = `${address} is node ${peer.nodeId}, not ${nodeId}`
      throw new CacheError('CONFIGURATION', `${what}: correct the addresses in cluster.yaml`)
    }
    checkChosenVersion(peer.version, peer.nodeId)
    this.#handler.check?.(peer)
    timer.cancel()
    const sinceMs = this.#ports.clock.monotonicMs()
    this.#limit.succeeded(sinceMs)
    this.#state = { is: 'open', stream, peer, sinceMs }
    this.#lastError = undefined
    this.#handler.opened(peer, stream, dialledMs)
  }

  #abort(stream: FrameStream, error: CacheError): void {
    if (this.#stateOf(stream) === undefined) return
    stream.close(true)
    this.#ended(stream, error)
  }

  /**
   * Gives up the IP address of a failed attempt, unless the right node has answered there.
   * @returns the error of the attempt. A refusal at an unproven address must not count as proof of a crash.
   */
  #doubtIp(error: CacheError | undefined): CacheError | undefined {
    const ip = this.#ip
    if (ip === undefined || error === undefined) return error
    const wasProven = ip.state === 'proven'
    // A timeout may only mean that the peer is busy, and its name may still lead to its old address.
    const isGone = error.failure === 'refused' || error.failure === 'reset' || !error.retryable
    if (!wasProven || isGone) ip.state = 'failed'
    return wasProven ? error : new CacheError('UNAVAILABLE', error.message, { node: this.#name })
  }

  #ended(stream: FrameStream, cause: CacheError | undefined): void {
    const state = this.#stateOf(stream)
    if (state === undefined) return
    const error = state.is === 'dialling' ? this.#doubtIp(cause) : cause
    const { clock, scheduler } = this.#ports
    if (state.is === 'dialling') state.timer.cancel()
    else if (clock.monotonicMs() - state.sinceMs >= (this.#policy.steadyMs ?? 0)) this.#failures = 0
    this.#state = { is: 'waiting', timer: scheduler.after(this.#backoffMs(), () => this.dial()) }
    this.#report(error)
    this.#lastError = error
    this.#handler.lost(error, state.is === 'open' ? state.peer : undefined)
  }

  #backoffMs(): number {
    const doublings = this.#failures++ - (this.#policy.reconnectsAtOnce === true ? 1 : 0)
    const delayMs = backoffMs(RETRY, doublings, this.#ports.random)
    return doublings < 0 ? 0 : delayMs
  }

  /** Logs a failure, unless the peer is merely down or starting. A repeated refusal is logged only once. */
  #report(error: CacheError | undefined): void {
    if (error === undefined || error.code === 'UNAVAILABLE' || error.code === 'NOT_READY') return
    if (error.message === this.#lastError?.message) return
    this.#ports.log.warn('a stream to a peer was refused', {
      peer: this.#name,
      lane: this.#policy.lane,
      code: error.code,
      reason: error.message,
    })
  }
}
