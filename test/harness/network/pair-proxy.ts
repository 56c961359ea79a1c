/**
 * A TCP proxy between one dialling endpoint and one node. The proxy imitates these network faults:
 *
 * - A *cut* holds back the bytes, closes and resets of one direction. They are delivered after the cut, as they would
 *   be by TCP retransmission. New connections hang while either direction is cut.
 * - A *delay* makes the bytes of one direction arrive later, in order.
 * - A *limit* caps the bytes per second of one direction, summed over all connections that share the `LinkRate`.
 * - A *reset* makes both endpoints see ECONNRESET.
 *
 * While the node's process is down, the proxy does not listen, so connections are refused as on the node's own port.
 * During a cut they hang instead. Unlike on a real network, connecting through a cut seems to succeed, because the
 * operating system completes the handshake with the proxy. However, no byte comes back.
 */

import { connect, createServer, type Server, type Socket } from 'node:net'
import { COARSE_TIMER, type DelayTimer } from './delay-timer.ts'
import type { LinkRate } from './link-rate.ts'

/** `forth` is the direction from the dialling endpoint to the node, and `back` is the reverse. */
export type Direction = 'forth' | 'back'

interface Flow {
  cut: boolean
  delayMs: number
  readonly timer: DelayTimer
  rate: LinkRate | undefined
  /** The number of bytes forwarded so far. */
  bytes: number
}

/** The maximum number of delayed bytes that are buffered for each direction of a connection. */
const DELAYED_BYTES_MAX = 4 * 1024 * 1024
const HOST = '127.0.0.1'
/** The shortest pause that rate limiting applies. Timers are too coarse for shorter pauses. */
const HELD_MS_MIN = 1

export class PairProxy {
  readonly port: number
  readonly #nodePort: number
  readonly #flows: Record<Direction, Flow>
  readonly #links = new Set<ProxyLink>()
  #server: Server | undefined
  #nodeIsUp = false
  #closed = false

  constructor(port: number, nodePort: number, timer: DelayTimer = COARSE_TIMER) {
    this.port = port
    this.#nodePort = nodePort
    const flow: Flow = { cut: false, delayMs: 0, timer, rate: undefined, bytes: 0 }
    this.#flows = { forth: { ...flow }, back: { ...flow } }
  }

  nodeIsUp(up: boolean): void {
    this.#nodeIsUp = up
    this.#update()
  }

  setCut(direction: Direction, cut: boolean): void {
    this.#flows[direction].cut = cut
    this.#update()
  }

  setDelay(direction: Direction, delayMs: number): void {
    this.#flows[direction].delayMs = delayMs
  }

  /** Limits the bandwidth in one direction. Pass undefined to remove the limit. */
  setRate(direction: Direction, rate: LinkRate | undefined): void {
    this.#flows[direction].rate = rate
  }

  /** Returns the number of bytes forwarded so far in one direction. */
  bytes(direction: Direction): number {
    return this.#flows[direction].bytes
  }

  reset(): void {
    for (const link of this.#links) link.reset()
  }

  close(): void {
    this.#closed = true
    this.#update()
    this.reset()
  }

  #update(): void {
    const { forth, back } = this.#flows
    const listens = !this.#closed && (this.#nodeIsUp || forth.cut || back.cut)
    if (listens && this.#server === undefined) this.#listen()
    if (!listens) {
      this.#server?.close()
      this.#server = undefined
    }
    for (const link of this.#links) link.update()
  }

  #listen(): void {
    const server = createServer({ pauseOnConnect: true, noDelay: true }, (socket) => {
      const link = new ProxyLink(socket, this.#nodePort, this.#flows, () => this.#links.delete(link))
      this.#links.add(link)
      link.update()
    })
    server.on('error', (error) => {
      // Retry after EADDRINUSE, because the port becomes free only a moment after the previous listener has closed.
      if (this.#server === server) this.#server = undefined
      if (!this.#closed && (error as NodeJS.ErrnoException).code === 'EADDRINUSE')
        setTimeout(() => this.#update(), 20)
    })
    server.listen(this.port, HOST)
    this.#server = server
  }
}

/**
 * Resets a socket, or destroys the socket if it is already shutting down. A reset during the shutdown would leave the
 * socket open, and the process would never exit.
 */
function abort(socket: Socket): void {
  if (socket.writableEnded && !socket.writableFinished) socket.destroy()
  else socket.resetAndDestroy()
}

/** One connection through the proxy, which consists of two sockets and the pipes between them. */
class ProxyLink {
  readonly #near: Socket
  readonly #nodePort: number
  readonly #flows: Readonly<Record<Direction, Flow>>
  readonly #onEnd: () => void
  #far: Socket | undefined
  #pipes: readonly ProxyPipe[] = []
  #ended = false

  constructor(near: Socket, nodePort: number, flows: Readonly<Record<Direction, Flow>>, onEnd: () => void) {
    this.#near = near
    this.#nodePort = nodePort
    this.#flows = flows
    this.#onEnd = onEnd
    near.on('error', () => {})
  }

  update(): void {
    if (this.#ended) return
    if (this.#far === undefined) {
      if (this.#flows.forth.cut || this.#flows.back.cut) return
      this.#connect()
    }
    for (const pipe of this.#pipes) pipe.update()
  }

  reset(): void {
    if (this.#ended) return
    this.#ended = true
    for (const socket of [this.#near, this.#far]) if (socket?.destroyed === false) abort(socket)
    this.#onEnd()
  }

  #connect(): void {
    const far = connect({ port: this.#nodePort, host: HOST, noDelay: true })
    this.#far = far
    far.on('error', () => {})
    const finished = (): void => {
      if (this.#pipes.every((pipe) => pipe.isFinished)) this.reset()
    }
    this.#pipes = [
      new ProxyPipe(this.#near, far, this.#flows.forth, finished),
      new ProxyPipe(far, this.#near, this.#flows.back, finished),
    ]
  }
}

/** Forwards the bytes of one connection in one direction. */
class ProxyPipe {
  readonly #from: Socket
  readonly #to: Socket
  readonly #flow: Flow
  readonly #onFinished: () => void
  readonly #delayed: { readonly chunk: Buffer; readonly dueMs: number }[] = []
  #delayedBytes = 0
  /** Whether reading is paused because earlier bytes have used up the rate limit. */
  #isBusy = false
  /**
   * How the source socket has ended, or undefined while the source is open. The destination socket must be ended in the
   * same way.
   */
  #ending: 'end' | 'reset' | undefined
  isFinished = false

  constructor(from: Socket, to: Socket, flow: Flow, onFinished: () => void) {
    this.#from = from
    this.#to = to
    this.#flow = flow
    this.#onFinished = onFinished
    from.on('data', (chunk: Buffer) => this.#take(chunk))
    from.on('end', () => this.#end('end'))
    from.on('close', (hadError) => this.#end(hadError ? 'reset' : 'end'))
    to.on('drain', () => this.update())
    this.update()
  }

  update(): void {
    const isFull = this.#isBusy || this.#to.writableNeedDrain || this.#delayedBytes > DELAYED_BYTES_MAX
    if (this.#flow.cut || isFull) {
      this.#from.pause()
      return
    }
    this.#from.resume()
    if (this.#ending !== undefined) this.#passEnd()
  }

  #take(chunk: Buffer): void {
    const { delayMs, timer, rate } = this.#flow
    if (rate !== undefined) this.#hold(rate.spend(chunk.length, performance.now()))
    if (delayMs === 0 && this.#delayed.length === 0) {
      this.#forward(chunk)
      return
    }
    // A chunk is never due before earlier chunks, even if the delay has been shortened since.
    const dueMs = Math.max(timer.arrivalMs() + delayMs, this.#delayed.at(-1)?.dueMs ?? 0)
    this.#delayedBytes += chunk.length
    if (this.#delayed.push({ chunk, dueMs }) === 1) this.#wait(dueMs)
  }

  #wait(dueMs: number): void {
    this.#flow.timer.at(dueMs, () => this.#giveDue())
  }

  #giveDue(): void {
    const nowMs = performance.now()
    for (
      let first = this.#delayed[0];
      first !== undefined && first.dueMs <= nowMs;
      first = this.#delayed[0]
    ) {
      this.#delayed.shift()
      this.#delayedBytes -= first.chunk.length
      this.#forward(first.chunk)
    }
    const next = this.#delayed[0]
    if (next !== undefined) this.#wait(next.dueMs)
    this.update()
  }

  /**
   * Pauses reading for `ms` to enforce the rate limit. The current chunk is still forwarded at once, so the pause
   * delays only the following chunks.
   */
  #hold(ms: number): void {
    if (ms < HELD_MS_MIN) return
    this.#isBusy = true
    this.#from.pause()
    setTimeout(() => {
      this.#isBusy = false
      this.update()
    }, ms)
  }

  #forward(chunk: Buffer): void {
    this.#flow.bytes += chunk.length
    if (!this.#to.destroyed && this.#to.writable && !this.#to.write(chunk)) this.#from.pause()
  }

  #end(how: 'end' | 'reset'): void {
    if (this.isFinished || this.#ending === 'reset') return
    this.#ending = how
    if (!this.#flow.cut) this.#passEnd()
  }

  #passEnd(): void {
    if (this.#delayedBytes > 0) return
    const how = this.#ending
    if (how === undefined || this.isFinished) return
    this.isFinished = true
    if (how === 'reset') abort(this.#to)
    else this.#to.end()
    this.#onFinished()
  }
}
