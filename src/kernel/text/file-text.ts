/**
 * Decodes the files of users. A file is UTF-8, unless a byte-order mark declares UTF-16, as Windows PowerShell writes
 * it. No other encoding is supported, and none is guessed.
 */

import { CacheError } from '../errors.ts'

/** The end of a message about a line, which says why the line is not text. */
export const HAS_NUL =
  'contains NUL bytes, so the file is binary data, UTF-32, or UTF-16 without a byte-order mark; use a text file in UTF-8'

export function encodingOf([first, second]: Uint8Array): 'utf-8' | 'utf-16le' | 'utf-16be' {
  if (first === 0xff && second === 0xfe) return 'utf-16le'
  return first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8'
}

/** Returns the text without its byte-order mark. Invalid bytes become U+FFFD, which suits PEM with its free comments. */
export function textOfFile(bytes: Uint8Array): string {
  return new TextDecoder(encodingOf(bytes)).decode(bytes)
}

/** @throws CacheError CONFIGURATION that names the first line with a NUL, an invalid byte or U+FFFD */
export function checkedTextOfFile(bytes: Uint8Array, name: string): string {
  const text = textOfFile(bytes)
  const at = text.search(/[\0\ufffd]/)
  if (at < 0) return text
  const line = text.slice(0, at).split('\n').length
  const cause =
    text[at] === '\0' ? HAS_NUL : `is not valid ${encodingOf(bytes).toUpperCase()}; save the file as UTF-8`
  throw new CacheError('CONFIGURATION', `line ${line} of ${name} ${cause}`)
}
