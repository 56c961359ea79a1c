/**
 * Parses JSON without silently changing numbers. JSON.parse rounds integers beyond 2^53 to the nearest double, which
 * can corrupt an id that another program has written. This module either rejects such a number and reports its
 * position, or converts it to a BigInt or a string.
 *
 * A large number that JavaScript itself printed, such as 100000000000000000000 for 1e20, is accepted, because it parses
 * back to the same double.
 */

import { CacheError } from '../../kernel/errors.ts'

/** Selects how integers beyond 2^53 are handled: they cause an error, become a BigInt, or become a string. */
export type LargeIntegers = 'refuse' | 'bigint' | 'text'

export interface ParsedJson {
  readonly value: unknown
  /** Whether a number was replaced by `{"$bigint":"…"}` or by a string. */
  readonly isConverted: boolean
}

/** A quick filter for numbers that JSON.parse might round. A text without a match contains no such number. */
const MAY_CHANGE = /\d{16}|\d[eE][+-]?\d{2}/
const INTEGER = /^-?\d+$/

const QUOTE = 0x22
const BACKSLASH = 0x5c
const MINUS = 0x2d

/**
 * @param remedy extra advice that is appended to the error message about a large integer, such as `, or use --text`
 * @throws SyntaxError for invalid JSON, or CacheError SERIALIZATION for a number that parsing would change
 */
export function parseExactJson(text: string, largeIntegers: LargeIntegers, remedy: string): ParsedJson {
  const value: unknown = JSON.parse(text)
  if (!MAY_CHANGE.test(text)) return { value, isConverted: false }
  const converted = convert(text, largeIntegers, remedy)
  return converted === undefined
    ? { value, isConverted: false }
    : { value: JSON.parse(converted), isConverted: true }
}

/**
 * Returns the text with its large integers converted, or undefined if no number needs converting.
 * @param text valid JSON
 */
function convert(text: string, largeIntegers: LargeIntegers, remedy: string): string | undefined {
  const parts: string[] = []
  let copied = 0
  for (let at = 0; at < text.length;) {
    const char = text.charCodeAt(at)
    if (char === QUOTE) {
      at = endOfString(text, at)
    } else if (char === MINUS || isDigit(char)) {
      const end = endOfNumber(text, at)
      const token = text.slice(at, end)
      const isLarge = INTEGER.test(token) && !Number.isSafeInteger(Number(token))
      if (isLarge && largeIntegers !== 'refuse') {
        parts.push(text.slice(copied, at), largeIntegers === 'text' ? `"${token}"` : `{"$bigint":"${token}"}`)
        copied = end
      } else if (isChanged(token)) {
        throw inexactNumberError(token, at, remedy)
      }
      at = end
    } else {
      at++
    }
  }
  return copied === 0 ? undefined : parts.join('') + text.slice(copied)
}

function inexactNumberError(token: string, at: number, remedy: string): CacheError {
  const shown = token.length > 40 ? `${token.slice(0, 40)}…` : token
  const reason = INTEGER.test(token)
    ? `is beyond 2^53, where a number loses digits: write {"$bigint":"${shown}"}, or a string in quotes${remedy}`
    : 'does not fit into a 64-bit float: write it as a string in quotes'
  return new CacheError('SERIALIZATION', `column ${at + 1}: ${shown} ${reason}`)
}

/**
 * Returns whether parsing would change the number. Rounding a fraction to 16 digits does not count as a change, because
 * no JSON parser keeps more digits.
 */
function isChanged(token: string): boolean {
  const number = Number(token)
  if (!Number.isFinite(number)) return true
  if (number === 0) return /[1-9]/.test(token.split(/[eE]/)[0] as string)
  return Math.abs(number) > Number.MAX_SAFE_INTEGER && decimal(token) !== decimal(String(number))
}

/** Normalizes a number to its significant digits and exponent, so that all spellings of the number compare equal. */
function decimal(token: string): string {
  const [mantissa = '', exponent = '0'] = token.replace('-', '').toLowerCase().split('e')
  const [whole = '', fraction = ''] = mantissa.split('.')
  const digits = `${whole}${fraction}`.replace(/^0+/, '')
  const significant = digits.replace(/0+$/, '')
  return `${significant}e${Number(exponent) - fraction.length + digits.length - significant.length}`
}

function endOfString(text: string, start: number): number {
  for (let from = start + 1; ;) {
    const end = text.indexOf('"', from)
    let slashes = 0
    while (text.charCodeAt(end - 1 - slashes) === BACKSLASH) slashes++
    if (slashes % 2 === 0) return end + 1
    from = end + 1
  }
}

function endOfNumber(text: string, start: number): number {
  let end = start + 1
  while (end < text.length && /[\d.eE+-]/.test(text.charAt(end))) end++
  return end
}

function isDigit(char: number): boolean {
  return char >= 0x30 && char <= 0x39
}
