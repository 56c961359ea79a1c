/**
 * Pings inside an Exchange stream (docs/internals/wire-format.md, "Pings"). A proxy answers the pings of HTTP/2 itself, and
 * node:http2 sends none after a GOAWAY, so only these show that the other end is there. The direct path has no such proxy
 * (direct/direct-pings.ts).
 *
 * A PING can wait behind data on a slow link, or at an end that is paused. So anything that arrives counts as its answer, and
 * an end that receives or is paused sends a PONG unasked when it has nothing else to send.
 *
 * Invariants: nothing is sent to a peer that has not shown that it knows these frames. A PONG is never queued behind other
 * data, so a peer that does not read can't fill the queue with them. No timer keeps the process alive.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame } from '../../wire/frames.ts'

/** The header with which the dialling end says that it knows PING and PONG. */
export const PINGS_HEADER = 'ringcache-pings'
/** Size of either frame with the prefix of gRPC. What arrives in a piece of at most this size does not count as data. */
export const PING_BYTES = 12

/** The accepting end sends a PING after one check without a sign of the peer. */
const CHECK_MS = 5_000
/** It gives up 20 s later. A client whose event loop stalls behind a proxy can't be told from a dead one, so that is long. */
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
  /** Bytes that have arrived and wait because the stream is paused. */
  readonly unreadBytes: number
  /** Does nothing once this direction has ended. */
  send(message: Uint8Array): void
}

export class StreamPings {
  /** Whether the peer knows PING and PONG. */
  isAgreed = false
  readonly #stream: PingedStream
  readonly #pongAfterMs: number
  #pongTimer: NodeJS.Timeout | undefined
  #checkTimer: NodeJS.Timeout | undefined
  #silentChecks = 0
  #answered: (() => void) | undefined
  #owesPong = false
  #isPaused = false
  /** The stream's counts at the last look while it was paused. */
  #queuedBytes = 0
  #unreadBytes = 0

  /** @param pongAfterMs how soon a PONG is sent unasked */
  constructor(stream: PingedStream, pongAfterMs: number) {
    this.#stream = stream
    this.#pongAfterMs = pongAfterMs
  }

  /** For the accepting end: tells the peer that it may ping, and calls `dead` if it falls silent. */
  watch(dead: (silentMs: number) => void): void {
    this.isAgreed = true
    this.#stream.send(PONG)
    this.#checkTimer = setInterval(() => {
      const checks = this.#silentChecks++
      if (checks === 1) this.#stream.send(PING)
      if (checks === SILENT_CHECKS_MAX) dead(checks * CHECK_MS)
    }, CHECK_MS).unref()
  }

  /** Replaces the `answered` of an earlier call. */
  ping(answered: () => void): void {
    this.#answered = answered
    this.#stream.send(PING)
  }

  /** Handles the frame if it is a PING or a PONG. @returns whether it is */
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
    if (this.#isPaused) this.#lookWhilePaused()
    if (this.#owesPong || this.#isPaused) this.#pong()
    if (this.#isPaused) this.#owePong()
  }

  /** The peer's answers are not read now. It counts as silent only if it neither sends nor takes what waits for it. */
  #lookWhilePaused(): void {
    const { queuedBytes, unreadBytes } = this.#stream
    if (queuedBytes === 0 || queuedBytes < this.#queuedBytes || unreadBytes > this.#unreadBytes)
      this.#noteActivity()
    this.#queuedBytes = queuedBytes
    this.#unreadBytes = unreadBytes
  }
}
