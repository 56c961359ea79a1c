/**
 * Sends large values to a client in chunks, alternating between values, as fast as its stream drains. Chunks are sent
 * without copying. A value stays pinned until the socket has taken its last chunk, so overwriting or deleting the entry
 * does not affect it. Bounds: DOWNLOADS_MAX values per stream, and the stream's buffer.
 */

import type { LargeValue } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { beginFrame, DOWNLOAD_CHUNK_BYTES, FrameType, finishFrame } from '../wire/frames.ts'
import type { FrameStream } from '../wire/transport.ts'

const DOWNLOADS_MAX = 64
const HEADER_BYTES = 32

interface Download {
  readonly requestId: number
  readonly value: LargeValue
  offset: number
}

export interface DownloadEvents {
  /** Called before the first chunk of a value. The result that announces the value must be sent by then. */
  beginning(): void
  /** Called when the stream has taken the last chunk of a value, or the download is cancelled. */
  ended(requestId: number): void
}

export class Downloads {
  readonly #stream: FrameStream
  readonly #events: DownloadEvents | undefined
  readonly #writer = new ByteWriter(HEADER_BYTES)
  readonly #active: Download[] = []
  /** Whether the stream's buffer is full. Nothing more is written until it drains. */
  #isFull = false

  constructor(stream: FrameStream, events?: DownloadEvents) {
    this.#events = events
    this.#stream = stream
  }

  get count(): number {
    return this.#active.length
  }

  /** @throws CacheError OVERLOADED */
  start(requestId: number, value: LargeValue): void {
    if (this.#active.length >= DOWNLOADS_MAX) {
      throw new CacheError(
        'OVERLOADED',
        `${DOWNLOADS_MAX} large values are being read on this stream: try again`,
      )
    }
    this.#active.push({ requestId, value: value.retain(), offset: 0 })
  }

  cancel(requestId: number): void {
    const at = this.#active.findIndex((download) => download.requestId === requestId)
    if (at < 0) return
    for (const download of this.#active.splice(at, 1)) download.value.release()
    this.#events?.ended(requestId)
  }

  drained(): void {
    this.#isFull = false
    this.pump()
  }

  /** Sends chunks until the stream's buffer is full. */
  pump(): void {
    while (!this.#isFull && this.#active.length > 0) {
      const download = this.#active.shift() as Download
      if (download.offset === 0) this.#events?.beginning()
      const { value } = download
      const bytes = Math.min(DOWNLOAD_CHUNK_BYTES, value.totalBytes - download.offset)
      const views = value.views(download.offset, bytes)
      const head = this.#chunkHeader(download.requestId, bytes)
      download.offset += bytes
      if (download.offset < value.totalBytes) {
        value.retain()
        this.#active.push(download)
      }
      this.#isFull = !this.#stream.sendParts(head, views, () => value.release())
      if (download.offset === value.totalBytes) this.#events?.ended(download.requestId)
    }
  }

  close(): void {
    for (const download of this.#active.splice(0)) download.value.release()
  }

  #chunkHeader(requestId: number, bytes: number): Uint8Array {
    const w = this.#writer
    beginFrame(w, FrameType.value)
    w.uint32(requestId)
    return finishFrame(w, bytes)
  }
}
