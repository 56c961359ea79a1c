/** Represents the errors in a configuration, and formats their messages. */

import { shownPath } from '../kernel/secret-places.ts'
import { misleadingCharacter, visible } from './characters.ts'
import { closest } from './corrections.ts'

/** The path from the root of the configuration to an option, as map keys and list indexes. */
export type OptionPath = readonly (string | number)[]

/**
 * A mistake in a configuration, with its position and its remedy. The printed text consists of the path, the found
 * value, the message and the hint.
 */
export interface Problem {
  readonly path: OptionPath
  /** Whether the error is in the option's name instead of its value. */
  readonly atKey?: boolean
  /**
   * The other option involved in a conflict between two options. If `path` does not occur in the file, the error points
   * at this option instead.
   */
  readonly related?: OptionPath
  /** The invalid value, if the error message should show it. */
  readonly found?: unknown
  /** The text that is printed after the path and the value. The text must begin with a space or a punctuation mark. */
  readonly message: string
  /** A suggestion of what the user probably meant. */
  readonly hint?: string | undefined
  /** Whether the value is a string that YAML took for a number or a boolean. */
  readonly needsQuotes?: boolean
  /** Whether the value is valid in a configuration object. In code, a duration may be a number of milliseconds. */
  readonly isOnlyInFile?: boolean
  /**
   * A variant of `message` that does not quote the value. It is used if the value comes from an environment variable,
   * and so may be a secret. Omit this field if `message` does not quote the value.
   */
  readonly concealed?: string
}

/** The way in which a value is written in the file. */
export interface WrittenOption {
  /** The source text, if the value is an unquoted scalar. */
  readonly plain: string | undefined
  /** The text before environment variables were substituted, or undefined if the text has no variables. */
  readonly variable: string | undefined
}

const FOUND_LENGTH_MAX = 60
/**
 * `quotesPartOf` detects a leaked secret by searching a message for any PART_LENGTH consecutive characters of the
 * secret. Only the secret's first PARTS_END characters are considered.
 */
const PART_LENGTH = 8
const PARTS_END = 1024
/**
 * Matches an unknown option name that is probably the tail of an unquoted cron expression. Inside braces, YAML splits
 * such an expression at a comma, and reads the tail as a new key. No real option begins with a digit or `*`.
 */
const REST_OF_VALUE = /^[\d*]/
/** A user name and password, as in `http://me:secret@host`. */
const CREDENTIALS = /^((?:[a-z][a-z\d+.-]*:\/\/)?).*:.*@/i
/**
 * The configuration sections whose invalid strings are hidden in error messages, because such a string may be a
 * misplaced secret.
 */
const WITH_SECRETS: readonly unknown[] = ['auth', 'encryption', 'tls']

export function problemText(problem: Problem, written: WrittenOption): string {
  const { path, found, message, hint = '', needsQuotes, concealed } = problem
  const isSecret = (text: unknown): text is string =>
    WITH_SECRETS.includes(path[0]) && typeof text === 'string' && shownPath(text) !== text
  const name = pathText(path.map((step) => (isSecret(step) ? '…' : step)))
  if (written.variable !== undefined && (found !== undefined || concealed !== undefined))
    return `${name} is ${written.variable}, whose value is invalid${concealed ?? message}`
  if (isSecret(found))
    return `${name} is a string that is not shown because it may be a secret${message}${quotesPartOf(hint, found) ? '' : hint}`
  if (needsQuotes === true) {
    const text = written.plain ?? String(found)
    return `${name} is ${text}${message}. Put it in quotes: '${text}'`
  }
  return `${name}${found === undefined ? '' : ` is ${foundText(found)}`}${message}${hint}`
}

/** Returns whether `message` quotes a part of `text`. */
export function quotesPartOf(message: string, text: string): boolean {
  for (let at = 0; at + PART_LENGTH <= Math.min(text.length, PARTS_END); at++)
    if (message.includes(text.slice(at, at + PART_LENGTH))) return true
  return false
}

/** Formats a path, such as `nodes[0].address`; the empty path is the file itself. */
function pathText(path: OptionPath): string {
  const text = path.map((step) => (typeof step === 'number' ? `[${step}]` : `.${visible(step)}`)).join('')
  return text.startsWith('.') ? text.slice(1) : text || 'the configuration'
}

/** Formats a value found in a file, on one short line, without the password of a URL. */
function foundText(value: unknown): string {
  if (value === null) return 'empty'
  if (Array.isArray(value)) return value.length === 0 ? 'an empty list' : 'a list'
  if (typeof value === 'object') return 'a map'
  const text =
    typeof value === 'string' ? visible(JSON.stringify(value.replace(CREDENTIALS, '$1…@'))) : String(value)
  return text.length > FOUND_LENGTH_MAX ? `${text.slice(0, FOUND_LENGTH_MAX)}…` : text
}

/**
 * Builds the problem for a value that is valid by itself but conflicts with another option. The message has the form
 * "<option> is <found>, but <reason>".
 */
export function conflict(path: OptionPath, found: unknown, reason: string): Problem {
  return { path, found, message: `, but ${reason}` }
}

export function unknownOption(path: OptionPath, known: readonly string[]): Problem {
  const name = String(path.at(-1))
  const misleading = misleadingCharacter(name)
  const near = closest(name, known)
  const hint =
    misleading !== undefined
      ? ` It contains ${misleading.what}.`
      : REST_OF_VALUE.test(name)
        ? ' If it belongs to the value before the comma, put that value in quotes.'
        : near === undefined
          ? ''
          : ` Did you mean ${near}?`
  return { path, atKey: true, message: ` is not an option.${hint} Allowed here: ${known.join(', ')}` }
}

/** Returns the value at `path`, or undefined if the path does not exist. */
export function valueAt(value: unknown, path: OptionPath): unknown {
  return path.reduce<unknown>((current, step) => {
    if (typeof current !== 'object' || current === null || !Object.hasOwn(current, step)) return undefined
    return (current as Readonly<Record<string | number, unknown>>)[step]
  }, value)
}
