/**
 * A simulated network of streams on virtual time. The frames of a stream arrive complete and in order, each after a
 * random latency, while different streams can overtake each other. A link between two hosts can be slow, or cut in
 * either direction. On a cut link, frames wait until the link heals or the stream is reset, as with TCP retransmission.
 * If a process is paused or has paused a stream, its receive buffer fills, and then the sender's buffer.
 *
 * When a process crashes, its peers see their streams reset, and its machine refuses connections. A machine without
 * power stays silent instead. Its peers receive nothing until it is back and rejects their streams as unknown.
 *
 * The loss of single frames inside a stream is not simulated, because TCP hides it. A reset loses the frames in flight.
 */

import { CacheError } from '../kernel/errors.ts'
import { integerBetween, type Random, uniform } from '../kernel/random.ts'
import { isLent, joinFrame, openFrame } from '../wire/frames.ts'
import type { Accept, Dialer, DialOptions, FrameHandler, FrameStream, Lane } from '../wire/transport.ts'
import type { SimulatedHost } from './simulated-host.ts'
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

export class SimulatedNetwork {
  readonly #time: VirtualTime
  readonly #random: Random
  readonly #options: Required<NetworkOptions>
  readonly #listeners = new Map<string, Listener>()
  readonly #streams = new Set<Pipe>()
  readonly #cuts = new Set<string>()
  /** Additional latency per route, in milliseconds. */
  readonly #delays = new Map<string, number>()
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
          : openInTunnel(dialer, options.relay, options, handler),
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

  /**
   * Simulates a power failure: the machine disappears from the network without closing its streams. Call this together
   * with `host.crash()`, and instead of `network.crash()`.
   */
  powerOff(host: SimulatedHost): void {
    this.#unlistenAll(host)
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
    for (const pipe of [...this.#streams]) if (pipe.from === host || pipe.to === host) pipe.reset()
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
    const isTooSlow = this.openingMs >= connectTimeoutMs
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
        from.after(connectTimeoutMs - waitedMs, () =>
          near.fail(
            new CacheError('UNAVAILABLE', `connecting to ${address} timed out`, {
              node: address,
              failure: 'timeout',
            }),
          ),
        )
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
    from.after(this.latencyMs() + (isTooSlow ? 0 : this.openingMs), () => attempt(0))
    return near
  }
}

/** One end of a stream. */
class End implements FrameStream {
  readonly host: SimulatedHost
  readonly #bufferBytes: number
  handler: FrameHandler | undefined
  closed = false
  #pipe: Pipe | undefined
  #incoming: Pipe | undefined
  #early: Uint8Array[] = []
  #paused = false
  #inbox: Uint8Array[] = []
  #full = false
  #pendingClose = false
  queuedBytes = 0
  /** Bytes that arrived at the machine and were not yet read by the process. */
  unreadBytes = 0
  /**
   * The incarnation of the process that owns this end. A crashed process receives nothing, not even the end of its
   * streams.
   */
  readonly #incarnation: number

  constructor(host: SimulatedHost, bufferBytes: number) {
    this.host = host
    this.#incarnation = host.life
    this.#bufferBytes = bufferBytes
  }

  connect(pipe: Pipe, incoming: Pipe): void {
    this.#pipe = pipe
    this.#incoming = incoming
    const early = this.#early
    this.#early = []
    for (const message of early) pipe.send(message)
    if (this.#pendingClose) pipe.finish()
  }

  /** Delivers the frames that arrived before the accepting side had set its handler. */
  start(): void {
    this.resume()
  }

  send(message: Uint8Array): boolean {
    if (this.closed) return true
    this.queuedBytes += message.length
    if (this.#pipe === undefined) this.#early.push(message)
    else this.#pipe.send(message)
    if (this.queuedBytes <= this.#bufferBytes) return true
    // `#full` stays set until `handler.drained` is called, even if a later frame fits into the buffer.
    this.#full = true
    return false
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean {
    const mayGoOn = this.send(joinFrame(head, parts))
    sent?.()
    return mayGoOn
  }

  checkAlive(answered: () => void): void {
    this.#pipe?.signal(() => this.#incoming?.signal(answered))
  }

  sent(bytes: number): void {
    this.queuedBytes -= bytes
    if (this.#full && this.queuedBytes <= this.#bufferBytes / 2) {
      this.#full = false
      this.host.nextTurn(() => {
        if (!this.closed && !this.#isDead) this.handler?.drained()
      })
    }
  }

  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    this.#drainSoon()
  }

  /** Accepts a frame that has reached the machine, and queues it for the process. */
  arrive(body: Uint8Array): void {
    this.unreadBytes += body.length
    this.host.receive(() => {
      if (this.closed) return
      this.#inbox.push(body)
      this.#drain()
    })
  }

  #drainSoon(): void {
    if (this.#inbox.length > 0) this.host.nextTurn(() => this.#drain())
  }

  #drain(): void {
    while (!this.#paused && !this.closed && !this.#isDead && this.handler !== undefined) {
      const body = this.#inbox.shift()
      if (body === undefined) break
      this.unreadBytes -= body.length
      // For some frame types, the bytes are valid only until the handler returns, because a real socket reuses its
      // buffer. Overwrite these bytes after the call, so that tests catch a handler that keeps them.
      const lent = isLent(body[0]) ? new Uint8Array(body) : undefined
      this.handler.frame(lent ?? body)
      lent?.fill(0xee)
    }
    this.#incoming?.pump()
  }

  close(abort = false): void {
    if (this.closed) return
    this.closed = true
    if (this.#pipe === undefined) this.#pendingClose = true
    else if (abort) this.#pipe.reset()
    else this.#pipe.finish()
    this.host.nextTurn(() => this.#end(undefined))
  }

  /** Closes this end because the peer or the network has ended the stream. */
  fail(error: CacheError | undefined): void {
    if (this.closed) return
    this.closed = true
    this.host.receive(() => this.#end(error))
  }

  #end(error: CacheError | undefined): void {
    const { handler } = this
    this.handler = undefined
    if (!this.#isDead) handler?.closed(error)
  }

  get #isDead(): boolean {
    return this.#incarnation !== this.host.life
  }
}

/** One direction of a stream: frames in flight, in order. */
class Pipe {
  readonly #network: SimulatedNetwork
  readonly #time: VirtualTime
  readonly #near: End
  readonly #far: End
  readonly #all: Set<Pipe>
  readonly #route: string
  readonly #queue: { body: Uint8Array | undefined; bytes: number; dueMs: number }[] = []
  /** The signals of the transport that wait for the link to heal. */
  #heldSignals: (() => void)[] = []
  #lastDueMs = 0
  #armed = false
  #dead = false
  twin: Pipe | undefined
  readonly lane: Lane

  constructor(network: SimulatedNetwork, time: VirtualTime, near: End, far: End, all: Set<Pipe>, lane: Lane) {
    this.lane = lane
    this.#network = network
    this.#time = time
    this.#near = near
    this.#far = far
    this.#all = all
    this.#route = `${near.host.name}>${far.host.name}`
    all.add(this)
  }

  get from(): SimulatedHost {
    return this.#near.host
  }

  get to(): SimulatedHost {
    return this.#far.host
  }

  send(message: Uint8Array): void {
    this.#enqueue(openFrame(message).slice(), message.length)
  }

  /** Queues a graceful end of the stream after the frames in flight. */
  finish(): void {
    this.#enqueue(undefined, 0)
  }

  /** Runs `arrived` in the receiving process. Like a ping of HTTP/2, the signal also reaches a paused stream. */
  signal(arrived: () => void): void {
    this.#time.after(this.#network.latencyMs(this.#route), () => {
      if (this.#dead) return
      if (this.#network.isCut(this.from.name, this.to.name)) this.#heldSignals.push(arrived)
      else this.to.receive(arrived)
    })
  }

  reset(): void {
    for (const pipe of [this, this.twin]) {
      if (pipe === undefined || pipe.#dead) continue
      pipe.#dead = true
      pipe.#all.delete(pipe)
      pipe.#queue.length = 0
      const far = pipe.#far
      this.#time.after(this.#network.latencyMs(), () =>
        far.fail(
          new CacheError('UNAVAILABLE', `the connection to ${pipe.from.name} was reset`, {
            node: pipe.from.name,
            failure: 'reset',
          }),
        ),
      )
    }
  }

  pump(): void {
    if (this.#heldSignals.length > 0 && !this.#network.isCut(this.from.name, this.to.name))
      for (const arrived of this.#heldSignals.splice(0)) this.signal(arrived)
    if (this.#armed || this.#dead) return
    const head = this.#queue[0]
    if (head === undefined || this.#isHeldUp) return
    this.#armed = true
    this.#time.after(Math.max(0, head.dueMs - this.#time.monotonicMs()), () => {
      this.#armed = false
      if (this.#dead || this.#isHeldUp) return
      if (head.body && this.#network.isHeld(this.from.name, this.to.name, this.lane, head.body)) return
      const item = this.#queue.shift()
      if (item === undefined) return
      this.#near.sent(item.bytes)
      const { body } = item
      if (body === undefined) {
        this.#end()
      } else {
        this.#network.onDelivery?.(this.from.name, this.to.name, body)
        this.#far.arrive(body)
      }
      this.pump()
    })
  }

  get #isHeldUp(): boolean {
    return (
      this.#far.unreadBytes >= this.#network.receiveBytes ||
      this.#network.isCutOff(this.#route, this.from.name, this.to.name)
    )
  }

  #end(): void {
    this.#dead = true
    this.#all.delete(this)
    this.#far.fail(undefined)
    const { twin } = this
    if (twin !== undefined && !twin.#dead) {
      twin.#dead = true
      twin.#all.delete(twin)
    }
  }

  #enqueue(body: Uint8Array | undefined, bytes: number): void {
    if (this.#dead) return
    const dueMs = Math.max(this.#lastDueMs, this.#time.monotonicMs() + this.#network.latencyMs(this.#route))
    this.#lastDueMs = dueMs
    this.#queue.push({ body, bytes, dueMs })
    this.pump()
  }
}
