/** The errors of calls that a test expects to fail. */

import { CacheError, type ErrorCode } from '../../src/kernel/errors.ts'

/** The CacheError that `run` must throw. */
export function thrownBy(run: () => unknown): CacheError {
  try {
    run()
  } catch (error) {
    if (error instanceof CacheError) return error
    throw error
  }
  throw new Error('nothing was thrown')
}

/** The message of the CacheError that `run` must throw with this code. */
export function messageOf(code: ErrorCode, run: () => unknown): string {
  const error = thrownBy(run)
  if (error.code !== code) throw new Error(`expected ${code}, not ${error.code}`, { cause: error })
  return error.message
}

/** The code of the CacheError that `run` throws, the text of any other error, or 'ok'. */
export function codeOf(run: () => unknown): string {
  try {
    run()
    return 'ok'
  } catch (error) {
    return error instanceof CacheError ? error.code : String(error)
  }
}

/** The error with which the promise must reject. */
export function rejectionOf(promise: Promise<unknown>): Promise<unknown> {
  return promise.then(
    (value) => Promise.reject(new Error(`expected a failure, not ${String(value)}`)),
    (error: unknown) => error,
  )
}

/** The CacheError with which the promise must reject. */
export async function cacheErrorOf(promise: Promise<unknown>): Promise<CacheError> {
  const error = await rejectionOf(promise)
  if (error instanceof CacheError) return error
  throw new Error(`expected a CacheError, not ${String(error)}`)
}
