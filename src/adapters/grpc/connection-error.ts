/** The error for a connection that could not be made, or that broke. */

import { CacheError, type ConnectionFailure } from '../../kernel/errors.ts'
import { statusText } from './status-text.ts'

const NO_WAY: ReadonlySet<string> = new Set([
  'EHOSTUNREACH',
  'ENETUNREACH',
  'EHOSTDOWN',
  'ENETDOWN',
  'EADDRNOTAVAIL',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EMFILE',
  'ENFILE',
])

/** @param cause undefined if the peer closed the connection */
export function errorOfConnection(cause: Error | undefined, address: string): CacheError {
  if (cause instanceof CacheError) return cause
  const what = statusText(messageOf(cause))
  return new CacheError('UNAVAILABLE', `the stream to ${address} ended: ${what}`, {
    node: address,
    ...failureOf(cause),
  })
}

/** If all addresses of a host name fail, their error has no message of its own. */
function messageOf(error: Error | undefined): string {
  if (error instanceof AggregateError) return error.errors.map(messageOf).join('; ')
  return error?.message ?? 'the connection was lost'
}

/** Classifies a system error. Without one the result is `reset`, because the peer closed the connection. */
function failureOf(error: Error | undefined): { failure?: ConnectionFailure } {
  // A host name may have several addresses: the connection was refused only if each of them refused. A stream opened
  // before the connection was established is cancelled, with the connection's error as its cause.
  const reason = error?.cause instanceof Error ? error.cause : error
  const errors: readonly Error[] = reason instanceof AggregateError ? reason.errors : reason ? [reason] : []
  const codes = errors.map(codeOf)
  if (codes.length > 0 && codes.every((code) => code === 'ECONNREFUSED')) return { failure: 'refused' }
  if (codes.includes('ETIMEDOUT')) return { failure: 'timeout' }
  // An unresolved name or an unreachable network says nothing about the process.
  if (codes.some((code) => code !== undefined && NO_WAY.has(code))) return {}
  return { failure: 'reset' }
}

function codeOf(error: NodeJS.ErrnoException | undefined): string | undefined {
  return error?.code
}
