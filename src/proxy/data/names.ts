/**
 * Converts Redis keys, channels and patterns, which are arbitrary bytes, to the text that ringcache requires.
 *
 * Valid UTF-8 is unchanged. Every other byte is replaced in place by a private-use character, so that prefixes and hash
 * tags still work. If a name contains these private-use characters, they are escaped byte by byte too, so two different
 * names never map to the same text.
 */

import { isUtf8 } from 'node:buffer'
import { NAME_BYTES_MAX } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import { type Binary, binaryOf } from '../resp/reply.ts'

const FIRST_ESCAPE = 0x10_fe00
const EMPTY = '\u{10ff00}'
/** The escape for `*`, which a ringcache channel name cannot contain. */
const STAR = '\u{10fe2a}'
const ESCAPE = /[\u{10fe00}-\u{10ff00}]/u
const NOT_ASCII = /[\x80-\uffff]/
const SEQUENCE = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
/** Matches the parts of a glob pattern in which `*` is not a wildcard: escaped characters and `[...]` sets. */
const LITERAL = /\\.|\[(?:\\.|[^\]\\])*/gs

/** Converts a Redis key or key pattern to text, and refuses names that are too long. */
export function keyOf(name: Binary): string {
  if (name.length > NAME_BYTES_MAX)
    throw new Refusal(`ERR a key or channel may have at most ${NAME_BYTES_MAX} bytes`)
  return textOf(name)
}

/** Converts a binary name to text like `keyOf`, but without a length limit. */
export function textOf(name: Binary): string {
  if (!NOT_ASCII.test(name)) return name === '' ? EMPTY : name
  return name.replace(SEQUENCE, (sequence) => {
    const bytes = Buffer.from(sequence, 'latin1')
    const text = bytes.toString()
    if (isUtf8(bytes) && !ESCAPE.test(text)) return text
    return String.fromCodePoint(...Array.from(bytes, (byte) => FIRST_ESCAPE + byte))
  })
}

/**
 * Given a key that matches a glob pattern in ringcache, returns whether it would also match in Redis. The two differ
 * only for the empty key, which the proxy stores as one placeholder character. A pattern such as `?` matches the
 * placeholder, whereas in Redis only `*` and the empty pattern match the empty key. Both arguments are results of
 * `keyOf`.
 */
export function isMatchInRedis(key: string, pattern: string): boolean {
  return key !== EMPTY || pattern === '*' || pattern === EMPTY
}

export function channelOf(name: Binary): string {
  return keyOf(name).replaceAll('*', STAR)
}

export function channelPatternOf(pattern: Binary): string {
  return keyOf(pattern).replace(LITERAL, (part) => part.replaceAll('*', STAR))
}

/** The reverse of `keyOf` and `channelOf`. */
export function nameOf(key: string): Binary {
  return key.replace(/\P{ASCII}/gu, (character) => {
    if (!ESCAPE.test(character)) return binaryOf(character)
    return character === EMPTY ? '' : String.fromCharCode((character.codePointAt(0) ?? 0) - FIRST_ESCAPE)
  })
}
