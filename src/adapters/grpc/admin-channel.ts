/**
 * Calls the Admin service of one node (proto/admin.proto). There is one connection per address, opened by the first
 * call.
 *
 * After a call has timed out, later calls get a new connection, because grpc-js keeps a silently lost connection until
 * TCP gives up, which takes many minutes. Keepalive pings are not used, because they would abort long calls to a node
 * that stalls.
 */

import type { Socket } from 'node:net'
import {
  Client,
  connectivityState,
  credentials,
  Metadata,
  type ServiceError,
  status as Status,
} from '@grpc/grpc-js'
import type { ServiceDefinition } from '@grpc/proto-loader'
import { parseAddress } from '../../kernel/address.ts'
import { CacheError, ERROR_KINDS, type ErrorCode } from '../../kernel/errors.ts'
import type { AdminApi } from '../../wire/services/admin.ts'
import { type AdminRelay, encodeRelay } from '../../wire/tunnel.ts'
import type { TlsConnector } from '../tls/tls-connector.ts'
import { advertisedTarget } from './advertised-resolver.ts'
import { GrpcDialer } from './client/dialer.ts'
import { errorOfHttp, isGrpc } from './client/foreign-answer.ts'
import { statusText } from './client/status-text.ts'
import { ConnectorCredentials } from './connector-credentials.ts'
import { CODE_TRAILER } from './server/http2-server.ts'
import { connectThrough } from './tunnel-socket.ts'

const HTTP_STATUS = /^Received HTTP status code (\d{3})$/

/** A connection, and the number of its calls that have not ended. */
interface AdminConnection {
  readonly client: Client
  calls: number
}

export class AdminChannel {
  readonly address: string
  readonly #target: string
  #line: AdminConnection
  readonly #definition: ServiceDefinition
  readonly #credentials: ConnectorCredentials | undefined
  readonly #token: (() => string | Promise<string>) | undefined
  readonly #relay: (AdminRelay & { readonly dialer: GrpcDialer }) | undefined

  /**
   * @param address the node's address, as `host:port`
   * @param definition the service definition of `ringcache.v1.Admin`
   * @param tls the connector for encrypted connections. By default, connections are not encrypted.
   * @param token returns the bearer token that authenticates the caller. By default, no token is sent.
   * @param relay the node through which the connection goes. By default, the channel dials `address` itself.
   * @param isAdvertised see `DialOptions`
   */
  constructor(
    address: string,
    definition: ServiceDefinition,
    tls?: TlsConnector,
    token?: () => string | Promise<string>,
    relay?: AdminRelay,
    isAdvertised = false,
  ) {
    this.#target = relay?.address ?? (isAdvertised ? advertisedTarget(address) : address)
    this.#token = token
    this.address = address
    this.#definition = definition
    this.#relay = relay && { ...relay, dialer: new GrpcDialer(tls) }
    const parsed = parseAddress(address)
    this.#credentials =
      (tls ?? relay) &&
      new ConnectorCredentials(async (opened, signal) => {
        const socket = await this.#throughRelay(opened, signal)
        return parsed === undefined || tls === undefined ? socket : tls.connect(parsed, signal, socket)
      })
    this.#line = this.#newConnection()
  }

  /** @throws CacheError UNAVAILABLE when nothing answers, TIMEOUT, or the node's error */
  async call(method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
    const name = `${method[0]?.toUpperCase()}${method.slice(1)}`
    const definition = this.#definition[name]
    if (definition === undefined) throw new CacheError('UNSUPPORTED', `there is no call ${name}`)
    const metadata = new Metadata()
    const token = await this.#token?.()
    if (token !== undefined && token !== '') metadata.set('authorization', `Bearer ${token}`)
    return new Promise((resolve, reject) => {
      let type = ''
      const line = this.#line
      const call = line.client.makeUnaryRequest(
        definition.path,
        definition.requestSerialize,
        definition.responseDeserialize,
        request,
        metadata,
        { deadline: Date.now() + timeoutMs },
        (error: ServiceError | null, reply?: object) => {
          this.#ended(line, error)
          if (error === null && reply !== undefined) resolve(reply)
          else reject(this.#tlsFailure(error) ?? errorOf(error, type, this.address))
        },
      )
      line.calls++
      call.on('metadata', (headers: Metadata) => {
        type = String(headers.get('content-type')[0] ?? '')
      })
    })
  }

  close(): void {
    this.#line.client.close()
    this.#relay?.dialer.close()
  }

  /** grpc-js insists on opening a TCP connection first. With a relay, that connection is exchanged for a tunnel. */
  async #throughRelay(opened: Socket, signal: AbortSignal): Promise<Socket> {
    if (this.#relay === undefined) return opened
    const { dialer, address, target } = this.#relay
    opened.destroy()
    const request = encodeRelay({ ...target, token: (await this.#token?.()) ?? '' })
    return connectThrough(dialer, { address, request }, this.address, signal)
  }

  #newConnection(): AdminConnection {
    const client = new Client(this.#target, this.#credentials ?? credentials.createInsecure(), {
      'grpc.enable_http_proxy': 0,
      // The query for a TXT record cannot be cancelled, and would keep the process alive while DNS is silent.
      'grpc.service_config_disable_resolution': 1,
      'grpc.use_local_subchannel_pool': 1,
      // Cap the reconnect backoff. With the default, a node that returns after a long outage would seem unreachable for
      // two more minutes.
      'grpc.max_reconnect_backoff_ms': 1000,
    })
    return { client, calls: 0 }
  }

  #ended(line: AdminConnection, error: ServiceError | null): void {
    line.calls--
    if (line === this.#line && error?.code === Status.DEADLINE_EXCEEDED) {
      // After a timeout, replace the connection only if it was established. A connection that is still opening is kept,
      // because it may merely be slow.
      const state = line.client.getChannel().getConnectivityState(false)
      if (state === connectivityState.READY) this.#line = this.#newConnection()
    }
    if (line !== this.#line && line.calls === 0) line.client.close()
  }

  /**
   * Returns the TLS error that prevented the connection, if any. grpc-js itself reports such a failure only as a
   * string.
   */
  #tlsFailure(error: ServiceError | null): CacheError | undefined {
    return error?.code === Status.UNAVAILABLE ? this.#credentials?.failure : undefined
  }
}

/**
 * Converts the error of a gRPC call into a `CacheError`.
 * @param type the `content-type` of the response headers, or '' if there was no response or a trailers-only response
 */
function errorOf(error: ServiceError | null, type: string, address: string): CacheError {
  const named = codeIn(error?.metadata)
  const said = statusText(error?.details ?? 'no answer')
  const node = { node: address }
  if (named !== undefined) return new CacheError(named, said, node)
  // Parse the HTTP status from the error message. grpc-js replaces the HTTP status by a gRPC status, so the message is
  // the only place that still has the original.
  const [, httpStatus] = HTTP_STATUS.exec(said) ?? []
  if (httpStatus !== undefined) return errorOfHttp(Number(httpStatus), type, address)
  if (type !== '' && !isGrpc(type)) return errorOfHttp(200, type, address)
  switch (error?.code) {
    case Status.UNIMPLEMENTED:
      return new CacheError(
        'UNSUPPORTED',
        `${address} answers gRPC but has no such call: is it a ringcache node of this release?`,
        node,
      )
    case Status.DEADLINE_EXCEEDED:
      return new CacheError('TIMEOUT', `${address} did not answer in time`, node)
    default:
      return new CacheError('UNAVAILABLE', `no answer from ${address}: ${said}`, node)
  }
}

function codeIn(metadata: Metadata | undefined): ErrorCode | undefined {
  const [name] = metadata?.get(CODE_TRAILER) ?? []
  return typeof name === 'string' && Object.hasOwn(ERROR_KINDS, name) ? (name as ErrorCode) : undefined
}
