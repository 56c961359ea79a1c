/** Reads encryption keys from a file or from the environment. */

import { access, readFile } from 'node:fs/promises'
import { pathToFileURL } from 'node:url'
import { CacheError } from '../../kernel/errors.ts'
import { shownPath, shownVariable, unreadable } from '../../kernel/secret-places.ts'
import { checkedTextOfFile } from '../../kernel/text/file-text.ts'
import type { GivenKeys, KeyProvider } from '../../security/encryption-keys.ts'
import type { KeyPlace } from '../../security/key-places.ts'

export function keysFrom(place: KeyPlace): KeyProvider {
  if ('file' in place) return () => keysOfFile(place.file)
  return 'module' in place ? () => keysOfModule(place.module) : () => keysOfVariable(place.env)
}

async function keysOfFile(file: string): Promise<string> {
  const bytes = await readFile(file).catch((cause: unknown) => {
    throw new CacheError('CONFIGURATION', `the encryption keys in ${unreadable(file, cause)}`)
  })
  return checkedTextOfFile(bytes, shownPath(file))
}

async function keysOfModule(path: string): Promise<GivenKeys> {
  // Check that the file exists before importing it. An error from `import` would print the path unredacted, even if it
  // contains a secret.
  await access(path).catch((cause: unknown) => {
    throw new CacheError('CONFIGURATION', `the module for encryption keys ${unreadable(path, cause)}`)
  })
  const loaded = (await import(/* webpackIgnore: true */ pathToFileURL(path).href)) as {
    readonly default?: unknown
  }
  if (typeof loaded.default === 'function') return (loaded.default as KeyProvider)()
  throw new CacheError(
    'CONFIGURATION',
    `${path} has no default export that is a function and returns encryption keys`,
  )
}

function keysOfVariable(name: string): string {
  const keys = process.env[name]
  if (keys !== undefined && keys.trim() !== '') return keys
  throw new CacheError(
    'CONFIGURATION',
    `the environment variable ${shownVariable(name)} has no encryption keys: give id:key, with a key of \`openssl rand -base64 32\``,
  )
}
