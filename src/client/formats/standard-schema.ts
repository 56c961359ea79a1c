/** The part of the Standard Schema interface, version 1, that a region uses (https://standardschema.dev). */

import { invalidArgument } from '../../kernel/errors.ts'
import { ValueMismatch } from '../codecs/value-format.ts'

/** A validator whose output has the type `V`. */
export interface StandardSchema<V = unknown> {
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => Validated<V> | Promise<Validated<V>>
    readonly types?: { readonly output: V } | undefined
  }
}

type Validated<V> = { readonly value: V; readonly issues?: undefined } | { readonly issues: readonly Issue[] }

interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** The most issues that an error message lists. The error's `cause` has all of them. */
const LISTED_ISSUES_MAX = 3

export function isStandardSchema(candidate: unknown): candidate is StandardSchema {
  const standard = (candidate as Partial<StandardSchema> | null)?.['~standard']
  return standard?.version === 1 && typeof standard.validate === 'function'
}

/** Returns the validator's output. @throws ValueMismatch that names the paths; CacheError INVALID_ARGUMENT */
export function validate(schema: StandardSchema, value: unknown): unknown {
  let resultOrPromise: Validated<unknown> | Promise<Validated<unknown>>
  try {
    resultOrPromise = schema['~standard'].validate(value)
  } catch (cause) {
    throw new ValueMismatch(`the schema threw on the value: ${String(cause)}`, cause)
  }
  // Zod also returns a promise when a function of a synchronous schema throws, so the message names both causes.
  const result = requireSync(resultOrPromise, 'the schema is asynchronous, or one of its functions threw')
  if (result.issues === undefined) return result.value
  const { issues } = result
  const issueTexts = issues
    .slice(0, LISTED_ISSUES_MAX)
    .map(({ path, message }) => `${pathText(path)}: ${message}`)
  if (issues.length > LISTED_ISSUES_MAX) issueTexts.push(`and ${issues.length - LISTED_ISSUES_MAX} more`)
  throw new ValueMismatch(`the value does not fit the schema (${issueTexts.join('; ')})`, issues)
}

/** Refuses a promise, because values are encoded and decoded synchronously. @throws CacheError INVALID_ARGUMENT */
export function requireSync<T>(result: T | Promise<T>, problem: string): T {
  if (!(result instanceof Promise)) return result
  result.catch(() => {})
  throw invalidArgument(`${problem}: a region needs the result at once, not a promise`)
}

/** Formats the path of an issue, such as `value.items[0].price`. */
export function pathText(path: Issue['path'] = []): string {
  const steps = path.map((step) => {
    const name = String(typeof step === 'object' ? step.key : step)
    if (/^\d+$/.test(name)) return `[${name}]`
    return /^[A-Za-z_$][\w$]*$/.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`
  })
  return `value${steps.join('')}`
}
