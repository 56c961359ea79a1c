/**
 * Parses durations and sizes in command-line arguments. The syntax is the same as in the client's options:
 * a number with a unit (`30s`, `64mb`), or a bare number of milliseconds or bytes.
 */

import { InvalidArgumentError } from 'commander'
import { type Bytes, type Duration, parseBytes, parseDurationMs } from '../../kernel/units.ts'

/** The smallest duration that is accepted without a unit. A smaller bare number was probably meant as seconds. */
const NUMBER_MIN = 1000
const NONE: readonly string[] = ['0', 'none', 'never']

/** Parses a duration argument into milliseconds. */
export function duration(text: string): number {
  const ms = parsed(parseDurationMs, text)
  if (isNumber(text) && ms < NUMBER_MIN)
    throw new InvalidArgumentError(`A bare number is milliseconds: write ${ms}s or ${ms}ms.`)
  return ms
}

/** Parses a time to live into milliseconds. A result of 0 means no expiry. */
export function timeToLive(text: string): number {
  return NONE.includes(text) ? 0 : duration(text)
}

/**
 * Parses an entry's time to live into milliseconds. A result of 0 means no expiry, which the user must write as `never`
 * or `none`.
 */
export function entryTimeToLive(text: string): number {
  const ms = timeToLive(text)
  if (ms === 0 && /\d/.test(text))
    throw new InvalidArgumentError('Write never for an entry that does not expire, or at least 1ms.')
  return ms
}

/** Parses a size argument into bytes. */
export function size(text: string): number {
  return parsed(parseBytes, text)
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
