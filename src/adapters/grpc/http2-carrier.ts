/**
 * Carries an Exchange stream on node:http2. This class serves peers that cannot use ringcache's own HTTP/2
 * implementation (direct/): proxies and clients in other languages.
 */

import type { Http2Stream } from 'node:http2'
import type { Carrier, CarrierEvents } from './carrier.ts'
import { MessageWriter } from './message-framing.ts'
import { PendingWrite } from './pending-write.ts'
import { SpentReads } from './spent-reads.ts'
import { StreamPings } from './stream-pings.ts'

/** The error code CANCEL (RFC 9113, section 7). */
const CANCEL = 0x8

export class Http2Carrier implements Carrier {
  readonly pings: StreamPings | undefined
  readonly #stream: Http2Stream
  readonly #reads: SpentReads
  readonly #writer = new MessageWriter()
  /**
   * Releases a written message's buffer for reuse, unless the stream is destroyed. A destroyed stream calls its write
   * callbacks early while the socket may still be sending from the buffer, so the buffer must not be reused.
   */
  readonly #written = (): void => {
    if (!this.#stream.destroyed) this.#writer.written()
    this.#checkDrained()
  }
  #events: CarrierEvents | undefined
  /** What waits until the stream has written its present portion. An entry without bytes ends the stream. */
  readonly #waiting: { bytes: Uint8Array | undefined; readonly done: (() => void) | undefined }[] = []
  #waitingBytes = 0
  #pendingWrite: PendingWrite | undefined

  /**
   * @param isAlone returns whether this stream is the only stream that its connection has ever had
   * @param pongAfterMs the PONG delay for `StreamPings`, or undefined to disable pings inside the stream
   */
  constructor(stream: Http2Stream, isAlone: () => boolean, pongAfterMs: number | undefined) {
    this.pings = pongAfterMs === undefined ? undefined : new StreamPings(this, pongAfterMs)
    this.#stream = stream
    this.#reads = new SpentReads(isAlone)
  }

  get queuedBytes(): number {
    return this.#stream.destroyed ? 0 : this.#stream.writableLength + this.#waitingBytes
  }

  get heldBytes(): number {
    return Math.max(this.queuedBytes, this.#writer.heldBytes) + this.unreadBytes
  }

  get unreadBytes(): number {
    return this.#stream.readableLength
  }

  start(events: CarrierEvents): void {
    const stream = this.#stream
    stream.on('data', (chunk: Buffer) => {
      this.#reads.arrived(chunk)
      this.pings?.arrived(chunk.length)
      const taken = events.data(chunk, 0, chunk.length)
      if (taken < chunk.length) stream.unshift(chunk.subarray(taken))
    })
    this.#events = events
    stream.on('end', () => events.ended())
    // Ignore the error here, because the `close` event follows and reports it.
    stream.on('error', () => {})
    stream.on('close', () => {
      for (const { done } of this.#waiting.splice(0)) done?.()
      events.closed()
    })
  }

  send(message: Uint8Array): void {
    this.pings?.sent()
    if (this.#stream.writable) this.#write(this.#writer.frame(message), this.#written)
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void {
    const stream = this.#stream
    if (stream.destroyed) {
      sent()
      return
    }
    this.#pendingWrite ??= new PendingWrite(stream)
    const bytes = parts.reduce((sum, part) => sum + part.length, 0)
    this.pings?.sent()
    stream.cork()
    this.#write(this.#writer.frame(head, bytes), this.#written)
    // Called when the socket has taken the last part, or when the stream is destroyed.
    const done = (): void => {
      if (stream.destroyed) this.#pendingWrite?.afterwards(sent)
      else sent()
      this.#checkDrained()
    }
    for (const [index, part] of parts.entries())
      this.#write(part, index === parts.length - 1 ? done : undefined)
    stream.uncork()
  }

  keep(view: Uint8Array): Uint8Array {
    this.#reads.keep()
    return view
  }

  pause(): void {
    this.pings?.setPaused(true)
    this.#stream.pause()
  }

  resume(): void {
    this.pings?.setPaused(false)
    this.#stream.resume()
  }

  end(): void {
    if (this.#waiting.length === 0) this.#stream.end()
    else this.#waiting.push({ bytes: undefined, done: undefined })
  }

  abort(): void {
    if (!this.#stream.destroyed) this.#stream.close(CANCEL)
  }

  /** The most bytes that the stream is given at a time. */
  protected get portionBytes(): number {
    return Number.POSITIVE_INFINITY
  }

  #write(bytes: Uint8Array, done: (() => void) | undefined): void {
    if (this.#waiting.length === 0 && this.#stream.writableLength + bytes.length <= this.portionBytes)
      this.#stream.write(bytes, done ?? this.#writeWaiting)
    else {
      this.#waiting.push({ bytes, done })
      this.#waitingBytes += bytes.length
      this.#writeWaiting()
    }
  }

  readonly #writeWaiting = (): void => {
    const stream = this.#stream
    for (let next = this.#waiting[0]; next !== undefined && stream.writable; next = this.#waiting[0]) {
      const { bytes, done } = next
      const count = Math.min(bytes?.length ?? 0, this.portionBytes - stream.writableLength)
      if (bytes !== undefined && count < bytes.length) {
        if (count <= 0) return
        next.bytes = bytes.subarray(count)
        stream.write(bytes.subarray(0, count), this.#writeWaiting)
      } else {
        this.#waiting.shift()
        if (bytes === undefined) stream.end()
        else stream.write(bytes, done ?? this.#writeWaiting)
      }
      this.#waitingBytes -= bytes === undefined ? 0 : count
    }
  }

  /**
   * Reports `drained` if the send queue is empty. The stream's own `drain` event is not enough, because it fires only
   * after the queue has exceeded the high-water mark.
   */
  #checkDrained(): void {
    this.#writeWaiting()
    if (!this.#stream.destroyed && this.queuedBytes === 0) this.#events?.drained()
  }
}
