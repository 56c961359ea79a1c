/** Converts between Lua values and Redis replies, command arguments and JSON, following the rules of Redis 7.0. */

import { isInt64 } from '../commands/key-command.ts'
import { NESTING_MAX } from '../limits.ts'
import { unsupported } from '../resp/errors.ts'
import { type Binary, binaryOf, type Reply, ReplyError, status } from '../resp/reply.ts'
import { type LuaValue, list, record } from './interpreter.ts'

const INT64_MIN = -(2n ** 63n)
/** Matches a string or number token in the lenient JSON that cjson accepts. */
const JSON_TOKEN =
  /"[^"\\]*(?:\\.[^"\\]*)*"?|[-+]?(?:inf(?:inity)?|nan|0x[\da-f]+(?:\.[\da-f]*)?(?:p[-+]?\d+)?|(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?)/gis

export function luaOfReply(reply: Reply): LuaValue {
  if (typeof reply === 'string') return reply
  if (typeof reply !== 'object') return Number(reply)
  if (reply instanceof ReplyError) return record({ err: reply.message })
  if (Array.isArray(reply)) return list(reply.map(luaOfReply))
  if (reply !== null && 'items' in reply) return luaOfReply(reply.items)
  return reply?.type === 'status' ? record({ ok: reply.text }) : false
}

export function replyOfLua(value: LuaValue): Reply {
  if (typeof value === 'string') return value
  if (typeof value === 'number') return toInt64(value)
  if (!(value instanceof Map)) return value ? 1 : null
  const [error, ok] = [value.get('err'), value.get('ok')]
  if (typeof error === 'string') return new ReplyError(error)
  if (typeof ok === 'string') return status(ok)
  const items: Reply[] = []
  while (value.has(items.length + 1)) items.push(replyOfLua(value.get(items.length + 1)))
  return items
}

export function argumentOfLua(value: LuaValue): Binary {
  if (typeof value === 'string') return value
  if (typeof value === 'number') return numberText(value, 17)
  throw new ReplyError('ERR Lua redis lib command arguments must be strings or integers')
}

/**
 * Formats a number as C's `printf` formats a 64-bit long.
 * @param format the flags, width and precision between `%` and the conversion character `kind`
 */
export function formatInteger(format: string, kind: string, value: number): Binary {
  const [, flags, width, precision] = /^([-+ #0]*)(\d{0,2})(?:\.(\d{0,2}))?$/.exec(format) ?? []
  if (flags === undefined) throw new Error('invalid format (width or precision too long)')
  const isSigned = 'di'.includes(kind)
  const whole = isSigned ? toInt64(value) : toUint64(value)
  const radix = { o: 8, x: 16, X: 16 }[kind] ?? 10
  const sign = whole < 0n ? '-' : (['+', ' '].find((flag) => isSigned && flags.includes(flag)) ?? '')
  const prefix = sign + ((flags.includes('#') && whole !== 0n && { 8: '0', 16: '0x' }[radix]) || '')
  const filled = flags.includes('0') && !flags.includes('-') ? Number(width) - prefix.length : 0
  const digits =
    prefix + (whole < 0n ? -whole : whole).toString(radix).padStart(Number(precision ?? filled), '0')
  const text = kind === 'X' ? digits.toUpperCase() : digits
  return flags.includes('-') ? text.padEnd(Number(width)) : text.padStart(Number(width))
}

/** Encodes a Lua value as JSON, in the same way as `cjson.encode`. */
export function encodeJson(value: LuaValue): Binary {
  if (typeof value === 'string')
    return JSON.stringify(value).replaceAll('/', '\\/').replaceAll('\x7f', '\\u007f')
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new Error('Cannot serialise number: must not be NaN or Inf')
  if (typeof value === 'number') return numberText(value, 14)
  if (!(value instanceof Map)) return String(value ?? null)
  const keys = [...value.keys()]
  if (keys.some((key) => value.get(key) === undefined || !['string', 'number'].includes(typeof key)))
    throw new Error('Cannot serialise table: type not supported')
  if (keys.length === 0 || !keys.every((key) => Number.isInteger(key) && Number(key) >= 1))
    return `{${keys.map((key) => `${encodeJson(typeof key === 'number' ? numberText(key, 14) : key)}:${encodeJson(value.get(key))}`).join()}}`
  const length = keys.reduce((most: number, key) => Math.max(most, Number(key)), 0)
  if (length > Math.max(10, 2 * keys.length))
    throw new Error('Cannot serialise table: excessively sparse array')
  return `[${Array.from({ length }, (_, i) => encodeJson(value.get(i + 1))).join()}]`
}

/** Decodes JSON in the same way as `cjson.decode`. Raw bytes are unchanged, and escaped characters become UTF-8. */
export function decodeJson(text: Binary): LuaValue {
  const bytes = text.replace(/\\\\|(?:\\u(?!00[0-7])[\da-fA-F]{4})+/g, (escapes) =>
    escapes === '\\\\' ? escapes : unescaped(escapes),
  )
  try {
    return luaOfJson(JSON.parse(bytes), 0)
  } catch (error) {
    if (!(error instanceof SyntaxError) || bytes[1] === '\0') throw error
    return luaOfJson(parseLeniently(bytes.split('\0', 1).join()), 0)
  }
}

function unescaped(escapes: string): Binary {
  const text: string = JSON.parse(`"${escapes}"`)
  if (/\p{Surrogate}/u.test(text)) throw new Error('Expected value but found invalid unicode escape code')
  return binaryOf(text)
}

/**
 * Parses the non-standard JSON that cjson accepts: control characters in strings, and the number formats of C's
 * `strtod`.
 */
function parseLeniently(text: Binary): Json {
  let isRefused = false
  const standard = text.replace(JSON_TOKEN, (token) => {
    if (token.startsWith('"'))
      return token.replace(/\\.|[^ -\xff]/gs, (part) =>
        part.length > 1 ? part : JSON.stringify(part).slice(1, -1),
      )
    if (token.startsWith('.')) return token
    const size = Number(token.replace(/^[-+]/, '').replace(/inf.*/i, 'Infinity'))
    if (Number.isNaN(size)) isRefused = true
    return ` ${token.startsWith('-') ? '-' : ''}${Number.isFinite(size) ? size : '1e999'} `
  })
  const json: Json = JSON.parse(standard)
  if (isRefused) throw unsupported('NaN and hexadecimal fractions in cjson.decode', 'use standard JSON')
  return json
}

type Json = null | boolean | number | string | Json[] | { [name: string]: Json }

function luaOfJson(json: Json, depth: number): LuaValue {
  if (typeof json !== 'object' || json === null) return json
  if (depth >= NESTING_MAX)
    throw unsupported(`JSON that is nested more than ${NESTING_MAX} deep`, 'decode it in the application')
  if (Array.isArray(json)) return list(json.map((item) => luaOfJson(item, depth + 1)))
  return new Map(Object.entries(json).map(([name, item]) => [name, luaOfJson(item, depth + 1)]))
}

/** Converts a number to a signed 64-bit integer, as a C cast does on x86. */
function toInt64(value: number): bigint {
  const whole = Number.isFinite(value) ? BigInt(Math.trunc(value)) : INT64_MIN
  return isInt64(whole) ? whole : INT64_MIN
}

/** Converts a number to an unsigned 64-bit integer, as a C cast does on x86. */
function toUint64(value: number): bigint {
  if (value >= 2 ** 64) return 0n
  return value >= 2 ** 63 ? BigInt(value) : BigInt.asUintN(64, toInt64(value))
}

/** Formats a number like C's `%g`, with `digits` significant digits. */
function numberText(value: number, digits: number): Binary {
  if (Number.isInteger(value) && value > 0 && value < 1e14) return String(value)
  if (Number.isNaN(value)) return 'nan'
  if (value < 0 || Object.is(value, -0)) return `-${numberText(-value, digits)}`
  if (value === Infinity) return 'inf'
  // C rounds an exact half to the even digit, where JavaScript rounds up.
  const exact = value.toExponential(100)
  const isHalfAboveEven = /^[02468]50*e/.test(exact.slice(digits))
  const [mantissa = '', power] = (isHalfAboveEven ? exact : value.toExponential(digits - 1)).split('e')
  const figures = mantissa.replace('.', '').slice(0, digits)
  const exponent = Number(power)
  const pointed = (text: string, at: number): string =>
    text.slice(0, at) + `.${text.slice(at)}`.replace(/\.?0*$/, '')
  if (exponent < -4 || exponent >= digits)
    return `${pointed(figures, 1)}e${exponent < 0 ? '-' : '+'}${String(Math.abs(exponent)).padStart(2, '0')}`
  return exponent < 0 ? pointed('0'.repeat(-exponent) + figures, 1) : pointed(figures, exponent + 1)
}
