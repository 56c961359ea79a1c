/**
 * Errors for responses that do not come from a ringcache node, but from a proxy whose node is down or from a web server
 * at a wrong address.
 *
 * If the response has no `grpc-status`, its HTTP status is mapped as gRPC specifies
 * (https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md). Temporary errors of a proxy become
 * UNAVAILABLE and are retried. These errors never set the `failure` field, which is taken as evidence that a node is
 * dead, because such a response says nothing about the node's process.
 */

import { CacheError, type ErrorCode } from '../../../kernel/errors.ts'

interface Meaning {
  readonly code: ErrorCode
  readonly advice: string
}

const NODE_UNREACHABLE: Meaning = {
  code: 'UNAVAILABLE',
  advice: 'a proxy may be unable to reach the node; check that the node is running',
}
const MEANINGS: Readonly<Record<number, Meaning>> = {
  400: { code: 'PROTOCOL_ERROR', advice: 'a proxy in front of a node must forward gRPC' },
  401: {
    code: 'UNAUTHENTICATED',
    advice: 'a proxy in front of the node requires authentication: allow this client there',
  },
  403: {
    code: 'PERMISSION_DENIED',
    advice: 'a proxy in front of the node refuses the call: allow this client there',
  },
  404: {
    code: 'UNSUPPORTED',
    advice: 'correct the address, or let the proxy there forward the paths /ringcache.v1.*',
  },
  429: { code: 'UNAVAILABLE', advice: 'a proxy in front of the node limits calls: raise its limit' },
  502: NODE_UNREACHABLE,
  503: NODE_UNREACHABLE,
  504: NODE_UNREACHABLE,
}
const OTHER: Meaning = {
  code: 'PROTOCOL_ERROR',
  advice: 'correct the address, or let the proxy there forward gRPC',
}

/** @param type the `content-type` of the response; '' if there was none */
export function errorOfHttp(httpStatus: number, type: string, address: string): CacheError {
  const { code, advice } = MEANINGS[httpStatus] ?? OTHER
  const shown = type === '' ? '' : ` (${type.slice(0, 100)})`
  return new CacheError(
    code,
    `${address} answered with HTTP status ${httpStatus}${shown}, which no ringcache node does: ${advice}`,
    { node: address },
  )
}

/** Builds the error for a peer whose first bytes were not HTTP/2. */
export function errorOfOtherProtocol(address: string): CacheError {
  return new CacheError(
    'UNAVAILABLE',
    `${address} does not answer in HTTP/2, as every ringcache node does: correct the address, or let the proxy there speak HTTP/2`,
    { node: address },
  )
}

export function isGrpc(type: string): boolean {
  return type.startsWith('application/grpc')
}
