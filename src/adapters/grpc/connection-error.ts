/** The error for a connection that could not be made, or that broke. */

import { CacheError, type ConnectionFailure } from '../../kernel/errors.ts'
import { statusText } from './client/status-text.ts'

const UNREACHABLE_CODES: ReadonlySet<string> = new Set([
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

/**
 * Builds the error for a failed connection.
 * @param cause the underlying error, or undefined if the peer closed the connection
 */
export function errorOfConnection(cause: Error | undefined, address: string): CacheError {
  if (cause instanceof CacheError) return cause
  const what = statusText(messageOf(cause))
  return new CacheError('UNAVAILABLE', `the stream to ${address} ended: ${what}`, {
    node: address,
    ...failureOf(cause),
  })
}

/**
 * Returns an error's message. If all addresses of a host name fail, the resulting `AggregateError` has no message, so
 * the messages of its inner errors are joined.
 */
function messageOf(error: Error | undefined): string {
  if (error instanceof AggregateError) return error.errors.map(messageOf).join('; ')
  return error?.message ?? 'the connection was lost'
}

/** Classifies a system error. If there is no error, the peer closed the connection, and the result is `reset`. */
function failureOf(error: Error | undefined): { failure?: ConnectionFailure } {
  // Unwrap the underlying errors. A stream that was opened before the connection was established is cancelled with the
  // connection's error as its `cause`. A host name may have several addresses, and the connection counts as refused
  // only if every address refused it.
  const reason = error?.cause instanceof Error ? error.cause : error
  const errors: readonly Error[] = reason instanceof AggregateError ? reason.errors : reason ? [reason] : []
  const codes = errors.map(codeOf)
  if (codes.length > 0 && codes.every((code) => code === 'ECONNREFUSED')) return { failure: 'refused' }
  if (codes.includes('ETIMEDOUT')) return { failure: 'timeout' }
  // Leave the failure unclassified, because an unresolved name or an unreachable network says nothing about the peer's
  // process.
  if (codes.some((code) => code !== undefined && UNREACHABLE_CODES.has(code))) return {}
  return { failure: 'reset' }
}

function codeOf(error: NodeJS.ErrnoException | undefined): string | undefined {
  return error?.code
}
