/**
 * Serves the server-streaming calls of proto/cache.proto. Authentication, deadlines and errors are handled as in
 * unary-service.ts.
 */

import type { ServerHttp2Stream } from 'node:http2'
import type { ServerWritableStream, ServiceDefinition, UntypedServiceImplementation } from '@grpc/grpc-js'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import type { Caller } from '../../../security/audited-admin.ts'
import type { CacheStreams, StreamContext, StreamRequests } from '../../../wire/services/cache-streams.ts'
import { PREFIX_BYTES, writeMessage } from '../message-framing.ts'
import { type CallPorts, callerOf } from './call-caller.ts'
import { connectionOf, reset } from './call-transfer.ts'
import { streamOf } from './http2-server.ts'
import { contextOf, statusOf } from './unary-service.ts'

/** The maximum number of open Subscribe and Watch streams. */
const STREAMS_MAX = 1024

export function streamMethods(
  streams: CacheStreams<Caller>,
  { Subscribe: subscribe }: ServiceDefinition,
  ports: CallPorts,
): UntypedServiceImplementation {
  let open = 0

  /** Only the replies of Subscribe are shared, because each Watch stream has its own cursor. */
  function encode(reply: object): Uint8Array {
    // The cast is safe, because proto/cache.proto defines Subscribe.
    const message = (subscribe as ServiceDefinition[string]).responseSerialize(reply)
    const bytes = Buffer.allocUnsafe(PREFIX_BYTES + message.length)
    writeMessage(bytes, 0, message, 0)
    return bytes
  }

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
      const context: StreamContext = {
        ...contextOf(call),
        send(reply, sent, encoding) {
          if (encoding === undefined) call.write(reply, sent)
          else {
            encoding.bytes ??= encode(reply)
            writeShared(stream, encoding.bytes, sent)
          }
        },
        connection: connectionOf(stream),
        reset: () => reset(stream),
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

/** Bypasses grpc-js, which would copy the bytes for each stream. The stream's first reply has already sent the headers. */
function writeShared(stream: ServerHttp2Stream, bytes: Uint8Array, sent: () => void): void {
  if (stream.writable && !stream.closed) stream.write(bytes, (error) => error || sent())
}
