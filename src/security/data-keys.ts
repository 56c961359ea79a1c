/**
 * Data keys are random AES-256 keys that encrypt the data itself. Each data key is stored beside its data, wrapped by a
 * master key (AES Key Wrap, RFC 3394). Master keys therefore never encrypt data, and need no nonces.
 *
 * **No nonce repeats under a data key:** only the object that generated the key encrypts with it, and uses a counter as
 * the nonce. Every process, restart, forked process and thread generates its own keys, and no clock is involved
 * (docs/reference/security.md, "Nonces").
 */

import { createCipheriv, createDecipheriv, createSecretKey, getCiphers, type KeyObject } from 'node:crypto'
import { CacheError } from '../kernel/errors.ts'
import type { Random } from '../kernel/random.ts'
import type { MasterKey } from './encryption-keys.ts'

export const WRAPPED_BYTES = 40
export const TAG_BYTES = 16
export const NONCE_BYTES = 12
const KEY_WORDS = 8
/** The cipher for AES Key Wrap. It has several aliases, and this alias also works in Deno. */
const WRAP = 'aes256-wrap'
/** The initial value of RFC 3394. */
const WRAP_START = Buffer.from('a6a6a6a6a6a6a6a6', 'hex')

export interface DataKey {
  /** The id of the master key that wraps this data key. */
  readonly masterId: string
  readonly wrapped: Uint8Array
  readonly key: KeyObject
}

/**
 * Checks that the runtime supports AES Key Wrap. Without this check, a lack of support would show only as misleading
 * errors about damaged values.
 * @throws CacheError CONFIGURATION if this runtime cannot wrap keys
 */
export function requireKeyWrap(): void {
  if (getCiphers().includes(WRAP)) return
  throw new CacheError(
    'CONFIGURATION',
    `encryption needs the cipher ${WRAP}, which this runtime lacks: run the program on Node.js`,
  )
}

/**
 * Generates a data key and wraps it with the master key.
 * @param random the operating system's random source. The key consists of its output, which must be unpredictable.
 */
export function newDataKey(master: MasterKey, random: Random): DataKey {
  const raw = Buffer.allocUnsafeSlow(KEY_WORDS * 4)
  for (let word = 0; word < KEY_WORDS; word++) raw.writeUInt32LE(random.uint32(), word * 4)
  const cipher = createCipheriv(WRAP, master.key, WRAP_START)
  const wrapped = Buffer.concat([cipher.update(raw), cipher.final()])
  const key = createSecretKey(raw)
  raw.fill(0)
  return { masterId: master.id, wrapped, key }
}

/**
 * Unwraps a data key. @throws CacheError SERIALIZATION if a different master key wrapped it, or if `wrapped` was
 * modified
 */
export function openDataKey(master: MasterKey, wrapped: Uint8Array): DataKey {
  try {
    const cipher = createDecipheriv(WRAP, master.key, WRAP_START)
    const raw = Buffer.concat([cipher.update(wrapped), cipher.final()])
    const key = createSecretKey(raw)
    raw.fill(0)
    return { masterId: master.id, wrapped: Uint8Array.from(wrapped), key }
  } catch (cause) {
    throw new CacheError(
      'SERIALIZATION',
      `the encryption key ${master.id} of this process differs from the ${master.id} that was used, or the data was changed`,
      { cause },
    )
  }
}
