/**
 * Handles writes of large values. The client uploads the value in chunks, and then sends a set that names the upload.
 * The value is staged (copied to the replicas ahead of the write), and the set runs once enough replicas hold it. The
 * set is abandoned at its deadline, when the client cancels it, or when the stream ends. A small upload is written like
 * any other value.
 *
 * Chunks of a bulk stream are processed in steps with pauses between them, so that small operations are not delayed
 * (replication/large-values/stream-throttle.ts).
 */

import type { LargeValue } from '../engine/engine.ts'
import type { ByteReader } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { freeBuffer } from '../kernel/memory/free-buffer.ts'
import { SPARES } from '../kernel/memory/spare-buffers.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import type { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import type { StagedValue } from '../replication/large-values/large-value-sender.ts'
import { StreamThrottle } from '../replication/large-values/stream-throttle.ts'
import { Opcode, Operation } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'
import { Uploads } from './uploads.ts'

export interface UploadedWritesPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly valueBytesMax: number
  /** Undefined until a topology is committed. */
  dataPlane(): DataPlane | undefined
  timeoutMs(op: Operation): number
  /** Runs the write, now that its value is complete. @throws CacheError when it is refused */
  write(
    plane: DataPlane,
    op: Operation,
    body: Uint8Array,
    requestId: number,
    staged: StagedValue | undefined,
  ): void
  /** Called when a write that waited for its replicas was refused. */
  onRefused(requestId: number, error: CacheError): void
  /** Called when a write refers to an upload, with the upload's size and the arrival time of its first chunk. */
  onUploadUsed(requestId: number, bytes: number, sinceMs: number): void
  /** Called when the pause between two steps is over, so that further chunks may be processed. */
  onPauseEnded(): void
}

/** A large write whose value is being copied to the replicas. */
interface StagingWrite {
  readonly abort: () => void
  readonly timer: Timer
}

export class UploadedWrites {
  readonly #ports: UploadedWritesPorts
  readonly #stagingWrites = new Map<number, StagingWrite>()
  #uploads: Uploads | undefined
  #pacer: StreamThrottle | undefined
  #closed = false

  constructor(ports: UploadedWritesPorts) {
    this.#ports = ports
  }

  /** The number of writes that wait for their replicas to hold the value. */
  get waitingCount(): number {
    return this.#stagingWrites.size
  }

  get uploadCount(): number {
    return this.#uploads?.count ?? 0
  }

  /** Whether the processing of chunks is paused until `onPauseEnded` is called. */
  get isResting(): boolean {
    return this.#pacer?.isPaused === true
  }

  /**
   * Handles an UPLOAD frame; `r` is positioned after the type byte.
   * @throws CacheError PROTOCOL_ERROR when the chunk is out of order
   */
  receiveChunk(r: ByteReader, isBulk: boolean): void {
    this.#uploads ??= new Uploads(this.#ports.valueBytesMax, () => this.#ports.dataPlane())
    this.#pacer ??= new StreamThrottle(this.#ports.work, () => this.#ports.onPauseEnded())
    const bytes = r.remaining
    this.#uploads.receiveChunk(r, this.#ports.clock.monotonicMs())
    if (isBulk) this.#pacer?.spend(bytes)
  }

  /** Takes the upload of a message. If the node had no room for it, it makes room for the client's next attempt. */
  take({ uploadId, regionId }: Operation): LargeValue | Uint8Array {
    const upload = this.#uploads?.peek(uploadId)
    if (upload?.lacksMemory)
      this.#ports.dataPlane()?.replicator.room.reserveForValue(upload.totalBytes, regionId)
    if (this.#uploads === undefined) throw invalidArgument(`there is no upload ${uploadId} on this stream`)
    return this.#uploads.take(uploadId)
  }

  get bufferBytes(): number {
    return this.#uploads?.bufferBytes ?? 0
  }

  /** The client no longer needs the upload. */
  drop(uploadId: number): void {
    this.#uploads?.drop(uploadId)
  }

  /**
   * Handles a set that refers to its upload.
   * @throws CacheError when it is refused; nothing has changed then
   */
  set(plane: DataPlane, op: Operation, body: Uint8Array, requestId: number): void {
    const uploadState = this.#uploads?.peek(op.uploadId)
    if (uploadState !== undefined)
      this.#ports.onUploadUsed(requestId, uploadState.totalBytes, uploadState.firstChunkMs)
    // The upload was refused for lack of memory. Eviction for a retry starts only here, because the chunks alone did
    // not show that the caller may write.
    if (uploadState?.lacksMemory === true) {
      plane.dispatcher.primaryForWrite(op, body)
      plane.replicator.room.reserveForValue(uploadState.totalBytes, op.regionId)
    }
    const upload = this.#uploads?.take(op.uploadId)
    if (upload === undefined) {
      throw invalidArgument(`there is no upload ${op.uploadId} on this stream`)
    }
    if (upload instanceof Uint8Array) {
      // The value is small enough for an ordinary set, which expects key and value in one buffer.
      const spare = SPARES.take(body.length + upload.length)
      const bodyWithValue = spare.subarray(0, body.length + upload.length)
      bodyWithValue.set(body)
      bodyWithValue.set(upload, body.length)
      op.valueStart = body.length
      op.valueEnd = bodyWithValue.length
      freeBuffer(upload.buffer)
      this.#ports.write(plane, op, bodyWithValue, requestId, undefined)
      // These operations use their frame only while they run, like their forms without an upload.
      if (op.opcode === Opcode.setUploaded || op.opcode === Opcode.fillUploaded) SPARES.give(spare)
      return
    }
    try {
      this.#stage(plane, op, body, requestId, upload)
    } finally {
      upload.release()
    }
  }

  /** Cancels the request if it waits here. */
  cancel(requestId: number): void {
    this.#stagingWrites.get(requestId)?.abort()
  }

  /** Drops uploads without a new chunk since `beforeMs`, a monotonic time. */
  sweep(beforeMs: number): void {
    this.#uploads?.sweep(beforeMs)
  }

  close(): void {
    this.#closed = true
    for (const staging of [...this.#stagingWrites.values()]) staging.abort()
    this.#uploads?.close()
    this.#pacer?.stop()
  }

  /** Copies the value to the replicas. The operation runs once enough of them hold it. */
  #stage(plane: DataPlane, op: Operation, body: Uint8Array, requestId: number, value: LargeValue): void {
    if (this.#stagingWrites.has(requestId)) {
      throw invalidArgument(`request ${requestId} is still pending: use a new number for each request`)
    }
    const replica = plane.dispatcher.primaryForWrite(op, body)
    const { stages } = plane.replicator
    const opCopy: Operation = Object.assign(new Operation(), op)
    let settled = false
    const finish = (error: CacheError | undefined, staged: StagedValue | undefined): void => {
      if (settled) return
      settled = true
      this.#stagingWrites.get(requestId)?.timer.cancel()
      this.#stagingWrites.delete(requestId)
      if (staged === undefined || this.#closed) {
        if (staged !== undefined) stages.end(staged)
        if (error !== undefined) this.#ports.onRefused(requestId, error)
        return
      }
      try {
        this.#ports.write(plane, opCopy, body, requestId, staged)
      } catch (thrown) {
        this.#ports.onRefused(requestId, toCacheError(thrown))
      } finally {
        stages.end(staged)
      }
    }
    const abort = stages.begin(replica, value, (staged, error) => finish(error, staged))
    if (settled) return
    const timer = this.#ports.scheduler.after(this.#ports.timeoutMs(op), () => {
      const timeoutError = new CacheError(
        'TIMEOUT',
        'the value did not reach enough replicas in time; nothing was changed',
      )
      finish(timeoutError, undefined)
      abort()
    })
    this.#stagingWrites.set(requestId, {
      timer,
      abort: () => {
        finish(new CacheError('ABORTED', 'cancelled before it was carried out'), undefined)
        abort()
      },
    })
  }
}
