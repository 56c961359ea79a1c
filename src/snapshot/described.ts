/**
 * Parses and validates JSON metadata, such as manifests, from disks and buckets. Every field that is used gets
 * validated, because a checksum detects only corruption, and not invalid content that another program wrote. Fields
 * without a check are passed through unchanged.
 */

type Check = (value: unknown) => boolean

export const isText: Check = (value) => typeof value === 'string'
export const isNumber: Check = (value) => typeof value === 'number'
/** Checks for a non-negative integer. */
export const isCount: Check = (value) => Number.isSafeInteger(value) && (value as number) >= 0

export function isListOf(check: Check): Check {
  return (value) => Array.isArray(value) && value.every(check)
}

export function isOptional(check: Check): Check {
  return (value) => value === undefined || value === null || check(value)
}

export function isRecordOf(members: Readonly<Record<string, Check>>): Check {
  const checks = Object.entries(members)
  return (value) =>
    typeof value === 'object' &&
    value !== null &&
    checks.every(([name, check]) => check((value as Readonly<Record<string, unknown>>)[name]))
}

/** Parses JSON metadata. Returns undefined unless the text is a JSON object with a `format` number. */
export function parseDescription(text: string): { readonly format: number } | undefined {
  try {
    const value: unknown = JSON.parse(text)
    return hasFormat(value) ? (value as { readonly format: number }) : undefined
  } catch {
    return undefined
  }
}

const hasFormat = isRecordOf({ format: isCount })
