/**
 * Parses values that an operator has typed. A value is JSON, and may use the `$` type tags of exports
 * (docs/reference/export.md). Numbers that would be rounded are refused.
 */

import { buffer } from 'node:stream/consumers'
import { parseExactJson } from '../../../admin/export/exact-json.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { encodingOf } from '../../../kernel/text/file-text.ts'

/** The help text for an argument that `readValue` parses. */
export const VALUE_HELP = `JSON, such as 12, '"Ada"' or '{"name":"Ada"}'; - reads from stdin`

/** @param isString whether to take the argument as a literal string instead of parsing it as JSON */
export async function readValue(argument: string, isString = false): Promise<unknown> {
  const text = argument === '-' ? await readStdin() : argument
  return isString ? text : parseValue(text)
}

/** @throws CacheError INVALID_ARGUMENT if the text is not JSON, or contains a number that parsing would round */
function parseValue(text: string): unknown {
  try {
    return parseExactJson(text.replace(/^\ufeff/, ''), 'refuse', '').value
  } catch (cause) {
    if (cause instanceof CacheError) throw new CacheError('INVALID_ARGUMENT', cause.message, { cause })
    throw new CacheError(
      'INVALID_ARGUMENT',
      `the value is not JSON (${(cause as Error).message}); to pass a string, use --text or put JSON quotes inside the shell's quotes: '"text"'`,
      { cause },
    )
  }
}

async function readStdin(): Promise<string> {
  const bytes = await buffer(process.stdin)
  try {
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes)
  } catch (cause) {
    throw new CacheError('INVALID_ARGUMENT', 'stdin is not UTF-8', { cause })
  }
}
