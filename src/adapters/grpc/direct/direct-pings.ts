/**
 * Manages the pings of a connection that uses ringcache's own HTTP/2 implementation. Any incoming bytes count as the
 * answer to a PING, because on a slow link the PING may wait for a long time behind data that TCP has already buffered.
 *
 * If this side keeps receiving but has nothing to send, it shows that it is alive by sending a PING of its own. An
 * unsolicited acknowledgement would not work, because existing releases of ringcache reject it.
 */

/**
 * While data is arriving, this side checks at this interval whether it has sent anything. If not, it sends a PING as a
 * sign of life. The peer thus hears something at least every two intervals, which is within its ping timeout.
 */
const CHECK_MS = 1000
/**
 * The maximum number of unanswered PINGs. The limit stays below 64, because the peer closes the connection once 64
 * acknowledgements are waiting in its send queue.
 */
const UNANSWERED_MAX = 56
/**
 * A node also shows at this shorter interval that data keeps arriving, with a frame that needs no answer. A client whose
 * ping waits behind a slow upload would otherwise turn to a relay (client/connection/route.ts).
 */
const SIGN_MS = 150

export interface PingedSocket {
  /** The total number of bytes passed to the socket, including bytes that are still queued. */
  readonly bytesWritten: number
  readonly writableLength: number
}

export class DirectPings {
  readonly #socket: PingedSocket
  readonly #send: () => void
  /** One element per unanswered PING, in order: the callback that waits for that PING's acknowledgement, if any. */
  readonly #unanswered: ((() => void) | undefined)[] = []
  /** The callbacks to run as soon as any bytes arrive. */
  #listeners: (() => void)[] | undefined
  readonly #sendSign: (() => void) | undefined
  #signTimer: NodeJS.Timeout | undefined
  #signCheckedMs = 0
  #writtenAtSignCheck = 0
  #checkedMs = 0
  #writtenAtCheck = 0

  /**
   * @param send writes a PING
   * @param sendSign writes a frame without effect. Only the accepting end has it.
   */
  constructor(socket: PingedSocket, send: () => void, sendSign?: () => void) {
    this.#sendSign = sendSign
    this.#socket = socket
    this.#send = send
  }

  /**
   * Calls `onActivity` when any bytes arrive. Sends a PING to prompt the peer, unless an earlier PING is still
   * unanswered.
   */
  listen(onActivity: () => void): void {
    this.#listeners ??= []
    this.#listeners.push(onActivity)
    if (this.#unanswered.length === 0) this.ping(undefined)
  }

  /** Sends a PING, and calls `answered` when the acknowledgement of this particular PING arrives. */
  ping(answered: (() => void) | undefined): void {
    this.#unanswered.push(answered)
    this.#send()
  }

  /**
   * Handles the acknowledgement of the oldest unanswered PING.
   * @returns false if no PING was unanswered
   */
  takeAnswer(): boolean {
    if (this.#unanswered.length === 0) return false
    this.#unanswered.shift()?.()
    return true
  }

  /**
   * Notifies the listeners, and sends a PING if this end has been silent. Call this method after handling the bytes of
   * each read.
   * @param hasSent whether this end has sent a message since the previous read. It is then not silent, and saves
   * reading the clock.
   */
  arrived(hasSent = false): void {
    const listeners = this.#listeners
    this.#listeners = undefined
    if (listeners !== undefined) for (const onActivity of listeners) onActivity()
    if (hasSent) return
    const nowMs = performance.now()
    if (nowMs - this.#signCheckedMs >= SIGN_MS) this.#checkSign(nowMs)
    if (nowMs - this.#checkedMs < CHECK_MS) return
    const { bytesWritten, writableLength } = this.#socket
    const isQuiet = bytesWritten === this.#writtenAtCheck && writableLength === 0
    this.#checkedMs = Math.floor(nowMs)
    this.#writtenAtCheck = bytesWritten
    if (isQuiet && this.#unanswered.length < UNANSWERED_MAX) this.ping(undefined)
  }

  /** While the socket is not read, the peer's PINGs wait in the kernel, so signs of life replace the answers. */
  setReading(isReading: boolean): void {
    clearInterval(this.#signTimer)
    if (isReading) return
    this.#signTimer = setInterval(() => {
      if (this.#socket.writableLength === 0) this.#sendSign?.()
    }, SIGN_MS).unref()
  }

  #checkSign(nowMs: number): void {
    const socket = this.#socket
    const isQuiet = socket.bytesWritten === this.#writtenAtSignCheck && socket.writableLength === 0
    if (isQuiet && nowMs - this.#signCheckedMs < CHECK_MS) this.#sendSign?.()
    this.#signCheckedMs = Math.floor(nowMs)
    this.#writtenAtSignCheck = socket.bytesWritten
  }
}
