/** Shows the budgets for memory which connection a call belongs to, and whether the call waits for its caller. */

import { constants, type ServerHttp2Stream } from 'node:http2'
import type { Http2Connection } from '../../../kernel/memory/sibling-streams.ts'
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

/** The native side of a socket. For TLS, `_parent` is the handle of the TCP socket. */
interface SocketHandle {
  readonly _parent?: SocketHandle
  readonly bytesWritten?: number
  readonly writeQueueSize?: number
}

export function connectionOf(stream: ServerHttp2Stream): Http2Connection {
  // A session writes past the socket's own queue, so only the handle knows what the kernel has not taken.
  const tcpHandle = (): SocketHandle => {
    const { session } = stream
    const handle: SocketHandle | null =
      session?.destroyed === false ? Reflect.get(session.socket, '_handle') : null
    return handle?._parent ?? handle ?? {}
  }
  return {
    isFull: () => stream.session?.state.remoteWindowSize === 0 || (tcpHandle().writeQueueSize ?? 0) > 0,
    sentBytes() {
      const { bytesWritten = 0, writeQueueSize = 0 } = tcpHandle()
      return bytesWritten - writeQueueSize
    },
  }
}

/** Ends the call at once, and drops its unsent reply. A gRPC client reports the default code as RESOURCE_EXHAUSTED. */
export function reset(stream: ServerHttp2Stream, code: number = constants.NGHTTP2_ENHANCE_YOUR_CALM): void {
  // `close` only sets the error code here, because it would wait until the caller has read the reply.
  stream.close(code)
  stream.destroy()
}
