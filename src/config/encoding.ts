/**
 * Decodes a file that an editor saved as UTF-8 or UTF-16, with or without a byte-order mark. Bytes that cannot be
 * decoded probably come from a legacy code page. The code page cannot be identified reliably, so source.ts rejects such
 * bytes unless they are in a comment.
 */

export interface DecodedText {
  readonly text: string
  /**
   * The file's probable legacy encoding, if some bytes could not be decoded. In `text`, these bytes are replaced by
   * U+FFFD.
   */
  readonly legacy?: string
}

const BYTE_ORDER_MARKS: readonly (readonly [encoding: string, ...mark: number[]])[] = [
  ['utf-8', 0xef, 0xbb, 0xbf],
  ['utf-16le', 0xff, 0xfe],
  ['utf-16be', 0xfe, 0xff],
]

export function decodeText(bytes: Uint8Array): DecodedText {
  const marked = BYTE_ORDER_MARKS.find(([, ...mark]) => mark.every((byte, i) => bytes[i] === byte))
  const encoding = marked?.[0] ?? guessEncoding(bytes)
  try {
    return { text: new TextDecoder(encoding, { fatal: true }).decode(bytes) }
  } catch {
    const legacy = encoding === 'utf-8' ? codePage(bytes) : `damaged ${encoding.toUpperCase()}`
    return { text: new TextDecoder(encoding).decode(bytes), legacy }
  }
}

/**
 * Detects the encoding of a file without a byte-order mark. A configuration is mostly ASCII, and in UTF-16 every second
 * byte of ASCII text is 0.
 */
function guessEncoding(bytes: Uint8Array): string {
  const zeros = [0, 0] as [number, number]
  for (const [i, byte] of bytes.entries()) if (byte === 0) zeros[i % 2 === 0 ? 0 : 1]++
  const [even, odd] = zeros
  if (odd > bytes.length / 4 && even < odd / 4) return 'utf-16le'
  if (even > bytes.length / 4 && odd < even / 4) return 'utf-16be'
  return 'utf-8'
}

/** Guesses the legacy code page from the values and positions of the non-ASCII bytes. */
function codePage(bytes: Uint8Array): string {
  const text = Buffer.from(bytes).toString('latin1')
  if (/[\x80-\xff]{3}/.test(text)) return 'a code page such as Windows-1251 or GBK'
  // Bytes from 0x80 to about 0xA0 inside a word suggest a DOS code page, which has its letters there. Windows-1252 has
  // only a few letters and the apostrophe in that range.
  const isDos = /[a-z][\x80-\x89\x8b\x8d\x8f-\x91\x93-\x99\x9b\x9d\xa0-\xa5][a-z\x80-\xff]/i.test(text)
  return isDos ? 'code page 850 or 437 (DOS)' : 'Windows-1252 ("ANSI")'
}
