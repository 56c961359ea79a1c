/** The options of the `auth` section with which the nodes of a cluster authenticate each other. */

import type { Kind } from './kinds.ts'
import { inherited, type Schema } from './option.ts'
import type { Problem } from './problems.ts'
import type { Variables } from './variables.ts'

export interface SecretOptions {
  secret?: string | undefined
  previousSecret?: string | undefined
}

export interface PeersConfig {
  /**
   * The current secret, followed by the previous secret during a rotation. An empty list means that nodes need no
   * secret.
   */
  readonly secrets: readonly string[]
  /** Whether nodes without a secret are accepted too, so that a running cluster can introduce a secret. */
  readonly isOptional: boolean
}

const SECRET_VARIABLE = 'RINGCACHE_SECRET'
const LENGTH_MIN = 32
const LENGTH_MAX = 1024

const secret: Kind<string> = {
  allowed: `a string of ${LENGTH_MIN} to ${LENGTH_MAX} characters`,
  example: 'such as the output of `openssl rand -hex 32`',
  text: true,
  isSecret: true,
  parse: (value) => {
    const text = typeof value === 'string' ? value.trim() : ''
    return text.length >= LENGTH_MIN && text.length <= LENGTH_MAX ? text : undefined
  },
}

export const secretOptions: {
  readonly secret: Schema<string | undefined>
  readonly previousSecret: Schema<string | undefined>
} = {
  secret: inherited(secret, {
    description:
      'The secret that the nodes of the cluster share. A node accepts streams only from nodes that prove that they know it.',
    otherwise: `the environment variable ${SECRET_VARIABLE}; without it, nodes need no secret`,
  }),
  previousSecret: inherited(secret, {
    description: 'A second secret that nodes also accept while you rotate `secret`.',
    otherwise: 'none',
  }),
}

/** Returns the `auth` options with the secret taken from the environment, if the file does not set a secret. */
export function withSecret<T extends SecretOptions>(auth: T, variables: Variables, problems: Problem[]): T {
  const found = variables[SECRET_VARIABLE]
  if (auth.secret !== undefined || found === undefined || found === '') return auth
  const value = secret.parse(found)
  if (value === undefined)
    problems.push({
      path: ['auth', 'secret'],
      message: `: the environment variable ${SECRET_VARIABLE} is invalid; allowed: ${secret.allowed}, ${secret.example}`,
    })
  return { ...auth, secret: value }
}

export function peersOf({
  mode,
  secret,
  previousSecret,
}: SecretOptions & { readonly mode: string }): PeersConfig {
  return {
    secrets: [secret, previousSecret].filter((one) => one !== undefined),
    isOptional: mode === 'optional',
  }
}
