/**
 * Reads the authentication token of a client or command from the environment. The token is never taken from the command
 * line, which other users can read.
 */

import { readFile } from 'node:fs/promises'
import { CacheError } from '../../kernel/errors.ts'
import { unreadable } from '../../kernel/secret-places.ts'
import { checkedTextOfFile } from '../../kernel/text/file-text.ts'

/**
 * Returns the token in RINGCACHE_TOKEN, or a function that reads the token from the file named in RINGCACHE_TOKEN_FILE.
 * The file is read again when the token is about to expire or is refused.
 */
export function environmentToken(
  variables: Readonly<Record<string, string | undefined>>,
): string | (() => Promise<string>) | undefined {
  const { RINGCACHE_TOKEN: token = '', RINGCACHE_TOKEN_FILE: path = '' } = variables
  if (token.trim() !== '') return token.trim()
  return path.trim() === '' ? undefined : () => tokenIn(path)
}

async function tokenIn(path: string): Promise<string> {
  const bytes = await readFile(path).catch((cause: unknown) => {
    throw new CacheError(
      'CONFIGURATION',
      `RINGCACHE_TOKEN_FILE: ${unreadable(path, cause)}. To pass the token itself, use RINGCACHE_TOKEN`,
    )
  })
  return checkedTextOfFile(bytes, 'RINGCACHE_TOKEN_FILE').trim()
}
