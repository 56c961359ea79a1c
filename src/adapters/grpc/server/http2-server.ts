/**
 * Gives access to the HTTP/2 server inside a grpc-js server, to take Exchange streams before grpc-js sees them. grpc-js
 * has no public way to share a connection with another handler, so this file uses its internals, and fails with a clear
 * error if they have changed.
 */

import type { Http2Server, Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import type { Server } from '@grpc/grpc-js'
import { CacheError, ERROR_KINDS } from '../../../kernel/errors.ts'

/** The header or trailer with the error code of a failed call. */
export const CODE_TRAILER = 'ringcache-code'

type StreamListener = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, ...rest: unknown[]) => void

/**
 * Offers each new HTTP/2 stream to `take` first, and passes the stream to grpc-js if `take` returns false. `isAlone`
 * returns whether a stream is the only stream that its connection has ever had.
 * @param ready called for each stream before grpc-js gets it. If `ready` returns a promise, the stream waits for the
 * promise, and the call fails if the promise rejects.
 * @throws CacheError INTERNAL if the internals of grpc-js have changed
 */
export function takeStreams(
  server: Server,
  take: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, isAlone: () => boolean) => boolean,
  ready: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => Promise<void> | undefined = () =>
    undefined,
): void {
  const opened = new WeakMap<Http2Session, number>()
  for (const http2 of http2ServersOf(server)) {
    const listeners = http2.listeners('stream') as StreamListener[]
    http2.removeAllListeners('stream')
    const dispatch: StreamListener = (stream, headers, ...rest) => {
      const { session } = stream
      if (session !== undefined) opened.set(session, (opened.get(session) ?? 0) + 1)
      const isAlone = (): boolean => session !== undefined && opened.get(session) === 1
      if (take(stream, headers, isAlone)) return
      const pass = (): void => {
        for (const listener of listeners) listener.call(http2, stream, headers, ...rest)
      }
      const waiting = ready(stream, headers)
      if (waiting === undefined) pass()
      else passLater(stream, waiting, pass)
    }
    http2.on('stream', dispatch)
  }
}

/** Calls `inject`, which hands a connection to grpc-js, and returns the HTTP/2 session that is created for it. */
export function sessionOf(server: Server, inject: () => void): Http2Session | undefined {
  let session: Http2Session | undefined
  const note = (created: Http2Session): void => {
    session = created
  }
  for (const http2 of http2ServersOf(server)) http2.on('session', note)
  inject()
  for (const http2 of http2ServersOf(server)) http2.off('session', note)
  return session
}

function http2ServersOf(server: Server): Http2Server[] {
  const inside: unknown = Reflect.get(server, 'http2Servers')
  if (inside instanceof Map && inside.size > 0) return [...inside.keys()]
  throw unsupportedVersion('HTTP/2 servers')
}

/** Returns the HTTP/2 stream of a call that grpc-js has passed to a handler. */
export function streamOf(call: object): ServerHttp2Stream {
  const stream: ServerHttp2Stream | undefined = Reflect.get(call, 'call')?.stream
  if (stream === undefined) throw unsupportedVersion('HTTP/2 streams')
  return stream
}

function unsupportedVersion(missing: string): CacheError {
  return new CacheError(
    'INTERNAL',
    `this version of @grpc/grpc-js is not supported, because its ${missing} cannot be found: use the pinned version`,
  )
}

/** Passes the stream to grpc-js once `waiting` resolves. Node.js buffers the stream's incoming data in the meantime. */
function passLater(stream: ServerHttp2Stream, waiting: Promise<void>, pass: () => void): void {
  // Ignore stream errors. The client may cancel during the wait, which would raise an uncaught error without a
  // listener.
  stream.on('error', () => {})
  waiting.then(
    () => {
      if (!stream.destroyed) pass()
    },
    (error: unknown) => {
      const message = error instanceof Error ? error.message : String(error)
      refuse(stream, error instanceof CacheError ? error : new CacheError('INTERNAL', message))
      // Discard the rest of the request, because unread data would keep the stream open.
      stream.resume().close()
    },
  )
}

/** Answers a call with an error status and no response body. */
export function refuse(stream: ServerHttp2Stream, { code, message }: CacheError): void {
  if (stream.destroyed) return
  stream.respond(
    {
      ':status': 200,
      'content-type': 'application/grpc',
      'grpc-status': String(ERROR_KINDS[code].grpcStatus),
      'grpc-message': encodeMessage(message),
      [CODE_TRAILER]: code,
    },
    { endStream: true },
  )
}

/**
 * Percent-encodes a status message. See "Status-Message" in
 * https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md.
 */
function encodeMessage(text: string): string {
  return text.replaceAll(/[^ -$&-~]+/g, (others) => encodeURIComponent(others))
}
