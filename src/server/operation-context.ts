/** The arguments that a request handler receives for one operation of a client. */

import type { LargeValue } from '../engine/engine.ts'
import type { ByteWriter } from '../kernel/bytes.ts'
import type { OutcomeSink } from '../replication/state/clients/outcome.ts'
import type { ClientName } from '../wire/locks.ts'
import type { Operation } from '../wire/operations.ts'
import type { CallerAccess } from './caller-access.ts'

/** Sends the client the values that are too large to be copied into a result. */
export interface LargeResults {
  /**
   * The status of a result with a value of this size. With `ok`, the value is part of the result. With `chunked`, it
   * follows in chunks. With `largeResults`, the client has to ask again on a bulk stream.
   */
  statusFor(bytes: number): number
  /** Sends the value of a result. The result must just have been written, up to and including the value's length. */
  send(requestId: number, value: LargeValue): void
}

/** A session reuses one context for all its operations, so a handler that answers later must copy what it needs. */
export interface OperationContext {
  readonly op: Operation
  /** The frame that the offsets of `op` refer to. */
  body: Uint8Array
  requestId: number
  timeoutMs: number
  /**
   * The monotonic time, read after the frame arrived. Consecutive reads share one reading, because reading the clock
   * costs as much as a look-up.
   */
  nowMs: number
  /**
   * Whether the operation may wait for another client. It is false if too many operations of the stream wait already.
   */
  canWait: boolean
  /** Whether this is the last operation of its frame, so that the response is sent next. */
  isLast: boolean
  /** Bookkeeping of the last operation. It runs right after the response is sent, before any entry can change. */
  afterResponse: (() => void) | undefined
  readonly largeResults: LargeResults
  /** Receives a result that is ready at once. */
  readonly results: ByteWriter
  /** Receives a result that has to wait. */
  readonly sink: OutcomeSink
  /**
   * Identifies the client's stream as the owner of leases to load keys and of places in lock queues. Both are released
   * when the stream ends.
   */
  readonly stream: object
  /** The client's name and address, as shown to operators. */
  readonly client: ClientName
  readonly access: CallerAccess
  /** Returns the upload that the operation names. @throws CacheError if it was refused */
  takeUpload(op: Operation): LargeValue | Uint8Array
}
