/**
 * Streams inside one process. Embedded mode and unit tests use them instead of a network.
 *
 * Frames are delivered without a copy, in order, at the end of the event-loop turn in which they were sent, so nothing
 * is delivered from inside `open` or `send`. While the receiving end is paused, frames are held back. Once more than
 * BUFFER_BYTES_MARK bytes are queued, `send` returns false until the frames are delivered.
 *
 * An application that awaits one answer after another would stay in a single event-loop turn, and starve timers and
 * sockets. Once a turn has lasted 5 ms, frames therefore wait for the next turn.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { type LoopScheduler, soon } from '../kernel/timing/loop-scheduler.ts'
import { joinFrame, openFrame } from './frames.ts'
import type { Accept, Dialer, DialOptions, FrameHandler, FrameStream } from './transport.ts'

/** Undelivered bytes in one direction above which `send` returns false. */
const BUFFER_BYTES_MARK = 1024 * 1024

/** Connects callers to acceptors by address, in one process. */
export class LoopbackNetwork {
  readonly #scheduler: LoopScheduler
  readonly #acceptors = new Map<string, Accept>()
  readonly #ends = new Set<LoopbackEnd>()

  constructor(scheduler: LoopScheduler) {
    this.#scheduler = scheduler
  }

  listen(address: string, accept: Accept): void {
    this.#acceptors.set(address, accept)
  }

  /** Refuses new streams to the address and resets the open ones, as when a process is killed. */
  unlisten(address: string): void {
    this.#acceptors.delete(address)
    for (const end of [...this.#ends]) if (end.address === address) end.reset()
  }

  /** A dialer whose `close` ends the streams it opened. */
  dialer(): Dialer {
    const opened = new Set<LoopbackEnd>()
    return {
      open: (address, options, handler) => {
        const end = this.#open(address, options, handler)
        for (const other of opened) if (other.isClosed) opened.delete(other)
        opened.add(end)
        return end
      },
      close: () => {
        for (const end of opened) end.close()
        opened.clear()
      },
    }
  }

  #open(address: string, options: DialOptions, handler: FrameHandler): LoopbackEnd {
    const scheduler = this.#scheduler
    const forget = (end: LoopbackEnd): void => {
      this.#ends.delete(end)
    }
    const near = new LoopbackEnd(scheduler, address, forget)
    near.handler = handler
    const accept = this.#acceptors.get(address)
    if (accept === undefined) {
      near.fail(
        new CacheError('UNAVAILABLE', `nothing listens at ${address} in this process`, {
          node: address,
          failure: 'refused',
        }),
      )
      return near
    }
    const far = new LoopbackEnd(scheduler, address, forget)
    near.peer = far
    far.peer = near
    this.#ends.add(near)
    this.#ends.add(far)
    scheduler.endOfTurn(() => {
      if (far.isClosed) return
      far.handler = accept(options.service, far, { address: 'loopback', isLocal: true })
      far.wake()
    })
    return near
  }
}

/** One end of a stream. Frames are queued at the receiving end. */
class LoopbackEnd implements FrameStream {
  readonly address: string
  /** The receiver of this end's frames. It is set once the stream is accepted, and frames are queued until then. */
  handler: FrameHandler | undefined
  peer: LoopbackEnd | undefined
  readonly #scheduler: LoopScheduler
  readonly #forget: (end: LoopbackEnd) => void
  #inbox: Uint8Array[] = []
  #inboxBytes = 0
  #paused = false
  #scheduled = false
  /** Whether the peer is waiting for `drained`, because its `send` has returned false. */
  #owesDrained = false
  #end: 'open' | 'closing' | 'closed' = 'open'
  #endError: CacheError | undefined
  readonly #run = (): void => this.#deliver()

  constructor(scheduler: LoopScheduler, address: string, forget: (end: LoopbackEnd) => void) {
    this.#scheduler = scheduler
    this.address = address
    this.#forget = forget
  }

  get isClosed(): boolean {
    return this.#end !== 'open'
  }

  get queuedBytes(): number {
    return this.peer === undefined ? 0 : this.peer.#inboxBytes
  }

  send(message: Uint8Array): boolean {
    const { peer } = this
    if (this.#end !== 'open' || peer === undefined || peer.#end !== 'open') return true
    return peer.#receive(message)
  }

  /** Copies the parts into one frame and sends it. The copy is needed because the receiver may keep the frame. */
  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean {
    const mayGoOn = this.send(joinFrame(head, parts))
    sent?.()
    return mayGoOn
  }

  awaitDrain(): void {
    if (this.peer !== undefined && this.queuedBytes > 0) this.peer.#owesDrained = true
  }

  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    this.wake()
  }

  close(abort = false): void {
    if (this.#end !== 'open') return
    if (abort)
      this.peer?.fail(
        new CacheError('UNAVAILABLE', 'the other side reset the stream', {
          node: this.address,
          failure: 'reset',
        }),
      )
    else this.peer?.finish()
    this.#discard(undefined)
  }

  /** Breaks the connection for both ends. */
  reset(): void {
    this.fail(
      new CacheError('UNAVAILABLE', `the connection to ${this.address} was reset`, {
        node: this.address,
        failure: 'reset',
      }),
    )
  }

  /** Ends the stream with an error; undelivered frames are lost. */
  fail(error: CacheError): void {
    if (this.#end === 'open') this.#discard(error)
  }

  /** Ends the stream once all queued frames are delivered. */
  finish(): void {
    if (this.#end !== 'open') return
    this.#end = 'closing'
    this.wake()
  }

  /** Schedules the delivery of the queued frames. */
  wake(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    soon(this.#scheduler, this.#run)
  }

  #receive(message: Uint8Array): boolean {
    this.#inbox.push(message)
    this.#inboxBytes += message.length
    this.wake()
    if (this.#inboxBytes <= BUFFER_BYTES_MARK) return true
    this.#owesDrained = true
    return false
  }

  /** Drops the undelivered frames and closes this end. */
  #discard(error: CacheError | undefined): void {
    this.#inbox = []
    this.#inboxBytes = 0
    this.#end = 'closing'
    this.#endError = error
    this.wake()
  }

  #deliver(): void {
    this.#scheduled = false
    const { handler } = this
    if (handler === undefined && this.#end === 'open') return
    // The loop also delivers frames that arrive while it runs. Closing the stream replaces `#inbox`, which ends the
    // loop.
    const batch = this.#inbox
    let taken = 0
    while (taken < batch.length && !this.#paused && batch === this.#inbox) {
      if (taken > 0 && this.#scheduler.isLoopHeld?.() === true) break
      const message = batch[taken++] as Uint8Array
      this.#inboxBytes -= message.length
      this.#deliverFrame(handler, message)
    }
    if (batch === this.#inbox) batch.splice(0, taken)
    if (this.#owesDrained && this.#inboxBytes <= BUFFER_BYTES_MARK / 2) {
      this.#owesDrained = false
      const { peer } = this
      if (peer !== undefined && peer.#end === 'open') peer.handler?.drained()
    }
    if (this.#inbox.length > 0) {
      if (!this.#paused) this.wake()
      return
    }
    if (this.#end !== 'closing') return
    this.#end = 'closed'
    this.#forget(this)
    handler?.closed(this.#endError)
  }

  #deliverFrame(handler: FrameHandler | undefined, message: Uint8Array): void {
    try {
      handler?.frame(openFrame(message))
    } catch (error) {
      // An exception means that the handler cannot continue, so both ends of the stream are closed with the error.
      const cause = toCacheError(error)
      this.peer?.fail(cause)
      if (this.#end === 'open') this.#discard(cause)
    }
  }
}
