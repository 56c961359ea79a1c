/**
 * Checks the shape of JSON from disks, buckets and other nodes. A checksum or a handshake does not rule out invalid
 * content that another program wrote. Fields without a check pass unchanged, so a later release may add fields.
 *
 * Import the checks with `import * as is`, as in `is.listOf(is.text)`.
 */

export type Check<T> = (value: unknown) => value is T
/** A check for each field of `T`. */
export type Shape<T> = { readonly [Name in keyof T]-?: Check<T[Name]> }
/** The type that a shape describes. */
export type Shaped<S> = { readonly [Name in keyof S]: S[Name] extends Check<infer T> ? T : never }

export const text: Check<string> = (value) => typeof value === 'string'
export const flag: Check<boolean> = (value) => typeof value === 'boolean'
export const number: Check<number> = (value) => typeof value === 'number'
export const integer: Check<number> = (value): value is number => Number.isSafeInteger(value)
/** Checks for a non-negative integer. */
export const count: Check<number> = (value): value is number =>
  Number.isSafeInteger(value) && (value as number) >= 0
/** Checks for a computed number. JSON turns Infinity and NaN into null, which passes and acts as 0 in arithmetic. */
export const figure: Check<number> = (value): value is number => value === null || number(value)
export const texts: Check<readonly string[]> = listOf(text)
/** Checks for a list of pairs, each of an index and a number. */
export const pairs: Check<readonly (readonly [number, number])[]> = listOf(tupleOf(count, number))

export function object(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

export function optional<T>(check: Check<T>): Check<T | undefined> {
  return (value) => value === undefined || check(value)
}

/** Works like `optional`, but also accepts null. */
export function nullable<T>(check: Check<T>): Check<T | null | undefined> {
  return (value) => value === undefined || value === null || check(value)
}

export function listOf<T>(check: Check<T>): Check<readonly T[]> {
  return (value) => Array.isArray(value) && value.every(check)
}

/** Checks the first items of an array. Further items pass unchecked. */
export function tupleOf<T extends unknown[]>(...checks: Shape<T>): Check<Readonly<T>> {
  return (value): value is T => Array.isArray(value) && checks.every((check, i) => check(value[i]))
}

export function recordOf<T>(shape: Shape<T>): Check<T> {
  return (value): value is T => object(value) && wrongField(shape, value) === undefined
}

/** Works like `recordOf`, but checks only the fields on which the code relies, and trusts the others. */
export const recordWith: <T>(shape: Partial<Shape<T>>) => Check<T> =
  // The cast is safe, because `recordOf` checks only the fields that its shape names.
  recordOf as never

/** Returns the name of the first field that fails its check, or undefined if all fields pass. */
export function wrongField<T>(shape: Shape<T>, record: object): string | undefined {
  for (const name in shape) if (!shape[name](Reflect.get(record, name))) return name
  return undefined
}

/** Parses JSON. Returns undefined if the text is malformed or its value fails the check. */
export function parseJson<T>(text: string, check: Check<T>): T | undefined {
  try {
    const value: unknown = JSON.parse(text)
    return check(value) ? value : undefined
  } catch {
    return undefined
  }
}
