/** The option `fallback` of reads. */

import { CacheError } from '../../kernel/errors.ts'

const ALWAYS_THROWN_CODES: ReadonlySet<string> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'ABORTED',
])

/** Returns the fallback if the value is missing or the read fails. Invalid and aborted calls still reject. */
export async function withFallback<V>(
  pendingRead: Promise<V | undefined>,
  fallback: V | (() => V | Promise<V>) | undefined,
): Promise<V | undefined> {
  try {
    const cachedValue = await pendingRead
    if (cachedValue !== undefined) return cachedValue
  } catch (error) {
    if (error instanceof CacheError && ALWAYS_THROWN_CODES.has(error.code)) throw error
  }
  return typeof fallback === 'function' ? (fallback as () => V | Promise<V>)() : fallback
}
