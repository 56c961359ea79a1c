/**
 * Parses durations and sizes of the command line as cluster.yaml and the client do: a string with a unit (`30s`, `64mb`),
 * or a bare number of milliseconds or bytes. The text functions write them in the same form.
 */

import { InvalidArgumentError } from 'commander'
import { type Bytes, type Duration, parseBytes, parseDurationMs } from '../../kernel/units.ts'

/** A smaller bare number is probably meant in seconds. */
const NUMBER_MIN = 1000
const NONE: readonly string[] = ['0', 'none', 'never']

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

/** Milliseconds. */
export function duration(text: string): number {
  const ms = parsed(parseDurationMs, text)
  if (isNumber(text) && ms < NUMBER_MIN)
    throw new InvalidArgumentError(`A bare number is milliseconds: write ${ms}s or ${ms}ms.`)
  return ms
}

/** A time to live in milliseconds; 0: none. */
export function timeToLive(text: string): number {
  return NONE.includes(text) ? 0 : duration(text)
}

/** The time to live of an entry in milliseconds; 0: it does not expire, which must be written as `never` or `none`. */
export function entryTimeToLive(text: string): number {
  const ms = timeToLive(text)
  if (ms === 0 && /\d/.test(text))
    throw new InvalidArgumentError('Write never for an entry that does not expire, or at least 1ms.')
  return ms
}

/** Bytes. */
export function size(text: string): number {
  return parsed(parseBytes, text)
}

/** In the largest unit that gives a whole number, such as `90s`; below 1 ms rounded up. */
export function typedDuration(ms: number): string {
  return typed(Math.ceil(ms), MS_PER_UNIT)
}

/** In the largest unit that gives a whole number, such as `1536mb`. */
export function typedSize(bytes: number): string {
  return typed(bytes, BYTES_PER_UNIT)
}

/** With one decimal at most, such as `1.5mb`. */
export function roundedSize(bytes: number): string {
  const [name, factor] = BYTES_PER_UNIT.find(([, unit]) => bytes >= unit) ?? ['b', 1]
  return `${Math.round((10 * bytes) / factor) / 10}${name}`
}

function parsed(parse: (value: Duration & Bytes) => number, text: string): number {
  try {
    return parse(isNumber(text) ? Number(text) : text)
  } catch (error) {
    throw new InvalidArgumentError(error instanceof Error ? error.message : String(error))
  }
}

function isNumber(text: string): boolean {
  return /^\s*\d+\s*$/.test(text)
}

function typed(value: number, units: readonly (readonly [string, number])[]): string {
  const [name, factor] = units.find(([, unit]) => value % unit === 0 && value >= unit) ?? ['', 1]
  return `${value / factor}${name}`
}
