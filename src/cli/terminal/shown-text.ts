/**
 * Shows user data on a terminal. Keys and values may have control characters, which move the cursor or recolour the
 * screen, and invisible ones, which make two keys look the same. Both are shown as JSON escapes.
 */

import { escapedCharacter } from '../../kernel/one-line.ts'

/** Control, format and private characters, lone surrogates, and white space other than the two usual spaces. */
const HIDDEN = /(?![ \u3000])[\p{C}\p{Z}]/u
const HIDDEN_ALL = new RegExp(HIDDEN, 'gu')
const WIDE =
  /^(?![\uff61-\uffdc])(?:\p{Script=Han}|\p{Script=Hiragana}|\p{Script=Katakana}|\p{Script=Hangul}|\p{Emoji_Presentation}|[\u3000-\u303e\uff01-\uff60\uffe0-\uffe6])$/u
const COMBINING = /^[\p{Mn}\p{Me}]$/u

/**
 * A key or name as it is, or as a JSON string if it has hidden characters or could be taken for something else. A string
 * that begins with a quote is always such a string.
 */
export function shownText(text: string): string {
  const isPlain = text !== '' && !text.startsWith('"') && text.trim() === text && !HIDDEN.test(text)
  return isPlain ? text : shownJson(text)
}

/** JSON without hidden characters; it parses to the same value. @param indent as of JSON.stringify */
export function shownJson(value: unknown, indent?: number): string {
  return withoutHidden(JSON.stringify(value, null, indent))
}

/** The same JSON with its hidden characters escaped. */
export function withoutHidden(json: string): string {
  // Line breaks are hidden characters, too, but only of the layout: JSON.stringify escapes those of texts.
  return json.replace(HIDDEN_ALL, (char) => (char === '\n' ? char : escapedCharacter(char)))
}

/** Columns of a terminal that the text takes. */
export function widthOf(text: string): number {
  let width = 0
  for (const char of text) if (!COMBINING.test(char)) width += WIDE.test(char) ? 2 : 1
  return width
}
