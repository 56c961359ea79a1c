/** Reads values that an operator typed: JSON with the `$` members of exports (docs/reference/export.md), and exact numbers. */

import { buffer } from 'node:stream/consumers'
import { parseExactJson } from '../../../admin/export/exact-json.ts'
import { CacheError } from '../../../kernel/errors.ts'

/** In place of a value: read it from stdin. */
export const STDIN = '-'

/** @throws CacheError INVALID_ARGUMENT when the text is not JSON, or has a number that would change */
export function typedValue(text: string): unknown {
  try {
    return parseExactJson(text.replace(/^\ufeff/, ''), 'refuse', '').value
  } catch (cause) {
    if (cause instanceof CacheError) throw new CacheError('INVALID_ARGUMENT', cause.message, { cause })
    throw new CacheError(
      'INVALID_ARGUMENT',
      `the value is not JSON (${(cause as Error).message}); a string needs --text, or quotes inside those of the shell: '"text"'`,
      { cause },
    )
  }
}

export async function readStdin(): Promise<string> {
  const bytes = await buffer(process.stdin)
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
  } catch (cause) {
    throw new CacheError('INVALID_ARGUMENT', 'stdin is not UTF-8', { cause })
  }
}
