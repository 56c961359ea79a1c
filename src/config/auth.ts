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

/** Keys that somebody on the way could replace would let everybody in. */
const keySet: Kind<string> = {
  allowed: 'the path of a file, or a URL with https:// (http:// only on this machine)',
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
  name: required(name, 'Who uses the token. While one token replaces another, both have the same name.'),
  hash: required(hash, 'SHA-256 of the token. `ringcache token create NAME` prints it with the token.'),
  roles: inherited(names, {
    description: 'What the rules of access know the caller by. `admin` may do everything.',
    otherwise: 'none',
  }),
})

const jwt = section({
  secret: inherited(secret, {
    description:
      'Tokens are signed with this secret (HS256, HS384, HS512). Give one of `secret`, `secretFile`, `publicKey` and `jwks`.',
    otherwise: 'none',
  }),
  secretFile: inherited(folder, {
    description: 'As `secret`, in a file. Space at its end does not count.',
    otherwise: 'none',
  }),
  publicKey: inherited(folder, {
    description:
      'Tokens are signed with the key that belongs to one of the public keys or certificates in this file, in PEM.',
    otherwise: 'none',
  }),
  jwks: inherited(keySet, {
    description:
      'Tokens are signed with a key of this JSON Web Key Set: a file or a URL. Nodes read a file again after 10 seconds and a URL after 10 minutes, or when a token names another key.',
    otherwise: 'none',
  }),
  issuer: inherited(text, {
    description: 'The claim `iss` that tokens must have.',
    otherwise: 'any',
  }),
  audience: inherited(text, {
    description:
      'The claim `aud` that tokens must have. With `jwks` it is required. For access tokens of Amazon Cognito: the claim `client_id`.',
    otherwise: 'any',
  }),
  leeway: option(duration('0ms', '5m'), {
    description: 'By how much the clocks of the issuer and of the nodes may differ.',
    default: '30s',
  }),
  roles: option(text, {
    description:
      'The claim with the roles: a list, or a string with spaces between them. `realm_access.roles` is a claim inside another. Names of claims may have dots, too.',
    default: 'roles',
  }),
  name: option(text, { description: 'The claim with the name of the caller.', default: 'sub' }),
})

export const auth: Schema<AuthSection> = section({
  mode: option(choice('required', 'optional'), {
    description:
      '`optional`: a node also takes callers without any credentials, while a cluster changes over to them. Wrong credentials are always refused.',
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

/** Whether clients need credentials, other than a certificate. */
export function needsTokens({ tokens, jwt: signed }: AuthSection): boolean {
  return tokens !== undefined || signed !== undefined
}

export function authContradictions({ auth: { jwt: signed } }: { readonly auth: AuthSection }): Problem[] {
  if (signed === undefined) return []
  const path = ['auth', 'jwt']
  const given = SOURCES.filter((source) => signed[source] !== undefined)
  if (given.length !== 1)
    return [
      {
        path,
        message:
          given.length === 0
            ? ` says nothing of the keys; write one of ${SOURCES.join(', ')}`
            : ` has ${given.join(' and ')}; leave all but one out`,
      },
    ]
  if (signed.jwks === undefined || signed.audience !== undefined) return []
  return [
    {
      path,
      message:
        ' has jwks but no audience; write the one that the issuer gives to tokens for this cluster, because it signs those for others with the same keys',
    },
  ]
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
