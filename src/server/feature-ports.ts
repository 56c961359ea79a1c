/**
 * What the handling of requests tells and asks the features of a node, which it does not know. features/features.ts and
 * features/stream-features.ts connect these ports.
 */

import type { EntryIndex } from '../engine/engine.ts'
import type { CacheError } from '../kernel/errors.ts'
import type { FeaturePorts } from '../replication/replicator.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import type { Operation } from '../wire/operations.ts'
import type { OperationContext } from './operation-context.ts'

export interface PlanePorts extends FeaturePorts {
  /** Returns the keys that are about to get an entry, which a scan for invalidation has to list too. */
  expectedKeys(
    partition: number,
    regionId: number,
  ): readonly { readonly hash: number; readonly key: Uint8Array }[]
}

/** The features' part of one client's stream. */
export interface StreamPorts {
  readonly calls: CallObserver
  /** Undefined until the stream has a read that it keeps a copy of. */
  readonly copies: ReadCopies | undefined
  /** Returns `copies` if the client wants to keep the answer to this read. */
  copiesFor(context: OperationContext): ReadCopies | undefined
  /** Runs an operation that is no plain read, write or scan. @throws CacheError when it is refused */
  execute(context: OperationContext): void
  /** Handles a frame that is no request, upload or cancellation. @throws CacheError PROTOCOL_ERROR */
  receive(body: Uint8Array): void
  /** The client has given up a request, which may be waiting in a feature. */
  cancel(requestId: number): void
  /** Sends what must reach the client before the next response. */
  flush(): void
  onDrain(): void
  close(): void
}

/** Keeps the copies up to date that a client holds of the answers to its reads. Its notices lie between the results. */
export interface ReadCopies {
  /** Registers the answer that is about to be written. The entry is NO_ENTRY for an absent key. */
  register(replica: Replica, context: OperationContext, hash: number, entry: EntryIndex, nowMs: number): void
  /** A response is about to be sent, which assures the client that it has missed no notice. */
  beforeResponse(): void
  readonly feed: {
    /** A result is about to be written, so notices must wait for `releaseNotices`. */
    deferNotices(): void
    releaseNotices(): void
    /** The client has sent a frame. */
    onFrame(): void
    /** Makes the client drop all copies. */
    end(): void
  }
}

/** Is told how the operations of a stream fare. */
export interface CallObserver {
  /** When the present request arrived. */
  arrivedMs: number
  /** Returns when a frame that is read now has arrived, which is earlier after a stall of the event loop. */
  recordArrival(nowMs: number): number
  /** Called before a slice of operations runs. */
  begin(nowMs: number): void
  /**
   * The present operation, or a waiting one, transfers a large value.
   * @param sinceMs when the upload of the value began
   */
  recordLargeValue(requestId: number, bytes: number, sinceMs?: number): void
  /**
   * Called after an operation was carried out or refused.
   * @param waits whether the result comes later, with a call of `onAnswered`
   * @param frameEndedMs when the frame was finished, if this operation was its last and has its result
   */
  onExecuted(
    op: Operation,
    body: Uint8Array,
    requestId: number,
    error: CacheError | undefined,
    waits: boolean,
    frameEndedMs?: number,
  ): void
  /** Called when an operation that waited has its answer, or the transfer of its value has ended. */
  onAnswered(requestId: number, error?: CacheError): void
  /** Stops timing an operation that waited on purpose. */
  forget(requestId: number): void
  perSecond(nowMs: number): number
  sweep(nowMs: number): void
}
