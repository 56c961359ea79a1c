/**
 * Brings a relayed connection back to its own address.
 *
 * A probe dials that address from time to time, and asks who answers. The first probe that finds the right node becomes
 * the connection's next stream, so the calls wait only for a handshake. Before that, the relayed stream is given a
 * moment to answer what was sent on it.
 */

import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { Target } from '../../wire/tunnel.ts'
import type { Batcher } from './batcher.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import { type Probe, type ProvenStream, startProbe } from './probe.ts'

export interface ReturningConnection {
  readonly batcher: Batcher
  /** The stream, while it is ready. */
  readonly stream: FrameStream | undefined
  /** Since when the stream has owed an answer or a part of a large value, or `Infinity`. */
  readonly unansweredSinceMs: number
  /** Ends the present stream or attempt, and begins the next attempt at once. */
  reconnect(why: string, proven?: ProvenStream): void
}

export interface ReturnContext {
  address(): string
  target(): Target | undefined
  isAdvertised(): boolean
  hasDirectLink(nodeId: string): boolean
  warn(message: string): void
}

const PROBE_PAUSE: Backoff = { firstMs: 500, maxMs: 4000 }
/** The least time between two probes while the client is short of relays. */
const HURRIED_MS = 500
/** If the direct way fails again within this time, the probes go on at their last pace instead of starting quickly. */
const STABLE_MS = 30_000
/** How long the relayed stream may take for its last answers, besides a round trip. The rest is sent again. */
const DRAIN_MS = 100
const DRAIN_CHECK_MS = 2
const WARN_AFTER_MS = 60_000

export class DirectReturn {
  /** Whether the connection is leaving its relay at this moment. */
  isReturning = false
  readonly #connection: ReturningConnection
  readonly #ports: ConnectionPorts
  readonly #context: ReturnContext
  #timer: Timer | undefined
  #probe: Probe | undefined
  /** Whether the probe has found the right node. */
  #isProven = false
  #dialledMs = Number.NEGATIVE_INFINITY
  #probeCount = 0
  #warning: Timer | undefined
  #relayedSinceMs: number | undefined
  #directSinceMs = Number.NEGATIVE_INFINITY

  constructor(connection: ReturningConnection, ports: ConnectionPorts, context: ReturnContext) {
    this.#connection = connection
    this.#ports = ports
    this.#context = context
  }

  /** A stream through this relay is ready. */
  start(relayAddress: string): void {
    const nowMs = this.#ports.clock.nowMs()
    if (this.#relayedSinceMs === undefined && nowMs - this.#directSinceMs > STABLE_MS) this.#probeCount = 0
    this.#relayedSinceMs ??= nowMs
    this.#warning = this.#ports.scheduler.after(
      Math.max(0, this.#relayedSinceMs + WARN_AFTER_MS - nowMs),
      () =>
        this.#context.warn(
          `this client has not reached ${this.#context.target()?.nodeId ?? 'a node'} at ${this.#context.address()} for a minute, so the node at ${relayAddress} relays its calls. That costs a hop: for full speed, make the address of every node reachable from this machine`,
        ),
    )
    this.#planProbe()
  }

  /** A stream without a relay is ready. */
  onDirect(): void {
    if (this.#relayedSinceMs !== undefined) this.#directSinceMs = this.#ports.clock.nowMs()
    this.#relayedSinceMs = undefined
  }

  /** Begins a new probe now, unless the last one has only just begun. */
  hurry(): void {
    const target = this.#context.target()
    if (target === undefined || this.#isProven || this.#ports.clock.nowMs() - this.#dialledMs < HURRIED_MS)
      return
    this.#endProbe()
    this.#dial(target)
  }

  stop(): void {
    this.#warning?.cancel()
    this.#endProbe()
  }

  #endProbe(): void {
    this.#timer?.cancel()
    this.#isProven = false
    this.#probe?.cancel()
    this.#probe = undefined
  }

  #planProbe(): void {
    const { scheduler, random } = this.#ports
    this.#endProbe()
    this.#timer = scheduler.after(backoffMs(PROBE_PAUSE, this.#probeCount++, random), () => {
      const target = this.#context.target()
      if (target === undefined) this.#planProbe()
      // Once this stream has ended, the link table gives the node to the other link.
      else if (this.#context.hasDirectLink(target.nodeId)) this.#leave(undefined)
      else this.#dial(target)
    })
  }

  #dial(target: Target): void {
    const route = { address: this.#context.address(), isAdvertised: this.#context.isAdvertised() }
    this.#dialledMs = this.#ports.clock.nowMs()
    this.#probe = startProbe(this.#ports, target, route, (proven) =>
      proven ? this.#leave(proven) : this.#planProbe(),
    )
  }

  #leave(proven: ProvenStream | undefined): void {
    const { clock, scheduler } = this.#ports
    const connection = this.#connection
    const { batcher } = connection
    const untilMs = clock.nowMs() + DRAIN_MS + batcher.inFlight.latencyMs
    const leaveOnceDrained = (): void => {
      const isDrained =
        batcher.unansweredCount === 0 && connection.unansweredSinceMs === Number.POSITIVE_INFINITY
      if (!isDrained && clock.nowMs() < untilMs) {
        this.#timer = scheduler.after(DRAIN_CHECK_MS, leaveOnceDrained)
        return
      }
      this.#probe = undefined
      this.isReturning = true
      connection.reconnect('can be reached without a relay again', proven)
      this.isReturning = false
    }
    this.#timer?.cancel()
    this.#isProven = true
    batcher.pause()
    leaveOnceDrained()
  }
}
