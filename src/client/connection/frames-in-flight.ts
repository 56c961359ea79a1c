/**
 * Tracks the numbered request frames of one stream that wait for their response, to measure latency and to notice a
 * node that is busy or hangs. A node answers numbered frames in the order in which they were sent.
 */

import { RoundTrips } from '../../kernel/timing/round-trips.ts'

interface SentFrame {
  readonly sentMs: number
  readonly operations: number
  next: SentFrame | undefined
}

export class FramesInFlight {
  /** Moving average of the time from sending a frame to its answer, in milliseconds. */
  latencyMs = 0
  /**
   * The frames form a linked list, because an array that is emptied after each frame would allocate again for the next.
   */
  #oldest: SentFrame | undefined
  #newest: SentFrame | undefined
  #operationCount = 0
  #lastSentMs = 0
  /** When the last response of any kind was read. All times here are monotonic milliseconds. */
  #lastReceivedMs = 0
  /** When the last response to a numbered frame was read. */
  #lastAnsweredAtMs = 0
  #roundTrips = new RoundTrips()

  get isEmpty(): boolean {
    return this.#oldest === undefined
  }

  /** The send time of the frame that the next response answers, or of the last frame if none is in flight. */
  get oldestSentAtMs(): number {
    return this.#oldest?.sentMs ?? this.#lastSentMs
  }

  /**
   * When the oldest frame was sent or its predecessor was answered, whichever is later. `Infinity` if there is none.
   */
  get dueSinceMs(): number {
    return Math.max(this.#oldest?.sentMs ?? Number.POSITIVE_INFINITY, this.#lastAnsweredAtMs)
  }

  /** Since when a frame has been due without any response from the node. `Infinity` if no frame is in flight. */
  get unansweredSinceMs(): number {
    return Math.max(this.dueSinceMs, this.#lastReceivedMs)
  }

  /** Whether the node needs longer for this number of operations than a network round trip takes. */
  isBusyWith(operations: number): boolean {
    return this.#roundTrips.isBusy(operations)
  }

  /** Whether the node is still busy with the frames in flight, so that holding back the next frame delays nothing. */
  get isBusy(): boolean {
    return this.#roundTrips.isBusy(this.#operationCount)
  }

  /**
   * Whether the answer is so late that the node may hang. Frames are then held back, because an unsent write can fail
   * with a known outcome.
   */
  isOverdue(nowMs: number): boolean {
    return !this.isEmpty && this.#roundTrips.isOverdue(nowMs - this.dueSinceMs)
  }

  /** Starts measuring a new stream. Its handshake, which took at least a round trip, is the first sample. */
  begin(handshakeMs: number): void {
    this.#roundTrips = new RoundTrips()
    this.#roundTrips.measured(handshakeMs)
  }

  /** A frame with a number was sent. */
  recordSent(operations: number, nowMs: number): void {
    const frame = { sentMs: nowMs, operations, next: undefined }
    if (this.#newest === undefined) this.#oldest = frame
    else this.#newest.next = frame
    this.#newest = frame
    this.#operationCount += operations
    this.#lastSentMs = nowMs
  }

  /** Records a response. @param frameNumber the frame that it answers, or 0 if it only carries delayed results */
  recordResponse(frameNumber: number, nowMs: number): void {
    this.#lastReceivedMs = nowMs
    const frame = this.#oldest
    if (frameNumber === 0 || frame === undefined) return
    const { sentMs, next } = frame
    // Unlink the frame. In V8's old generation, a dead frame would keep all later frames alive until a full collection.
    frame.next = undefined
    this.#oldest = next
    if (next === undefined) this.#newest = undefined
    this.#operationCount -= frame.operations
    this.#lastAnsweredAtMs = nowMs
    this.#roundTrips.measured(nowMs - sentMs)
    this.latencyMs += (nowMs - sentMs - this.latencyMs) / 16
  }

  /** The stream has ended. */
  clear(): void {
    this.#oldest = this.#newest = undefined
    this.#operationCount = 0
  }
}
