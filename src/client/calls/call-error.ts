/**
 * The error of one call: it names the method and the key, and its stack leads to the line that awaits the call.
 *
 * Calls that succeed pay nothing for this. One failure may end many calls, so each call gets an error of its own.
 */

import { CacheError } from '../../kernel/errors.ts'

/** Extra stack frames for the client's own functions, which would otherwise push out the application's frames. */
const OWN_FRAMES = 10

/** What an error says about its call. */
export interface CallDetails {
  readonly operation: string
  readonly key?: string | undefined
  readonly done?: number | undefined
}

/** Copies the error and adds the details of the call, unless it has its own. The copy has no stack trace yet. */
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

/** Sets the error's stack trace to the callers of `below`, which must be on the current stack. */
export function withStackAbove(error: CacheError, below: (...args: never[]) => unknown): CacheError {
  const depth = Error.stackTraceLimit
  if (depth > 0) Error.stackTraceLimit += OWN_FRAMES
  Error.captureStackTrace(error, below)
  Error.stackTraceLimit = depth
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

/** Sets the stack traces of errors that are returned in a result to the functions that await the returned promise. */
export async function addCallers(errors: readonly CacheError[]): Promise<void> {
  await undefined
  const trace = { stack: '' }
  Error.captureStackTrace(trace, addCallers)
  const [, ...frames] = trace.stack.split('\n')
  const text = frames.map((frame) => `\n${frame}`).join('')
  for (const error of errors) error.stack = `${error.name}: ${error.message}${text}`
}
