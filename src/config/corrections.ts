/** Suggests what the user probably meant by an invalid value or option name in the configuration. */

import { editDistance } from '../kernel/text/edit-distance.ts'
import { misleadingCharacter } from './characters.ts'
import { AMBIGUOUS_NUMBER, bareDuration, type Kind } from './kinds.ts'

/**
 * A known name is suggested for a misspelled word only if the two differ in at most this many letters, and in fewer
 * than half of the word's letters.
 */
const EDITS_MAX = 3

const UNITS: readonly (readonly [RegExp, string])[] = [
  [/^(milliseconds?|millis|msecs?)$/, 'ms'],
  [/^(seconds?|secs?)$/, 's'],
  [/^(minutes?|mins?)$/, 'm'],
  [/^(hours?|hrs?)$/, 'h'],
  [/^days?$/, 'd'],
  [/^bytes?$/, 'b'],
  [/^(k|kib)$/, 'kb'],
  [/^(m|mib)$/, 'mb'],
  [/^(g|gib)$/, 'gb'],
]
const TRUTH: Readonly<Record<string, string>> = {
  yes: 'true',
  y: 'true',
  on: 'true',
  no: 'false',
  n: 'false',
  off: 'false',
}

/** Returns a hint that says what to write instead of `value`, or undefined if no similar value is allowed. */
export function correctionOf(kind: Kind<unknown>, value: unknown): string | undefined {
  if (typeof value !== 'string') return unitCorrection(kind, value)
  const misleading = misleadingCharacter(value)
  if (misleading !== undefined) return `. It contains ${misleading.what}`
  const meant = candidates(value).find((text) => text !== value && kind.parse(text) !== undefined)
  const withUnit = unitCorrection(kind, meant ?? value)
  if (meant === undefined || withUnit !== undefined) return withUnit
  const isNumber = AMBIGUOUS_NUMBER.test(value) && kind.parse(Number(value)) !== undefined
  return isNumber ? `. Write ${meant} or ${Number(value)}` : `. Write ${meant}`
}

/**
 * Returns a hint about a typo that may explain why an option's value is not the expected map or list. The option's
 * `name` is searched too, because YAML reads some typos as part of the name, such as a no-break space after the colon.
 */
export function structureCorrection(value: unknown, name: string | number | undefined): string | undefined {
  const isText = typeof value === 'string'
  const texts = [String(name ?? ''), ...(isText ? [value] : Object.keys(value ?? {}))]
  const [misleading] = texts.flatMap((text) => misleadingCharacter(text) ?? [])
  if (misleading !== undefined) return `. It contains ${misleading.what}`
  return isText && /^[A-Za-z]\w*:\S/.test(value) ? '. Write a space after the colon' : undefined
}

/** Returns a hint with the allowed spellings of a duration that lacks its unit. */
function unitCorrection(kind: Kind<unknown>, value: unknown): string | undefined {
  const number = bareDuration(kind, value)
  if (number === undefined) return undefined
  const spellings = Object.entries({ s: 'seconds', ms: 'milliseconds' })
    .filter(([unit]) => kind.parse(`${number}${unit}`) !== undefined)
    .map(([unit, name]) => `${number}${unit} for ${name}`)
  return spellings.length === 0 ? undefined : `. Write ${spellings.join(', or ')}`
}

function candidates(value: string): string[] {
  const text = value.trim()
  const lower = text.toLowerCase()
  const found = [text, lower, text.replace(/^(['"])(.*)\1$/, '$2')]
  const truth = TRUTH[lower]
  if (truth !== undefined) found.push(truth)
  const [, percent] = /^(\d+(?:\.\d+)?)\s*%$/.exec(text) ?? []
  if (percent !== undefined) found.push(String(Number(percent) / 100))
  const [, digits = '', unit = ''] = /^([\d_.,' ]*\d)\s*([a-z]*)$/.exec(lower) ?? []
  // Remove thousands separators if the digits come in groups of three. Otherwise treat a comma as a decimal point.
  const isGrouped = /^\d{1,3}(?:([_.,' ])\d{3})(?:\1\d{3})*$/.test(digits)
  const number = isGrouped ? digits.replace(/\D/g, '') : digits.replaceAll('_', '').replace(',', '.')
  for (const one of [unit, ...UNITS.filter(([names]) => names.test(unit)).map(([, short]) => short)])
    found.push(number + one)
  return found
}

/** Returns the name that is most similar to `word`, or undefined if no name is similar enough. */
export function closest(word: string, names: readonly string[]): string | undefined {
  let best: string | undefined
  let bestEdits = Math.min(EDITS_MAX, Math.ceil(word.length / 2) - 1) + 1
  for (const name of names) {
    const edits = editDistance(word.toLowerCase(), name.toLowerCase(), EDITS_MAX)
    if (edits < bestEdits) [best, bestEdits] = [name, edits]
  }
  return best
}
