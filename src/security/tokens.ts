/**
 * Static tokens: 256 random bits each, of which the configuration holds the SHA-256. Nobody can guess so many bits, so
 * a slow hash, as passwords need it, would only cost time.
 */

import { createHash, timingSafeEqual } from 'node:crypto'
import { CacheError } from '../kernel/errors.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { Identity } from './identity.ts'

/** Tells secret scanners and people what a string is. */
const TOKEN_PREFIX = 'rct_'
const TOKEN_DIGITS = 64
const HASH_PREFIX = 'sha256:'
const BEARER = /^bearer +([\x21-\x7e]+) *$/i
const HASH: RegExp = /^sha256:[0-9a-f]{64}$/

export interface StaticToken {
  /** Of the caller. Several tokens may have the same name, while one replaces the other. */
  readonly name: string
  /** `sha256:` and 64 hexadecimal digits. */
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

/** Whether the text is a token, and not a name for one. */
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

  /** Compares with every hash, so that the time says nothing about them. */
  find(token: string): Identity | undefined {
    const hash = createHash('sha256').update(token).digest()
    let found: Identity | undefined
    for (const one of this.#tokens) if (timingSafeEqual(hash, one.hash)) found ??= one.identity
    return found
  }
}

/** The token in `authorization: Bearer TOKEN` (RFC 6750); empty if there is none. @throws CacheError UNAUTHENTICATED */
export function bearerTokenOf(values: readonly string[], place: 'metadata' | 'header'): string {
  if (values.length === 0) return ''
  const token = values.length === 1 ? BEARER.exec(values[0] ?? '')?.[1] : undefined
  if (token !== undefined) return token
  throw new CacheError(
    'UNAUTHENTICATED',
    `the \`authorization\` ${place} is malformed: send \`Bearer\` followed by the token`,
  )
}
