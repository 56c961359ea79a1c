/** The section `encryption`: the keys with which nodes encrypt what they store. */

import { KEYS_VARIABLE } from '../security/key-places.ts'
import { folder, name } from './kinds.ts'
import { inherited, optional, type Schema, section } from './option.ts'
import { conflict, type Problem } from './problems.ts'

export interface EncryptionSection {
  file?: string | undefined
  variable?: string | undefined
  module?: string | undefined
}

/** The source of the encryption keys. */
export type EncryptionConfig =
  { readonly file: string } | { readonly env: string } | { readonly module: string }

export const encryptionSchema: Schema<EncryptionSection | undefined> = optional(
  section({
    file: inherited(folder, {
      description:
        'A file with one `id:key` line per key, where each key is 32 bytes in base64. The first key encrypts snapshots and backups, and all keys can decrypt.',
      otherwise: 'none',
    }),
    variable: inherited(name, {
      description: 'The environment variable that contains the keys.',
      otherwise: `${KEYS_VARIABLE}, unless \`file\` or \`module\` is set`,
    }),
    module: inherited(folder, {
      description:
        'A JavaScript module whose default export is a function that returns the keys, for example from a key management service.',
      otherwise: 'none',
    }),
  }),
)

export function encryptionContradictions(section: EncryptionSection | undefined): Problem[] {
  const given = Object.entries(section ?? {}).filter(([, value]) => value !== undefined)
  const reason = `encryption.${given[0]?.[0]} is also set; remove one of them`
  return given.slice(1).map(([option, found]) => conflict(['encryption', option], found, reason))
}

export function encryptionOf({ file, variable, module }: EncryptionSection): EncryptionConfig {
  if (file !== undefined) return { file }
  return module === undefined ? { env: variable ?? KEYS_VARIABLE } : { module }
}

/** Returns the encryption settings with `change` applied to the file or module path. */
export function withKeyPaths(config: EncryptionConfig, change: (path: string) => string): EncryptionConfig {
  if ('file' in config) return { file: change(config.file) }
  return 'module' in config ? { module: change(config.module) } : config
}
