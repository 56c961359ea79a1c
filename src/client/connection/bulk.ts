/**
 * Transfers large values on a separate stream, so that they never delay small frames.
 *
 * A value to store is uploaded in chunks, alternating with other uploads; a write on the same stream then refers to it.
 * A value to read arrives in chunks after its result. A few transfers run at a time per node; the others wait.
 *
 * A second instance of `BulkTransfers` uploads medium-sized values on the ordinary operations stream, with no limit on
 * the number of concurrent transfers.
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { beginFrame, FrameType, finishFrame, UPLOAD_CHUNK_BYTES } from '../../wire/frames.ts'
import { Status } from '../../wire/results.ts'
import type { Call, FailureStage, Link, ReroutedOperation } from '../calls/pending.ts'
import type { Target } from '../calls/target.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import type { OrderedCall, PendingOperation } from '../order/pending-operation.ts'
import type { Connection } from './connection.ts'
import type { PooledCopy } from './copy-pool.ts'
import type { TurnClock } from './turn-clock.ts'

/** Space for a chunk's type, numbers and offset. */
const CHUNK_HEADER_BYTES = 32

/** A call of one operation whose value may be large. */
export interface BulkCall extends OrderedCall {
  readonly lane: 'bulk'
  /** The call that the application awaits. */
  readonly origin: unknown
  /** The value to upload before the operation is sent; undefined for a read. */
  readonly upload: PooledCopy | undefined
  uploadId: number
  /** After a result of status `chunked`: the number of bytes that follow. */
  readonly downloadBytes: number
  keyOf(slot: number): string
  /** All bytes have arrived. */
  onDownloaded(bytes: Uint8Array): void
}

/** The node that transfers go to. */
export interface BulkHost extends Link {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  /** Largest value that the node accepts, in bytes. */
  readonly valueBytesMax: number
  /** Counts an operation that waits outside a batcher. @throws CacheError OVERLOADED. */
  reserve(partition: number): void
  release(partition: number): void
  /** Reports a failed operation, to be retried or rejected. */
  reportFailure(call: Call, slot: number, error: CacheError, stage: FailureStage): void
}

export class BulkTransfers {
  /** Bytes of the uploads that are not finished. */
  uploadBytes = 0
  readonly #link: BulkHost
  readonly #activeMax: number
  readonly #openConnection: (transfers: BulkTransfers) => Connection
  #connection: Connection | undefined
  readonly #queue: Transfer[] = []
  readonly #active = new Set<Transfer>()
  /** Uploads with bytes left to send, in round-robin order. */
  #uploading: Transfer[] = []
  readonly #downloads = new Map<number, Transfer>()
  #lastUploadId = 0
  /** When the node last answered or sent a part of a value, in monotonic milliseconds. */
  #lastReceivedMs = Number.NEGATIVE_INFINITY
  /** When a transfer last began while no other was running. */
  #startedMs = 0
  #isStreamFull = false

  /** @param activeMax the most transfers that run at a time */
  constructor(link: BulkHost, activeMax: number, open: (transfers: BulkTransfers) => Connection) {
    this.#link = link
    this.#activeMax = activeMax
    this.#openConnection = open
  }

  /** The connection of the transfers, once it has been used. */
  get connection(): Connection | undefined {
    return this.#connection
  }

  /** Since when transfers have run without anything arriving from the node, or `Infinity` if none runs. */
  get waitingSinceMs(): number {
    return this.#active.size === 0
      ? Number.POSITIVE_INFINITY
      : Math.max(this.#startedMs, this.#lastReceivedMs)
  }

  /** @throws CacheError UNAVAILABLE when the node is down, OVERLOADED when too many operations are pending. */
  submit(call: Call, slot: number, target: Target): void {
    const connection = this.#connect()
    const transfer = new Transfer(call as BulkCall, slot, target, this.#link)
    transfer.onAnswer = (status, requestId) => this.#onAnswer(transfer, status, requestId)
    this.#link.reserve(transfer.partition)
    if (this.#active.size >= this.#activeMax) transfer.queuedAtMs = this.#link.clock.nowMs()
    this.uploadBytes += transfer.uploadBytes
    this.#queue.push(transfer)
    transfer.timer = this.#link.scheduler.after(Math.max(0, call.deadlineMs - this.#link.clock.nowMs()), () =>
      this.#giveUp(transfer, this.#timeoutError(transfer)),
    )
    if (connection.isReady) this.#startQueued()
  }

  abandon(call: Call, error: CacheError): void {
    for (const transfer of [...this.#queue, ...this.#active]) {
      if (transfer.call.origin === call) this.#giveUp(transfer, error)
    }
  }

  /** Takes back the transfers for which another node is responsible. */
  takeMoved(isMoved: (call: Call, slot: number) => boolean): ReroutedOperation[] {
    const moved: ReroutedOperation[] = []
    for (const transfer of [...this.#queue, ...this.#active]) {
      const { call, slot, stage, requestId } = transfer
      if (!isMoved(call, slot)) continue
      const withdrawnRequests = this.#connection?.batcher.takeMoved((other) => other === transfer)
      if (stage === 'downloading') this.#connection?.batcher.cancel([requestId])
      const wasSent = stage === 'downloading' || withdrawnRequests?.[0]?.wasSent === true
      if (!wasSent && transfer.sentBytes > 0) this.#dropUpload(transfer)
      this.#finish(transfer)
      moved.push({ call, slot, wasSent })
    }
    return moved
  }

  /** The node was declared dead: reports all its transfers as failed. */
  giveUp(why: string): void {
    this.#connection?.giveUp(why)
  }

  /** Connects at once instead of waiting for the backoff. */
  retryNow(): void {
    this.#connection?.retryNow()
  }

  /** Passes on the client's new authentication token, which is undefined if it no longer has a valid one. */
  renewToken(token: string | undefined): void {
    this.#connection?.renewToken(token)
  }

  close(error: CacheError): void {
    this.#connection?.close(error)
    this.lost(error)
  }

  /** The stream is open. */
  onReady(): void {
    this.#isStreamFull = false
    this.#startQueued()
  }

  /** The stream's buffer has room again. */
  onDrained(): void {
    this.#isStreamFull = false
    this.#sendChunks()
  }

  /** The stream is lost: reports all its transfers as failed. */
  lost(error: CacheError): void {
    this.#isStreamFull = false
    for (const transfer of [...this.#active, ...this.#queue]) {
      // An unsent operation must not go out on the next stream, where its upload does not exist.
      if (transfer.stage === 'asked') this.#connection?.batcher.abandon(transfer, error)
      this.#fail(transfer, error, transfer.stage === 'downloading' ? 'lost' : 'unsent')
    }
  }

  /** Bytes of a value arrived. Those of an abandoned transfer are dropped. */
  onValueChunk(requestId: number, bytes: Uint8Array): void {
    this.#lastReceivedMs = this.#link.clock.nowMs()
    const transfer = this.#downloads.get(requestId)
    if (transfer === undefined) return
    const { buffer } = transfer
    if (buffer === undefined || bytes.length === 0 || transfer.receivedBytes + bytes.length > buffer.length) {
      throw new CacheError('PROTOCOL_ERROR', `node ${this.#link.name} sent more of a value than it announced`)
    }
    buffer.set(bytes, transfer.receivedBytes)
    transfer.receivedBytes += bytes.length
    if (transfer.receivedBytes < buffer.length) return
    this.#finish(transfer)
    transfer.call.onDownloaded(buffer)
  }

  /** An operation of one of these transfers failed. */
  onFailure(call: Call, error: CacheError, stage: FailureStage): void {
    if (!(call instanceof Transfer)) return
    // The batcher's timer may fire just before the transfer's. The transfer's error is better, since it explains the
    // wait.
    const isQueueTimeout = error.code === 'TIMEOUT' && stage !== 'answered' && call.queuedAtMs !== undefined
    this.#fail(call, isQueueTimeout ? this.#timeoutError(call) : error, stage)
  }

  #connect(): Connection {
    this.#connection ??= this.#openConnection(this)
    const downError = this.#connection.downError
    if (downError !== undefined) throw downError
    this.#connection.connect()
    return this.#connection
  }

  #startQueued(): void {
    while (this.#active.size < this.#activeMax) {
      const transfer = this.#queue.shift()
      if (transfer === undefined) break
      if (this.#active.size === 0) this.#startedMs = this.#link.clock.nowMs()
      this.#active.add(transfer)
      const { upload } = transfer.call
      if (upload === undefined) {
        this.#sendRequest(transfer)
      } else {
        this.#lastUploadId = (this.#lastUploadId + 1) >>> 0
        transfer.call.uploadId = this.#lastUploadId
        transfer.stage = 'uploading'
        this.#uploading.push(transfer)
      }
    }
    this.#sendChunks()
  }

  #sendChunks(): void {
    const connection = this.#connection
    while (!this.#isStreamFull && connection?.isReady === true) {
      const transfer = this.#uploading.shift()
      if (transfer === undefined) return
      const copy = transfer.call.upload
      if (copy === undefined || copy.isReleased) {
        const message = 'an upload of a write that is over'
        this.#fail(transfer, new CacheError('INTERNAL', message), 'unsent')
        continue
      }
      const upload = copy.bytes
      const end = Math.min(upload.length, transfer.sentBytes + UPLOAD_CHUNK_BYTES)
      const head = uploadHead(transfer.call.uploadId, upload.length, transfer.sentBytes, end)
      const part = upload.subarray(transfer.sentBytes, end)
      copy.retain()
      this.#isStreamFull = !connection.sendPart(head, part, () => copy.release())
      transfer.sentBytes = end
      if (end < upload.length) this.#uploading.push(transfer)
      else this.#sendRequest(transfer)
    }
  }

  #sendRequest(transfer: Transfer): void {
    transfer.stage = 'asked'
    try {
      transfer.locate(transfer.slot, transfer.target)
      this.#connection?.submit(transfer, transfer.slot, transfer.target)
    } catch (error) {
      this.#fail(transfer, toCacheError(error), 'unsent')
    }
  }

  /**
   * Builds the timeout error. It blames the load instead of the node if the transfer was queued behind others and the
   * node still answered in the second half of that wait.
   */
  #timeoutError({ call, slot, queuedAtMs }: Transfer): CacheError {
    const node = this.#link.name
    if (queuedAtMs === undefined || this.#lastReceivedMs < (queuedAtMs + call.deadlineMs) / 2)
      return new CacheError('TIMEOUT', `node ${node} did not answer in time`, { node })
    const text = `the value of ${quoteKey(call.keyOf(slot))} waited behind other large values, of which ${this.#activeMax} travel to or from a node at a time: transfer them less often, make them smaller, or raise timeout`
    return new CacheError('TIMEOUT', text, { node })
  }

  #onAnswer(transfer: Transfer, status: number, requestId: number): void {
    this.#lastReceivedMs = this.#link.clock.nowMs()
    if (status !== Status.chunked) {
      this.#finish(transfer)
      return
    }
    if (!this.#active.has(transfer)) return
    const { downloadBytes } = transfer.call
    if (downloadBytes === 0 || downloadBytes > this.#link.valueBytesMax) {
      throw new CacheError(
        'PROTOCOL_ERROR',
        `node ${this.#link.name} announced a value of ${downloadBytes} bytes`,
      )
    }
    transfer.stage = 'downloading'
    transfer.requestId = requestId
    transfer.buffer = Buffer.allocUnsafeSlow(downloadBytes)
    this.#downloads.set(requestId, transfer)
  }

  #giveUp(transfer: Transfer, error: CacheError): void {
    if (transfer.stage === 'asked') {
      // The transfer's deadline may pass just before the batcher's. The batcher knows whether the operation was sent.
      this.#connection?.batcher.abandon(transfer, error)
      return
    }
    if (transfer.stage === 'downloading') this.#connection?.batcher.cancel([transfer.requestId])
    this.#fail(transfer, error, transfer.stage === 'downloading' ? 'lost' : 'unsent')
  }

  #fail(transfer: Transfer, error: CacheError, stage: FailureStage): void {
    if (transfer.sentBytes > 0 && stage === 'unsent' && transfer.stage !== 'finished')
      this.#dropUpload(transfer)
    if (this.#finish(transfer)) this.#link.reportFailure(transfer.call, transfer.slot, error, stage)
  }

  /** Tells the node to free an upload that no write will use. */
  #dropUpload(transfer: Transfer): void {
    const connection = this.#connection
    if (connection?.isReady === true)
      this.#isStreamFull = !connection.send(uploadDropFrame(transfer.call.uploadId))
  }

  /** @returns false when it was already finished. */
  #finish(transfer: Transfer): boolean {
    if (transfer.stage === 'finished') return false
    this.#downloads.delete(transfer.requestId)
    const queueIndex = this.#queue.indexOf(transfer)
    if (queueIndex >= 0) this.#queue.splice(queueIndex, 1)
    if (transfer.stage === 'uploading')
      this.#uploading = this.#uploading.filter((other) => other !== transfer)
    this.#active.delete(transfer)
    transfer.stage = 'finished'
    transfer.timer?.cancel()
    this.#link.release(transfer.partition)
    this.uploadBytes -= transfer.uploadBytes
    if (this.#connection?.isReady === true) this.#startQueued()
    return true
  }
}

/** One upload or download. It wraps the original call, so that it learns when the node has answered. */
class Transfer implements Call {
  readonly call: BulkCall
  readonly slot: number
  readonly target: Target
  readonly link: Link
  readonly lane = 'bulk'
  readonly partition: number
  readonly uploadBytes: number
  /** In the stage 'asked', the operation has been handed to the batcher and waits for its result. */
  stage: 'queued' | 'uploading' | 'asked' | 'downloading' | 'finished' = 'queued'
  timer: Timer | undefined
  /** When the transfer was queued behind others, or undefined if it did not have to wait. */
  queuedAtMs: number | undefined
  sentBytes = 0
  requestId = -1
  receivedBytes = 0
  buffer: Uint8Array | undefined
  onAnswer: (status: number, requestId: number) => void = () => {}

  constructor(call: BulkCall, slot: number, target: Target, link: Link) {
    this.call = call
    this.slot = slot
    this.target = target
    this.partition = target.partition
    this.uploadBytes = call.upload?.bytes.length ?? 0
    this.link = link
  }

  get deadlineMs(): number {
    return this.call.deadlineMs
  }
  get isWrite(): boolean {
    return this.call.isWrite
  }
  get channel(): string | undefined {
    return this.call.channel
  }
  get mayBePublished(): boolean {
    return this.call.mayBePublished === true
  }

  get timed(): Call['timed'] {
    // The origin is the call that the application awaits.
    return (this.call.origin as Partial<Call> | undefined)?.timed
  }
  get readKind(): number {
    return this.call.readKind
  }

  pendingOf(slot: number): PendingOperation | undefined {
    return this.call.pendingOf?.(slot)
  }

  locate(slot: number, target: Target): void {
    this.call.locate(slot, target)
  }

  encode(slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.call.encode(slot, w, target, link)
  }

  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.call.result(slot, status, r, link, requestId)
    this.onAnswer(status, requestId)
  }

  lateResult(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.call.lateResult(slot, status, r, link, requestId)
  }

  reject(slot: number, error: CacheError): void {
    this.call.reject(slot, error)
  }

  forget(near: NearCaches, slot: number, by: NearStream | undefined): void {
    this.call.forget?.(near, slot, by)
  }

  nextAttempt(slot: number): number {
    return this.call.nextAttempt(slot)
  }

  isSettled(slot: number): boolean {
    return this.call.isSettled(slot)
  }

  lost(slot: number): void {
    this.call.lost(slot)
  }

  wasLost(slot: number): boolean {
    return this.call.wasLost(slot)
  }
}

/** The header of an UPLOAD frame for the bytes [from, to), which are sent without copying. */
function uploadHead(uploadId: number, totalBytes: number, from: number, to: number): Uint8Array {
  const w = new ByteWriter(CHUNK_HEADER_BYTES)
  beginFrame(w, FrameType.upload)
  w.uint32(uploadId)
  w.varint(totalBytes)
  w.varint(from)
  return finishFrame(w, to - from)
}

function uploadDropFrame(uploadId: number): Uint8Array {
  const w = new ByteWriter(CHUNK_HEADER_BYTES)
  beginFrame(w, FrameType.uploadDrop)
  w.uint32(uploadId)
  return finishFrame(w)
}
