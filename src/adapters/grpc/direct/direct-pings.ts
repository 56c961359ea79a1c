/**
 * The pings of a direct connection. A PING can't overtake the bytes that TCP has taken, so on a slow link it waits behind data.
 * Anything that arrives therefore counts as its answer, and an end that receives and has nothing to send shows that it is alive.
 * It does so with a PING of its own, since released ends refuse an answer that they have not asked for.
 */

/** An end that keeps receiving is never silent for more than two such intervals. The peer waits longer than that for a ping. */
const CHECK_MS = 1000
/** Their answers wait behind the peer's data, and the peer ends the connection when 64 of them wait. */
const UNANSWERED_MAX = 56

export interface PingedSocket {
  /** Includes the bytes that wait to be written. */
  readonly bytesWritten: number
  readonly writableLength: number
}

export class DirectPings {
  readonly #socket: PingedSocket
  readonly #send: () => void
  /** For each PING that is not answered yet, in order, who waits for just that answer. */
  readonly #unanswered: ((() => void) | undefined)[] = []
  /** Those who wait for any bytes. */
  #listeners: (() => void)[] | undefined
  #checkedMs = 0
  #writtenAtCheck = 0

  /** @param send writes a PING */
  constructor(socket: PingedSocket, send: () => void) {
    this.#socket = socket
    this.#send = send
  }

  /** Calls `onActivity` when anything arrives, and asks the peer for that unless it has been asked. */
  listen(onActivity: () => void): void {
    this.#listeners ??= []
    this.#listeners.push(onActivity)
    if (this.#unanswered.length === 0) this.ping(undefined)
  }

  /** Calls `answered` when the answer to this very PING arrives. */
  ping(answered: (() => void) | undefined): void {
    this.#unanswered.push(answered)
    this.#send()
  }

  /** @returns false if no PING waits for this answer */
  takeAnswer(): boolean {
    if (this.#unanswered.length === 0) return false
    this.#unanswered.shift()?.()
    return true
  }

  /** To be called after the bytes of each read have been handled. */
  arrived(): void {
    const listeners = this.#listeners
    this.#listeners = undefined
    if (listeners !== undefined) for (const onActivity of listeners) onActivity()
    const nowMs = performance.now()
    if (nowMs - this.#checkedMs < CHECK_MS) return
    const { bytesWritten, writableLength } = this.#socket
    const isQuiet = bytesWritten === this.#writtenAtCheck && writableLength === 0
    this.#checkedMs = Math.floor(nowMs)
    this.#writtenAtCheck = bytesWritten
    if (isQuiet && this.#unanswered.length < UNANSWERED_MAX) this.ping(undefined)
  }
}
