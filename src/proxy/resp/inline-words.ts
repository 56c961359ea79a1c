/** Splits an inline command into words, with the quotes and escapes of Redis. */

import type { Binary } from './reply.ts'

/**
 * Matches one word of an inline command: unquoted characters, optionally followed by one quoted part. Nothing may
 * follow the closing quote within the word.
 */
const WORD =
  /[ \t-\r]*(?![ \t-\r])([^ \t\r"']*)(?:(?:"((?:\\.|[^"\\])*)"|'((?:\\'|\\(?!')|[^'\\])*)')(?![^ \t-\r])|(?![^ \t\r]))/gsy
const ESCAPES: Readonly<Record<string, Binary>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' }

/** Returns the words of the line, or undefined if a quote is not closed or is closed in the middle of a word. */
export function inlineWords(line: Binary): Binary[] | undefined {
  if (!/["']/.test(line)) return line.match(/[^ \t-\r][^ \t\r]*/g) ?? []
  const words: Binary[] = []
  for (const [, plain, double, single] of line.matchAll(WORD)) {
    const inQuotes = double?.replace(/\\(x[0-9a-fA-F]{2}|.)/gs, unescaped) ?? single?.replaceAll("\\'", "'")
    // A match that contains no word means that the end of the line has been reached.
    if (plain === '' && inQuotes === undefined) return words
    words.push(`${plain}${inQuotes ?? ''}`)
  }
  return undefined
}

function unescaped(_sequence: string, code: string): Binary {
  return code.length > 1 ? String.fromCharCode(Number(`0${code}`)) : (ESCAPES[code] ?? code)
}
