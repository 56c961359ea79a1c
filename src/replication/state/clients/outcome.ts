/**
 * The result of an operation on its way to the client. The result is held back until enough replicas have the
 * operation, or until its deadline has passed. An outcome completes or fails exactly once; later calls have no effect.
 */

import type { LargeValue } from '../../../engine/engine.ts'
import type { CacheError } from '../../../kernel/errors.ts'
import { Status } from '../../../wire/results.ts'

/** Receives outcomes: a client's session, or a test. Each outcome completes or fails at most once. */
export interface OutcomeSink {
  /** Called if the outcome cannot complete at once. It occupies `heldBytes` of memory until it completes or fails. */
  waits(outcome: Outcome): void
  completed(outcome: Outcome): void
  failed(outcome: Outcome, error: CacheError): void
}

export class Outcome {
  readonly sink: OutcomeSink
  readonly requestId: number
  /** Determines the format of the result (wire/operations.ts). */
  readonly opcode: number
  /** Monotonic time, in milliseconds, at which waiting ends. */
  deadlineMs: number
  /** A value of `Status` (wire/results.ts). */
  status = 0
  partitionEpoch = 0
  sequence = 0
  /** A sum or a count, if the operation returns one. */
  number = 0
  /** An encoded result, if it is more than a number. */
  payload: Uint8Array | undefined
  /**
   * For a tag invalidation: its Lamport timestamp, which is sent after the payload. Undefined if the client's protocol
   * version has no invalidation stamps.
   */
  invalidationStamp: number | undefined
  /** A large value that follows the payload. Held until the outcome is delivered. */
  large: LargeValue | undefined
  /** Whether the operation was applied. If so, a failure cannot report that nothing happened (R14). */
  applied = true
  /** The sequence that enough replicas must hold. */
  waitSequence = 0
  /** Whether the outcome has completed or failed. */
  settled = false
  /** Whether `wait` was called, and the sink was notified of it. */
  waits = false
  /** The bytes of request, payload and value that the outcome held when it began to wait. */
  heldBytes = 0
  /** The memory of a write while it waits, as its sink counts it. */
  writeBytes = 0

  constructor(sink: OutcomeSink, requestId: number, opcode: number, deadlineMs: number) {
    this.sink = sink
    this.requestId = requestId
    this.opcode = opcode
    this.deadlineMs = deadlineMs
  }

  /**
   * Marks an operation that changed nothing. Its result reveals the data at this log sequence, so it must not be
   * delivered until that sequence is committed.
   */
  markReadOnlyAt(sequence: number): void {
    this.applied = false
    this.waitSequence = sequence
  }

  /**
   * Notifies the sink that the outcome has to wait.
   * @param requestBytes the bytes of the request that stay in memory
   */
  wait(requestBytes = 0): void {
    if (this.settled || this.waits) return
    this.waits = true
    this.heldBytes =
      requestBytes +
      (this.payload?.length ?? 0) +
      (this.status === Status.chunked ? 0 : (this.large?.totalBytes ?? 0))
    this.sink.waits(this)
  }

  complete(): void {
    if (this.settled) return
    this.settled = true
    this.sink.completed(this)
    this.large?.release()
  }

  fail(error: CacheError): void {
    if (this.settled) return
    this.settled = true
    this.large?.release()
    this.sink.failed(this, error)
  }
}
