/**
 * Parses master keys from their text form: `id:key` pairs, separated by commas or line breaks. The first key encrypts,
 * and every key can decrypt.
 *
 * ```
 * # since January; created with: openssl rand -base64 32
 * 2026-01:mUf2m7sS6nXlN8m2o1u1Q5yQx4m3m7b9T0r1c2d3e4g=
 * ```
 *
 * Error messages contain key ids, but never keys.
 */

import { createSecretKey, type KeyObject } from 'node:crypto'
import { CacheError } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'

/** A master key. Its id is stored unencrypted with all data that the key protects. */
export interface EncryptionKey {
  /** The key's name, made of 1 to 32 letters, digits, dots, hyphens and underscores. A new key needs a new id. */
  readonly id: string
  /** The 32 bytes of the key, either raw or as a base64 or hexadecimal string. */
  readonly key: Uint8Array | string
}

/** Master keys, given as a string of `id:key` pairs or as an array. The first key is used for encryption. */
export type GivenKeys = string | readonly EncryptionKey[]

/**
 * Returns the current master keys. ringcache calls this function periodically, and whenever it finds data that was
 * encrypted with an unknown key.
 */
export type KeyProvider = () => GivenKeys | Promise<GivenKeys>

export interface MasterKey {
  readonly id: string
  readonly key: KeyObject
}

export const KEY_ID_MAX = 32
const KEY_BYTES = 32
const KEYS_MAX = 1000
const ID = /^[A-Za-z0-9._-]{1,32}$/
const HOW = 'create one with `openssl rand -base64 32`'

/**
 * Parses and validates master keys.
 * @throws CacheError CONFIGURATION for invalid keys. The message never contains a key.
 */
export function readKeys(given: unknown): readonly MasterKey[] {
  const keys = (typeof given === 'string' ? pairsOf(given) : listOf(given)).map(readKey)
  if (keys.length === 0) throw configurationError(`there is no encryption key: give id:key; ${HOW}`)
  if (keys.length > KEYS_MAX)
    throw configurationError(`${keys.length} encryption keys; at most ${KEYS_MAX} are read: drop old ones`)
  const ids = new Set<string>()
  for (const { id } of keys) {
    if (ids.has(id)) throw configurationError(`two encryption keys have the id ${id}`)
    ids.add(id)
  }
  return keys
}

function pairsOf(text: string): EncryptionKey[] {
  const pairs = text
    .split(/\r?\n/)
    .map((line) => line.replace(/^\uFEFF?\s*#.*$/, ''))
    .join(',')
    .split(',')
    .map((pair) => pair.trim())
    .filter((pair) => pair !== '')
  return pairs.map((pair, i) => {
    const colon = pair.indexOf(':')
    // Identify the invalid item by its position. Do not quote it, because an item without an id may be the secret key
    // itself.
    if (colon < 0)
      throw configurationError(`encryption key ${i + 1} has no id: write id:key, such as 2026-01:…`)
    return { id: pair.slice(0, colon).trim(), key: pair.slice(colon + 1).trim() }
  })
}

function listOf(given: unknown): readonly EncryptionKey[] {
  if (Array.isArray(given)) return given as readonly EncryptionKey[]
  throw configurationError("encryption keys are a string such as 'id:key', or an array such as [{ id, key }]")
}

function readKey(given: EncryptionKey | null | undefined, i: number): MasterKey {
  const { id, key } = (given ?? {}) as { readonly id?: unknown; readonly key?: unknown }
  if (typeof id !== 'string' || !ID.test(id))
    throw configurationError(
      `the id of encryption key ${i + 1} is not 1 to ${KEY_ID_MAX} letters, digits, dots, hyphens and underscores`,
    )
  const bytes = typeof key === 'string' ? bytesOf(key) : key
  if (!(bytes instanceof Uint8Array) && !ArrayBuffer.isView(bytes))
    throw configurationError(`the encryption key ${id} is neither bytes nor base64: ${HOW}`)
  if (bytes.byteLength !== KEY_BYTES)
    throw configurationError(
      `the encryption key ${id} has ${bytes.byteLength} bytes, not ${KEY_BYTES}: ${HOW}`,
    )
  refuseUnknown(given, ['id', 'key'], 'an encryption key')
  return { id, key: createSecretKey(Buffer.from(bytes as Uint8Array)) }
}

function bytesOf(text: string): Uint8Array | undefined {
  if (/^[0-9a-f]{64}$/i.test(text)) return Buffer.from(text, 'hex')
  return /^[A-Za-z0-9+/_-]+={0,2}$/.test(text) ? Buffer.from(text, 'base64') : undefined
}

function configurationError(message: string): CacheError {
  return new CacheError('CONFIGURATION', message)
}
