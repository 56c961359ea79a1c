/**
 * The stored form of an encrypted value (docs/internals/wire-format.md, "Encrypted values"):
 *
 * ```
 * encrypted := header sealed tag:16
 * header := 1:u8 keyIdBytes:u8 keyId wrappedDataKey:40 counter:u32
 * sealed := AES-256-GCM of (value codec:u8)
 * ```
 */

import { CacheError } from '../../kernel/errors.ts'
import { TAG_BYTES, WRAPPED_BYTES } from '../../security/data-keys.ts'
import { KEY_ID_MAX } from '../../security/encryption-keys.ts'

export const ENCRYPTED_FORMAT_VERSION = 1
/** The offset of `keyId` in the header. */
export const KEY_ID_OFFSET = 2
export const COUNTER_BYTES = 4
export const HEADER_BYTES_MAX: number = KEY_ID_OFFSET + KEY_ID_MAX + WRAPPED_BYTES + COUNTER_BYTES

/** Returns where the header of an encrypted value ends. @throws CacheError SERIALIZATION if the header is invalid */
export function headerEnd(bytes: Uint8Array, start: number, end: number): number {
  const idBytes = bytes[start + 1] ?? 0
  const ciphertextStart = start + KEY_ID_OFFSET + idBytes + WRAPPED_BYTES + COUNTER_BYTES
  if (bytes[start] !== ENCRYPTED_FORMAT_VERSION)
    throw new CacheError(
      'SERIALIZATION',
      `an encrypted value has the unknown format ${bytes[start]}: update this client`,
    )
  if (idBytes === 0 || idBytes > KEY_ID_MAX || ciphertextStart + 1 + TAG_BYTES > end)
    throw new CacheError('SERIALIZATION', 'an encrypted value is damaged')
  return ciphertextStart
}

/** Returns the id of the value's master key. @throws CacheError SERIALIZATION if the header is invalid */
export function keyIdOf(bytes: Uint8Array, start: number, end: number): string {
  headerEnd(bytes, start, end)
  const keyIdStart = start + KEY_ID_OFFSET
  return Buffer.from(bytes.buffer, bytes.byteOffset + keyIdStart, bytes[start + 1]).toString('latin1')
}
