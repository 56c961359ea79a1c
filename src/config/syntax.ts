/**
 * Explains the causes of YAML syntax errors. A single wrong character makes the parser report many errors, mostly far
 * from that character. To limit this noise, at most one error is reported per line. After the first error, further
 * errors are reported only if their cause is recognized.
 */

import { type Document, visit, type YAMLError } from 'yaml'
import { misleadingCharacter } from './characters.ts'

export interface SyntaxMistake {
  /** The position of the mistake in the file's text. */
  readonly offset: number
  readonly message: string
}

interface Line {
  readonly text: string
  /** The offset in the file's text at which the line begins. */
  readonly start: number
}

/** Prefixes that have a special meaning in YAML when a string is left unquoted, each with an explanation. */
const SPECIAL_STARTS: readonly (readonly [RegExp, string])[] = [
  [/^\*/, '* begins an alias in YAML'],
  [/^[@`%]/, 'YAML reserves the first character of this value'],
  [/^\{\{/, '{{ begins a map in YAML'],
  [/^\[[\da-f:.]*\]:/i, '[ begins a list in YAML'],
]
/**
 * Matches a value inside YAML braces. The value ends at a closing bracket, or at a comma that is followed by a space.
 */
const FLOW_VALUE = /^(?:\$\{[^}]*\}|\{\{.*?\}\}|\[[\da-f:.]*\]|[^,}\]]|,(?!\s))*/i
/** The maximum numbers of parser errors that are examined for a cause, in the file and in one line. */
const ERRORS_MAX = 1000
const ERRORS_PER_LINE = 20
/** Lines that are not YAML, each with an explanation. */
const FOREIGN_LINES: readonly (readonly [RegExp, string])[] = [
  [
    /^(?:<{7}|={7}|>{7})(?: |$)/m,
    'the file has an unresolved merge conflict here; resolve it and delete its markers',
  ],
  [
    /^ *(?:```|~~~)/m,
    'this line is a Markdown fence; delete the fences, and keep only the YAML between them',
  ],
]
const INDENTING_TAB = /^[ -]*\t[ \t]*\S/m
/** Matches a non-standard space that indents a line or separates its parts. YAML reads such a space as a letter. */
const FALSE_SPACE = /(?<=^|[ :,-])[^\S \t\n]/m

export function syntaxMistakes(document: Document.Parsed, text: string): SyntaxMistake[] {
  const errors = [...document.errors, ...document.warnings].sort((a, b) => a.pos[0] - b.pos[0])
  if (errors.length === 0) return []
  const distant = distantCause(text)
  if (distant !== undefined) return [distant]
  const found: SyntaxMistake[] = []
  const messages = new Set<string>()
  const add = (mistake: SyntaxMistake): void => {
    if (!messages.has(mistake.message)) found.push(mistake)
    messages.add(mistake.message)
  }
  const quotes = longQuotes(document, text)
  const end = text.trimEnd().length
  // Group the errors by line, and keep only the first few per line, because a damaged file can have an error at every
  // character.
  const lines = new Map<number, { readonly line: Line; readonly here: YAMLError[] }>()
  for (const error of errors.slice(0, ERRORS_MAX)) {
    const line = lineAt(text, Math.min(error.pos[0], end))
    const here = lines.get(line.start)?.here ?? []
    if (here.length < ERRORS_PER_LINE) here.push(error)
    lines.set(line.start, { line, here })
  }
  for (const { line, here } of lines.values()) {
    const [cause] = here.flatMap((error) => openQuote(quotes, error) ?? causeOf(error, line) ?? [])
    if (cause !== undefined) add(cause)
    else if (found.length === 0)
      add({ offset: here[0]?.pos[0] ?? line.start, message: here[0]?.message ?? '' })
  }
  return found.sort((a, b) => a.offset - b.offset)
}

/** Finds a cause for which the parser reports errors in other lines. */
function distantCause(text: string): SyntaxMistake | undefined {
  for (const [line, message] of FOREIGN_LINES) {
    const offset = text.search(line)
    if (offset >= 0) return { offset, message }
  }
  const bare = text.split('\n').map(unquoted).join('\n')
  // Tabs may indent JSON, and lines that have only a comment.
  const tab = /^\s*\{/.test(bare) ? -1 : bare.search(INDENTING_TAB)
  if (tab >= 0)
    return { offset: tab, message: 'YAML must be indented with spaces: replace each tab with two spaces' }
  const offset = bare.search(FALSE_SPACE)
  const space = misleadingCharacter(text.charAt(offset))
  return space && { offset, message: `the line contains ${space.what}` }
}

/**
 * Returns the line that contains an offset.
 * @param at an offset that is not past the last line. Clamp offsets from the YAML parser first, because they can lie
 * further on.
 */
function lineAt(text: string, at: number): Line {
  const start = text.lastIndexOf('\n', at - 1) + 1
  const end = text.indexOf('\n', at)
  return { text: text.slice(start, end < 0 ? undefined : end), start }
}

function causeOf({ code, message, pos }: YAMLError, line: Line): SyntaxMistake | undefined {
  const column = Math.min(pos[0] - line.start, line.text.length)
  const at = (start: number, text: string): SyntaxMistake => ({ offset: line.start + start, message: text })
  const misleading = misleadingCharacter(unquoted(line.text))
  if (misleading !== undefined) return at(misleading.index, `the line contains ${misleading.what}`)
  const value = valueAt(line.text, column)
  const special = value === undefined ? undefined : specialReason(value)
  if (value !== undefined && special !== undefined) return at(value.start, inQuotes(special, value.text))
  if (code === 'BAD_DQ_ESCAPE')
    return at(column, `${message}: put the value in single quotes, where \\ is not an escape character`)
  if (code === 'MULTIPLE_DOCS')
    return at(column, 'a second document begins here; the file must contain only one')
  if (code === 'BAD_INDENT' && message.startsWith('All '))
    return at(column, `${message}: indent this line like its siblings`)
  return missingColon(code, line) ?? badNesting(code, line, value?.start)
}

function missingColon(code: string, { text, start }: Line): SyntaxMistake | undefined {
  const [tight] = /^\s*(?:- +)?[A-Za-z][\w-]*:(?=[^\s:/])/.exec(text) ?? []
  if (tight !== undefined)
    return { offset: start + tight.length, message: 'a space is missing after the colon' }
  const [, before = '', name = ''] = /^(\s*(?:- +)?)([A-Za-z]\w*)[^:]*$/.exec(text) ?? []
  if (code !== 'MULTILINE_IMPLICIT_KEY' || name === '') return undefined
  return { offset: start + before.length + name.length, message: `a colon is missing after ${name}` }
}

/** Explains an error in which the parser has read a plain value as containing nested options. */
function badNesting(
  code: string,
  { text, start }: Line,
  valueStart: number | undefined,
): SyntaxMistake | undefined {
  if (code !== 'BLOCK_AS_IMPLICIT_KEY') return undefined
  const at = (column: number, message: string): SyntaxMistake => ({ offset: start + column, message })
  if (/^\s*- /.test(text) && valueStart === undefined)
    return at(text.indexOf('-'), 'a list entry (- …) cannot be on the same level as options')
  const [key] = /^\s*(?:- +)?[\w.-]+:\s+/.exec(text) ?? []
  if (key === undefined) return undefined
  const value = withoutComment(text.slice(key.length))
  return /:(?:\s|$)/.test(value)
    ? at(key.length, inQuotes('this value has a colon and a space', value))
    : at(key.length, 'the next line is indented as if it belonged to this value; reduce its indentation')
}

/** Returns the ranges of the quoted strings that span several lines. */
function longQuotes(document: Document.Parsed, text: string): (readonly [start: number, end: number])[] {
  const found: (readonly [number, number])[] = []
  visit(document, {
    Scalar(_, { type, range }) {
      const [start = 0, end = 0] = range ?? []
      const isQuoted = type === 'QUOTE_DOUBLE' || type === 'QUOTE_SINGLE'
      if (isQuoted && text.slice(start, end).includes('\n')) found.push([start, end])
    },
  })
  return found
}

/** Reports a missing closing quote if the error lies in, or right after, a quoted string that spans several lines. */
function openQuote(
  quotes: readonly (readonly [start: number, end: number])[],
  { pos }: YAMLError,
): SyntaxMistake | undefined {
  const found = quotes.findLast(([start, end]) => start < pos[0] && pos[0] <= end + 1)
  return found && { offset: found[0], message: 'this quote is not closed on its line' }
}

interface Value {
  readonly text: string
  /** The column at which the value begins. */
  readonly start: number
  /** Whether the value is inside braces or brackets (YAML flow style). */
  readonly isFlow: boolean
}

/** Returns the last unquoted value in the line that begins at or before `column`. */
function valueAt(line: string, column: number): Value | undefined {
  const starts = [...line.matchAll(/(?<=^|[\s{[,])(?:[\w.-]+:|-)[ \t]+/g)].map(
    ({ 0: key, index }) => index + key.length,
  )
  const start = starts.findLast((one) => one <= column)
  if (start === undefined) return undefined
  const isFlow = /[{[]/.test(unquoted(line.slice(0, start)))
  const rest = line.slice(start)
  const text = isFlow ? (FLOW_VALUE.exec(rest)?.[0] ?? '').trim() : withoutComment(rest)
  return { text, start, isFlow }
}

function specialReason({ text, isFlow }: Value): string | undefined {
  if (isFlow && text.includes('${')) return '${ begins a map in YAML between braces'
  return SPECIAL_STARTS.find(([start]) => start.test(text))?.[1]
}

function inQuotes(reason: string, value: string): string {
  return `${reason}; put it in quotes: '${value.replaceAll("'", "''")}'`
}

/** Replaces a line's quoted strings and comment with spaces, so that column positions are preserved. */
function unquoted(line: string): string {
  const blank = (text: string): string => ' '.repeat(text.length)
  return line.replace(/"(?:[^"\\]|\\.)*"|'[^']*'/g, blank).replace(/(?<=^|\s)#.*/, blank)
}

function withoutComment(text: string): string {
  return text.replace(/\s#.*$/, '').trim()
}
