/**
 * Generates strings for property tests, as users or hostile peers might send them: arbitrary graphemes, within the byte
 * limit of a field.
 */

import * as fc from 'fast-check'

const utf8 = new TextEncoder()
/**
 * The UTF-8 size of the longest grapheme that fast-check generates, which is three characters outside the Basic
 * Multilingual Plane.
 */
const GRAPHEME_BYTES_MAX = 12

/** Generates strings of at most `maxBytes` bytes in UTF-8. */
export function textOfBytes(maxBytes: number, minLength = 0): fc.Arbitrary<string> {
  const maxLength = Math.max(minLength, Math.floor(maxBytes / 4))
  const text = fc.string({ unit: 'grapheme', minLength, maxLength })
  const fits = (value: string): boolean => utf8.encode(value).length <= maxBytes
  return maxLength * GRAPHEME_BYTES_MAX <= maxBytes ? text : text.filter(fits)
}
