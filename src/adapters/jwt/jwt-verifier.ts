/**
 * Verifies JSON Web Tokens with the package jose, which is loaded only if the configuration needs it. To avoid the
 * pitfalls listed in RFC 8725, the key determines which algorithms are allowed, and every token must have an expiry
 * time.
 */

import type { CryptoKey, JWK, JWTPayload } from 'jose'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { Identity } from '../../security/identity.ts'
import type { SignedTokenOptions, TokenKeys, TokenVerifier } from '../../security/signed-tokens.ts'
import { KeySet } from './key-set.ts'

type Jose = typeof import('jose')
type Key = CryptoKey | Uint8Array

const TEXT_LENGTH_MAX = 256
/** The last time that a Date can hold. */
const TIME_MAX_MS = 8.64e15
const SHARED: readonly string[] = ['HS256', 'HS384', 'HS512']
const PUBLIC: readonly string[] = [
  ...['RS', 'PS', 'ES'].flatMap((family) => [256, 384, 512].map((bits) => `${family}${bits}`)),
  'EdDSA',
  'Ed25519',
]
const ALGORITHMS: Readonly<Record<TokenKeys['type'], readonly string[]>> = {
  secret: SHARED,
  secretFile: SHARED,
  publicKey: PUBLIC,
  jwksUrl: PUBLIC,
  jwksFile: [...PUBLIC, ...SHARED],
}

export class JwtVerifier implements TokenVerifier {
  readonly #options: SignedTokenOptions
  readonly #clock: Clock
  readonly #jose: Jose
  readonly #keys: KeySet
  /** A single-key JWK set for each public key. jose uses the set to decide whether the key fits an algorithm. */
  readonly #selectors = new WeakMap<JWK, (header: { alg: string }) => Promise<CryptoKey>>()
  readonly #signers = new WeakMap<Identity, JWK>()

  private constructor(options: SignedTokenOptions, clock: Clock, jose: Jose, keys: KeySet) {
    this.#options = options
    this.#clock = clock
    this.#jose = jose
    this.#keys = keys
  }

  /** @throws CacheError CONFIGURATION when the package is missing, or a file with keys can't be used */
  static async open(
    options: SignedTokenOptions,
    ports: { readonly clock: Clock; readonly log: Log },
  ): Promise<JwtVerifier> {
    const jose = await import('jose').catch((cause: unknown) => {
      throw new CacheError(
        'CONFIGURATION',
        'auth.jwt needs the package jose: run `npm install jose` where ringcache is installed',
        { cause },
      )
    })
    const keys = new KeySet(options.keys, ports)
    await keys.open()
    return new JwtVerifier(options, ports.clock, jose, keys)
  }

  async verify(token: string): Promise<Identity> {
    const { alg = '', kid } = this.#header(token)
    const algorithms = ALGORITHMS[this.#options.keys.type]
    if (!algorithms.includes(alg))
      throw refused(`it is signed with ${shown(alg)}, not with one of ${algorithms.join(', ')}`)
    for (const jwk of await this.#keys.find(kid)) {
      const key = await this.#keyForAlgorithm(jwk, alg)
      const payload = key && (await this.#payload(token, key, alg))
      if (payload === undefined) continue
      const identity = this.#identity(payload)
      this.#signers.set(identity, jwk)
      return identity
    }
    throw refused('it is not signed with a key that the cluster knows')
  }

  isWithdrawn(identity: Identity): boolean {
    const key = this.#signers.get(identity)
    return key !== undefined && !this.#keys.has(key)
  }

  /** Returns the verification key for `jwk`, or undefined if the key does not fit the algorithm `alg`. */
  async #keyForAlgorithm(jwk: JWK, alg: string): Promise<Key | undefined> {
    if (jwk.kty === 'oct')
      return SHARED.includes(alg) && (jwk.alg ?? alg) === alg
        ? Buffer.from(jwk.k ?? '', 'base64url')
        : undefined
    const select = this.#selectors.get(jwk) ?? this.#jose.createLocalJWKSet({ keys: [jwk] })
    this.#selectors.set(jwk, select)
    return select({ alg }).catch(() => undefined)
  }

  #header(token: string): { alg?: string | undefined; kid?: string | undefined } {
    try {
      return this.#jose.decodeProtectedHeader(token)
    } catch {
      throw refused('it is malformed')
    }
  }

  /**
   * Verifies the token with one key.
   * @returns the token's claims, or undefined if the token was not signed with this key
   */
  async #payload(token: string, key: Key, alg: string): Promise<JWTPayload | undefined> {
    const { issuer, audience, leewayMs } = this.#options
    try {
      const { payload } = await this.#jose.jwtVerify(token, key, {
        algorithms: [alg],
        requiredClaims: ['exp'],
        clockTolerance: leewayMs / 1000,
        currentDate: new Date(this.#clock.wallMs()),
        ...(issuer === undefined ? {} : { issuer }),
        ...(audience === undefined || isOfCognitoClient(this.#jose.decodeJwt(token), audience)
          ? {}
          : { audience }),
      })
      return payload
    } catch (error) {
      const { errors } = this.#jose
      if (error instanceof errors.JWSSignatureVerificationFailed) return undefined
      if (error instanceof errors.JWTExpired)
        throw refused(
          `it expired at ${timeText(this.#jose.decodeJwt(token).exp)}: \`auth.token\` may be a function that returns a new one`,
        )
      if (error instanceof errors.JWTClaimValidationFailed)
        throw refused(
          error.reason === 'missing'
            ? `it has no claim ${error.claim}`
            : `its claim ${error.claim} is not the one that the cluster expects`,
        )
      throw refused('it is malformed')
    }
  }

  #identity(payload: JWTPayload): Identity {
    const { name: nameClaim, roles: rolesClaim, leewayMs } = this.#options
    const name = claimAt(payload, nameClaim)
    if (typeof name !== 'string' || name === '' || name.length > TEXT_LENGTH_MAX)
      throw refused(`its claim ${nameClaim.join('.')} is not a string of 1 to ${TEXT_LENGTH_MAX} characters`)
    const { exp = 0, jti } = payload
    return {
      name,
      roles: rolesOf(claimAt(payload, rolesClaim)),
      proof: 'token',
      expiresAtMs: Math.min(TIME_MAX_MS, exp * 1000 + leewayMs),
      ...(typeof jti === 'string' ? { credential: jti } : {}),
    }
  }
}

/**
 * Returns whether the claims belong to an Amazon Cognito access token for `audience`. Such tokens have no `aud` claim,
 * and name the application in `client_id` instead.
 */
function isOfCognitoClient(claims: JWTPayload, audience: string): boolean {
  return claims.aud === undefined && claims['token_use'] === 'access' && claims['client_id'] === audience
}

/**
 * Looks up a nested claim.
 * @param path the claim's path, split at dots. Several parts may together form one property name, as in
 * `kubernetes.io.namespace`.
 */
function claimAt(claims: unknown, path: readonly string[]): unknown {
  if (path.length === 0) return claims
  if (typeof claims !== 'object' || claims === null) return undefined
  for (let parts = 1; parts <= path.length; parts++) {
    const name = path.slice(0, parts).join('.')
    if (!Object.hasOwn(claims, name)) continue
    const found = claimAt((claims as Readonly<Record<string, unknown>>)[name], path.slice(parts))
    if (found !== undefined) return found
  }
  return undefined
}

/**
 * Extracts the roles from a claim, which is either a list or a space-separated string like the claim `scope` (RFC
 * 8693).
 */
function rolesOf(claim: unknown): string[] {
  const roles: unknown[] = typeof claim === 'string' ? claim.split(' ') : Array.isArray(claim) ? claim : []
  return roles
    .filter((role) => typeof role === 'string')
    .filter((role) => role !== '' && role.length <= TEXT_LENGTH_MAX)
}

function timeText(seconds: number | undefined): string {
  const ms = (seconds ?? 0) * 1000
  return Math.abs(ms) <= TIME_MAX_MS ? new Date(ms).toISOString() : 'another time'
}

function shown(algorithm: string): string {
  return JSON.stringify(String(algorithm).slice(0, 32))
}

function refused(why: string): CacheError {
  return new CacheError('UNAUTHENTICATED', `the token is not accepted: ${why}`)
}
