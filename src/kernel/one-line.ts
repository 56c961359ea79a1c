/**
 * Texts of users and strangers for logs and terminals: keys, names, messages of other processes. Control characters can
 * add lines, move the cursor or recolour the screen, and characters that reverse the text make it read as another one.
 * All of them are shown as JSON escapes.
 */

/** Control characters, line separators, and those that reverse the text. */
const ACTIVE = /[\p{Cc}\u2028\u2029\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/u
const ACTIVE_ALL = new RegExp(ACTIVE, 'gu')
const LENGTH_MAX = 1000

export function onOneLine(text: string): string {
  return ACTIVE.test(text) ? text.replace(ACTIVE_ALL, escapedCharacter) : text
}

/** The same, but line feeds stay. */
export function onItsLines(text: string): string {
  return text.replace(ACTIVE_ALL, (char) => (char === '\n' ? char : escapedCharacter(char)))
}

/** The character as in a JSON string: `\n`, `\u001b`. */
export function escapedCharacter(char: string): string {
  const short = JSON.stringify(char).slice(1, -1)
  if (short.length === 2 && short.startsWith('\\')) return short
  const units = Array.from({ length: char.length }, (_, i) => char.charCodeAt(i))
  return units.map((unit) => `\\u${unit.toString(16).padStart(4, '0')}`).join('')
}

/** A string that is too long ends with the number of characters that are missing. */
export function shortened(text: string, lengthMax: number = LENGTH_MAX): string {
  return text.length <= lengthMax
    ? text
    : `${text.slice(0, lengthMax)}… (${text.length - lengthMax} more characters)`
}

/** The text as one word of a POSIX shell, for commands that operators paste. */
export function shellWord(text: string): string {
  return /^[\w:./@+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}
