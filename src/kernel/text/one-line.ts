/**
 * Escapes untrusted text, such as keys, names and messages from other processes, for logs and terminals. Control
 * characters can add lines, move the cursor or recolour the screen, and bidirectional overrides can disguise the text.
 * All these characters are shown as JSON escapes.
 */

/** Matches control characters, line separators, and characters that change the text direction. */
const UNSAFE_CHARACTER = /[\p{Cc}\u2028\u2029\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/u
const UNSAFE_CHARACTERS = new RegExp(UNSAFE_CHARACTER, 'gu')
const LENGTH_MAX = 1000

export function escapeControlCharacters(text: string): string {
  return UNSAFE_CHARACTER.test(text) ? text.replace(UNSAFE_CHARACTERS, escapedCharacter) : text
}

/** Escapes control and direction characters like `escapeControlCharacters`, but keeps line feeds. */
export function escapeExceptNewlines(text: string): string {
  return text.replace(UNSAFE_CHARACTERS, (char) => (char === '\n' ? char : escapedCharacter(char)))
}

/** Returns the JSON escape for the character, such as `\n` or `\u001b`. */
export function escapedCharacter(char: string): string {
  const short = JSON.stringify(char).slice(1, -1)
  if (short.length === 2 && short.startsWith('\\')) return short
  const units = Array.from({ length: char.length }, (_, i) => char.charCodeAt(i))
  return units.map((unit) => `\\u${unit.toString(16).padStart(4, '0')}`).join('')
}

/** Truncates text that is longer than `lengthMax`, and appends the number of omitted characters. */
export function shortened(text: string, lengthMax: number = LENGTH_MAX): string {
  return text.length <= lengthMax
    ? text
    : `${text.slice(0, lengthMax)}… (${text.length - lengthMax} more characters)`
}

/** Quotes the text as one word for a POSIX shell, for commands that operators paste. */
export function shellWord(text: string): string {
  return /^[\w:./@+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}
