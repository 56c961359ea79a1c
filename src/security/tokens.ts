/**
 * Creates and verifies static tokens. A token has 256 random bits, and the configuration holds only its SHA-256 hash.
 * Nobody can guess that many bits, so a slow password hash would only cost time.
 */

import { createHash, timingSafeEqual } from 'node:crypto'
import { CacheError } from '../kernel/errors.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { Identity } from './identity.ts'

/** The prefix by which secret scanners and people recognize a string as a token. */
const TOKEN_PREFIX = 'rct_'
const TOKEN_DIGITS = 64
const HASH_PREFIX = 'sha256:'
const BEARER = /^bearer +([\x21-\x7e]+) *$/i
const HASH: RegExp = /^sha256:[0-9a-f]{64}$/

export interface StaticToken {
  /** The caller's name. Several tokens may share a name, which allows a new token to replace an old token gradually. */
  readonly name: string
  /** The hash of the token, written as `sha256:` followed by 64 hexadecimal digits. */
  readonly hash: string
  readonly roles: readonly string[]
}

export function newToken(random: Random): string {
  return TOKEN_PREFIX + randomHex(random, TOKEN_DIGITS)
}

export function hashOfToken(token: string): string {
  return HASH_PREFIX + createHash('sha256').update(token).digest('hex')
}

export function isTokenHash(text: string): boolean {
  return HASH.test(text)
}

/** Returns whether the text looks like an actual token (static or JWT), as opposed to the name of a token. */
export function isSecret(text: string): boolean {
  return text.startsWith(TOKEN_PREFIX) || /^eyJ[\w-]*\.[\w-]+\.[\w-]*$/.test(text)
}

export class StaticTokens {
  readonly #tokens: readonly { readonly hash: Buffer; readonly identity: Identity }[]

  constructor(tokens: readonly StaticToken[]) {
    this.#tokens = tokens.map(({ name, hash, roles }) => ({
      hash: Buffer.from(hash.slice(HASH_PREFIX.length), 'hex'),
      identity: { name, roles, proof: 'token', credential: hash },
    }))
  }

  /**
   * Returns the identity that belongs to a token. All configured hashes are compared, so that the timing reveals
   * nothing about them.
   */
  find(token: string): Identity | undefined {
    const hash = createHash('sha256').update(token).digest()
    let found: Identity | undefined
    for (const one of this.#tokens) if (timingSafeEqual(hash, one.hash)) found ??= one.identity
    return found
  }
}

/**
 * Extracts the token from `authorization: Bearer TOKEN` (RFC 6750). Returns an empty string if `values` is empty.
 * @throws CacheError UNAUTHENTICATED if the value is malformed
 */
export function bearerTokenOf(values: readonly string[], place: 'metadata' | 'header'): string {
  if (values.length === 0) return ''
  const token = values.length === 1 ? BEARER.exec(values[0] ?? '')?.[1] : undefined
  if (token !== undefined) return token
  throw new CacheError(
    'UNAUTHENTICATED',
    `the \`authorization\` ${place} is malformed: send \`Bearer\` followed by the token`,
  )
}
