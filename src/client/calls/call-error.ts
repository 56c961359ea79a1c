/**
 * Builds the error that a failed call gives the application. The error names the method and the key, and its stack
 * trace leads to the line that awaits the call.
 *
 * Calls that succeed pay nothing for this. One failure may end many calls, so each call gets an error of its own.
 */

import { CacheError } from '../../kernel/errors.ts'

/** Extra stack frames for the client's own functions, which would otherwise push out the application's frames. */
const CLIENT_STACK_FRAMES = 10

/** What an error says about its call. */
export interface CallDetails {
  readonly operation: string
  readonly key?: string | undefined
  /** How many keys a call of many keys had processed before it failed. */
  readonly done?: number | undefined
  readonly results?: CacheError['results']
  /** Replaces the message of the error. */
  readonly message?: string
}

/**
 * Copies the error and adds the details of the call. A method or key that the error already names is kept. The copy has
 * no stack trace yet.
 */
export function errorOfCall(error: CacheError, details: CallDetails): CacheError {
  const { code, cause, node, failure, report } = error
  const { operation, key, done = error.done, results = error.results, message = error.message } = details
  const originalLimit = Error.stackTraceLimit
  Error.stackTraceLimit = 0
  try {
    return new CacheError(code, message, {
      cause,
      node,
      failure,
      operation: error.operation ?? operation,
      key: error.key ?? (typeof key === 'string' ? key : undefined),
      done,
      results,
      report,
    })
  } finally {
    Error.stackTraceLimit = originalLimit
  }
}

/** Sets the error's stack trace to the callers of `topFunction`, which must be on the current stack. */
export function withStackAbove(error: CacheError, topFunction: (...args: never[]) => unknown): CacheError {
  const originalLimit = Error.stackTraceLimit
  if (originalLimit > 0) Error.stackTraceLimit += CLIENT_STACK_FRAMES
  Error.captureStackTrace(error, topFunction)
  Error.stackTraceLimit = originalLimit
  return error
}

/** Rejects with the error, after setting its stack trace to the functions that await the returned promise. */
export async function rejectWithCallers(error: CacheError): Promise<never> {
  // V8 finds the callers through the promise that is chained to this one. The chaining takes two microtasks.
  await undefined
  await undefined
  Error.captureStackTrace(error, rejectWithCallers)
  throw error
}
