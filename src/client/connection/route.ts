/**
 * Decides whether one connection goes to its node directly or through a relay
 * (docs/internals/decisions/0045-relays.md).
 *
 * A connection is *troubled* while its attempts fail or stay silent, or while its open stream answers neither requests
 * nor a ping. The route then asks other nodes whether they reach the node. It turns to a relay only if the node is
 * quick to answer that relay, but is still silent or refusing for this client afterwards. A node that is slow for
 * everybody therefore gets no further connections.
 *
 * A client that reaches no advertised address also tries new tunnels without asking (tunnel-search.ts).
 *
 * A relay lasts for one stream. While that stream is open, direct-return.ts looks for the direct way back.
 *
 * Invariant: the connection has one stream at a time, in the same session. A change of route is thus an ordinary
 * reconnection, under the usual rules for retries and for the order of calls.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { DialOptions } from '../../wire/transport.ts'
import { encodeRelay } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import { DirectReturn, type ReturningConnection } from './direct-return.ts'
import { type Probe, type ProvenStream, startProbe } from './probe.ts'
import type { Answer, RouteContext } from './route-context.ts'
import { TunnelSearch } from './tunnel-search.ts'

export interface RoutedConnection extends ReturningConnection {
  /** Whether an attempt to connect is running or planned. */
  readonly isReconnecting: boolean
  skipReconnectDelay(): void
  /** Fails the operations that wait for a stream, if the node counts as down. */
  failUnsentIfDown(): void
}

export interface Attempt extends Pick<DialOptions, 'relay' | 'isAdvertised'> {
  readonly address: string
  /** The least time limit, because a tunnel takes longer to open than a connection of its own. */
  readonly leastMs: number
}

/** The time limit of a tunnel allows for this many handshakes with its relay, which is twice what it needs. */
const TUNNEL_HANDSHAKES = 4
/**
 * The pause between questions while calls may be waiting, which grows while the answers are negative. It is longer once
 * the trouble has lasted for EAGER_MS, or if a relay is unlikely to help.
 */
const QUESTION_PAUSE: Backoff = { firstMs: 100, maxMs: 250 }
const LONG_PAUSE_MS = 1000
const EAGER_MS = 60_000
/**
 * After a negative or missing answer, this many nodes are asked at a time, because perhaps only one of them is
 * reachable and reaches the node.
 */
const ASKED_MAX = 3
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
/** Finding out that a node needs a tunnel, and opening it, takes about this many handshakes besides the fixed waits. */
const FIRST_TUNNEL_HANDSHAKES = 8
/** A node that gives one of these answers has been reached, so a relay would not help. */
const ANSWERS_OF_NODE: readonly ErrorCode[] = ['OVERLOADED', 'NOT_READY', 'CLOSED']
const UNREACHED = 'answers other nodes, but not this client'

interface Trouble {
  readonly sinceMs: number
  /** The relay whose last answer was positive, and when the first question of that series was asked. */
  reached: { readonly relayAddress: string; readonly sinceMs: number } | undefined
  hasAsked: boolean
  /** The number of negative answers. */
  setbacks: number
  /** The relays through which a tunnel has failed since all were last tried. */
  readonly failedRelays: Set<string>
  failedTunnels: number
  /** Whether the last experience says that a relay does not help, so that the node's own refusals are final. */
  isFinal: boolean
  readonly search: TunnelSearch
  /** Tries the direct way beside the tunnels, once one of them has failed. */
  directProbe: Probe | undefined
  timer: Timer | undefined
}

export class Route {
  /** The address of the relay of the present stream or attempt, if it has one. */
  relayAddress: string | undefined
  /** The shortest time in which a stream has opened, or 0. Longer times may include lost packets. */
  handshakeMs = 0
  /** Whether an open stream has fallen silent, and its first tunnel is being opened. */
  isEvading = false
  readonly #connection: RoutedConnection
  readonly #ports: ConnectionPorts
  readonly #context: RouteContext
  readonly #return: DirectReturn
  #nextRelayAddress: string | undefined
  /** The present attempt to connect, or the last one if that has failed. */
  #attempt:
    | { readonly sinceMs: number; readonly dialledMs: number | undefined; failure?: CacheError }
    | undefined
  /** When the unanswered ping of the open stream was sent. */
  #pingedMs: number | undefined
  #pongMs = Number.NEGATIVE_INFINITY
  #trouble: Trouble | undefined

  constructor(connection: RoutedConnection, ports: ConnectionPorts, context: RouteContext) {
    this.#connection = connection
    this.#ports = ports
    this.#context = context
    this.#return = new DirectReturn(connection, ports, context)
  }

  /** Whether a relay may soon help, so that calls should wait although the attempts to connect have failed. */
  get isHopeful(): boolean {
    const trouble = this.#trouble
    if (trouble === undefined || this.#ports.clock.nowMs() - trouble.sinceMs >= HOPE_MS) return false
    return this.#mayRelay() && (trouble.setbacks === 0 || trouble.reached !== undefined)
  }

  /** Whether the connection is being opened, and nothing has shown so far that a relay would not help. */
  get mayOpenSoon(): boolean {
    const trouble = this.#trouble
    return trouble !== undefined && !isDoubtful(trouble) && trouble.search.isHopeful
  }

  /** An estimate of how long a new client needs to reach a silent address through this connection's node. */
  get firstTunnelMs(): number {
    return PATIENCE_MS.attempt + QUESTION_PAUSE.firstMs + FIRST_TUNNEL_HANDSHAKES * this.handshakeMs
  }

  /** Whether the open stream has a ping without an answer. */
  get isSilent(): boolean {
    return this.#pingedMs !== undefined
  }

  /** Returns where the attempt that begins now has to go. */
  beginAttempt(token: string, proven: ProvenStream | undefined): Attempt {
    const isFirst = this.#trouble === undefined && !this.#return.isReturning
    const relayAddress = proven
      ? proven.relayAddress
      : (this.#nextRelayAddress ?? (isFirst ? this.#context.inheritedRelay() : undefined))
    const target = this.#context.target()
    this.#nextRelayAddress = undefined
    this.#attempt = { sinceMs: this.#ports.clock.nowMs(), dialledMs: proven?.dialledMs }
    this.#beginTrouble()
    this.relayAddress = (proven ?? target) && relayAddress
    if (target === undefined || relayAddress === undefined)
      return { address: this.#context.address(), isAdvertised: this.#context.isAdvertised(), leastMs: 0 }
    // The target's certificate names its advertised address, which need not be the address of this connection.
    const request = encodeRelay({ ...target, token })
    const leastMs = Math.ceil(TUNNEL_HANDSHAKES * this.#context.handshakeMsOf(relayAddress))
    return { address: target.address, relay: { address: relayAddress, request }, leastMs }
  }

  onWelcome(): void {
    const attempt = this.#attempt
    const tookMs = this.#ports.clock.nowMs() - (attempt?.dialledMs ?? attempt?.sinceMs ?? 0)
    this.handshakeMs = Math.min(this.handshakeMs || tookMs, tookMs)
    if (this.relayAddress !== undefined) this.#context.onRelayed()
  }

  onReady(): void {
    this.isEvading = false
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
    const { relayAddress } = this
    this.relayAddress = undefined
    this.#pingedMs = undefined
    this.#return.stop()
    if (attempt === undefined || trouble === undefined) {
      this.#endTrouble()
      return error
    }
    attempt.failure = error
    this.isEvading = false
    if (relayAddress !== undefined) {
      // The list starts over if its relay was chosen again, which happens only when all relays have failed.
      if (trouble.failedRelays.has(relayAddress)) trouble.failedRelays.clear()
      trouble.failedRelays.add(relayAddress)
      trouble.failedTunnels++
      trouble.reached = undefined
      trouble.isFinal = !error.retryable
    }
    if (error.retryable || !this.#mayRelay()) return error
    return new CacheError('UNAVAILABLE', error.message, {
      node: error.node ?? this.#context.address(),
      cause: error,
    })
  }

  /** The topology lists a new process of the node, so earlier answers about it no longer count. */
  onNodeReturned(): void {
    if (this.#trouble === undefined || this.#attempt === undefined) return
    this.#dropTrouble()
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
    if (silentMs >= PING_AFTER_MS) this.ping()
    return true
  }

  /** Looks for the direct way at once, if the open stream is relayed. */
  hurryBack(): void {
    if (this.relayAddress !== undefined && this.#connection.stream !== undefined) this.#return.hurry()
  }

  /** Ends the present stream or attempt, and connects through this relay. */
  turnTo(relayAddress: string): void {
    this.#nextRelayAddress = relayAddress
    this.isEvading = this.isSilent
    this.#connection.reconnect(UNREACHED)
  }

  close(): void {
    this.#endTrouble()
    this.#return.stop()
  }

  #mayRelay(): boolean {
    const trouble = this.#trouble
    if (trouble?.isFinal !== false || this.#context.target() === undefined) return false
    return this.#context.canAsk() || (trouble.search.isHopeful && this.#context.entrance()?.isNeeded === true)
  }

  /** Tests the open stream, and looks for a relay if it stays silent. */
  ping(): void {
    const { stream } = this.#connection
    if (stream?.checkAlive === undefined || this.isSilent) return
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
    this.#trouble = {
      sinceMs: this.#ports.clock.nowMs(),
      reached: undefined,
      hasAsked: false,
      setbacks: 0,
      failedRelays: new Set(),
      failedTunnels: 0,
      isFinal: false,
      search: new TunnelSearch(this.#ports, (proven) => this.#connection.reconnect(UNREACHED, proven)),
      directProbe: undefined,
      timer: undefined,
    }
    this.#planQuestion(this.#trouble)
  }

  #dropTrouble(): void {
    this.#trouble?.timer?.cancel()
    this.#trouble?.search.cancel()
    this.#trouble?.directProbe?.cancel()
    this.#trouble = undefined
  }

  #endTrouble(): void {
    this.#dropTrouble()
    this.#attempt = undefined
    this.#pingedMs = undefined
  }

  /** A tunnel that is being opened is given its whole time limit, because the relay is already dialling for it. */
  get #isTunnelling(): boolean {
    return this.relayAddress !== undefined && this.#connection.isReconnecting
  }

  #pauseMs({ sinceMs, reached, setbacks, failedTunnels }: Trouble): number {
    if (failedTunnels > ASKED_MAX) return LONG_PAUSE_MS
    const ageMs = this.#ports.clock.nowMs() - sinceMs
    if (reached !== undefined || (ageMs < HOPE_MS && setbacks === 0)) return QUESTION_PAUSE.firstMs
    const isEager =
      ageMs < EAGER_MS &&
      this.#trouble?.isFinal === false &&
      this.#context.target() !== undefined &&
      (ageMs < HOPE_MS || this.#context.hasRecentCalls()) &&
      !this.#isAnswered
    return isEager ? backoffMs(QUESTION_PAUSE, Math.max(0, setbacks - ASKED_MAX)) : LONG_PAUSE_MS
  }

  /** Whether the node itself has refused the last attempt, so that it has been reached. */
  get #isAnswered(): boolean {
    const code = this.#attempt?.failure?.code
    return code !== undefined && ANSWERS_OF_NODE.includes(code)
  }

  #planQuestion(trouble: Trouble): void {
    trouble.timer = this.#ports.scheduler.after(this.#pauseMs(trouble), () => {
      if (this.#connection.stream !== undefined && !this.isSilent && this.#context.isIdentified()) {
        this.#endTrouble()
        return
      }
      this.#planQuestion(trouble)
      const target = this.#context.target()
      const { reached, failedRelays } = trouble
      const choice = {
        preferred: reached?.relayAddress,
        avoided: failedRelays,
        count: trouble.hasAsked ? ASKED_MAX : 1,
      }
      if (target !== undefined && !this.#isTunnelling) {
        trouble.hasAsked = true
        this.#context.ask(target, choice, (answer) => this.#onAnswer(trouble, answer))
      }
      this.#searchTunnel(trouble)
      this.#connection.failUnsentIfDown()
    })
  }

  #searchTunnel(trouble: Trouble): void {
    const target = this.#context.target()
    // A tunnel through a load balancer need not lead to the node that has answered, but perhaps to an unreachable one.
    const entrance =
      this.#context.entrance() ??
      (this.#isTunnelling ? this.#context.entranceAt(this.relayAddress) : undefined)
    if (target === undefined || entrance === undefined || trouble.isFinal || this.#isAnswered) return
    // A tunnel that the search has found only waits for its WELCOME.
    if (this.#isTunnelling && this.#attempt?.dialledMs !== undefined) return
    const tunnelMs = 2 * entrance.handshakeMs
    let dueMs = entrance.isNeeded ? 0 : trouble.sinceMs + Math.max(HOPE_MS, tunnelMs)
    if (this.#pingedMs !== undefined) dueMs = this.#pingedMs + PATIENCE_MS.stream + entrance.handshakeMs
    else if (this.#isTunnelling) dueMs = (this.#attempt?.sinceMs ?? 0) + QUESTION_PAUSE.firstMs + tunnelMs
    if (this.#ports.clock.nowMs() >= dueMs) trouble.search.advance(target, entrance, isDoubtful(trouble))
  }

  #onAnswer(trouble: Trouble, answer: Answer): void {
    const { reach, relayAddress, askedMs } = answer
    const { reached } = trouble
    if (trouble !== this.#trouble || this.#isTunnelling) return
    // While one relay gives positive answers, the late answers of the others do not count.
    if (reached !== undefined && reached.relayAddress !== relayAddress && askedMs <= reached.sinceMs) return
    if (reach !== 'reached' || this.#isAnswered) {
      trouble.setbacks++
      trouble.reached = undefined
      if (reach === 'unsupported') trouble.isFinal = true
      return
    }
    trouble.reached = { relayAddress, sinceMs: reached?.sinceMs ?? askedMs }
    // Through an entrance, the search opens the tunnel.
    if (!trouble.isFinal && this.#context.entrance()?.isNeeded === true) return
    const attempt = this.#attempt
    if (attempt?.failure === undefined) {
      if (askedMs <= trouble.reached.sinceMs || !this.#hasWaitedEnough(answer)) return
      if (trouble.failedTunnels > 0) {
        // A probe's stream gets its whole time limit. Otherwise a slow WELCOME would start one probe after another.
        if (attempt?.dialledMs !== undefined) return
        this.#probeDirectWay(trouble)
      }
      this.turnTo(relayAddress)
    }
    // An earlier failure proves nothing, because the node may have started since.
    else if (attempt.sinceMs >= trouble.reached.sinceMs) this.turnTo(relayAddress)
    else this.#connection.skipReconnectDelay()
  }

  /**
   * If every new connection is slow, each direct attempt is abandoned for a tunnel, which is slower still and may never
   * open in time. The probe outlasts those attempts.
   */
  #probeDirectWay(trouble: Trouble): void {
    const target = this.#context.target()
    if (target === undefined) return
    const route = { address: this.#context.address(), isAdvertised: this.#context.isAdvertised() }
    trouble.directProbe ??= startProbe(this.#ports, target, route, (proven) => {
      trouble.directProbe = undefined
      if (proven !== undefined) this.#connection.reconnect('can be reached without a relay', proven)
    })
  }

  #hasWaitedEnough({ askedMs, roundTripMs, handshakeMs }: Answer): boolean {
    const sinceMs = this.#pingedMs ?? this.#attempt?.sinceMs ?? askedMs
    const baseMs = this.isSilent ? PATIENCE_MS.stream : PATIENCE_MS.attempt + 2 * handshakeMs
    return askedMs - sinceMs >= baseMs + PATIENCE_ROUND_TRIPS * roundTripMs
  }
}

function isDoubtful({ setbacks, reached, failedTunnels }: Trouble): boolean {
  return (setbacks > 0 && reached === undefined) || failedTunnels > ASKED_MAX
}
