/**
 * Collects the values that a client uploads in chunks, until a set stores them or the stream ends. If an upload is
 * rejected or stalls, its bytes are dropped, and the set that names it fails with the reason.
 *
 * Bounds: a stream has at most UPLOADS_MAX uploads, which together take at most four times the maximum value size. All
 * streams of the node also share a budget of bytes.
 */

import { type Engine, INLINE_VALUE_BYTES_MAX, type LargeValue } from '../engine/engine.ts'
import type { ByteReader } from '../kernel/bytes.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'

const UPLOADS_MAX = 256

export interface Upload {
  readonly totalBytes: number
  /** Receives the bytes. It is a plain array for a small value, and undefined once the upload is rejected. */
  target: LargeValue | Uint8Array | undefined
  refusal: CacheError | undefined
  /** Whether it was refused because the memory of the node had no room for it. */
  readonly lacksMemory: boolean
  receivedBytes: number
  /** Monotonic times of the first and the last chunk. */
  readonly firstChunkMs: number
  lastChunkMs: number
}

/** The space for uploads, shared by all streams of a node. */
export class UploadBudget {
  readonly bytesMax: number
  heldBytes = 0
  readonly #memory: MemoryAccount

  constructor(bytesMax: number, memory: MemoryAccount) {
    this.bytesMax = bytesMax
    this.#memory = memory
  }

  /**
   * Returns whether another upload may begin. A full node accepts half as many bytes, because it would have to evict
   * entries for more. The clients of the other uploads try again.
   */
  admits(bytes: number): boolean {
    if (this.heldBytes + bytes > this.bytesMax) return false
    if (this.heldBytes === 0 || bytes <= INLINE_VALUE_BYTES_MAX) return true
    const { highBytes, busyBytes, incomingBytes } = this.#memory
    return incomingBytes + bytes <= this.bytesMax / 2 + Math.max(0, highBytes - busyBytes - incomingBytes)
  }
}

/** The memory for uploads, which exists once the node has its first topology. */
export interface UploadStorage {
  readonly engine: Engine
  readonly uploadRoom: UploadBudget
}

export class Uploads {
  /** The bytes of the uploads that are too small for the engine's storage of large values. */
  bufferBytes = 0
  readonly #valueBytesMax: number
  readonly #getStorage: () => UploadStorage | undefined
  /** The node's shared space for uploads. It is set when the first upload is accepted. */
  #budget: UploadBudget | undefined
  readonly #uploads = new Map<number, Upload>()
  #heldBytes = 0

  constructor(valueBytesMax: number, storage: () => UploadStorage | undefined) {
    this.#valueBytesMax = valueBytesMax
    this.#getStorage = storage
  }

  /** The number of uploads that no write has used yet, including rejected ones. */
  get count(): number {
    return this.#uploads.size
  }

  /**
   * Handles an UPLOAD frame; `r` is positioned after the type byte.
   * @throws CacheError PROTOCOL_ERROR when the chunk is out of order
   */
  receiveChunk(r: ByteReader, nowMs: number): void {
    const uploadId = r.uint32()
    const totalBytes = r.varint()
    const offset = r.varint()
    if (offset === 0) {
      this.drop(uploadId)
      if (this.#uploads.size >= UPLOADS_MAX)
        throw new CacheError('PROTOCOL_ERROR', `more than ${UPLOADS_MAX} uploads`)
      this.#begin(uploadId, totalBytes, nowMs)
    }
    const upload = this.#uploads.get(uploadId)
    const bytes = r.remaining
    if (
      upload === undefined ||
      upload.totalBytes !== totalBytes ||
      upload.receivedBytes !== offset ||
      offset + bytes > totalBytes
    ) {
      throw new CacheError('PROTOCOL_ERROR', `a chunk of upload ${uploadId} is out of order`)
    }
    if (upload.target instanceof Uint8Array) {
      upload.target.set(r.bytes.subarray(r.at, r.end), offset)
    } else {
      upload.target?.append(r.bytes, r.at, r.end)
    }
    upload.receivedBytes += bytes
    upload.lastChunkMs = nowMs
  }

  peek(uploadId: number): Readonly<Upload> | undefined {
    return this.#uploads.get(uploadId)
  }

  /** Drops uploads without a new chunk since `cutoffMs`. */
  sweep(cutoffMs: number): void {
    for (const upload of this.#uploads.values()) {
      if (upload.target === undefined || upload.lastChunkMs > cutoffMs) continue
      this.#release(upload)
      upload.refusal = new CacheError('TIMEOUT', 'the upload stalled for too long; send the value again')
    }
  }

  /**
   * Removes a complete upload, and returns its value.
   * @throws CacheError the reason why the upload was rejected, or INVALID_ARGUMENT
   */
  take(uploadId: number): LargeValue | Uint8Array {
    const upload = this.#uploads.get(uploadId)
    if (upload === undefined) throw invalidArgument(`there is no upload ${uploadId} on this stream`)
    const { target } = upload
    if (upload.refusal === undefined && target !== undefined && upload.receivedBytes === upload.totalBytes) {
      this.#uploads.delete(uploadId)
      this.#count(upload.totalBytes, -1)
      return target
    }
    this.drop(uploadId)
    throw upload.refusal ?? invalidArgument(`upload ${uploadId} is not complete`)
  }

  drop(uploadId: number): void {
    const upload = this.#uploads.get(uploadId)
    if (upload === undefined) return
    this.#uploads.delete(uploadId)
    this.#release(upload)
  }

  close(): void {
    for (const uploadId of [...this.#uploads.keys()]) this.drop(uploadId)
  }

  #begin(uploadId: number, totalBytes: number, firstChunkMs: number): void {
    let target: LargeValue | Uint8Array | undefined
    let refusal: CacheError | undefined
    let lacksMemory = false
    const storage = this.#getStorage()
    if (storage === undefined) {
      refusal = new CacheError('NOT_READY', 'the node was still starting when the upload began: try again')
    } else if (totalBytes > this.#valueBytesMax) {
      refusal = new CacheError(
        'VALUE_TOO_LARGE',
        `the value has ${totalBytes} bytes encoded; at most ${this.#valueBytesMax} are allowed (limits.value)`,
      )
    } else if (this.#heldBytes + totalBytes > 4 * this.#valueBytesMax) {
      refusal = new CacheError(
        'OVERLOADED',
        'too many large values are being written on this stream: try again',
      )
    } else if (!storage.uploadRoom.admits(totalBytes)) {
      refusal = new CacheError(
        'OVERLOADED',
        'too many large values are being written to this node: try again',
      )
    } else {
      try {
        target =
          totalBytes > INLINE_VALUE_BYTES_MAX
            ? storage.engine.newLargeValue(totalBytes)
            : new Uint8Array(totalBytes)
        this.#budget = storage.uploadRoom
        this.#count(totalBytes, 1)
      } catch (error) {
        refusal = toCacheError(error)
        lacksMemory = refusal.code === 'OVERLOADED'
      }
    }
    this.#uploads.set(uploadId, {
      totalBytes,
      target,
      refusal,
      lacksMemory,
      receivedBytes: 0,
      firstChunkMs,
      lastChunkMs: 0,
    })
  }

  #release(upload: Upload): void {
    const { target } = upload
    if (target === undefined) return
    upload.target = undefined
    this.#count(upload.totalBytes, -1)
    if (!(target instanceof Uint8Array)) target.release()
  }

  #count(totalBytes: number, sign: 1 | -1): void {
    const bytes = sign * totalBytes
    if (totalBytes <= INLINE_VALUE_BYTES_MAX) this.bufferBytes += bytes
    this.#heldBytes += bytes
    if (this.#budget !== undefined) this.#budget.heldBytes += bytes
  }
}
