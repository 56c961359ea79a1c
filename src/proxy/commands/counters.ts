/**
 * Implements INCR and the related commands. A result is stored as a ringcache counter, which nodes increment without
 * conflicts. A result beyond 53 bits is stored as text, so that all 64 bits are exact.
 */

import type { Step } from '../data/draft.ts'
import { bytesOf } from '../data/values.ts'
import { type Binary, ReplyError } from '../resp/reply.ts'
import { changing, integerOf, isInt64, type KeyCommands, onKey } from './key-command.ts'

/**
 * The number of decimal places that Redis prints. The proxy uses fixed-point arithmetic, because doubles would show
 * rounding errors that the 80-bit floats of Redis do not.
 */
const PLACES = 17
const DECIMAL = /^([+-]?)(?=\.?\d)(\d{0,1500})(?:\.(\d{0,1500}))?(?:e([+-]?\d{1,3}))?$/i

export const COUNTER_COMMANDS: KeyCommands = {
  incr: onKey(2, (key) => add(key, 1n)),
  decr: onKey(2, (key) => add(key, -1n)),
  incrby: onKey(3, (key, [by]) => add(key, integerOf(by))),
  decrby: onKey(3, (key, [by]) => {
    if (!isInt64(-integerOf(by))) throw new ReplyError('ERR decrement would overflow')
    return add(key, -integerOf(by))
  }),
  incrbyfloat: onKey(3, (key, [by = '']) =>
    changing(key, (draft) => {
      const sum = decimalSum(fixedPoint(bytesOf(draft.get(key)?.value ?? 0)), fixedPoint(by))
      draft.rewrite(key, sum)
      return sum
    }),
  ),
}

function add(key: string, by: bigint): Step {
  const run: Step['run'] = (draft) => {
    const value = draft.get(key)?.value ?? 0
    const sum = sumOf(Number.isSafeInteger(value) ? BigInt(Number(value)) : integerOf(bytesOf(value)), by)
    draft.rewrite(key, exactNumber(sum) ?? String(sum))
    return sum
  }
  return { keys: [key], access: 'change', run, by: exactNumber(by) }
}

export function sumOf(old: bigint, by: bigint): bigint {
  if (!isInt64(old + by)) throw new ReplyError('ERR increment or decrement would overflow')
  return old + by
}

function exactNumber(value: bigint): number | undefined {
  return Number.isSafeInteger(Number(value)) ? Number(value) : undefined
}

/** Parses a decimal number into an integer that is scaled by 10 to the power of PLACES. */
export function fixedPoint(text: Binary): bigint | 'infinite' {
  if (/^[+-]?inf(inity)?$/i.test(text)) return 'infinite'
  const [, sign, whole, fraction = '', exponent = '0'] = DECIMAL.exec(text) ?? []
  if (whole === undefined) throw new ReplyError('ERR value is not a valid float')
  const digits = BigInt(`${sign}${whole}${fraction}`)
  const shift = BigInt(PLACES + Number(exponent) - fraction.length)
  return shift < 0n ? digits / 10n ** -shift : digits * 10n ** shift
}

export function decimalSum(old: bigint | 'infinite', by: bigint | 'infinite'): Binary {
  if (old === 'infinite' || by === 'infinite')
    throw new ReplyError('ERR increment would produce NaN or Infinity')
  return decimalText(old + by)
}

function decimalText(value: bigint): Binary {
  if (value < 0n) return `-${decimalText(-value)}`
  const digits = String(value).padStart(PLACES + 1, '0')
  return digits.slice(0, -PLACES) + `.${digits.slice(-PLACES)}`.replace(/\.?0*$/, '')
}
