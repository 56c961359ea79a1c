/** The two ends and the two directions of a stream on the simulated network (simulated-network.ts). */

import { CacheError } from '../kernel/errors.ts'
import { isLent, joinFrame, openFrame } from '../wire/frames.ts'
import type { FrameHandler, FrameStream, Lane } from '../wire/transport.ts'
import type { SimulatedHost } from './simulated-host.ts'
import type { VirtualTime } from './virtual-time.ts'

/** The state of the links between hosts, which `SimulatedNetwork` describes. */
interface Links {
  readonly receiveBytes: number
  readonly onDelivery: ((from: string, to: string, body: Uint8Array) => void) | undefined
  readonly lingerMs: ((from: string, to: string) => number) | undefined
  latencyMs(route?: string): number
  roundTripMs(host: string): number
  isCut(from: string, to: string): boolean
  isCutOff(route: string, from: string, to: string): boolean
  isHeld(from: string, to: string, lane: Lane, body: Uint8Array): boolean
}

/** One end of a stream. */
export class End implements FrameStream {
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

  awaitDrain(): void {
    if (this.queuedBytes > 0) this.#full = true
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
export class Pipe {
  readonly #network: Links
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
  /** Whether the stream was reset, and the frames in flight are still to arrive. */
  #isLingering = false
  twin: Pipe | undefined
  readonly lane: Lane

  constructor(network: Links, time: VirtualTime, near: End, far: End, all: Set<Pipe>, lane: Lane) {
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
    this.#time.after(this.#latencyMs(), () => {
      if (this.#dead) return
      if (this.#network.isCut(this.from.name, this.to.name)) this.#heldSignals.push(arrived)
      else this.to.receive(arrived)
    })
  }

  /** Breaks the stream. The sender learns of that at once, but the frames that it has sent may still arrive. */
  reset(): void {
    if (this.#dead) return
    const lingerMs = this.#isLingering ? 0 : (this.#network.lingerMs?.(this.from.name, this.to.name) ?? 0)
    if (lingerMs === 0) this.#break()
    else {
      this.finish()
      this.#isLingering = true
      for (const item of this.#queue) item.dueMs += lingerMs
    }
    if (this.twin !== undefined) this.twin.#break()
  }

  pump(): void {
    if (this.#heldSignals.length > 0 && !this.#network.isCut(this.from.name, this.to.name))
      for (const arrived of this.#heldSignals.splice(0)) this.signal(arrived)
    if (this.#armed || this.#dead) return
    const head = this.#queue[0]
    if (head === undefined || this.#isHeldUp) return
    this.#armed = true
    const { dueMs } = head
    this.#time.after(Math.max(0, dueMs - this.#time.monotonicMs()), () => {
      this.#armed = false
      if (this.#dead || this.#isHeldUp) return
      if (head.dueMs > dueMs) return this.pump()
      if (head.body && this.#network.isHeld(this.from.name, this.to.name, this.lane, head.body)) return
      const item = this.#queue.shift()
      if (item === undefined) return
      this.#near.sent(item.bytes)
      const { body } = item
      if (body === undefined) {
        if (this.#isLingering) this.#break()
        else this.#end()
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

  #latencyMs(): number {
    const network = this.#network
    return (
      network.latencyMs(this.#route) +
      (network.roundTripMs(this.from.name) + network.roundTripMs(this.to.name)) / 2
    )
  }

  #break(): void {
    if (this.#dead) return
    this.#dead = true
    this.#all.delete(this)
    this.#queue.length = 0
    const node = this.from.name
    this.#time.after(this.#network.latencyMs(), () =>
      this.#far.fail(
        new CacheError('UNAVAILABLE', `the connection to ${node} was reset`, { node, failure: 'reset' }),
      ),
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
    if (this.#dead || this.#isLingering) return
    const dueMs = Math.max(this.#lastDueMs, this.#time.monotonicMs() + this.#latencyMs())
    this.#lastDueMs = dueMs
    this.#queue.push({ body, bytes, dueMs })
    this.pump()
  }
}
