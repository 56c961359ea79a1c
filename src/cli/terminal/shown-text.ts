/**
 * Shows user data on a terminal. Keys and values may have control characters, which move the cursor or recolour the
 * screen, and invisible ones, which make two keys look the same. Both are shown as JSON escapes.
 */

import { escapedCharacter } from '../../kernel/text/one-line.ts'

/**
 * Matches characters that must be escaped for display: control, format and private-use characters, lone surrogates, and
 * all white space except the ASCII space and the ideographic space.
 */
const HIDDEN = /(?![ \u3000])[\p{C}\p{Z}]/u
const HIDDEN_ALL = new RegExp(HIDDEN, 'gu')
const WIDE =
  /^(?![\uff61-\uffdc])(?:\p{Script=Han}|\p{Script=Hiragana}|\p{Script=Katakana}|\p{Script=Hangul}|\p{Emoji_Presentation}|[\u3000-\u303e\uff01-\uff60\uffe0-\uffe6])$/u
const COMBINING = /^[\p{Mn}\p{Me}]$/u

/**
 * Formats a key or name for display. The text is shown unchanged, or as a JSON string if it has hidden characters or
 * would be ambiguous. Output that begins with a double quote is always a JSON string.
 */
export function shownText(text: string): string {
  const isPlain = text !== '' && !text.startsWith('"') && text.trim() === text && !HIDDEN.test(text)
  return isPlain ? text : shownJson(text)
}

/**
 * Formats a value as JSON with hidden characters escaped. The result still parses to the same value.
 * @param indent the indentation, as for JSON.stringify
 */
export function shownJson(value: unknown, indent?: number): string {
  return withoutHidden(JSON.stringify(value, null, indent))
}

/** Escapes the hidden characters in a JSON text. */
export function withoutHidden(json: string): string {
  // Do not escape line breaks, because they belong to the JSON's indentation. JSON.stringify has already escaped the
  // line breaks inside strings.
  return json.replace(HIDDEN_ALL, (char) => (char === '\n' ? char : escapedCharacter(char)))
}

/** Returns the number of terminal columns that the text occupies. */
export function widthOf(text: string): number {
  let width = 0
  for (const char of text) if (!COMBINING.test(char)) width += WIDE.test(char) ? 2 : 1
  return width
}
