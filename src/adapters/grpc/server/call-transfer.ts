/** Shows the transfer budget which connection a unary call belongs to, and whether the call waits for its caller. */

import { constants, type ServerHttp2Stream } from 'node:http2'
import type { TransferCaller } from '../../../kernel/memory/slow-callers.ts'

export function transferCallerOf(stream: ServerHttp2Stream): TransferCaller {
  return {
    connection: stream.session ?? stream,
    isAwaited: () => awaitsCaller(stream),
    movedBytes: () => {
      const socket = stream.session?.destroyed === false ? stream.session.socket : undefined
      return (socket?.bytesRead ?? 0) + (socket?.bytesWritten ?? 0)
    },
    cancel: () => reset(stream),
  }
}

/** Returns whether the caller has yet to send the rest of its request, or to read the rest of its reply. */
export function awaitsCaller(stream: ServerHttp2Stream): boolean {
  return !stream.readableEnded || stream.writableLength > 0
}

/** Returns whether the flow-control window or the socket of the stream's connection is full. */
export function isConnectionFull({ session }: ServerHttp2Stream): boolean {
  if (session === undefined || session.destroyed) return false
  // A session writes past the socket's own queue, so only the handle knows what the kernel has not taken.
  const handle: { writeQueueSize?: number } | null = Reflect.get(session.socket, '_handle')
  return session.state.remoteWindowSize === 0 || (handle?.writeQueueSize ?? 0) > 0
}

/** Ends the call at once, and drops its unsent reply. A gRPC client reports this as RESOURCE_EXHAUSTED. */
export function reset(stream: ServerHttp2Stream): void {
  // `close` only sets the error code here, because it would wait until the caller has read the reply.
  stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM)
  stream.destroy()
}
