/**
 * Checks the shape of JSON from disks, buckets and other nodes. A checksum or a handshake does not rule out invalid
 * content that another program wrote. Fields without a check pass unchanged, so a later release may add fields.
 */

export type Check<T> = (value: unknown) => value is T
/** A check for each field of `T`. */
export type Shape<T> = { readonly [Name in keyof T]-?: Check<T[Name]> }
/** The type that a shape describes. */
export type Shaped<S> = { readonly [Name in keyof S]: S[Name] extends Check<infer T> ? T : never }

export const isText: Check<string> = (value) => typeof value === 'string'
export const isFlag: Check<boolean> = (value) => typeof value === 'boolean'
export const isNumber: Check<number> = (value) => typeof value === 'number'
export const isInteger: Check<number> = (value): value is number => Number.isSafeInteger(value)
/** Checks for a non-negative integer. */
export const isCount: Check<number> = (value): value is number => isInteger(value) && value >= 0
/** Checks for a computed number. JSON turns Infinity and NaN into null, which passes and acts as 0 in arithmetic. */
export const isFigure: Check<number> = (value): value is number => value === null || isNumber(value)
export const isTexts: Check<readonly string[]> = isListOf(isText)

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

export function isOptional<T>(check: Check<T>): Check<T | undefined> {
  return (value) => value === undefined || check(value)
}

/** Works like `isOptional`, but also accepts null. */
export function isNullable<T>(check: Check<T>): Check<T | null | undefined> {
  return (value) => value === undefined || value === null || check(value)
}

export function isListOf<T>(check: Check<T>): Check<readonly T[]> {
  return (value) => Array.isArray(value) && value.every(check)
}

/** Checks the first items of an array. Further items pass unchecked. */
export function isTupleOf<T extends unknown[]>(...checks: Shape<T>): Check<Readonly<T>> {
  return (value): value is T => Array.isArray(value) && checks.every((check, i) => check(value[i]))
}

export function isRecordOf<T>(shape: Shape<T>): Check<T> {
  return (value): value is T => isObject(value) && wrongField(shape, value) === undefined
}

/** Works like `isRecordOf`, but checks only the fields on which the code relies, and trusts the others. */
export const isRecordWith: <T>(shape: Partial<Shape<T>>) => Check<T> = isRecordOf as never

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
