/** The external sources of encryption keys: a file, an environment variable or a module. adapters/keys reads them. */

import type { KeyProvider } from './encryption-keys.ts'

/** The environment variable from which keys are read if no other source is configured. */
export const KEYS_VARIABLE = 'RINGCACHE_ENCRYPTION_KEYS'

export type KeyPlace = { readonly file: string } | { readonly env: string } | { readonly module: string }

/** Returns a provider that reads the keys from `place` on every call. */
export type KeysFrom = (place: KeyPlace) => KeyProvider
