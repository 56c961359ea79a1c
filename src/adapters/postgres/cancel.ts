/**
 * Cancels a running statement on a PostgreSQL server. Closing the statement's connection is not enough, because
 * PostgreSQL does not notice the closed connection while the statement runs or waits for a lock. This module sends a
 * CancelRequest on a separate connection, which also works through PgBouncer
 * (https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-CANCELING-REQUESTS).
 *
 * The request contains the session's secret key. If the session is encrypted, the request is therefore sent with the
 * same encryption or not at all.
 */

import { connect, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import { within } from '../../kernel/timing/sleep.ts'
import { systemScheduler } from '../system/scheduler.ts'

/** The fields of a `pg` client that describe its session. */
interface Session {
  readonly processID?: unknown
  readonly secretKey?: unknown
  readonly host?: string
  readonly port?: number
  readonly ssl?: boolean | ConnectionOptions
  readonly sslNegotiation?: string
  readonly connection?: { readonly stream?: { readonly remoteAddress?: string } }
}

const CANCEL_REQUEST_CODE = 80_877_102
const SSL_REQUEST_CODE = 80_877_103
const ANSWER_MS = 2000
/** The time limit for a cancel request over TLS, whose handshake takes up to three more round trips. */
const TLS_ANSWER_MS = 5000
/**
 * The interval at which the cancel request is repeated. A request has no effect until the statement has begun, for
 * example while the statement waits in a connection pooler's queue.
 */
const REPEAT_MS = 1000
const REQUESTS_MAX = 30

/**
 * Cancels a statement. The promise resolves once the statement has ended or its server is unreachable, and never
 * rejects.
 */
export async function cancel(client: object, statement: Promise<unknown>): Promise<void> {
  const ended = statement.then(yes, yes)
  for (let left = REQUESTS_MAX; left > 0; left--)
    if (!(await request(client)) || (await within(systemScheduler, REPEAT_MS, ended, () => false))) return
}

/**
 * Sends one CancelRequest, and resolves to whether the server has received it. The server's only response is to close
 * the connection.
 */
function request(session: Session): Promise<boolean> {
  const { processID, secretKey, host = '', port = 0, ssl, connection } = session
  if (typeof processID !== 'number' || typeof secretKey !== 'number') return Promise.resolve(false)
  return new Promise((resolve) => {
    // Prefer the session's IP address, because a host name may resolve to several servers.
    const socket = host.startsWith('/')
      ? connect(`${host}/.s.PGSQL.${port}`)
      : connect(port, connection?.stream?.remoteAddress ?? host)
    let isSent = false
    const send = (stream: Socket): void => {
      isSent = true
      stream.resume().write(messageOf(CANCEL_REQUEST_CODE, processID, secretKey))
    }
    const encrypt = (): void => {
      try {
        const secure = connectTls({ ...tlsOptionsOf(session), socket })
        secure.on('error', () => socket.destroy()).once('secureConnect', () => send(secure))
      } catch {
        socket.destroy()
      }
    }
    const timer = systemScheduler.after(ssl ? TLS_ANSWER_MS : ANSWER_MS, () => socket.destroy())
    socket.on('error', () => {})
    socket.on('close', () => {
      timer.cancel()
      resolve(isSent)
    })
    socket.once('connect', () => {
      if (!ssl) return send(socket)
      if (session.sslNegotiation === 'direct') return encrypt()
      socket.once('data', (answer) => (String(answer) === 'S' ? encrypt() : socket.destroy()))
      socket.write(messageOf(SSL_REQUEST_CODE))
    })
  })
}

/** Builds the same TLS options that the `pg` driver uses for the session. */
function tlsOptionsOf({ host = '', ssl, sslNegotiation }: Session): ConnectionOptions {
  const given = typeof ssl === 'object' ? ssl : {}
  return {
    host,
    ...given,
    // Copy `key` explicitly, because the driver has made the property non-enumerable.
    key: given.key,
    ...(sslNegotiation === 'direct' && { ALPNProtocols: ['postgresql'] }),
    ...(isIP(host) === 0 && { servername: host }),
  }
}

function messageOf(...fields: number[]): Buffer {
  const message = Buffer.alloc(4 + 4 * fields.length)
  for (const [i, field] of [message.length, ...fields].entries()) message.writeInt32BE(field, 4 * i)
  return message
}

function yes(): boolean {
  return true
}
