/**
 * The results of one client's stream that are not ready at once: those that wait for replicas or for other clients, and
 * large values. They are sent in the event-loop turn after they are ready.
 */

import type { LargeValue } from '../engine/engine.ts'
import type { ByteWriter } from '../kernel/bytes.ts'
import { type CacheError, toCacheError } from '../kernel/errors.ts'
import type { ConnectionBudget } from '../kernel/memory/connection-budget.ts'
import type { Outcome, OutcomeSink } from '../replication/state/clients/outcome.ts'
import { MEDIUM_UNDER_WAY_BYTES_MAX } from '../wire/frames.ts'
import { Opcode } from '../wire/operations.ts'
import { Status, writeErrorResult } from '../wire/results.ts'
import type { FrameStream } from '../wire/transport.ts'
import { Downloads } from './downloads.ts'
import type { CallObserver } from './feature-ports.ts'
import type { LargeResults } from './operation-context.ts'
import type { ResponseWriter } from './response-writer.ts'
import type { TracedCalls } from './traced-calls.ts'

export interface SessionResultsParts {
  readonly stream: FrameStream
  readonly budget: ConnectionBudget
  readonly responses: ResponseWriter
  readonly calls: CallObserver
  readonly traced: TracedCalls
  readonly isBulk: boolean
  /** The largest value that is attached to a result instead of being sent on a bulk stream. */
  readonly mediumBytesMax: number
  /** The runner is resumed after each result, because that may have made room for the next operations. */
  readonly runner: { resume(): void }
}

export class SessionResults implements OutcomeSink, LargeResults {
  /**
   * The number of operations without a result yet. A write is counted before it runs, a read when it starts to wait.
   */
  waitingCount = 0
  /** Bytes held by results that wait. */
  heldBytes = 0
  /** The part of `heldBytes` that belongs to reads of values. These wait only for other nodes. */
  heldValueBytes = 0
  /** The memory of the writes that wait, and that of the write which is being run. */
  writeBytes = 0
  runningWriteBytes = 0
  /** How often the client was told to ask for a large value again on a bulk stream. */
  tooLargeCount = 0
  readonly downloads: Downloads
  /** Receives the results of reads that had to wait. */
  readonly readSink: OutcomeSink = {
    waits: (outcome) => {
      this.waitingCount++
      this.#hold(outcome, outcome.heldBytes)
    },
    completed: (outcome) => {
      // A read that never waited was not counted, so balance the decrement that follows.
      if (!outcome.waits) this.waitingCount++
      this.completed(outcome)
    },
    failed: (outcome, error) => {
      if (!outcome.waits) this.waitingCount++
      this.failed(outcome, error)
    },
  }
  readonly #parts: SessionResultsParts
  readonly #responses: ResponseWriter
  readonly #out: ByteWriter
  readonly #callTimer: CallObserver
  #isClosed = false

  constructor(parts: SessionResultsParts) {
    this.#parts = parts
    this.#responses = parts.responses
    this.#out = parts.responses.results
    this.#callTimer = parts.calls
    this.downloads = new Downloads(parts.stream, {
      // The result can still be in the open frame, for example if a slice has ended within its request.
      beginning: () => parts.responses.flush(0),
      ended: (requestId) => parts.calls.onAnswered(requestId),
    })
  }

  completed(outcome: Outcome): void {
    this.waitingCount--
    if (outcome.writeBytes > 0) this.#addWriteBytes(-outcome.writeBytes)
    if (this.#isClosed) return
    this.#hold(outcome, -outcome.heldBytes)
    // A FETCH with the status `again` has waited for another client's load, which does not make it a slow call.
    if (outcome.status === Status.again) this.#callTimer.forget(outcome.requestId)
    else if (outcome.status !== Status.chunked) this.#callTimer.onAnswered(outcome.requestId)
    this.#writeOutcome(outcome)
    this.#parts.traced.appendTimes(outcome.requestId)
    this.#flushAndResume()
    if (outcome.status === Status.chunked) this.downloads.pump()
  }

  failed(outcome: Outcome, error: CacheError): void {
    this.waitingCount--
    this.#addWriteBytes(-outcome.writeBytes)
    this.#hold(outcome, -outcome.heldBytes)
    this.sendError(outcome.requestId, error)
  }

  waits(outcome: Outcome): void {
    outcome.writeBytes = this.runningWriteBytes
    this.#addWriteBytes(outcome.writeBytes)
    this.#hold(outcome, outcome.heldBytes)
  }

  sendError(requestId: number, error: CacheError): void {
    if (this.#isClosed) return
    writeErrorResult(this.#out, requestId, error.code, error.message)
    this.#parts.traced.appendTimes(requestId)
    this.#callTimer.onAnswered(requestId, error)
    this.#flushAndResume()
  }

  statusFor(bytes: number): number {
    const { stream, isBulk, mediumBytesMax } = this.#parts
    if (isBulk) return Status.chunked
    const unsentBytes = stream.queuedBytes + this.#responses.bytes + this.heldBytes + bytes
    if (bytes <= mediumBytesMax && unsentBytes <= MEDIUM_UNDER_WAY_BYTES_MAX) return Status.ok
    this.tooLargeCount++
    return Status.large
  }

  send(requestId: number, value: LargeValue): void {
    if (this.#parts.isBulk) {
      this.downloads.start(requestId, value)
      this.#callTimer.recordLargeValue(requestId, value.totalBytes)
    } else this.#responses.attach(value)
  }

  /** Stops sending. Operations that complete later still lower `waitingCount`. */
  close(): void {
    this.#isClosed = true
    this.#responses.close()
    this.downloads.close()
  }

  #addWriteBytes(bytes: number): void {
    this.writeBytes += bytes
    this.#parts.budget.addWriteBytes(bytes)
  }

  #hold({ opcode }: Outcome, bytes: number): void {
    this.heldBytes += bytes
    if (opcode === Opcode.get || opcode === Opcode.getEntry) this.heldValueBytes += bytes
  }

  #writeOutcome(outcome: Outcome): void {
    const { large, status } = outcome
    if (large !== undefined && status === Status.chunked) {
      try {
        this.send(outcome.requestId, large)
      } catch (error) {
        const refusal = toCacheError(error)
        writeErrorResult(this.#out, outcome.requestId, refusal.code, refusal.message)
        this.#callTimer.onAnswered(outcome.requestId, refusal)
        return
      }
    }
    this.#responses.outcome(outcome)
    if (large !== undefined && status !== Status.chunked) this.#responses.attach(large)
  }

  #flushAndResume(): void {
    if (this.#responses.isFull) this.#responses.flush(0)
    else this.#responses.flushSoon()
    this.#parts.runner.resume()
  }
}
