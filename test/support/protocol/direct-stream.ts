/**
 * A stream whose remote end is the test itself. Frames that a session sends are recorded, and the test passes incoming
 * frames to the handler directly. No time passes, and nothing is delivered automatically.
 */

import { ByteReader } from '../../../src/kernel/bytes.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { FrameType, joinFrame, openFrame } from '../../../src/wire/frames.ts'
import { decodeError } from '../../../src/wire/handshake.ts'
import type { FrameHandler, FrameStream } from '../../../src/wire/transport.ts'

export class DirectStream implements FrameStream {
  /** The handler that receives the stream's events. The test sets it once the handler exists. */
  handler: FrameHandler | undefined
  /** The bodies of the frames that were sent since the last `take`, oldest first. */
  sent: Uint8Array[] = []
  /** Whether only ERROR frames are recorded, which is all that a fuzzer needs. */
  readonly #onlyErrors: boolean
  /** Whether the remote end has stopped reading, so that sent bytes accumulate in `queuedBytes`. */
  stuck = false
  /** The high-water mark: `send` returns false once more than this many bytes are queued. */
  readonly markBytes: number
  queuedBytes = 0
  paused = false
  closed = false
  /** The error from the ERROR frame that ended the stream, if there was one. */
  error: CacheError | undefined

  constructor(options: { readonly onlyErrors?: boolean; readonly markBytes?: number } = {}) {
    this.#onlyErrors = options.onlyErrors ?? false
    this.markBytes = options.markBytes ?? 1024 * 1024
  }

  send(message: Uint8Array): boolean {
    if (this.closed) return true
    const body = openFrame(message)
    if (body[0] === FrameType.error) this.error = decodeError(new ByteReader(body, 1))
    if (!this.#onlyErrors) this.sent.push(body)
    if (!this.stuck) return true
    this.queuedBytes += message.length
    return this.queuedBytes <= this.markBytes
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean {
    const mayGoOn = this.send(joinFrame(head, parts))
    sent?.()
    return mayGoOn
  }

  awaitDrain(): void {}

  pause(): void {
    this.paused = true
  }

  resume(): void {
    this.paused = false
  }

  close(): void {
    this.closed = true
  }

  /** Simulates the remote end reading all queued bytes. */
  drain(): void {
    this.queuedBytes = 0
    this.handler?.drained()
  }

  /** Simulates the remote end closing the stream. */
  hangUp(): void {
    this.closed = true
    this.handler?.closed(undefined)
  }

  /** Returns the frames sent so far, and clears the list. */
  take(): Uint8Array[] {
    const { sent } = this
    this.sent = []
    return sent
  }
}
