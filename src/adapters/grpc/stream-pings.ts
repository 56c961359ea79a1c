/**
 * Pings that travel inside an Exchange stream (docs/internals/wire-format.md, "Pings"). HTTP/2 pings cannot prove that
 * the other end is alive, because a proxy answers them itself, and node:http2 sends no pings after a GOAWAY. The direct
 * path never passes through such a proxy, and uses HTTP/2 pings (direct/direct-pings.ts).
 *
 * A PING can be delayed behind data on a slow link, or at a paused receiver. Any incoming data therefore counts as the
 * answer. An end that is receiving or paused sends an unsolicited PONG when it has nothing else to send.
 *
 * Invariants:
 * - PING and PONG are sent only to a peer that has shown that it supports them.
 * - A PONG is never queued behind other data, so a peer that does not read cannot fill the queue with PONGs.
 * - No timer keeps the process alive.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame } from '../../wire/frames.ts'

/** The request header with which the dialling end announces that it supports PING and PONG frames. */
export const PINGS_HEADER = 'ringcache-pings'
/**
 * The size of a PING or PONG frame, including the gRPC prefix. A received chunk of at most this size is assumed to be
 * such a frame, rather than application data.
 */
export const PING_BYTES = 12

/**
 * The interval at which the accepting end checks for activity. The accepting end sends a PING after one interval of
 * silence.
 */
const CHECK_MS = 5_000
/**
 * The peer counts as dead after this many consecutive checks without activity, that is, 20 s after it was pinged. The
 * limit is generous, because behind a proxy a client with a stalled event loop looks the same as a dead client.
 */
const SILENT_CHECKS_MAX = 5

function emptyFrame(type: FrameType): Uint8Array {
  const w = new ByteWriter(PING_BYTES)
  beginFrame(w, type)
  return finishFrame(w)
}

export const PING: Uint8Array = emptyFrame(FrameType.ping)
export const PONG: Uint8Array = emptyFrame(FrameType.pong)

export interface PingedStream {
  readonly queuedBytes: number
  /** The number of received bytes that are buffered because the stream is paused. */
  readonly unreadBytes: number
  /** Sends a message, or does nothing if the sending side of the stream has ended. */
  send(message: Uint8Array): void
}

export class StreamPings {
  /** Whether the peer is known to support PING and PONG frames. */
  isAgreed = false
  readonly #stream: PingedStream
  readonly #pongAfterMs: number
  #pongTimer: NodeJS.Timeout | undefined
  #checkTimer: NodeJS.Timeout | undefined
  #silentChecks = 0
  #answered: (() => void) | undefined
  #owesPong = false
  #isPaused = false
  /** The stream's `queuedBytes` and `unreadBytes` at the last check during a pause. */
  #queuedBytes = 0
  #unreadBytes = 0

  /** @param pongAfterMs the delay before an unsolicited PONG is sent */
  constructor(stream: PingedStream, pongAfterMs: number) {
    this.#stream = stream
    this.#pongAfterMs = pongAfterMs
  }

  /**
   * Starts monitoring the peer from the accepting end. Sends a PONG to announce support for pings, and calls `dead` if
   * the peer falls silent.
   */
  watch(dead: (silentMs: number) => void): void {
    this.isAgreed = true
    this.#stream.send(PONG)
    this.#checkTimer = setInterval(() => {
      const checks = this.#silentChecks++
      if (checks === 1) this.#stream.send(PING)
      if (checks === SILENT_CHECKS_MAX) dead(checks * CHECK_MS)
    }, CHECK_MS).unref()
  }

  /**
   * Sends a PING, and calls `answered` on the peer's next activity. The callback replaces any callback from an earlier
   * call.
   */
  ping(answered: () => void): void {
    this.#answered = answered
    this.#stream.send(PING)
  }

  /**
   * Handles the frame if it is a PING or a PONG.
   * @returns whether the frame was handled
   */
  takes(type: number | undefined): boolean {
    if (type !== FrameType.ping && type !== FrameType.pong) return false
    this.isAgreed = true
    if (type === FrameType.ping) this.#pong()
    return true
  }

  arrived(bytes: number): void {
    this.#noteActivity()
    if (bytes > PING_BYTES) this.#owePong()
  }

  sent(): void {
    this.#owesPong = false
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused
    if (isPaused) this.#owePong()
  }

  stop(): void {
    this.isAgreed = false
    clearTimeout(this.#pongTimer)
    clearInterval(this.#checkTimer)
  }

  #noteActivity(): void {
    this.#silentChecks = 0
    const answered = this.#answered
    this.#answered = undefined
    answered?.()
  }

  #pong(): void {
    if (this.#stream.queuedBytes === 0) this.#stream.send(PONG)
    else this.#owePong()
  }

  #owePong(): void {
    this.#owesPong = true
    if (this.isAgreed) this.#pongTimer ??= setTimeout(() => this.#pongIsDue(), this.#pongAfterMs).unref()
  }

  #pongIsDue(): void {
    this.#pongTimer = undefined
    if (this.#isPaused) this.#checkActivityWhilePaused()
    if (this.#owesPong || this.#isPaused) this.#pong()
    if (this.#isPaused) this.#owePong()
  }

  /**
   * Infers the peer's activity from the buffer sizes, because a paused stream does not read the peer's answers. The
   * peer counts as silent only if it neither sends data nor reads the data that is queued for it.
   */
  #checkActivityWhilePaused(): void {
    const { queuedBytes, unreadBytes } = this.#stream
    if (queuedBytes === 0 || queuedBytes < this.#queuedBytes || unreadBytes > this.#unreadBytes)
      this.#noteActivity()
    this.#queuedBytes = queuedBytes
    this.#unreadBytes = unreadBytes
  }
}
