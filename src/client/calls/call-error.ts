/**
 * The error of one call: it names the method and the key, and its stack leads to the line that awaits the call.
 *
 * Calls that succeed pay nothing for this. One failure may end many calls, so each call gets an error of its own.
 */

import { CacheError } from '../../kernel/errors.ts'

/** Room in a stack for the client's own functions, which would otherwise push out those of the application. */
const OWN_FRAMES = 10

/** What an error says about its call. */
export interface CallDetails {
  readonly operation: string
  readonly key?: string | undefined
  readonly done?: number | undefined
}

/** A copy of the error that names the call. What the error already names stays. It has no stack yet. */
export function errorOfCall(error: CacheError, { operation, key, done }: CallDetails): CacheError {
  const { code, message, cause, node, failure } = error
  const depth = Error.stackTraceLimit
  Error.stackTraceLimit = 0
  try {
    return new CacheError(code, message, {
      cause,
      node,
      failure,
      operation: error.operation ?? operation,
      key: error.key ?? (typeof key === 'string' ? key : undefined),
      done: done ?? error.done,
    })
  } finally {
    Error.stackTraceLimit = depth
  }
}

/** Gives the error the functions that called `below`, which is running. */
export function withStackAbove(error: CacheError, below: (...args: never[]) => unknown): CacheError {
  const depth = Error.stackTraceLimit
  if (depth > 0) Error.stackTraceLimit += OWN_FRAMES
  Error.captureStackTrace(error, below)
  Error.stackTraceLimit = depth
  return error
}

/** Rejects with the error, which gets the functions that await the returned promise as its stack. */
export async function rejectWithCallers(error: CacheError): Promise<never> {
  // V8 finds the callers through the promise that follows this one, which takes two turns of the microtask queue.
  await undefined
  await undefined
  Error.captureStackTrace(error, rejectWithCallers)
  throw error
}

/** Gives errors that a result holds the functions that await the returned promise as their stack. */
export async function addCallers(errors: readonly CacheError[]): Promise<void> {
  await undefined
  const trace = { stack: '' }
  Error.captureStackTrace(trace, addCallers)
  const [, ...frames] = trace.stack.split('\n')
  const text = frames.map((frame) => `\n${frame}`).join('')
  for (const error of errors) error.stack = `${error.name}: ${error.message}${text}`
}
