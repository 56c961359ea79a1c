/** The section `auth`: how clients and operators prove who they are. */

import type { SignedTokenOptions, TokenKeys } from '../security/signed-tokens.ts'
import { isTokenHash, type StaticToken } from '../security/tokens.ts'
import { choice, duration, folder, type Kind, name, names } from './kinds.ts'
import { inherited, list, option, optional, required, type Schema, section } from './option.ts'
import type { Problem } from './problems.ts'
import { type SecretOptions, secretOptions } from './secret.ts'

export interface AuthSection extends SecretOptions {
  mode: 'required' | 'optional'
  tokens?: TokenSection[] | undefined
  jwt?: JwtSection | undefined
}

interface TokenSection {
  name: string
  hash: string
  roles?: readonly string[] | undefined
}

interface JwtSection {
  secret?: string | undefined
  secretFile?: string | undefined
  publicKey?: string | undefined
  jwks?: string | undefined
  issuer?: string | undefined
  audience?: string | undefined
  leeway: number
  roles: string
  name: string
}

export interface AuthConfig {
  readonly mode: 'required' | 'optional'
  readonly tokens: readonly StaticToken[]
  readonly jwt?: SignedTokenOptions
}

const SECRET_BYTES_MIN = 32
const TOKENS_MAX = 1000
const SOURCES = ['secret', 'secretFile', 'publicKey', 'jwks'] as const
const URL_START = /^https?:\/\//i

const hash: Kind<string> = {
  allowed: '`sha256:` and 64 hexadecimal digits',
  example: 'as `ringcache token create` prints them',
  text: true,
  isSecret: true,
  parse: (value) => (typeof value === 'string' && isTokenHash(value) ? value : undefined),
}

const secret: Kind<string> = {
  allowed: `a string of at least ${SECRET_BYTES_MIN} bytes`,
  example: 'such as the output of `openssl rand -hex 32`',
  text: true,
  isSecret: true,
  parse: (value) =>
    typeof value === 'string' && Buffer.byteLength(value) >= SECRET_BYTES_MIN ? value : undefined,
}

const text: Kind<string> = {
  allowed: 'a string of 1 to 256 characters',
  text: true,
  parse: (value) =>
    typeof value === 'string' && value !== '' && value.length <= 256 && !value.includes('\0')
      ? value
      : undefined,
}

/**
 * The location of a JSON Web Key Set. A remote URL must use HTTPS, because an attacker who replaced the keys in transit
 * could sign any token.
 */
const keySet: Kind<string> = {
  allowed: 'a file path or an https:// URL (http:// only for localhost)',
  text: true,
  parse: (value) => {
    if (typeof value !== 'string' || !URL_START.test(value)) return folder.parse(value)
    if (!URL.canParse(value)) return undefined
    const { protocol, hostname, username, password } = new URL(value)
    const isLocal = ['localhost', '127.0.0.1', '[::1]'].includes(hostname)
    const isSafe = protocol === 'https:' || isLocal
    return isSafe && username === '' && password === '' ? value : undefined
  },
}

const token = section({
  name: required(
    name,
    'The name of the caller that uses the token. During a rotation, the old and the new token have the same name.',
  ),
  hash: required(hash, 'The SHA-256 hash of the token, as printed by `ringcache token create NAME`.'),
  roles: inherited(names, {
    description: "The caller's roles, which the access rules refer to. The `admin` role has full access.",
    otherwise: 'none',
  }),
})

const jwt = section({
  secret: inherited(secret, {
    description:
      'The shared secret that verifies tokens (HS256, HS384, HS512). Set exactly one of `secret`, `secretFile`, `publicKey` and `jwks`.',
    otherwise: 'none',
  }),
  secretFile: inherited(folder, {
    description: 'A file that contains the shared secret. Trailing whitespace is ignored.',
    otherwise: 'none',
  }),
  publicKey: inherited(folder, {
    description: 'A PEM file with the public keys or certificates that verify tokens.',
    otherwise: 'none',
  }),
  jwks: inherited(keySet, {
    description:
      'The file or URL of a JSON Web Key Set that verifies tokens. Nodes reload a file after 10 seconds and a URL after 10 minutes, or when a token names an unknown key.',
    otherwise: 'none',
  }),
  issuer: inherited(text, {
    description: 'The `iss` claim that tokens must have.',
    otherwise: 'any',
  }),
  audience: inherited(text, {
    description:
      'The `aud` claim that tokens must have. It is required with `jwks`. For Amazon Cognito access tokens, it is compared with the `client_id` claim.',
    otherwise: 'any',
  }),
  leeway: option(duration('0ms', '5m'), {
    description: 'The tolerated clock skew between the issuer and the nodes.',
    default: '30s',
  }),
  roles: option(text, {
    description:
      'The claim that contains the roles, as a list or a space-separated string. Use dots for a nested claim, such as `realm_access.roles`. Claim names that contain dots also work.',
    default: 'roles',
  }),
  name: option(text, { description: 'The claim that contains the name of the caller.', default: 'sub' }),
})

export const auth: Schema<AuthSection> = section({
  mode: option(choice('required', 'optional'), {
    description:
      'With `optional`, nodes also accept callers without credentials, so that you can introduce authentication in a running cluster. Invalid credentials are always rejected.',
    default: 'required',
  }),
  ...secretOptions,
  tokens: optional(list(token, TOKENS_MAX)),
  jwt: optional(jwt),
})

export function authOf({ mode, tokens = [], jwt: signed }: AuthSection): AuthConfig {
  return {
    mode,
    tokens: tokens.map((one) => ({ name: one.name, hash: one.hash, roles: one.roles ?? [] })),
    ...(signed === undefined ? {} : { jwt: jwtOf(signed) }),
  }
}

export function withAuthPaths(config: AuthConfig, change: (path: string) => string): AuthConfig {
  const { jwt: signed } = config
  if (signed === undefined || !('path' in signed.keys)) return config
  return { ...config, jwt: { ...signed, keys: { ...signed.keys, path: change(signed.keys.path) } } }
}

/** Returns whether clients can authenticate with tokens, either static tokens or JWTs. */
export function needsTokens({ tokens, jwt: signed }: AuthSection): boolean {
  return tokens !== undefined || signed !== undefined
}

export function authContradictions({ auth: { jwt: signed } }: { readonly auth: AuthSection }): Problem[] {
  if (signed === undefined) return []
  const path = ['auth', 'jwt']
  const given = SOURCES.filter((source) => signed[source] !== undefined)
  if (given.length === 0) return [{ path, message: ` has no key source; set one of ${SOURCES.join(', ')}` }]
  if (given.length > 1) return [{ path, message: ` has ${given.join(' and ')}; keep only one of them` }]
  if (signed.jwks === undefined || signed.audience !== undefined) return []
  const message =
    ' has jwks but no audience; set the audience of the tokens for this cluster, because the issuer signs tokens for other services with the same keys'
  return [{ path, message }]
}

function jwtOf(signed: JwtSection): SignedTokenOptions {
  const { issuer, audience, leeway, roles, name: claim } = signed
  return {
    keys: keysOf(signed),
    ...(issuer === undefined ? {} : { issuer }),
    ...(audience === undefined ? {} : { audience }),
    leewayMs: leeway,
    roles: roles.split('.'),
    name: claim.split('.'),
  }
}

function keysOf({ secret: shared, secretFile, publicKey, jwks = '' }: JwtSection): TokenKeys {
  if (shared !== undefined) return { type: 'secret', secret: shared }
  if (secretFile !== undefined) return { type: 'secretFile', path: secretFile }
  if (publicKey !== undefined) return { type: 'publicKey', path: publicKey }
  return URL_START.test(jwks) ? { type: 'jwksUrl', url: jwks } : { type: 'jwksFile', path: jwks }
}
