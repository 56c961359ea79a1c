/**
 * Chooses the error to report when an operation has failed and will not be retried. A write needs care, because an
 * earlier attempt whose answer was lost may have taken effect.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import type { Call, FailureStage } from './pending.ts'

/** When a node reports one of these codes, it is the final outcome of the write, regardless of earlier attempts. */
const FINAL_CODES: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'VALUE_TOO_LARGE',
  'UNKNOWN_REGION',
  'WRONG_TYPE',
  'UNSUPPORTED',
  'OUTCOME_UNKNOWN',
  'UNAUTHENTICATED',
  'PERMISSION_DENIED',
])

/**
 * The error that the application receives. A write that may have been applied is reported as OUTCOME_UNKNOWN, never as
 * a definite failure.
 */
export function finalError(call: Call, slot: number, lastError: CacheError, stage: FailureStage): CacheError {
  const { node } = lastError
  // The client found the region in its topology before it sent the operation, so the node's topology must be behind.
  const error =
    lastError.code === 'UNKNOWN_REGION' && node !== undefined
      ? new CacheError('UNAVAILABLE', `${node} has not heard of this region yet: try again`, {
          cause: lastError,
          node,
        })
      : lastError
  const isFinal = stage === 'answered' && FINAL_CODES.has(error.code)
  if (!call.isWrite || !call.wasLost(slot) || isFinal) return error
  return new CacheError(
    'OUTCOME_UNKNOWN',
    `the write was sent but not confirmed (${error.message}): read the key to find out whether it took effect`,
    { cause: error, node },
  )
}
