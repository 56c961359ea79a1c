/** Writes durations and sizes in the form in which cluster.yaml and the command line take them. */

const MS_PER_UNIT: readonly (readonly [string, number])[] = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1000],
  ['ms', 1],
]
const BYTES_PER_UNIT: readonly (readonly [string, number])[] = [
  ['gb', 1024 ** 3],
  ['mb', 1024 ** 2],
  ['kb', 1024],
  ['b', 1],
]

/**
 * Formats a duration in the largest unit that gives a whole number, such as `90s`. Fractions of 1 ms are rounded up.
 */
export function typedDuration(ms: number): string {
  return typed(Math.ceil(ms), MS_PER_UNIT)
}

/** Formats a size in the largest unit that gives a whole number, such as `1536mb`. */
export function typedSize(bytes: number): string {
  return typed(bytes, BYTES_PER_UNIT)
}

/** Formats a size with at most one decimal place, such as `1.5mb`. */
export function roundedSize(bytes: number): string {
  const [name, factor] = BYTES_PER_UNIT.find(([, unit]) => bytes >= unit) ?? ['b', 1]
  return `${Math.round((10 * bytes) / factor) / 10}${name}`
}

function typed(value: number, units: readonly (readonly [string, number])[]): string {
  const [name, factor] = units.find(([, unit]) => value % unit === 0 && value >= unit) ?? ['', 1]
  return `${value / factor}${name}`
}
