/**
 * Decodes UTF-8. Before Node.js 24, `toString` goes byte by byte from the first character that is not ASCII, so one
 * euro sign makes a long text ten times as slow. `transcode` avoids that with vector instructions.
 */

import { isAscii, isUtf8, transcode } from 'node:buffer'

/** Shorter texts use `toString` directly, because the extra native calls would cost more than they save. */
export const LONG_TEXT_BYTES = 2048
/** Longer texts would need too large a temporary buffer. */
const TRANSCODED_BYTES_MAX = 512 * 1024
/**
 * Whether to decode with `transcode`, which is faster than `toString` before Node.js 24. The function is missing if
 * Node.js was built without the Unicode library ICU.
 */
const SHOULD_TRANSCODE = transcode !== undefined && Number.parseInt(process.versions.node, 10) < 24

/** Returns the same as `bytes.toString('utf8', start, end)`. */
export function decodeText(bytes: Buffer, start: number, end: number): string {
  if (end - start < LONG_TEXT_BYTES) return bytes.toString('utf8', start, end)
  const text = bytes.subarray(start, end)
  if (isAscii(text)) return text.toString('latin1')
  if (!SHOULD_TRANSCODE || text.length > TRANSCODED_BYTES_MAX || !isUtf8(text)) return text.toString('utf8')
  return transcode(text, 'utf8', 'utf16le').toString('utf16le')
}
