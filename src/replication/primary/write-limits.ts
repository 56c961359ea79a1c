/**
 * Checks the limits of a write before it is decided, so that the log and the engine never receive a key, value or time
 * that they cannot hold.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { hasGrace, hasInlineValue, keepsExpiry, type Operation, TTL_MS_MAX } from '../../wire/operations.ts'

export interface WriteLimits {
  readonly keyBytesMax: number
  readonly valueBytesMax: number
}

/** @throws CacheError INVALID_ARGUMENT, KEY_TOO_LARGE */
export function checkKey(op: Operation, keyBytesMax: number): void {
  const bytes = op.keyEnd - op.keyStart
  if (bytes === 0) throw invalidArgument('the key is empty; give at least one character')
  if (bytes > keyBytesMax) {
    throw new CacheError('KEY_TOO_LARGE', `the key has ${bytes} bytes; at most ${keyBytesMax} are allowed`)
  }
}

/**
 * Checks the new value of a counter.
 * @throws CacheError INVALID_ARGUMENT when it is not finite, or an integer that a double may not hold exactly.
 */
export function checkCounterRange(sum: number): void {
  if (Number.isSafeInteger(sum) || (Number.isFinite(sum) && !Number.isInteger(sum))) return
  throw invalidArgument(
    `the sum is beyond ±${Number.MAX_SAFE_INTEGER}, where a counter is not exact; the counter was left as it was`,
  )
}

/**
 * Checks a write of one key, alone or in an atomic group.
 * @throws CacheError INVALID_ARGUMENT, KEY_TOO_LARGE, VALUE_TOO_LARGE
 */
export function checkWrite(op: Operation, limits: WriteLimits): void {
  checkKey(op, limits.keyBytesMax)
  const ttlMs = Math.max(keepsExpiry(op) ? 0 : op.ttlMs, op.ownTtlMs)
  if (ttlMs > TTL_MS_MAX) {
    throw invalidArgument(
      `a time to live of ${ttlMs} ms; at most ${TTL_MS_MAX} (100 years) is allowed, 0 stands for no expiry`,
    )
  }
  if (hasGrace(op.opcode) && op.graceMs > TTL_MS_MAX) {
    throw invalidArgument(`a grace period of ${op.graceMs} ms; at most ${TTL_MS_MAX} (100 years) is allowed`)
  }
  if (!hasInlineValue(op.opcode)) return
  const bytes = op.valueEnd - op.valueStart
  if (bytes > limits.valueBytesMax) {
    throw new CacheError(
      'VALUE_TOO_LARGE',
      `the value has ${bytes} bytes encoded; at most ${limits.valueBytesMax} are allowed (limits.value)`,
    )
  }
  if (bytes > INLINE_VALUE_BYTES_MAX) {
    throw invalidArgument(
      `a value of ${bytes} bytes inside a request; send those above ${INLINE_VALUE_BYTES_MAX} in chunks on a bulk stream`,
    )
  }
}
