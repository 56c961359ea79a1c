/**
 * Sizes the flow-control windows of the connections on node:http2, which reads its sockets whatever happens. A window is
 * then the only way to hold a sender back, so the clients' streams share one amount of memory for their windows.
 *
 * node:http2 cannot size the window of a single stream. A proxy may carry many clients on one connection, so the widest
 * window that any of them wants applies to all.
 */

import type { Http2Session } from 'node:http2'
import { DATA_FRAME_BYTES_MAX, NARROW_WINDOW_BYTES, WINDOW_BYTES } from '../channel-options.ts'

interface Window {
  wantedBytes: number
  givenBytes: number
  /** The streams of clients. A connection between nodes has none, and gets what it wants. */
  streamCount: number
}

export class SharedWindows {
  readonly #windows = new Map<Http2Session, Window>()
  #streamCount = 0
  #streamBytesMax = Number.POSITIVE_INFINITY

  widen(session: Http2Session, bytes: number): void {
    const window = this.#windowOf(session)
    if (bytes <= window.wantedBytes) return
    window.wantedBytes = bytes
    session.setLocalWindowSize(bytes)
    this.#resize(session, window)
  }

  /** Counts a client's stream that begins (1) or ends (−1). */
  count(session: Http2Session, change: 1 | -1, totalBytes: number): void {
    const own = session.destroyed ? undefined : this.#windowOf(session)
    if (own !== undefined) own.streamCount += change
    this.#streamCount += change
    // Sizes are powers of two, so that they change rarely.
    const shareBytes = 2 ** Math.floor(Math.log2(totalBytes / Math.max(1, this.#streamCount)))
    const bytesMax = shareBytes < WINDOW_BYTES / 2 ? shareBytes : Number.POSITIVE_INFINITY
    const hasChanged = bytesMax !== this.#streamBytesMax
    this.#streamBytesMax = bytesMax
    if (hasChanged) for (const [one, window] of this.#windows) this.#resize(one, window)
    else if (own !== undefined && change > 0) this.#resize(session, own)
  }

  #windowOf(session: Http2Session): Window {
    let window = this.#windows.get(session)
    if (window === undefined) {
      window = { wantedBytes: NARROW_WINDOW_BYTES, givenBytes: NARROW_WINDOW_BYTES, streamCount: 0 }
      this.#windows.set(session, window)
      session.once('close', () => this.#windows.delete(session))
    }
    return window
  }

  #resize(session: Http2Session, window: Window): void {
    const bytesMax = window.streamCount > 0 ? this.#streamBytesMax : window.wantedBytes
    const bytes = Math.max(NARROW_WINDOW_BYTES, Math.min(window.wantedBytes, bytesMax))
    if (bytes === window.givenBytes || session.destroyed || session.closed) return
    // Node.js ends a connection whose peer leaves ten changes unconfirmed. A window cannot shrink that often in a row.
    if (bytes > window.givenBytes && window.givenBytes > NARROW_WINDOW_BYTES && session.pendingSettingsAck)
      return
    window.givenBytes = bytes
    session.settings({ initialWindowSize: bytes, maxFrameSize: DATA_FRAME_BYTES_MAX })
  }
}
