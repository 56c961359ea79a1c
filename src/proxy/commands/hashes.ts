/**
 * The Redis hash commands. Each command reads the whole entry, and a change rewrites the entry with the same expiry.
 */

import { encodePattern } from '../../client/searches/scan.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { integerBetween, type Random } from '../../kernel/random.ts'
import type { Draft, Step } from '../data/draft.ts'
import { Hash } from '../data/hash.ts'
import { isMatchInRedis, keyOf } from '../data/names.ts'
import { type Value, wrongType } from '../data/values.ts'
import { HASH_FIELDS_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import { Refusal, syntaxError, wrongArity } from '../resp/errors.ts'
import { type Binary, OK, type Reply, ReplyError, replyBytes } from '../resp/reply.ts'
import { decimalSum, fixedPoint, sumOf } from './counters.ts'
import {
  changing,
  cursorOf,
  integerOf,
  isInt64,
  type KeyCommand,
  type KeyCommands,
  onKey,
  readShared,
} from './key-command.ts'

type Fields = Hash['fields']

export const HASH_COMMANDS: KeyCommands = {
  hget: reader(3, (fields, [name = '']) => fields.get(name) ?? null),
  hmget: reader(-3, (fields, names) => bounded(names.map((name) => fields.get(name) ?? null))),
  hgetall: reader(2, (fields) => ({ type: 'map', items: [...fields].flat() })),
  hkeys: reader(2, (fields) => [...fields.keys()]),
  hvals: reader(2, (fields) => [...fields.values()]),
  hlen: reader(2, (fields) => fields.size),
  hexists: reader(3, (fields, [name = '']) => Number(fields.has(name))),
  hstrlen: reader(3, (fields, [name = '']) => fields.get(name)?.length ?? 0),
  hscan: onKey(-3, (key, [cursor = '', ...options]) => {
    cursorOf(cursor)
    return readShared(key, (value) => [
      '0',
      value === undefined ? [] : matching(hashOf(value).fields, options),
    ])
  }),
  hrandfield: onKey(-2, randomFields),
  hset: setter('hset', (added) => added),
  hmset: setter('hmset', () => OK),
  hsetnx: onKey(4, (key, [name = '', value = '']) =>
    changing(key, (draft) => (fieldsIn(draft, key).has(name) ? 0 : change(draft, key, [[name, value]]))),
  ),
  hdel: onKey(-3, (key, names) =>
    changing(key, (draft) => {
      const fields = fieldsIn(draft, key)
      const deletions = names.filter((name) => fields.has(name)).map((name) => [name, undefined] as const)
      return deletions.length === 0 ? 0 : -change(draft, key, deletions)
    }),
  ),
  hincrby: adder('an integer', integerOf, sumOf),
  hincrbyfloat: adder('a float', fixedPoint, decimalSum),
}

function hashOf(value: Value = new Hash()): Hash {
  if (value instanceof Hash) return value
  throw wrongType()
}

function fieldsIn(draft: Draft, key: string): Fields {
  return hashOf(draft.get(key)?.value).fields
}

/**
 * Applies changes to a hash, and returns the increase in its number of fields. A hash that becomes empty is deleted.
 */
function change(draft: Draft, key: string, changes: Iterable<readonly [Binary, Binary | undefined]>): number {
  const old = hashOf(draft.get(key)?.value)
  const oldCount = old.fields.size
  const hash = old.with(new Map(changes), draft)
  if (hash.fields.size === 0) draft.delete(key)
  else draft.rewrite(key, hash)
  return hash.fields.size - oldCount
}

function reader(arity: number, answer: (fields: Fields, args: readonly Binary[]) => Reply): KeyCommand {
  return onKey(arity, (key, args) => readShared(key, (value) => answer(hashOf(value).fields, args)))
}

function setter(command: string, answer: (added: number) => Reply): KeyCommand {
  return onKey(-4, (key, args) => {
    if (args.length % 2 !== 0) throw wrongArity(command)
    const pairs = args.flatMap((name, i) => (i % 2 === 0 ? [[name, args[i + 1]] as const] : []))
    return changing(key, (draft) => answer(change(draft, key, pairs)))
  })
}

function adder<N extends bigint | 'infinite'>(
  kind: string,
  parse: (text: Binary) => N,
  add: (old: N, by: N) => bigint | Binary,
): KeyCommand {
  const parseField = (text: Binary = '0'): N => {
    try {
      return parse(text)
    } catch {
      throw new ReplyError(`ERR hash value is not ${kind}`)
    }
  }
  return onKey(4, (key, [name = '', amount = '']) => {
    const by = parse(amount)
    if (by === 'infinite') throw new ReplyError('ERR value is NaN or Infinity')
    return changing(key, (draft) => {
      const sum = add(parseField(fieldsIn(draft, key).get(name)), by)
      change(draft, key, [[name, String(sum)]])
      return sum
    })
  })
}

/** Returns the names and values that HSCAN matches. All fields come in one page, as Redis does for a small hash. */
function matching(fields: Fields, options: readonly Binary[]): Binary[] {
  let pattern = '*'
  for (let i = 0; i < options.length; i += 2) {
    const [option, value] = [options[i]?.toLowerCase(), options[i + 1]]
    if (value === undefined) throw syntaxError()
    if (option === 'match') pattern = keyOf(value)
    else if (option !== 'count' || integerOf(value) < 1n) throw syntaxError()
  }
  const glob = new Glob(encodePattern('', pattern))
  return [...fields].flatMap((field) => {
    const text = keyOf(field[0])
    const name = Buffer.from(text)
    return glob.matches(name, 0, name.length) && isMatchInRedis(text, pattern) ? field : []
  })
}

function randomFields(key: string, [amount, ...options]: readonly Binary[]): Step {
  const count = integerOf(amount ?? '1')
  if (!isInt64(-count))
    throw new ReplyError(`ERR value is out of range, value must between ${count + 1n} and ${-count - 1n}`)
  const hasValues = options.length > 0
  if (hasValues && options.join().toLowerCase() !== 'withvalues') throw syntaxError()
  if (hasValues && !isInt64(2n * count)) throw new ReplyError('ERR value is out of range')
  const run: Step['run'] = (draft) => {
    const chosen = sample([...fieldsIn(draft, key)], Number(count), draft.random)
    if (amount === undefined) return chosen[0]?.[0] ?? null
    return hasValues
      ? { type: 'pairs', items: bounded(chosen.flat()) }
      : bounded(chosen.map(([name]) => name))
  }
  return { keys: [key], access: 'read', run }
}

/** Picks `|count|` random items. With a negative count, an item can be picked several times. */
function sample<T>(items: T[], count: number, random: Random): T[] {
  if (items.length === 0 || count >= items.length) return items
  if (-count > HASH_FIELDS_MAX)
    throw new Refusal(`ERR HRANDFIELD returns at most ${HASH_FIELDS_MAX} fields: ask for fewer at a time`)
  return Array.from({ length: Math.abs(count) }).flatMap(() => {
    const at = integerBetween(random, 0, items.length - 1)
    return count < 0 ? items.slice(at, at + 1) : items.splice(at, 1)
  })
}

/**
 * Refuses an oversized reply. A short command that requests a large field many times could otherwise fill the memory.
 */
function bounded(items: Reply[]): Reply[] {
  if (replyBytes(items) <= VALUE_BYTES_MAX) return items
  throw new Refusal(`ERR the reply would exceed ${VALUE_BYTES_MAX} bytes: ask for fewer fields at a time`)
}
