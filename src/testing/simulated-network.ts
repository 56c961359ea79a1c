/**
 * A simulated network of streams on virtual time. The frames of a stream arrive complete and in order, each after a
 * random latency, while different streams can overtake each other. A link between two hosts can be slow, or cut in
 * either direction. On a cut link, frames wait until the link heals or the stream is reset, as with TCP retransmission.
 * If a process is paused or has paused a stream, its receive buffer fills, and then the sender's buffer.
 *
 * When a process crashes, its peers see their streams reset, and its machine refuses connections. A machine without
 * power stays silent instead. Its peers receive nothing until it is back and rejects their streams as unknown.
 *
 * The loss of single frames inside a stream is not simulated, because TCP hides it. A reset loses the frames in flight,
 * unless `lingerMs` keeps them.
 */

import { CacheError } from '../kernel/errors.ts'
import { integerBetween, type Random, uniform } from '../kernel/random.ts'
import type { Accept, Dialer, DialOptions, FrameHandler, FrameStream, Lane } from '../wire/transport.ts'
import type { SimulatedHost } from './simulated-host.ts'
import { SimulatedResolver } from './simulated-resolver.ts'
import { End, Pipe } from './simulated-stream.ts'
import { openInTunnel } from './simulated-tunnel.ts'
import type { VirtualTime } from './virtual-time.ts'

export interface NetworkOptions {
  /**
   * The latency of a frame is uniformly distributed between `latencyMinMs` (default 0.2) and `latencyMaxMs` (default
   * 2).
   */
  readonly latencyMinMs?: number
  readonly latencyMaxMs?: number
  /** The fraction of frames, from 0 to 1, that take 10 to 50 times the normal latency. Default 0.01. */
  readonly slowShare?: number
  /** Size of a stream's send buffer, in bytes, above which `send` returns false. Default 64 KiB. */
  readonly bufferBytes?: number
  /** Size of a stream's receive buffer, in bytes. Default 64 KiB. */
  readonly receiveBytes?: number
}

/** A frame that is about to arrive. */
export interface SimulatedFrame {
  readonly from: string
  readonly to: string
  readonly lane: Lane
  /** The first byte of the body. */
  readonly type: number
  readonly body: Uint8Array
}

interface Listener {
  readonly host: SimulatedHost
  readonly accept: Accept
}

/** A connection takes one round trip each for TCP, TLS and HTTP/2. */
const OPENING_ROUND_TRIPS = 3

export class SimulatedNetwork {
  readonly #time: VirtualTime
  readonly #random: Random
  readonly #options: Required<NetworkOptions>
  readonly #listeners = new Map<string, Listener>()
  readonly #streams = new Set<Pipe>()
  readonly #cuts = new Set<string>()
  /** Additional latency per route, in milliseconds. */
  readonly #delays = new Map<string, number>()
  readonly #roundTripsMs = new Map<string, number>()
  readonly #resolvers = new WeakMap<SimulatedHost, SimulatedResolver>()
  /** Maps the listening address of each ended process to the name of its machine. */
  readonly #machines = new Map<string, string>()
  /** Machines without power. */
  readonly #poweredOff = new Set<string>()
  readonly #holds = new Set<(frame: SimulatedFrame) => boolean>()
  /**
   * How long a new connection takes to open, in milliseconds, as with a slow resolver or a TLS handshake on a busy
   * machine.
   */
  openingMs = 0
  /** Called with the sender, receiver and body of every delivered frame, for tracing. */
  onDelivery: ((from: string, to: string, body: Uint8Array) => void) | undefined
  /**
   * Redirects new connections, as a stale DNS cache or a load balancer does. Returns the address that the host `from`
   * reaches when it dials `address`, or undefined if the attempt gets no answer. `ip` is set if a node dials the
   * machine from which its peer has connected.
   */
  resolve: ((from: string, address: string, ip?: string) => string | undefined) | undefined
  /**
   * Called when a stream breaks. Returns the time after which the frames in flight still reach the host `to`, as from
   * the buffer of a proxy. Until then the stream looks open to that host. With 0, the frames are lost.
   */
  lingerMs: ((from: string, to: string) => number) | undefined
  /** Returns how long the host `from` takes to look up an address, and whether it finds it. Two look-ups run at a time. */
  lookUp: ((from: string, address: string) => { readonly ms: number; readonly isFound: boolean }) | undefined

  constructor(time: VirtualTime, random: Random, options: NetworkOptions = {}) {
    this.#time = time
    this.#random = random
    this.#options = {
      latencyMinMs: 0.2,
      latencyMaxMs: 2,
      slowShare: 0.01,
      bufferBytes: 65_536,
      receiveBytes: 65_536,
      ...options,
    }
  }

  listen(address: string, host: SimulatedHost, accept: Accept): void {
    this.#listeners.set(address, { host, accept })
  }

  unlisten(address: string): void {
    this.#listeners.delete(address)
  }

  /** Returns the `Dialer` with which processes on `host` open streams. */
  dialer(host: SimulatedHost): Dialer {
    const dialer: Dialer = {
      hasTunnels: true,
      open: (address, options, handler) =>
        options.relay === undefined
          ? this.#open(host, address, options, handler)
          : openInTunnel(dialer, options.relay, options, handler, (done) => {
              const roundTripMs = this.roundTripMs(host.name)
              if (roundTripMs === 0) done()
              else host.after((OPENING_ROUND_TRIPS - 1) * roundTripMs, done)
            }),
      close(): void {},
    }
    return dialer
  }

  /** Holds back all frames from `from` to `to` until `heal`. */
  cut(from: string, to: string): void {
    this.#cuts.add(`${from}>${to}`)
  }

  heal(from: string, to: string): void {
    if (this.#cuts.delete(`${from}>${to}`)) for (const pipe of this.#streams) pipe.pump()
  }

  healAll(): void {
    this.#cuts.clear()
    this.#delays.clear()
    for (const pipe of this.#streams) pipe.pump()
  }

  /**
   * Holds back each frame for which `isHeld` returns true, along with all later frames of the same stream. If the
   * callback resets that stream, the frame is lost.
   * @returns a function that ends the hold
   */
  hold(isHeld: (frame: SimulatedFrame) => boolean): () => void {
    this.#holds.add(isHeld)
    return () => {
      this.#holds.delete(isHeld)
      this.release()
    }
  }

  /** Delivers the frames that were held back, if their hold has ended. */
  release(): void {
    for (const pipe of this.#streams) pipe.pump()
  }

  isHeld(from: string, to: string, lane: Lane, body: Uint8Array): boolean {
    for (const isHeld of this.#holds) if (isHeld({ from, to, lane, type: body[0] ?? 0, body })) return true
    return false
  }

  isCut(from: string, to: string): boolean {
    return this.isCutOff(`${from}>${to}`, from, to)
  }

  /** Works like `isCut`, for callers that have already built the route key `from>to`. */
  isCutOff(route: string, from: string, to: string): boolean {
    if (this.#cuts.size > 0 && this.#cuts.has(route)) return true
    return this.#poweredOff.size > 0 && (this.#poweredOff.has(from) || this.#poweredOff.has(to))
  }

  /** Adds latency from `from` to `to`, in milliseconds; 0 removes it. */
  delay(from: string, to: string, extraMs: number): void {
    if (extraMs > 0) this.#delays.set(`${from}>${to}`, extraMs)
    else this.#delays.delete(`${from}>${to}`)
  }

  /** Moves a host far away: each of its round trips takes `ms` longer, including those that open a connection. */
  setRoundTrip(host: string, ms: number): void {
    this.#roundTripsMs.set(host, ms)
  }

  roundTripMs(host: string): number {
    return this.#roundTripsMs.size === 0 ? 0 : (this.#roundTripsMs.get(host) ?? 0)
  }

  /**
   * Simulates a power failure: the machine disappears from the network without closing its streams. Call this together
   * with `host.crash()`, and instead of `network.crash()`.
   */
  powerOff(host: SimulatedHost): void {
    this.#unlistenAll(host)
    this.#resolvers.delete(host)
    this.#poweredOff.add(host.name)
  }

  /** Restores power to a machine. Its earlier streams are reset, because the machine no longer knows them. */
  powerOn(host: SimulatedHost): void {
    if (!this.#poweredOff.delete(host.name)) return
    for (const pipe of [...this.#streams]) if (pipe.from === host || pipe.to === host) pipe.reset()
  }

  /** Resets the streams between two hosts. If `lane` is given, only the streams for that class of traffic are reset. */
  reset(a: string, b: string, lane?: Lane): void {
    for (const pipe of [...this.#streams]) {
      if (lane !== undefined && pipe.lane !== lane) continue
      if ((pipe.from.name === a && pipe.to.name === b) || (pipe.from.name === b && pipe.to.name === a))
        pipe.reset()
    }
  }

  /** Removes the host's listeners and resets its streams. Call this together with `host.crash()`. */
  crash(host: SimulatedHost): void {
    this.#unlistenAll(host)
    this.#resolvers.delete(host)
    for (const pipe of [...this.#streams]) if (pipe.from === host) pipe.reset()
  }

  /** Whether a link is cut or slow, or frames are held back. */
  get hasFaults(): boolean {
    return this.#cuts.size + this.#delays.size + this.#holds.size + this.openingMs > 0
  }

  get receiveBytes(): number {
    return this.#options.receiveBytes
  }

  latencyMs(route?: string): number {
    const { latencyMinMs, latencyMaxMs, slowShare } = this.#options
    let latency = latencyMinMs + uniform(this.#random) * (latencyMaxMs - latencyMinMs)
    if (uniform(this.#random) < slowShare) latency *= integerBetween(this.#random, 10, 50)
    if (route !== undefined && this.#delays.size > 0) latency += this.#delays.get(route) ?? 0
    return latency
  }

  #unlistenAll(host: SimulatedHost): void {
    for (const [address, listener] of this.#listeners) {
      if (listener.host === host) {
        this.#listeners.delete(address)
        this.#machines.set(address, host.name)
      }
    }
  }

  #open(from: SimulatedHost, address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    const near = new End(from, this.#options.bufferBytes)
    near.handler = handler
    const { connectTimeoutMs = 1000 } = options
    const { lookUp } = this
    if (lookUp === undefined || options.ip !== undefined) {
      this.#connect(near, address, options, connectTimeoutMs)
      return near
    }
    const resolver =
      this.#resolvers.get(from) ?? new SimulatedResolver(from, (name) => lookUp(from.name, name))
    this.#resolvers.set(from, resolver)
    const untilMs = this.#time.monotonicMs() + connectTimeoutMs
    const timer = from.after(connectTimeoutMs, () => near.fail(timedOut(address)))
    const done = (isFound: boolean): void => {
      timer.cancel()
      if (!isFound) near.fail(new CacheError('UNAVAILABLE', `${address} was not found`, { node: address }))
      else if (!near.closed)
        this.#connect(near, address, options, Math.max(0, untilMs - this.#time.monotonicMs()))
    }
    resolver.lookUp({
      name: address,
      isAdvertised: options.isAdvertised === true,
      isWanted: () => !near.closed,
      done,
    })
    return near
  }

  #connect(near: End, address: string, options: DialOptions, connectTimeoutMs: number): void {
    const from = near.host
    const openingMs = this.openingMs + OPENING_ROUND_TRIPS * this.roundTripMs(from.name)
    const isTooSlow = openingMs >= connectTimeoutMs
    const resolved = this.resolve === undefined ? address : this.resolve(from.name, address, options.ip)
    const isSilent = isTooSlow || resolved === undefined
    const reached = resolved ?? address
    const attempt = (waitedMs: number): void => {
      const listener = this.#listeners.get(reached)
      const toName = listener?.host.name ?? this.#machines.get(reached) ?? reached
      if (isSilent || this.isCut(from.name, toName) || this.isCut(toName, from.name)) {
        // Across a cut link, TCP repeats its request after 1, 3, 7 … s (RFC 6298), until the attempt times out.
        const againMs = 2 * waitedMs + 1000
        if (againMs < connectTimeoutMs) {
          from.after(againMs - waitedMs, () => attempt(againMs))
          return
        }
        from.after(connectTimeoutMs - waitedMs, () => near.fail(timedOut(address)))
        return
      }
      if (listener === undefined || near.closed) {
        near.fail(
          new CacheError('UNAVAILABLE', `${address} refused the connection`, {
            node: address,
            failure: 'refused',
          }),
        )
        return
      }
      const far = new End(listener.host, this.#options.bufferBytes)
      const { lane = 'operations' } = options
      const out = new Pipe(this, this.#time, near, far, this.#streams, lane)
      const back = new Pipe(this, this.#time, far, near, this.#streams, lane)
      out.twin = back
      back.twin = out
      near.connect(out, back)
      far.connect(back, out)
      listener.host.nextTurn(() => {
        if (far.closed) return
        far.handler = listener.accept(options.service, far, { address: from.name })
        far.start()
      })
    }
    from.after(this.latencyMs() + (isTooSlow ? 0 : openingMs), () => attempt(0))
  }
}

function timedOut(address: string): CacheError {
  return new CacheError('UNAVAILABLE', `connecting to ${address} timed out`, {
    node: address,
    failure: 'timeout',
  })
}
