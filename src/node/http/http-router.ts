/**
 * Checks each request to the HTTP port, and then passes the request to its route. The checks are, in order: encryption,
 * the Host header, credentials and the permission `monitor`. Refusals are audited.
 *
 * Checking the Host header prevents DNS rebinding, in which a foreign web page points its own domain name at a port
 * that the visitor can reach. That attack needs a domain name, so every IP address is accepted.
 *
 * A reverse proxy with basic authentication forwards its own Authorization header, which grants nothing here.
 */

import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { RefusalLog } from '../../kernel/refusal-log.ts'
import type { AccessTable } from '../../security/access.ts'
import type { Audit } from '../../security/audit.ts'
import type { Callers } from '../../security/callers.ts'
import { requirePermission } from '../../security/guarded-admin.ts'
import type { Identity } from '../../security/identity.ts'
import { bearerTokenOf } from '../../security/tokens.ts'
import type { HttpReply, HttpRequest } from '../../wire/services/http.ts'
import { type HttpRoute, jsonReply } from './http-route.ts'

export interface HttpRouterPorts {
  readonly routes: readonly HttpRoute[]
  /** The host names of this node. */
  readonly names: readonly string[]
  readonly callers: Pick<Callers, 'identify'>
  readonly audit: Audit
  readonly log: Log
  readonly refused?: RefusalLog['report']
  table(): AccessTable | undefined
}

const STATUS_BY_CODE: Partial<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 400,
  KEY_TOO_LARGE: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  UNKNOWN_REGION: 404,
  INTERNAL: 500,
}
const IP_ADDRESS = /^(?:\d{1,3}(?:\.\d{1,3}){3}|\[[0-9a-f:.]+\])$/
const BASIC_AUTH = /^Basic /i

export async function answerHttp(request: HttpRequest, ports: HttpRouterPorts): Promise<HttpReply> {
  const { method, target, remote, refusal } = request
  const [path = ''] = target.split('?', 1)
  const route = ports.routes.find((one) => one.path === path)
  const { address } = remote
  let identity: Identity | undefined
  try {
    if (method !== 'GET' && method !== 'HEAD')
      return errorReply(405, 'UNSUPPORTED', 'this port answers only GET and HEAD', { allow: 'GET, HEAD' })
    if (route?.access === 'probe') return await route.answer()
    if (refusal !== undefined) throw new CacheError('UNAUTHENTICATED', refusal)
    checkHost(request.host, ports.names)
    if (route === undefined) return errorReply(404, 'INVALID_ARGUMENT', 'there is no such page: try /metrics')
    if (route.access !== 'monitor') return await route.answer()
    identity = await ports.callers.identify(remote, tokenOf(request))
    requirePermission(identity, 'monitor', `the page ${path}`, ports.table())
    return await route.answer(new URLSearchParams(target.slice(path.length)), { identity, address })
  } catch (error) {
    const { code, message } = toCacheError(error)
    // Behind a proxy with basic authentication, answer 403: a 401 would make the browser forget the proxy's password.
    const isProxied =
      code === 'UNAUTHENTICATED' && request.authorization.some((value) => BASIC_AUTH.test(value))
    const status = isProxied ? 403 : (STATUS_BY_CODE[code] ?? 503)
    if (code === 'OVERLOADED') ports.refused?.('an operation', toCacheError(error), address)
    if (status === 500) ports.log.error('an HTTP request failed unexpectedly', { path, error })
    if (status === 401 || status === 403) {
      const details = { path: route?.path, code, reason: message }
      ports.audit.record({ action: 'http.requested', outcome: 'refused', caller: identity, address, details })
    }
    return errorReply(status, code, message, status === 401 ? { 'www-authenticate': 'Bearer' } : {})
  }
}

/** Returns the request's bearer token, or '' if it has no token. @throws CacheError UNAUTHENTICATED */
function tokenOf({ token, authorization }: HttpRequest): string {
  const values =
    token.length > 0
      ? token.map((one) => `Bearer ${one}`)
      : authorization.filter((value) => !BASIC_AUTH.test(value))
  return bearerTokenOf(values, 'header')
}

function checkHost(header: string, names: readonly string[]): void {
  const host = header.toLowerCase().replace(/:\d+$/, '')
  if (host === 'localhost' || IP_ADDRESS.test(host) || names.some((name) => name.toLowerCase() === host))
    return
  throw new CacheError(
    'PERMISSION_DENIED',
    'the Host header does not name this node: use its IP address, or add the name to `httpHosts` in cluster.yaml',
  )
}

function errorReply(status: number, code: ErrorCode, message: string, headers = {}): HttpReply {
  return { ...jsonReply({ code, message }), status, headers }
}
