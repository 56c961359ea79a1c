/** Helpers that capture the errors of calls that a test expects to fail. */

import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'

/** Calls `run`, which must throw a `CacheError`, and returns that error. */
export function thrownBy(run: () => unknown): CacheError {
  try {
    run()
  } catch (error) {
    if (error instanceof CacheError) return error
    throw error
  }
  throw new Error('nothing was thrown')
}

/** Calls `run`, which must throw a `CacheError` with the given code, and returns the error's message. */
export function messageOf(code: ErrorCode, run: () => unknown): string {
  const error = thrownBy(run)
  if (error.code !== code) throw new Error(`expected ${code}, not ${error.code}`, { cause: error })
  return error.message
}

/**
 * Calls `run`, and returns the code of a thrown `CacheError`, the text of any other error, or 'ok' if nothing is
 * thrown.
 */
export function codeOf(run: () => unknown): string {
  try {
    run()
    return 'ok'
  } catch (error) {
    return error instanceof CacheError ? error.code : String(error)
  }
}

/** Awaits a promise that must reject, and returns its error. */
export function rejectionOf(promise: Promise<unknown>): Promise<unknown> {
  return promise.then(
    (value) => Promise.reject(new Error(`expected a failure, not ${String(value)}`)),
    (error: unknown) => error,
  )
}

/** Awaits a promise that must reject with a `CacheError`, and returns that error. */
export async function cacheErrorOf(promise: Promise<unknown>): Promise<CacheError> {
  const error = await rejectionOf(promise)
  if (error instanceof CacheError) return error
  throw new Error(`expected a CacheError, not ${String(error)}`)
}
