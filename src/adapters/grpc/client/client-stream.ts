/**
 * The client side of an Exchange stream. Each stream opens and closes a connection of its own. As a result, different
 * kinds of traffic stay apart, a refused connection is reported at once, and an abort releases all resources.
 *
 * Pings detect a node that hangs or is unreachable (keepalive.ts). If a proxy may sit between the two ends, the pings
 * are sent as messages inside the stream, provided that the node supports such pings (stream-pings.ts).
 */

import { CacheError } from '../../../kernel/errors.ts'
import type { DialOptions, FrameHandler } from '../../../wire/transport.ts'
import type { DialledCarrier } from '../carrier.ts'
import { ANSWER_BYTES_MAX, KEEPALIVE_TIME_MS, KEEPALIVE_TIMEOUT_MS } from '../channel-options.ts'
import { errorOfConnection } from '../connection-error.ts'
import { ExchangeStream } from '../exchange-stream.ts'
import type { Watched } from '../keepalive.ts'
import { type DialSettings, dial } from './dial.ts'
import { EarlyFrames } from './early-frames.ts'

const CONNECT_TIMEOUT_MS = 1_000
/**
 * The timeout of the ping that checks a connection after the process was frozen, as a serverless function is between
 * requests. The timeout is short, so that a lost connection is replaced before the next cache call times out.
 */
const THAWED_PING_MS = 500
const PINGS_UNTIL_REST = 2
/**
 * The timeout of a ping that `checkAlive` sends, up to half a second into a silence. The stream then ends no sooner
 * than the keepalive would end it.
 */
const EARLY_PING_MS = KEEPALIVE_TIME_MS + KEEPALIVE_TIMEOUT_MS - 500

export class GrpcClientStream extends ExchangeStream implements Watched {
  readonly #address: string
  readonly #isOfClient: boolean
  readonly #onClosed: (stream: GrpcClientStream) => void
  readonly #attempt = new AbortController()
  #carrier: DialledCarrier | undefined
  #pingDeadline: NodeJS.Timeout | undefined
  #isPingAnswered = false
  #onAlive: (() => void) | undefined
  /** The number of pings that were answered since data last arrived. */
  #idlePings = 0

  constructor(
    address: string,
    options: DialOptions,
    handler: FrameHandler,
    settings: DialSettings,
    onClosed: (stream: GrpcClientStream) => void,
  ) {
    const early = new EarlyFrames()
    super('connecting', early, ANSWER_BYTES_MAX)
    const { service, connectTimeoutMs = CONNECT_TIMEOUT_MS } = options
    this.handler = handler
    this.#address = address
    this.#isOfClient = service === 'cache'
    this.#onClosed = onClosed
    this.startTimer(connectTimeoutMs, () => {
      const message = `no connection to ${address} within ${connectTimeoutMs} ms: is the node running and reachable?`
      this.abort(new CacheError('UNAVAILABLE', message, { node: address, failure: 'timeout' }))
    })
    dial(address, options, settings, this.#attempt.signal, (carrier) => this.#opened(carrier, early)).catch(
      (error: Error) => this.abort(this.isClosing ? undefined : errorOfConnection(error, address)),
    )
  }

  takeActivity(): boolean {
    const hasActivity = this.hasReceived || this.#isPingAnswered
    if (this.hasReceived) this.#idlePings = 0
    this.hasReceived = false
    this.#isPingAnswered = false
    return hasActivity
  }

  get isResting(): boolean {
    return this.#isOfClient && this.#idlePings >= PINGS_UNTIL_REST
  }

  /**
   * Whether this end expects to hear from the peer. This is the case while a sent frame is unanswered or outgoing data
   * is queued. An active client always expects data, because the node may send at any time.
   */
  get expectsData(): boolean {
    return (this.#isOfClient && !this.isResting) || this.isUnanswered || this.queuedBytes > 0
  }

  /**
   * Pings a client's connection after the process was frozen, because the connection may have been lost in the
   * meantime.
   *
   * Behind a proxy, only the proxy is pinged, because a busy node could miss the short timeout. That check is enough:
   * if the node had dropped the stream, the proxy would have ended the stream too.
   *
   * A node that is short of memory may not read the ping, and the client then connects again. Its signs of life do not
   * count, because they cannot be told from old ones, and a dead connection that passes fails calls for seconds.
   *
   * Connections between nodes are not checked here. Nodes monitor each other by gossip, which takes such freezes into
   * account.
   */
  thawed(): void {
    if (!this.#isOfClient) return
    clearTimeout(this.#pingDeadline)
    this.#pingDeadline = undefined
    this.#ping(this.#carrier, THAWED_PING_MS, true)
  }

  ping(timeoutMs: number = KEEPALIVE_TIMEOUT_MS): void {
    const pings = this.#carrier?.pings
    this.#ping(pings?.isAgreed === true ? pings : this.#carrier, timeoutMs)
  }

  checkAlive(answered: () => void): void {
    this.#onAlive = answered
    this.ping(EARLY_PING_MS)
  }

  #ping(way: Pick<DialledCarrier, 'ping'> | undefined, timeoutMs: number, mustReturn = false): void {
    if (way === undefined || this.#pingDeadline !== undefined) return
    const giveUp = (): void => {
      if (this.#pingDeadline !== deadline) return
      const message = `${this.#address} did not answer a ping within ${timeoutMs} ms`
      this.abort(new CacheError('UNAVAILABLE', message, { node: this.#address, failure: 'timeout' }))
    }
    // Defer the timeout with `setImmediate`, so that pending input is read first. After a stall of the event loop,
    // timers run before input is read.
    const deadline: NodeJS.Timeout = setTimeout(() => setImmediate(giveUp), timeoutMs)
    this.#pingDeadline = deadline
    way.ping(() => {
      clearTimeout(deadline)
      if (this.#pingDeadline === deadline) this.#pingDeadline = undefined
      this.#isPingAnswered = true
      this.#idlePings++
      this.isUnanswered = false
      const onAlive = this.#onAlive
      this.#onAlive = undefined
      onAlive?.()
    }, mustReturn)
  }

  protected override remoteEnded(): void {
    this.finish()
  }

  protected override rejected(error: CacheError): void {
    this.abort(error)
  }

  protected override reason(): CacheError | undefined {
    if (this.state === 'aborted') return this.failure
    return this.state === 'closing' ? undefined : this.#carrier?.failure()
  }

  protected override released(): void {
    clearTimeout(this.#pingDeadline)
    if (this.#carrier === undefined) this.#attempt.abort()
    else this.#carrier.destroy()
    this.#onClosed(this)
  }

  #opened(carrier: DialledCarrier, early: EarlyFrames): void {
    this.#carrier = carrier
    // Do not use the connection if the stream was aborted while connecting. `released` will be called shortly, and
    // closes the connection.
    if (this.state === 'aborted') return
    carrier.onAnswer = (refusal) => {
      if (this.state !== 'connecting') return
      if (refusal !== undefined) return this.abort(refusal)
      this.stopTimer()
      this.state = 'open'
    }
    early.moveTo(carrier)
    this.attach(carrier)
  }
}
