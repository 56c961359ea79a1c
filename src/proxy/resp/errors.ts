/**
 * The proxy's error replies. An error that also exists in Redis has the same text here, because clients compare that
 * text.
 */

import { type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import { REPLY_BYTES_MAX } from '../limits.ts'
import { type Binary, binaryOf, ReplyError } from './reply.ts'

/** The error for a request that Redis would execute but the proxy does not. A script cannot catch this error. */
export class Refusal extends ReplyError {}

const PREFIXES: Partial<Record<ErrorCode, string>> = {
  UNAUTHENTICATED: 'NOAUTH',
  PERMISSION_DENIED: 'NOPERM',
}

export function toReplyError(error: unknown): ReplyError {
  if (error instanceof ReplyError) return error
  const { code, message } = toCacheError(error)
  return new ReplyError(`${PREFIXES[code] ?? 'ERR'} ringcache ${code}: ${binaryOf(message)}`)
}

export const syntaxError = (): ReplyError => new ReplyError('ERR syntax error')

export const connectionClosed = (): ReplyError => new ReplyError('ERR the connection was closed')

export const notAnInteger = (): ReplyError => new ReplyError('ERR value is not an integer or out of range')

export const wrongArity = (name: string): ReplyError =>
  new ReplyError(`ERR wrong number of arguments for '${name}' command`)

export const unsupported = (what: Binary, why: string): Refusal =>
  new Refusal(`ERR the ringcache proxy does not support ${what}: ${why}`)

export const crossPartition = (): Refusal =>
  new Refusal(
    'CROSSSLOT these keys must be in one partition: give them a common hash tag, such as {user:1}:a and {user:1}:b',
  )

export const replyTooLarge = (): Refusal =>
  new Refusal(`ERR the reply would exceed ${REPLY_BYTES_MAX} bytes: ask for fewer keys at a time`)

export const overloaded = (cause: string): Refusal =>
  new Refusal(
    `ERR the proxy is overloaded, and the command has not run: ${cause}. Send fewer of those, or add proxies`,
  )

/** Quotes text from a client for use in an error message, truncated and with unprintable characters replaced. */
export function quoted(text: Binary): string {
  return `'${text.slice(0, 128).replace(/[^ -~]/g, '?')}'`
}
