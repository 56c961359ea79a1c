/**
 * The Redis string commands. An entry that is written without an expiry never expires, regardless of its region's
 * default.
 */

import type { Step } from '../data/draft.ts'
import { keyOf } from '../data/names.ts'
import { bytesOf, bytesOrNull, typeOf } from '../data/values.ts'
import { VALUE_BYTES_MAX } from '../limits.ts'
import { Refusal, syntaxError, wrongArity } from '../resp/errors.ts'
import { type Binary, OK, type Reply, ReplyError } from '../resp/reply.ts'
import {
  changing,
  type ExpiryUnit,
  integerOf,
  invalidExpiry,
  type KeyCommands,
  onKey,
  readValue,
  ttlOf,
} from './key-command.ts'

interface Options {
  condition?: 'nx' | 'xx'
  expiry?: ExpiryUnit | 'keepttl' | 'persist'
  amount?: Binary | undefined
  returnsOld?: boolean
}

const getRange = onKey(4, (key, [start, end]) => {
  const [from, to] = [Number(integerOf(start)), Number(integerOf(end))]
  return readValue(key, (value = '') => {
    const bytes = bytesOf(value)
    const place = (index: number): number => Math.max(0, index < 0 ? bytes.length + index : index)
    return from < 0 && from > to ? '' : bytes.slice(place(from), place(to) + 1)
  })
})

export const STRING_COMMANDS: KeyCommands = {
  get: { arity: 2, plan: (args) => readValue(keyOf(args[0] ?? ''), bytesOrNull) },
  mget: { arity: -2, plan: (names) => ({ steps: names.map(getIfString), combine: (replies) => replies }) },
  strlen: onKey(2, (key) => readValue(key, (value = '') => bytesOf(value).length)),
  getrange: getRange,
  substr: getRange,
  set: onKey(-3, (key, args, wallMs) => {
    const options = optionsOf('set', args.slice(1))
    return set(key, args[0] ?? '', ttlIn('set', options, wallMs), options)
  }),
  setex: onKey(4, (key, [amount, value = ''], wallMs) =>
    set(key, value, ttlIn('setex', { expiry: 'ex', amount }, wallMs)),
  ),
  psetex: onKey(4, (key, [amount, value = ''], wallMs) =>
    set(key, value, ttlIn('psetex', { expiry: 'px', amount }, wallMs)),
  ),
  setnx: onKey(3, (key, [value = '']) => set(key, value, Infinity, { condition: 'nx' }, Number)),
  getset: onKey(3, (key, [value = '']) => set(key, value, Infinity, { returnsOld: true })),
  mset: {
    arity: -3,
    plan: (args) => ({ steps: setAll('mset', args), isAtomic: true, combine: () => OK }),
  },
  msetnx: {
    arity: -3,
    plan(args) {
      const steps = setAll('msetnx', args)
      const keys = steps.flatMap((step) => step.keys)
      const run: Step['run'] = (draft) => {
        if (keys.some((key) => draft.get(key) !== undefined)) return 0
        for (const step of steps) step.run(draft)
        return 1
      }
      return { keys, access: 'change', run }
    },
  },
  getdel: onKey(2, (key) =>
    changing(key, (draft) => {
      const old = bytesOrNull(draft.get(key)?.value)
      draft.delete(key)
      return old
    }),
  ),
  getex: onKey(-2, getAndExpire),
  append: onKey(3, (key, [tail = '']) => overwrite(key, undefined, tail)),
  setrange: onKey(4, (key, [offset, part = '']) => {
    if (integerOf(offset) < 0n) throw new ReplyError('ERR offset is out of range')
    return overwrite(key, Number(offset), part)
  }),
}

function getIfString(name: Binary): Step {
  return readValue(keyOf(name), (value) => (typeOf(value) === 'hash' ? null : bytesOrNull(value)))
}

function okOrNull(isStored: boolean): Reply {
  return isStored ? OK : null
}

function set(key: string, value: Binary, ttlMs: number, options: Options = {}, answer = okOrNull): Step {
  const { condition, expiry, returnsOld } = options
  const run: Step['run'] = (draft) => {
    const item = draft.get(key)
    const isStored = condition === undefined || (condition === 'nx') === (item === undefined)
    const reply = returnsOld ? bytesOrNull(item?.value) : answer(isStored)
    if (isStored && expiry === 'keepttl') draft.rewrite(key, value)
    else if (isStored) draft.put(key, { value, ttlMs })
    return reply
  }
  if (returnsOld || expiry === 'keepttl' || ttlMs <= 0) return changing(key, run)
  if (condition === undefined)
    return {
      keys: [key],
      access: 'replace',
      run,
      direct: (cache) => cache.set(key, value, { ttl: ttlMs }).then(() => OK),
    }
  const when = condition === 'nx' ? 'absent' : 'present'
  return changing(key, run, async (cache) => answer((await cache.set(key, value, { ttl: ttlMs, when })).ok))
}

function setAll(command: string, args: readonly Binary[]): Step[] {
  if (args.length % 2 !== 0) throw wrongArity(command)
  return args.flatMap((name, i) => (i % 2 === 0 ? set(keyOf(name), args[i + 1] ?? '', Infinity) : []))
}

function getAndExpire(key: string, args: readonly Binary[], wallMs: number): Step {
  const options = optionsOf('getex', args)
  if (options.expiry === undefined) return readValue(key, bytesOrNull)
  const ttl = (): number => ttlIn('getex', options, wallMs)
  // Validate the expiry argument only if the key exists, as Redis does.
  const run: Step['run'] = (draft) => {
    const item = draft.get(key)
    const old = bytesOrNull(item?.value)
    if (item !== undefined && Math.min(item.ttlMs, ttl()) < Infinity) draft.expire(key, ttl())
    return old
  }
  const isSurelyValid = ['ex', 'px'].includes(options.expiry) && /^[1-9]\d{0,11}$/.test(options.amount ?? '')
  if (!isSurelyValid) return changing(key, run)
  const direct: Step['direct'] = (cache) => cache.getAndTouch(key, { ttl: ttl() }).then(bytesOrNull)
  return { keys: [key], access: 'change', run, direct, needsTypeCheck: true }
}

/**
 * Creates the step that writes `part` into a string value.
 * @param offset the position to write at, or undefined to append
 */
function overwrite(key: string, offset: number | undefined, part: Binary): Step {
  return changing(key, (draft) => {
    const old = bytesOf(draft.get(key)?.value ?? '')
    if (offset !== undefined && part === '') return old.length
    const at = offset ?? old.length
    if (at + part.length > VALUE_BYTES_MAX)
      throw new Refusal(`ERR string exceeds maximum allowed size (${VALUE_BYTES_MAX} bytes)`)
    const value = old.slice(0, at).padEnd(at, '\0') + part + old.slice(at + part.length)
    draft.rewrite(key, value)
    return value.length
  })
}

/** Parses the options of SET or GETEX. An option may be repeated, but conflicting options are a syntax error. */
function optionsOf(command: 'set' | 'getex', args: readonly Binary[]): Options {
  const options: Options = {}
  const isSet = command === 'set'
  for (let i = 0; i < args.length; i++) {
    const word = args[i]?.toLowerCase()
    if (isSet && word === 'get') options.returnsOld = true
    else if (isSet && (word === 'nx' || word === 'xx') && (options.condition ?? word) === word)
      options.condition = word
    else if ((options.expiry ?? word) !== word) throw syntaxError()
    else if ((isSet && word === 'keepttl') || (!isSet && word === 'persist')) options.expiry = word
    else if ((word === 'ex' || word === 'px' || word === 'exat' || word === 'pxat') && ++i < args.length) {
      options.expiry = word
      options.amount = args[i]
    } else throw syntaxError()
  }
  return options
}

function ttlIn(command: string, { expiry, amount }: Options, wallMs: number): number {
  if (expiry === undefined || expiry === 'keepttl' || expiry === 'persist') return Infinity
  const given = integerOf(amount)
  if (given <= 0n) throw invalidExpiry(command)
  return ttlOf(command, expiry, given, wallMs)
}
