/** Converts between gRPC statuses and ringcache errors. */

import type { StatusObject } from '@grpc/grpc-js'
import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { statusText } from './client/status-text.ts'

/**
 * The gRPC status codes that the client distinguishes. The codes are repeated here because @grpc/grpc-js is slow to
 * load.
 */
export const Status = {
  OK: 0,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  UNIMPLEMENTED: 12,
  UNAUTHENTICATED: 16,
} as const

/** Maps the gRPC status that ended a stream to an error code. Any other status is treated as a broken stream. */
const CODE_OF_STATUS: Readonly<Partial<Record<number, ErrorCode>>> = {
  [Status.RESOURCE_EXHAUSTED]: 'OVERLOADED',
  [Status.UNIMPLEMENTED]: 'UNSUPPORTED',
  [Status.UNAUTHENTICATED]: 'UNAUTHENTICATED',
  [Status.PERMISSION_DENIED]: 'PERMISSION_DENIED',
}

/** The error for a stream to `address` that ended with a status other than OK. */
export function errorOfStatus(status: Pick<StatusObject, 'code' | 'details'>, address: string): CacheError {
  const code = CODE_OF_STATUS[status.code] ?? 'UNAVAILABLE'
  const details = statusText(status.details)
  if (code === 'UNSUPPORTED') {
    return new CacheError(code, `${address} answers gRPC but is not a ringcache node: ${details}`, {
      node: address,
    })
  }
  return new CacheError(code, `the stream to ${address} ended: ${details}`, { node: address })
}
