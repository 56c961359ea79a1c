/** The types of option values. A kind parses the value in the file and describes what is allowed. */

import { isTimeZone, SCHEDULE_ALLOWED, TIME_ZONE_ALLOWED } from '../jobs/schedule.ts'
import { type Address, parseAddress } from '../kernel/address.ts'
import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import { isTemporalDuration, parseBytes, parseDurationMs } from '../kernel/units.ts'

export interface Kind<T> {
  /** A description of the allowed values. Error messages print it after the word "allowed:". */
  readonly allowed: string
  /** An example value, which error messages show after `allowed`. */
  readonly example?: string
  /**
   * Whether the option expects a string. If so, and the file has a number or a boolean, the error message suggests
   * adding quotes.
   */
  readonly text: boolean
  /** Whether the value is a secret, which error messages must never show. */
  readonly isSecret?: true
  /** Whether the value is a duration. In a file, a duration other than 0 needs a unit. */
  readonly isDuration?: true
  /**
   * Parses a value, or returns undefined if the value is not allowed. A number or boolean may be given as a string, for
   * example by an environment variable.
   */
  parse(value: unknown): T | undefined
}

export interface NamedAddress extends Address {
  /** The address as it is written in the file. */
  readonly text: string
}

/** Accepts a duration from `min` to `max`, and parses it into milliseconds. */
export function duration(min: string, max: string): Kind<number> {
  const [minMs, maxMs] = [parseDurationMs(min), parseDurationMs(max)]
  return {
    allowed: `a duration from ${min} to ${max}`,
    example: 'such as 250ms, 30s, 5m, 1h, 7d',
    text: false,
    isDuration: true,
    parse: unambiguous((value) => within(quantity(parseDurationMs, value), minMs, maxMs)),
  }
}

/** Accepts a size from `min` to `max`, and parses it into bytes. */
export function size(min: string, max: string): Kind<number> {
  const [minBytes, maxBytes] = [parseBytes(min), parseBytes(max)]
  return {
    allowed: `a size from ${min} to ${max}`,
    example: 'such as 512kb, 64mb, 2gb (a bare number is bytes)',
    text: false,
    parse: unambiguous((value) => within(quantity(parseBytes, value), minBytes, maxBytes)),
  }
}

export function wholeNumber(min: number, max: number): Kind<number> {
  return {
    allowed: `an integer from ${min} to ${max}`,
    text: false,
    parse: unambiguous((value) => {
      const number = numberOf(value)
      return Number.isSafeInteger(number) ? within(number, min, max) : undefined
    }),
  }
}

/** Accepts a number from `min` to `max` that need not be an integer, such as a fraction where 1 means 100 %. */
export function share(min: number, max: number): Kind<number> {
  return {
    allowed: `a number from ${min} to ${max}`,
    text: false,
    parse: (value) => within(numberOf(value), min, max),
  }
}

/** Extends `kind` to also accept `none`, 0 and `synonym`, which are all parsed as 0. */
export function orNone(kind: Kind<number>, synonym: string = 'none'): Kind<number> {
  const words = choice('none', synonym)
  return {
    ...kind,
    allowed: `none, or ${kind.allowed}`,
    parse: (value) => (words.parse(value) !== undefined || numberOf(value) === 0 ? 0 : kind.parse(value)),
  }
}

export const flag: Kind<boolean> = {
  allowed: 'true or false',
  text: false,
  parse: (value) =>
    typeof value === 'boolean' ? value : [true, false].find((one) => isWord(value, String(one))),
}

/** Accepts one of the words, in any letter case. */
export function choice<const T extends string>(...choices: readonly T[]): Kind<T> {
  return {
    allowed: choices.join(', '),
    text: false,
    parse: (value) => choices.find((one) => isWord(value, one)),
  }
}

function isWord(value: unknown, word: string): boolean {
  return typeof value === 'string' && value.toLowerCase() === word.toLowerCase()
}

/** A short identifier. */
export const name: Kind<string> = {
  allowed: NAME_ALLOWED,
  text: true,
  parse: (value) => (typeof value === 'string' && isName(value) ? value : undefined),
}

export const address: Kind<NamedAddress> = {
  allowed: 'host:port with a port from 1 to 65535',
  example: 'such as 127.0.0.1:7401 or [::1]:7401',
  text: true,
  parse: (value) => {
    const found = typeof value === 'string' ? parseAddress(value) : undefined
    return found === undefined ? undefined : { ...found, text: value as string }
  },
}

export const hostNames: Kind<readonly string[]> = {
  allowed: 'a list of host names without ports, such as [cache.example.com]',
  text: false,
  parse: (value) =>
    Array.isArray(value) && value.every((one) => typeof one === 'string' && parseAddress(`${one}:1`))
      ? value
      : undefined,
}

/** Accepts any file or folder path. warnings.ts reports paths that are probably mistakes. */
export const folder: Kind<string> = {
  allowed: 'a path',
  text: true,
  parse: (value) => (typeof value === 'string' && value !== '' && !value.includes('\0') ? value : undefined),
}

/** A prefix for the names of objects (kernel/storage/object-name.ts). */
export const objectPrefix: Kind<string> = {
  allowed: 'segments of letters, digits and . _ = - separated by /',
  text: true,
  parse: (value) =>
    typeof value === 'string' &&
    /^([A-Za-z0-9_=-][A-Za-z0-9._=-]*(\/|$))*$/.test(value) &&
    value.length <= 256
      ? value
      : undefined,
}

/** The URL of a server. User names and passwords are rejected, because they would appear in logs. */
export const url: Kind<string> = {
  allowed: 'http:// or https:// and host:port',
  example: 'such as http://127.0.0.1:9000',
  text: true,
  parse: (value) =>
    typeof value === 'string' && /^https?:\/\/[A-Za-z0-9.:[\]-]+\/?$/.test(value) ? value : undefined,
}

/** Accepts a URL like `url` does, but also allows a path under which a proxy publishes the server. */
export const urlWithPath: Kind<string> = {
  allowed: 'http:// or https://, host:port and an optional path',
  example: 'such as https://ops.example.com/cache/node1/',
  text: true,
  parse: (value) =>
    typeof value === 'string' && /^https?:\/\/[A-Za-z0-9.:[\]-]+(\/[\w.~%/-]*)?$/.test(value)
      ? value
      : undefined,
}

/** Accepts any non-empty string as a cron expression. jobs.ts validates the expression and reports what is wrong. */
export const cron: Kind<string> = {
  allowed: SCHEDULE_ALLOWED,
  text: true,
  parse: (value) => (typeof value === 'string' && value.trim() !== '' ? value.trim() : undefined),
}

export const timeZone: Kind<string> = {
  allowed: TIME_ZONE_ALLOWED,
  text: true,
  parse: (value) => (typeof value === 'string' && isTimeZone(value) ? value : undefined),
}

/** A list of short identifiers. */
export const names: Kind<readonly string[]> = {
  allowed: 'a list of names, such as [sessions, pages]',
  text: false,
  parse: (value) =>
    Array.isArray(value) && value.length > 0 && value.every((one) => name.parse(one) !== undefined)
      ? (value as string[])
      : undefined,
}

/** Returns the number of a duration that lacks its unit, and undefined for any other value. 0 needs no unit. */
export function bareDuration(kind: Kind<unknown>, value: unknown): number | undefined {
  return (kind.isDuration && numberOf(value)) || undefined
}

function within(value: number | undefined, min: number, max: number): number | undefined {
  return value !== undefined && value >= min && value <= max ? value : undefined
}

const NUMBER = /^[+-]?\d+(?:_\d+)*(?:\.\d+)?$/

/** Converts a value to a number. Quoted numbers and underscores between digits are accepted. */
function numberOf(value: unknown): number | undefined {
  if (typeof value === 'number') return value
  return typeof value === 'string' && NUMBER.test(value) ? Number(value.replaceAll('_', '')) : undefined
}

/** Matches numbers such as `10.000`, which means ten in some locales and ten thousand in other locales. */
export const AMBIGUOUS_NUMBER: RegExp = /^[1-9]\d{0,2}\.\d{3}$/

/**
 * Wraps a parser to refuse ambiguous numbers. For example, `10.000` is refused if the option would also allow ten
 * thousand, because the point may be meant as a thousands separator.
 */
function unambiguous(parse: Kind<number>['parse']): Kind<number>['parse'] {
  return (value) => {
    const isAmbiguous = typeof value === 'string' && AMBIGUOUS_NUMBER.test(value)
    return isAmbiguous && parse(value.replace('.', '')) !== undefined ? undefined : parse(value)
  }
}

function quantity(parse: (value: number | string) => number, value: unknown): number | undefined {
  if (typeof value !== 'number' && typeof value !== 'string' && !isTemporalDuration(value)) return undefined
  try {
    return parse(numberOf(value) ?? (value as string))
  } catch {
    return undefined
  }
}
