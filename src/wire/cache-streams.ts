/** The server streams of proto/cache.proto, in the manner of cache-service.ts. */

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

export interface StreamContext extends CallContext {
  /** Calls `sent` once the connection has taken the reply, which is never if the caller does not read. */
  send(reply: SubscribeReply | WatchReply, sent: () => void): void
}

/** Serves a stream for its caller. Rejects with the CacheError that ends it. */
export type CacheStreams<Caller> = <Method extends keyof StreamRequests>(
  method: Method,
  request: StreamRequests[Method],
  call: StreamContext,
  caller: Caller,
) => Promise<void>
