/**
 * Schemas of the configuration. Each option describes itself: what it does, what is allowed, and the default.
 * Validation messages and docs/reference/configuration.md are generated from these descriptions, so they always match
 * what is accepted.
 *
 * Zod or Valibot would replace only the traversal of the file. The parsers, the suggested corrections and the
 * descriptions would remain our code.
 */

import { correctionOf, structureCorrection } from './corrections.ts'
import { bareDuration, type Kind } from './kinds.ts'
import { type OptionPath, type Problem, unknownOption } from './problems.ts'

export interface OptionDoc {
  /** A description of what the option does, in one or two sentences. */
  readonly description: string
  /** A description of the allowed values. Error messages print it after the word "allowed:". */
  readonly allowed: string
  /** The default, as a literal or as a phrase. */
  readonly default: string
}

export interface Schema<out T> {
  readonly form: Form
  /**
   * Parses a value from the configuration file. If the value is invalid, the errors are added to `problems`, and the
   * result must not be used.
   */
  read(value: unknown, path: OptionPath, problems: Problem[]): T | undefined
}

export type Form =
  | { readonly type: 'option'; readonly doc: OptionDoc }
  | { readonly type: 'section'; readonly options: Options }
  | { readonly type: 'list' | 'named'; readonly each: Schema<unknown> }

type Options = Readonly<Record<string, Schema<unknown>>>
type Values<O extends Options> = { [Name in keyof O]: O[Name] extends Schema<infer T> ? T : never }

/** Defines an option with a default value. The default is written as it would be in a file. */
export function option<T>(
  kind: Kind<T>,
  { description, default: value }: { description: string; default: string | number | boolean },
): Schema<T> {
  return describe(kind, description, String(value), (found, path, problems) =>
    parse(kind, found === undefined ? value : found, path, problems),
  )
}

/** Defines an option without a fixed default. `otherwise` documents what applies if the option is omitted. */
export function inherited<T>(
  kind: Kind<T>,
  { description, otherwise }: { description: string; otherwise: string },
): Schema<T | undefined> {
  return describe(kind, description, otherwise, (found, path, problems) =>
    found === undefined ? undefined : parse(kind, found, path, problems),
  )
}

/** A required option. */
export function required<T>(kind: Kind<T>, description: string): Schema<T> {
  return describe(kind, description, 'required', (found, path, problems) =>
    parse(kind, found, path, problems),
  )
}

/**
 * Defines a section, which is a map of options. An empty value, such as a section whose lines are all commented out,
 * counts as an empty map.
 * @param more further settings. `short` names the option that is set if the section is written as a single value.
 * `ignored` matches keys that are allowed although they are not options.
 */
export function section<const O extends Options>(
  options: O,
  more: { readonly short?: keyof O & string; readonly ignored?: RegExp } = {},
): Schema<Values<O>> {
  const names = Object.keys(options)
  const { short, ignored } = more
  return {
    form: { type: 'section', options },
    read(value, path, problems) {
      const isShort =
        short !== undefined && value !== undefined && value !== null && typeof value !== 'object'
      const found = isShort ? { [short]: value } : (value ?? {})
      if (!isMap(found)) {
        problems.push(misplaced(path, value, `a map with ${names.join(', ')}`))
        return undefined
      }
      for (const name of Object.keys(found)) {
        if (!names.includes(name) && ignored?.test(name) !== true)
          problems.push(unknownOption([...path, name], names))
      }
      const entries = Object.entries(options).map(([name, schema]) => [
        name,
        schema.read(found[name], isShort ? path : [...path, name], problems),
      ])
      return Object.fromEntries(entries) as Values<O>
    },
  }
}

/**
 * Makes a section optional. If the file omits the section, the result is undefined instead of the section's defaults.
 */
export function optional<T>(schema: Schema<T>): Schema<T | undefined> {
  return {
    form: schema.form,
    read: (value, path, problems) => (value === undefined ? undefined : schema.read(value, path, problems)),
  }
}

/** A list with one entry or more. */
export function list<T>(each: Schema<T>, max: number = Number.POSITIVE_INFINITY): Schema<T[]> {
  const most = max === Number.POSITIVE_INFINITY ? '' : `, at most ${max}`
  return {
    form: { type: 'list', each },
    read(value, path, problems) {
      if (Array.isArray(value) && value.length > 0 && value.length <= max)
        return value.map((one, i) => each.read(one, [...path, i], problems)) as T[]
      problems.push(misplaced(path, value, `a list with at least one entry (- …)${most}`))
      return undefined
    },
  }
}

/** Defines a map with user-chosen keys, whose values all follow the schema `each`. */
export function named<T>(each: Schema<T>): Schema<Record<string, T>> {
  return {
    form: { type: 'named', each },
    read(value, path, problems) {
      const found = value ?? {}
      if (!isMap(found)) {
        problems.push(misplaced(path, value, 'a map of names to options'))
        return undefined
      }
      const entries = Object.entries(found).map(([name, one]) => [
        name,
        each.read(one, [...path, name], problems),
      ])
      return Object.fromEntries(entries) as Record<string, T>
    },
  }
}

function describe<T>(
  kind: Kind<unknown>,
  description: string,
  otherwise: string,
  read: Schema<T>['read'],
): Schema<T> {
  return {
    form: { type: 'option', doc: { description, allowed: kind.allowed, default: otherwise } },
    read,
  }
}

function parse<T>(kind: Kind<T>, value: unknown, path: OptionPath, problems: Problem[]): T | undefined {
  const parsed = kind.parse(value)
  if (parsed !== undefined) {
    if (bareDuration(kind, value) !== undefined) {
      const message = '; a duration needs a unit'
      problems.push({ path, found: value, message, hint: correctionOf(kind, value), isOnlyInFile: true })
    }
    return parsed
  }
  const allowed = kind.example === undefined ? kind.allowed : `${kind.allowed}, ${kind.example}`
  if (kind.isSecret === true && value !== undefined) {
    problems.push({ path, message: ` has an invalid value; allowed: ${allowed}` })
    return undefined
  }
  const isBare = kind.text && (typeof value === 'number' || typeof value === 'boolean')
  problems.push({
    ...notAllowed(path, value, allowed),
    ...(isBare ? { needsQuotes: true } : { hint: correctionOf(kind, value) }),
  })
  return undefined
}

/** Builds the validation error for a value with the wrong structure, such as a string where a map is expected. */
function misplaced(path: OptionPath, found: unknown, allowed: string): Problem {
  return { ...notAllowed(path, found, allowed), hint: structureCorrection(found, path.at(-1)) }
}

function notAllowed(path: OptionPath, found: unknown, allowed: string): Problem {
  const message = `; allowed: ${allowed}`
  return found === undefined ? { path, message: ` is missing${message}` } : { path, found, message }
}

function isMap(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
