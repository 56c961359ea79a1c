/**
 * The server-streaming calls of proto/cache.proto as plain objects and functions, like the unary calls in
 * cache-service.ts.
 */

import type { Http2Connection } from '../../kernel/memory/sibling-streams.ts'
import type { CallContext, ValueMessage } from './cache-service.ts'

export type ChangeTypeName = 'CHANGE_SET' | 'CHANGE_DELETE' | 'CHANGE_EXPIRE' | 'CHANGE_EVICT'

export interface SubscribeRequest {
  readonly region: string
  readonly channel?: string
  readonly pattern?: string
  readonly acceptLz4: boolean
}
export type SubscribeReply =
  | { readonly started: object }
  | { readonly message: { readonly channel: string; readonly value: ValueMessage } }
  | { readonly gap: object }

export interface WatchRequest {
  readonly region: string
  readonly key?: string
  readonly pattern?: string
  readonly cursor: string
  readonly acceptLz4: boolean
}
export interface ChangeMessage {
  readonly type: ChangeTypeName
  readonly key: string
  readonly value?: ValueMessage
}
export type WatchReply = { readonly cursor: string } & (
  | { readonly started: object }
  | { readonly change: ChangeMessage }
  | { readonly gap: object }
)

export interface StreamRequests {
  subscribe: SubscribeRequest
  watch: WatchRequest
}

/** Keeps the encoded form of a reply that several streams send, so that all of them write the same buffer. */
export interface SharedEncoding {
  bytes: Uint8Array | undefined
}

export interface StreamContext extends CallContext {
  /**
   * Sends a reply, and calls `sent` once the connection has accepted it. If the client stops reading, `sent` is never
   * called. The first reply of a stream cannot have a shared encoding.
   */
  send(reply: SubscribeReply | WatchReply, sent: () => void, encoding?: SharedEncoding): void
  readonly connection: Http2Connection
  /** Ends the call at once, and drops the reply that waits for the client. */
  reset(): void
}

/** Serves a streaming call on behalf of `caller`. Rejects with the CacheError that ends the stream. */
export type CacheStreams<Caller> = <Method extends keyof StreamRequests>(
  method: Method,
  request: StreamRequests[Method],
  call: StreamContext,
  caller: Caller,
) => Promise<void>
