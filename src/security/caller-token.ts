/**
 * Tokens with which a node vouches for a caller to the other nodes of its cluster. The signing key is in the topology
 * record, and only nodes know it. A token is valid for two minutes, with a tolerance of 30 s for clock skew.
 */

import { createHmac, timingSafeEqual } from 'node:crypto'
import type { Identity } from './identity.ts'

const PREFIX = 'rcn_'
export const CALLER_TOKEN_MS = 120_000
const CLOCKS_DIFFER_MS = 30_000

interface Vouched {
  readonly name: string
  readonly roles: readonly string[]
  readonly proof: Identity['proof']
  /** The time at which the token expires, in milliseconds since the Unix epoch. */
  readonly untilMs: number
}

export function isCallerToken(token: string): boolean {
  return token.startsWith(PREFIX)
}

export function writeCallerToken(key: string, { name, roles, proof }: Identity, nowMs: number): string {
  const vouched: Vouched = { name, roles, proof, untilMs: Math.floor(nowMs + CALLER_TOKEN_MS) }
  const text = Buffer.from(JSON.stringify(vouched)).toString('base64url')
  return `${PREFIX}${text}.${signatureOf(key, text).toString('base64url')}`
}

/** @returns the identity in the token, or undefined if no node of this cluster signed the token or if it has expired */
export function readCallerToken(key: string, token: string, nowMs: number): Identity | undefined {
  const [text = '', signature = '', ...rest] = token.slice(PREFIX.length).split('.')
  const given = Buffer.from(signature, 'base64url')
  const right = signatureOf(key, text)
  if (rest.length > 0 || given.length !== right.length || !timingSafeEqual(given, right)) return undefined
  const { name, roles, proof, untilMs } = JSON.parse(Buffer.from(text, 'base64url').toString()) as Vouched
  const expiresAtMs = untilMs + CLOCKS_DIFFER_MS
  return expiresAtMs > nowMs ? { name, roles, proof, expiresAtMs } : undefined
}

function signatureOf(key: string, text: string): Buffer {
  // Sign with a derived key, so that the signing key is used for nothing but caller tokens.
  const derived = createHmac('sha256', key).update('ringcache caller token').digest()
  return createHmac('sha256', derived).update(text).digest()
}
