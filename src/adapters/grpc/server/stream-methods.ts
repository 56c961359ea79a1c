/**
 * Serves the server-streaming calls of proto/cache.proto. Authentication, deadlines and errors are handled as in
 * unary-service.ts.
 */

import { constants, type ServerHttp2Stream } from 'node:http2'
import type { ServerWritableStream, ServiceDefinition, UntypedServiceImplementation } from '@grpc/grpc-js'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import type { Caller } from '../../../security/audited-admin.ts'
import {
  type CacheStreams,
  dataOf,
  type StreamContext,
  type StreamReply,
  type StreamRequests,
} from '../../../wire/services/cache-streams.ts'
import { noteAllocated } from '../../system/allocated-bytes.ts'
import { PREFIX_BYTES, writeMessage } from '../message-framing.ts'
import { type CallPorts, callerOf } from './call-caller.ts'
import { connectionOf, reset } from './call-transfer.ts'
import { streamOf } from './http2-server.ts'
import { frameOf } from './reply-frame.ts'
import { contextOf, statusOf } from './unary-service.ts'

/** The maximum number of open Subscribe and Watch streams. */
const STREAMS_MAX = 1024
/** Up to this size, copying a value costs less than writing it separately. */
const COPIED_BYTES_MAX = 16 * 1024

export function streamMethods(
  streams: CacheStreams<Caller>,
  service: ServiceDefinition,
  ports: CallPorts,
): UntypedServiceImplementation {
  let open = 0

  async function serve<Method extends keyof StreamRequests>(
    method: Method,
    call: ServerWritableStream<StreamRequests[Method], object>,
  ): Promise<void> {
    if (open >= STREAMS_MAX)
      throw new CacheError(
        'OVERLOADED',
        `this node has ${open} streams of Subscribe and Watch, which is the limit: use patterns, or another node`,
      )
    open++
    try {
      const stream = streamOf(call)
      // The cast is safe, because proto/cache.proto defines both methods.
      const { responseSerialize } = service[
        method === 'watch' ? 'Watch' : 'Subscribe'
      ] as ServiceDefinition[string]
      const context: StreamContext = {
        ...contextOf(call),
        send(reply, sent, encoding) {
          if (encoding !== undefined) {
            encoding.parts ??= encode(reply, responseSerialize)
            write(stream, encoding.parts, sent)
          } else if (dataOf(reply).length > COPIED_BYTES_MAX)
            write(stream, encode(reply, responseSerialize), sent)
          else call.write(reply, sent)
        },
        frame: (reply, expandedBytes) => frameOf(reply, responseSerialize, expandedBytes),
        write: (parts, sent) => write(stream, parts, sent),
        connection: connectionOf(stream),
        // A call whose deadline has passed must not look like one for which the node lacks memory.
        reset: () => reset(stream, call.cancelled ? constants.NGHTTP2_CANCEL : undefined),
      }
      await streams(method, call.request, context, await callerOf(call, 'client.called', ports))
    } finally {
      open--
    }
  }

  const handler =
    <Method extends keyof StreamRequests>(method: Method) =>
    (call: ServerWritableStream<StreamRequests[Method], object>): void => {
      serve(method, call).catch((error: unknown) => {
        ports.refused('a gRPC call', toCacheError(error), call.getPeer())
        // Emitting `error` makes grpc-js end the stream with the given status.
        if (!call.cancelled) call.emit('error', statusOf(toCacheError(error)))
      })
    }
  return { subscribe: handler('subscribe'), watch: handler('watch') }
}

function encode(reply: StreamReply, serialize: (reply: StreamReply) => Uint8Array): Uint8Array[] {
  const data = dataOf(reply)
  if (data.length > COPIED_BYTES_MAX) {
    const { head, tail } = frameOf(reply, serialize)
    return [head, data, tail]
  }
  const message = serialize(reply)
  const bytes = Buffer.allocUnsafe(PREFIX_BYTES + message.length)
  writeMessage(bytes, 0, message, 0)
  return [bytes]
}

/**
 * Bypasses grpc-js, which would copy the bytes. The stream's first reply has already sent the headers.
 *
 * `sent` is not called if the stream has ended early, because its socket may still read the bytes (../pending-write.ts).
 */
function write(stream: ServerHttp2Stream, parts: readonly Uint8Array[], sent: () => void): void {
  if (!stream.writable || stream.closed) return
  for (const { length } of parts) noteAllocated(length)
  stream.cork()
  for (const part of parts.slice(0, -1)) stream.write(part)
  stream.write(parts.at(-1), (error) => error || stream.destroyed || stream.closed || sent())
  stream.uncork()
}
