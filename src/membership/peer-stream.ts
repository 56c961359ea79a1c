/**
 * Keeps one stream to another node open. It connects, sends PEER_HELLO, proves that it may take part if it is asked to
 * (peer-access.ts), checks the PEER_WELCOME, passes on the frames that follow, and reconnects whenever the stream ends.
 *
 * Connecting may take 1 to 8 s (connect-limit.ts), the welcome 2 s more. The n-th attempt after a loss waits for a random
 * time between half of min(1 s, 50 ms · 2^(n−1)) and all of it, so that nodes do not reconnect at the same moment. A node
 * that starts ends this wait for its peers by its own first stream (`peerIsReachable`): a cluster forms as soon as its last node
 * is there.
 *
 * All lanes share this class. The handler decides what a loss says about the other node.
 */

import { type Backoff, backoffMs } from '../kernel/backoff.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { ConnectLimit, type SlowAddresses } from '../kernel/connect-limit.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import type { LevelRange } from '../wire/feature-levels.ts'
import { FrameType, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../wire/frames.ts'
import { decodeError } from '../wire/handshake.ts'
import { decodePeerWelcome, encodePeerHello, type PeerWelcome } from '../wire/peer-frames.ts'
import type { Dialer, FrameStream, Lane } from '../wire/transport.ts'
import type { OpeningProof, PeerAccess } from './peer-access.ts'

/** Identity of this process, as sent in PEER_HELLO. */
export interface PeerIdentity {
  readonly clusterName: string
  readonly nodeId: string
  /** 16 hex digits. */
  readonly incarnation: string
  /** Where other nodes connect to this one. */
  readonly address: string
  /** Feature levels it supports. Default: those of this release. */
  readonly levels?: LevelRange
  /** How nodes prove that they belong to the cluster. Default: not at all. */
  readonly access?: PeerAccess | undefined
  /** Empty until the disk is opened. */
  diskId(): string
  /** Empty while this node knows no topology. */
  clusterId(): string
}

/** The other end of a stream. */
export interface PeerTarget {
  readonly address: string
  /** The node that must answer. Undefined: any. */
  readonly nodeId?: string
  /** The process that must answer. Undefined: any of the node. */
  readonly incarnation?: string
}

export interface PeerStreamPolicy {
  readonly lane: Lane
  /** Makes the first attempt after a loss at once; the backoff begins with the second. Default: false. */
  readonly reconnectsAtOnce?: boolean
  /** A stream that was open for this long resets the backoff, in milliseconds. Default: 0, any open stream does. */
  readonly steadyMs?: number
}

export interface PeerStreamPorts {
  readonly dialer: Dialer
  readonly scheduler: Scheduler
  readonly clock: { monotonicMs(): number }
  readonly random: Random
  readonly log: Log
  /** Shared by the streams of a node. Default: the stream learns on its own. */
  readonly slowAddresses?: SlowAddresses
  /** What answers at the address did not prove that it is a node of the cluster. */
  unproven?(address: string, error: CacheError): void
}

export interface PeerStreamHandler {
  /** Called before the stream is used. @throws CacheError when the peer is refused */
  check?(peer: PeerWelcome): void
  /** @param dialledMs start of the attempt that succeeded */
  opened(peer: PeerWelcome, stream: FrameStream, dialledMs: number): void
  /** A frame after the handshake. @throws CacheError when it is malformed; the stream is then closed */
  received(body: Uint8Array, stream: FrameStream): void
  drained?(): void
  /**
   * The stream ended, or could not be opened; the next attempt is scheduled.
   * @param error undefined: an orderly end
   * @param peer the process at the other end; undefined: the stream was not open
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
  /** Undefined: this node knows no secret. */
  readonly proof: OpeningProof | undefined
}

interface Open {
  readonly is: 'open'
  readonly stream: FrameStream
  readonly peer: PeerWelcome
  readonly sinceMs: number
}

type State =
  | { readonly is: 'idle' | 'closed' }
  | { readonly is: 'waiting'; readonly timer: Timer }
  | Dialling
  | Open

export class PeerStream {
  /** May be replaced; the next attempt uses the new target. */
  target: PeerTarget
  readonly #identity: PeerIdentity
  readonly #policy: PeerStreamPolicy
  readonly #ports: PeerStreamPorts
  readonly #handler: PeerStreamHandler
  readonly #limit: ConnectLimit
  #state: State = { is: 'idle' }
  /** Failed attempts since the last steady stream. */
  #failures = 0
  #streamNumber = 0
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
    this.#limit = new ConnectLimit(ports.slowAddresses ?? new Map())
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
    const stream = dialer.open(
      this.target.address,
      { service: 'cluster', lane: this.#policy.lane, connectTimeoutMs },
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
    proof?.greets(hello)
    this.#state = { is: 'dialling', stream, timer, dialledMs, proof }
    stream.send(hello)
  }

  /**
   * The node has opened a stream to this one, so it listens by now. Ends the wait after an attempt that came too early
   * for it. After any other failure the backoff stands: two nodes that refuse each other must not call each other back
   * without end. A long attempt that may have begun while the node was away is replaced.
   */
  peerIsReachable(): void {
    const state = this.#state
    if (state.is === 'dialling' && this.#limit.peerReturned(this.#ports.clock.monotonicMs())) {
      state.timer.cancel()
      this.#state = { is: 'idle' }
      state.stream.close(true)
      this.dial()
      return
    }
    const error = this.#lastError
    const cameEarly = error?.failure === 'refused' || error?.code === 'NOT_READY'
    if (state.is === 'waiting' && cameEarly) this.dial()
  }

  /** Ends the stream in any state. The next attempt follows the backoff. */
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
    })
  }

  /** The state, if it belongs to this stream; undefined: the stream was abandoned. */
  #stateOf(stream: FrameStream): Dialling | Open | undefined {
    const state = this.#state
    return (state.is === 'open' || state.is === 'dialling') && state.stream === stream ? state : undefined
  }

  #frame(stream: FrameStream, body: Uint8Array): void {
    const state = this.#stateOf(stream)
    if (state === undefined) return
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

  #ended(stream: FrameStream, error: CacheError | undefined): void {
    const state = this.#stateOf(stream)
    if (state === undefined) return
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

  /** Logs a failure. A peer that is away or starting is no error, and a repeated refusal is logged once. */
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
