/**
 * Parses PEM leniently. The text may be on one line, use a literal `\n` for line breaks, be base64-encoded as a whole,
 * or have no line break between blocks.
 */

const BEGIN = '-----BEGIN '
const BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----((?:(?!-----)[\s\S])*)-----END \1-----/g

export interface PemBlock {
  readonly label: string
  /** The block in the form of RFC 7468. */
  readonly text: string
}

export function isPem(text: string): boolean {
  return decoded(text).includes(BEGIN)
}

/**
 * Splits a text into normalized PEM blocks.
 * @returns undefined if a block lacks its END line
 */
export function pemBlocks(given: string): PemBlock[] | undefined {
  const text = decoded(given).replaceAll(/\\+[rn]/g, '\n')
  const blocks = [...text.matchAll(BLOCK)].map(([whole, label = '', body = '']) => {
    // Leave a block with headers unchanged, because the headers of an encrypted key depend on their line breaks.
    if (body.includes(':')) return { label, text: `${whole}\n` }
    const lines = body.replaceAll(/\s/g, '').match(/.{1,64}/g) ?? []
    return { label, text: [`${BEGIN}${label}-----`, ...lines, `-----END ${label}-----\n`].join('\n') }
  })
  return blocks.length === text.split(BEGIN).length - 1 ? blocks : undefined
}

function decoded(text: string): string {
  if (text.includes(BEGIN) || !/^[\w+/=\s-]+$/.test(text)) return text
  const inner = Buffer.from(text, 'base64').toString('latin1')
  return inner.includes(BEGIN) ? inner : text
}
