/** PEM as people have it: on one line, with `\n` for line ends, in base64 as a whole, or joined without a line end. */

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

/** @returns undefined if a block has no end */
export function pemBlocks(given: string): PemBlock[] | undefined {
  const text = decoded(given).replaceAll(/\\+[rn]/g, '\n')
  const blocks = [...text.matchAll(BLOCK)].map(([whole, label = '', body = '']) => {
    // Headers of an encrypted key need their lines.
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
