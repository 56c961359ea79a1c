/**
 * Decides whether one connection goes to its node directly or through a relay
 * (docs/internals/decisions/0045-relays.md).
 *
 * A connection is *troubled* while its attempts fail or stay silent, or while its open stream answers neither requests
 * nor a ping. The route then asks other nodes whether they reach the node. It turns to a relay only if the node is
 * quick to answer that relay, but is still silent or refusing for this client afterwards. A node that is slow for
 * everybody therefore gets no further connections.
 *
 * A relay lasts for one stream. While that stream is open, direct-return.ts looks for the direct way back.
 *
 * Invariant: the connection has one stream at a time, in the same session. A change of route is thus an ordinary
 * reconnection, under the usual rules for retries and for the order of calls.
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { FrameStream, RelayRoute } from '../../wire/transport.ts'
import { encodeRelay, type Sighting, type Target } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import { DirectReturn, type ReturningConnection } from './direct-return.ts'

export interface RoutedConnection extends ReturningConnection {
  /** Whether an attempt to connect is running or planned. */
  readonly isReconnecting: boolean
  skipReconnectDelay(): void
  /** Fails the operations that wait for a stream, if the node counts as down. */
  failUnsentIfDown(): void
}

/** What a possible relay has said about the node. */
export interface Answer extends Sighting {
  readonly relayAddress: string
  readonly askedMs: number
  /** How long the client's connection to the relay took to open. */
  readonly handshakeMs: number
}

export interface RouteContext {
  /** The node of the connection and its advertised address. Undefined unless the topology lists the node as running. */
  target(): (Target & { readonly address: string }) | undefined
  /** Whether the client reaches any node that can relay. */
  canAsk(): boolean
  /** Asks the next such node about the target. The answer may never come. */
  ask(target: Target, answered: (answer: Answer) => void): void
  /** The relay of the node's operations stream, which its bulk stream tries first. */
  inheritedRelay(): string | undefined
  /** Whether the process on the open stream has shown that it belongs to the client's cluster. */
  isIdentified(): boolean
  /** Whether the client reaches the node without a relay at another of its addresses. */
  hasDirectLink(nodeId: string): boolean
  warn(message: string): void
}

/** The pause between questions. It grows while the answers are negative, and while relays fail. */
const QUESTION_PAUSE: Backoff = { firstMs: 100, maxMs: 1000 }
/** A node does not count as down for this long after the trouble began, unless a relay says that it is silent. */
const HOPE_MS = 1500
/** An open stream is pinged once an answer has been due for this long. */
const PING_AFTER_MS = 300
/**
 * How long a silence must last at least before a relay is used. For an open stream, the time counts from the ping, and
 * lets TCP repeat a lost packet. For an attempt, two handshakes with the relay are added.
 */
const PATIENCE_MS = { stream: 400, attempt: 150 } as const
/** The silence must also last this many times as long as the node took to answer the relay's question. */
const PATIENCE_ROUND_TRIPS = 8
/** A node that gives one of these answers has been reached, so a relay would not help. */
const ANSWERS_OF_NODE: readonly ErrorCode[] = ['OVERLOADED', 'NOT_READY', 'CLOSED']

interface Trouble {
  sinceMs: number
  /** When the first question of the present series of positive answers was asked. */
  reachedSinceMs: number | undefined
  /** The number of negative answers and failed relays. */
  setbacks: number
  /** Whether a relay is known not to help, so that the node's own refusals are final. */
  isFinal: boolean
  timer: Timer | undefined
}

export class Route {
  /** The address of the relay of the present stream or attempt, if it has one. */
  relayAddress: string | undefined
  /** How long the last stream took to open. */
  handshakeMs = 0
  readonly #connection: RoutedConnection
  readonly #address: string
  readonly #ports: ConnectionPorts
  readonly #context: RouteContext
  readonly #return: DirectReturn
  #nextRelayAddress: string | undefined
  /** The present attempt to connect, or the last one if that has failed. */
  #attempt: { readonly sinceMs: number; failure?: CacheError } | undefined
  /** When the unanswered ping of the open stream was sent. */
  #pingedMs: number | undefined
  #pongMs = Number.NEGATIVE_INFINITY
  #trouble: Trouble | undefined

  constructor(connection: RoutedConnection, address: string, ports: ConnectionPorts, context: RouteContext) {
    this.#connection = connection
    this.#address = address
    this.#ports = ports
    this.#context = context
    this.#return = new DirectReturn(connection, address, ports, context)
  }

  /** Whether a relay may soon help, so that calls should wait although the attempts to connect have failed. */
  get isHopeful(): boolean {
    const trouble = this.#trouble
    if (trouble === undefined || this.#ports.clock.nowMs() - trouble.sinceMs >= HOPE_MS) return false
    return this.#mayRelay() && (trouble.setbacks === 0 || trouble.reachedSinceMs !== undefined)
  }

  /** Whether the open stream has a ping without an answer. */
  get isSilent(): boolean {
    return this.#pingedMs !== undefined
  }

  /** Returns where the attempt that begins now has to go. */
  beginAttempt(token: string): { readonly address: string; readonly relay?: RelayRoute } {
    const isFirst = this.#trouble === undefined && !this.#return.isReturning
    const relayAddress = this.#nextRelayAddress ?? (isFirst ? this.#context.inheritedRelay() : undefined)
    const target = this.#context.target()
    this.#nextRelayAddress = undefined
    this.#attempt = { sinceMs: this.#ports.clock.nowMs() }
    this.#beginTrouble()
    this.relayAddress = target && relayAddress
    if (target === undefined || relayAddress === undefined) return { address: this.#address }
    // The target's certificate names its advertised address, which need not be the address of this connection.
    const request = encodeRelay({ ...target, token })
    return { address: target.address, relay: { address: relayAddress, request } }
  }

  onReady(): void {
    this.handshakeMs = this.#ports.clock.nowMs() - (this.#attempt?.sinceMs ?? 0)
    if (this.#context.isIdentified()) this.#endTrouble()
    if (this.relayAddress === undefined) this.#return.onDirect()
    else this.#return.start(this.relayAddress)
  }

  /**
   * Handles the end of a stream or of an attempt.
   * @returns the error for the waiting calls. While a relay may help, it is retryable, because the refusal may come from
   * a stranger who has taken over the node's address.
   */
  onLost(error: CacheError): CacheError {
    const [attempt, trouble] = [this.#attempt, this.#trouble]
    const wasRelayed = this.relayAddress !== undefined
    this.relayAddress = undefined
    this.#pingedMs = undefined
    this.#return.stop()
    if (attempt === undefined || trouble === undefined) {
      this.#endTrouble()
      return error
    }
    attempt.failure = error
    if (wasRelayed) {
      trouble.setbacks++
      trouble.reachedSinceMs = undefined
      trouble.isFinal = !error.retryable
    }
    if (error.retryable || !this.#mayRelay()) return error
    return new CacheError('UNAVAILABLE', error.message, { node: error.node ?? this.#address, cause: error })
  }

  /** The topology lists a new process of the node, so earlier answers about it no longer count. */
  onNodeReturned(): void {
    if (this.#trouble === undefined || this.#attempt === undefined) return
    this.#trouble.timer?.cancel()
    this.#trouble = undefined
    this.#beginTrouble()
  }

  /**
   * Pings the open stream if an answer is overdue. Call it periodically.
   * @returns whether an answer is outstanding
   */
  watch(): boolean {
    const { stream, unansweredSinceMs } = this.#connection
    if (stream === undefined || unansweredSinceMs === Number.POSITIVE_INFINITY) return false
    const silentMs = this.#ports.clock.nowMs() - Math.max(unansweredSinceMs, this.#pongMs)
    if (silentMs >= PING_AFTER_MS && this.#pingedMs === undefined && this.#context.canAsk())
      this.#ping(stream)
    return true
  }

  /** Ends the present stream or attempt, and connects through this relay. */
  turnTo(relayAddress: string): void {
    this.#nextRelayAddress = relayAddress
    this.#connection.reconnect('answers other nodes, but not this client')
  }

  close(): void {
    this.#endTrouble()
    this.#return.stop()
  }

  #mayRelay(): boolean {
    return this.#trouble?.isFinal === false && this.#context.target() !== undefined && this.#context.canAsk()
  }

  #ping(stream: FrameStream): void {
    if (stream.checkAlive === undefined) return
    this.#pingedMs = this.#ports.clock.nowMs()
    this.#beginTrouble()
    stream.checkAlive(() => {
      if (this.#connection.stream !== stream) return
      this.#pongMs = this.#ports.clock.nowMs()
      this.#endTrouble()
    })
  }

  #beginTrouble(): void {
    if (this.#trouble !== undefined || this.#ports.dialer.hasTunnels !== true) return
    const sinceMs = this.#ports.clock.nowMs()
    this.#trouble = { sinceMs, reachedSinceMs: undefined, setbacks: 0, isFinal: false, timer: undefined }
    this.#planQuestion(this.#trouble)
  }

  #endTrouble(): void {
    this.#trouble?.timer?.cancel()
    this.#trouble = undefined
    this.#attempt = undefined
    this.#pingedMs = undefined
  }

  #planQuestion(trouble: Trouble): void {
    const isIdle = this.#ports.clock.nowMs() - trouble.sinceMs >= HOPE_MS && !this.#mayRelay()
    const setbacks = trouble.reachedSinceMs === undefined ? trouble.setbacks : 0
    const pauseMs = isIdle ? QUESTION_PAUSE.maxMs : backoffMs(QUESTION_PAUSE, Math.max(0, setbacks - 2))
    trouble.timer = this.#ports.scheduler.after(pauseMs, () => {
      if (this.#connection.stream !== undefined && !this.isSilent && this.#context.isIdentified()) {
        this.#endTrouble()
        return
      }
      this.#planQuestion(trouble)
      const target = this.#context.target()
      // A tunnel that is being opened is given its whole time limit, because the relay is already dialling for it.
      const isTunnelling = this.relayAddress !== undefined && this.#connection.isReconnecting
      if (target !== undefined && !isTunnelling && !trouble.isFinal)
        this.#context.ask(target, (answer) => this.#onAnswer(trouble, answer))
      this.#connection.failUnsentIfDown()
    })
  }

  #onAnswer(trouble: Trouble, answer: Answer): void {
    const isTunnelling = this.relayAddress !== undefined && this.#connection.isReconnecting
    if (trouble !== this.#trouble || isTunnelling) return
    if (answer.reach !== 'reached') {
      trouble.setbacks++
      trouble.reachedSinceMs = undefined
      trouble.isFinal = answer.reach === 'unsupported'
      return
    }
    const isConfirmed = trouble.reachedSinceMs !== undefined
    trouble.reachedSinceMs ??= answer.askedMs
    const attempt = this.#attempt
    if (attempt?.failure === undefined) {
      if (isConfirmed && this.#hasWaitedEnough(answer)) this.turnTo(answer.relayAddress)
    } else if (ANSWERS_OF_NODE.includes(attempt.failure.code)) {
      trouble.setbacks++
      trouble.reachedSinceMs = undefined
    }
    // An earlier failure proves nothing, because the node may have started since.
    else if (attempt.sinceMs >= trouble.reachedSinceMs) this.turnTo(answer.relayAddress)
    else this.#connection.skipReconnectDelay()
  }

  #hasWaitedEnough({ askedMs, roundTripMs, handshakeMs }: Answer): boolean {
    const sinceMs = this.#pingedMs ?? this.#attempt?.sinceMs ?? askedMs
    const baseMs = this.isSilent ? PATIENCE_MS.stream : PATIENCE_MS.attempt + 2 * handshakeMs
    return askedMs - sinceMs >= baseMs + PATIENCE_ROUND_TRIPS * roundTripMs
  }
}
