/** Recognizes the state of a rate limit, which the primary stores as an ordinary entry of bytes. */

import { ByteReader } from '../../kernel/bytes.ts'
import { RATE_LIMIT_MAGIC } from '../../wire/operations.ts'

/** Every state has the mark, an algorithm, two times and a count. */
const STATE_BYTES_MIN = 22

/** Takes a decoded value. A Buffer is always a value of the application, because a state is decoded as a Uint8Array. */
export function isRateLimitState(value: unknown): boolean {
  if (!(value instanceof Uint8Array) || Buffer.isBuffer(value)) return false
  return value.length >= STATE_BYTES_MIN && new ByteReader(value).uint32() === RATE_LIMIT_MAGIC
}
