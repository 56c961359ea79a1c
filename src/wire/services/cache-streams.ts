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

export type StreamReply = SubscribeReply | WatchReply

const NO_DATA = new Uint8Array(0)

/** Returns the data of the reply's value, which is empty if it has none. */
export function dataOf(reply: StreamReply): Uint8Array {
  if ('message' in reply) return reply.message.value.data
  return ('change' in reply ? reply.change.value?.data : undefined) ?? NO_DATA
}

/** The bytes that precede and follow `dataOf(reply)` in the stream. */
export interface ReplyFrame {
  readonly head: Uint8Array
  readonly tail: Uint8Array
}

/** Sends a reply in several writes. It cannot send the first reply of a stream, which also sends the headers. */
export interface ReplyWire {
  /** @param expandedBytes if given, the frame is for the decompressed value, which has this length */
  frame(reply: StreamReply, expandedBytes?: number): ReplyFrame
  /** Calls `sent` as `StreamContext.send` does. From then on, the connection no longer reads the parts. */
  write(parts: readonly Uint8Array[], sent: () => void): void
  /** Ends the call at once, and drops the reply that waits for the client. */
  reset(): void
}

/** Keeps the encoded form of a reply that several streams send, so that all of them write the same buffers. */
export interface SharedEncoding {
  parts: readonly Uint8Array[] | undefined
}

export interface StreamContext extends CallContext, ReplyWire {
  /**
   * Sends a reply, and calls `sent` once the connection has accepted it. If the client stops reading, `sent` is never
   * called. The first reply of a stream cannot have a shared encoding.
   */
  send(reply: StreamReply, sent: () => void, encoding?: SharedEncoding): void
  readonly connection: Http2Connection
}

/** Serves a streaming call on behalf of `caller`. Rejects with the CacheError that ends the stream. */
export type CacheStreams<Caller> = <Method extends keyof StreamRequests>(
  method: Method,
  request: StreamRequests[Method],
  call: StreamContext,
  caller: Caller,
) => Promise<void>
