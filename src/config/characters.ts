/**
 * Detects characters that are invisible or look like ordinary punctuation. Such characters come from word processors,
 * web pages and keyboards for other languages, and YAML treats them as letters.
 */

const KINDS: readonly (readonly [characters: RegExp, name: string, remedy: string])[] = [
  [/[\u00a0\u202f]/, 'a no-break space', 'write an ordinary space'],
  [/[\u1680\u2000-\u200a\u205f\u3000]/, 'a non-standard space', 'write an ordinary space'],
  [/[\u00ad\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/, 'an invisible character', 'delete it'],
  [/[“”„‟«»‘’‚‛]/, 'a typographic quote', `write " or '`],
  [/[‐-―−]/, 'a typographic dash', 'write -'],
  [/[\uff01-\uff5e]/, 'a full-width character', 'write the ordinary one'],
]
const INVISIBLE = /[\x7f-\xa0\u00ad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]/g

/**
 * Finds the first misleading character in `text`. The result's `what` names the character and says what to write
 * instead.
 */
export function misleadingCharacter(
  text: string,
): { readonly index: number; readonly what: string } | undefined {
  let first: { readonly index: number; readonly what: string } | undefined
  for (const [characters, name, remedy] of KINDS) {
    const index = text.search(characters)
    if (index < 0 || (first !== undefined && first.index < index)) continue
    first = { index, what: `${name} (${codeOf(text.charAt(index))}): ${remedy}` }
  }
  return first
}

/** Writes invisible characters as escapes, such as `\u00a0`. */
export function visible(text: string): string {
  return text.replace(INVISIBLE, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

function codeOf(character: string): string {
  return `U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`
}
