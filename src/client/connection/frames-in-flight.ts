/** The request frames of one stream that wait for their response. A node answers them in the order in which they were sent. */

import { RoundTrips } from '../../kernel/round-trips.ts'

interface SentFrame {
  readonly sentMs: number
  readonly operations: number
  next: SentFrame | undefined
}

export class FramesInFlight {
  /** Moving average of the time from sending a frame to its answer, in milliseconds. */
  latencyMs = 0
  /** A linked list, because an array that is emptied after each frame allocates for the next. Times are monotonic milliseconds. */
  #oldest: SentFrame | undefined
  #newest: SentFrame | undefined
  #operations = 0
  #lastSentMs = 0
  /** When the last response was read, and the last one that answered a frame. */
  #heardMs = 0
  #answeredMs = 0
  #roundTrips = new RoundTrips()

  get isEmpty(): boolean {
    return this.#oldest === undefined
  }

  /** When the frame was sent to which the next results belong. */
  get askedMs(): number {
    return this.#oldest?.sentMs ?? this.#lastSentMs
  }

  /** Since when the oldest frame has been the next to be answered. `Infinity` if there is none. */
  get dueSinceMs(): number {
    return Math.max(this.#oldest?.sentMs ?? Number.POSITIVE_INFINITY, this.#answeredMs)
  }

  /** As `dueSinceMs`, and nothing else was heard either. */
  get unansweredSinceMs(): number {
    return Math.max(this.dueSinceMs, this.#heardMs)
  }

  /** Whether the node needs longer for so many operations than the network does. */
  isBusyWith(operations: number): boolean {
    return this.#roundTrips.isBusy(operations)
  }

  /** Whether the open frame may as well fill until the next answer. */
  get isBusy(): boolean {
    return this.#roundTrips.isBusy(this.#operations)
  }

  /** Whether the node may hang. A write that is not sent to it keeps a known outcome. */
  isOverdue(nowMs: number): boolean {
    return !this.isEmpty && this.#roundTrips.isOverdue(nowMs - this.dueSinceMs)
  }

  /** A stream is ready. Its handshake took so long, which is at least a round trip. */
  begin(handshakeMs: number): void {
    this.#roundTrips = new RoundTrips()
    this.#roundTrips.measured(handshakeMs)
  }

  /** A frame with a number was sent. */
  sent(operations: number, nowMs: number): void {
    const frame = { sentMs: nowMs, operations, next: undefined }
    if (this.#newest === undefined) this.#oldest = frame
    else this.#newest.next = frame
    this.#newest = frame
    this.#operations += operations
    this.#lastSentMs = nowMs
  }

  /** A response was read. @param frameNumber that it answers; 0: none */
  heard(frameNumber: number, nowMs: number): void {
    this.#heardMs = nowMs
    const frame = this.#oldest
    if (frameNumber === 0 || frame === undefined) return
    const { sentMs, next } = frame
    // A frame that has reached the old generation would otherwise take all later ones there.
    frame.next = undefined
    this.#oldest = next
    if (next === undefined) this.#newest = undefined
    this.#operations -= frame.operations
    this.#answeredMs = nowMs
    this.#roundTrips.measured(nowMs - sentMs)
    this.latencyMs += (nowMs - sentMs - this.latencyMs) / 16
  }

  /** The stream has ended. */
  clear(): void {
    this.#oldest = this.#newest = undefined
    this.#operations = 0
  }
}
