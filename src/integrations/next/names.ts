/** Keys and tags of Next.js can have any length. Those of ringcache cannot. */

import { createHash } from 'node:crypto'

/** The limit of a tag. It also leaves a key room for its prefixes. */
const NAME_BYTES_MAX = 256

export function digest(text: string): string {
  // UTF-8 would make all lone surrogates alike.
  return createHash('sha256').update(text, 'utf16le').digest('base64url')
}

/** Returns the text itself where it fits, so that operators and other services can name it. */
export function fitted(text: string): string {
  return text !== '' && Buffer.byteLength(text) <= NAME_BYTES_MAX ? text : `sha256:${digest(text)}`
}
