/** The Redis commands that check, delete, rename and expire keys. */

import type { Step } from '../data/draft.ts'
import { move, noSuchKey } from '../data/move.ts'
import { keyOf } from '../data/names.ts'
import { refuseEncrypted, typeOf } from '../data/values.ts'
import { OK, type Reply, ReplyError, status } from '../resp/reply.ts'
import {
  changing,
  type ExpiryUnit,
  integerOf,
  type KeyCommand,
  type KeyCommands,
  onKey,
  reading,
  readShared,
  ttlOf,
} from './key-command.ts'

const EXPIRY_CONDITIONS = new Map<string, (oldMs: number, newMs: number) => boolean>([
  ['nx', (oldMs) => oldMs === Infinity],
  ['xx', (oldMs) => oldMs < Infinity],
  ['gt', (oldMs, newMs) => newMs > oldMs],
  ['lt', (oldMs, newMs) => newMs < oldMs],
])

export const KEY_COMMANDS: KeyCommands = {
  del: counting(remove),
  unlink: counting(remove),
  exists: counting(has),
  touch: counting(has),
  type: onKey(2, (key) => readShared(key, (value) => status(typeOf(value)))),
  rename: rename(true),
  renamenx: rename(false),
  expire: expire('expire', 'ex'),
  pexpire: expire('pexpire', 'px'),
  expireat: expire('expireat', 'exat'),
  pexpireat: expire('pexpireat', 'pxat'),
  persist: onKey(2, (key) =>
    changing(key, (draft) => {
      if ((draft.get(key)?.ttlMs ?? Infinity) === Infinity) return 0
      draft.expire(key, Infinity)
      return 1
    }),
  ),
  ttl: onKey(2, (key) => ttl(key, 1000)),
  pttl: onKey(2, (key) => ttl(key, 1)),
  expiretime: onKey(2, (key) => expiryTime(key, 1000)),
  pexpiretime: onKey(2, (key) => expiryTime(key, 1)),
}

function counting(stepOf: (key: string) => Step): KeyCommand {
  const combine = (replies: Reply[]): Reply => replies.filter((reply) => reply === 1).length
  return { arity: -2, plan: (names) => ({ steps: names.map((name) => stepOf(keyOf(name))), combine }) }
}

function remove(key: string): Step {
  return changing(
    key,
    (draft) => Number(draft.delete(key) !== undefined),
    (cache) => cache.delete(key).then(Number),
  )
}

function has(key: string): Step {
  return reading(
    key,
    (item) => Number(item !== undefined),
    (cache) => cache.has(key).then(Number),
  )
}

function rename(replaces: boolean): KeyCommand {
  return onKey(3, (from, [name = '']) => {
    const to = keyOf(name)
    const run: Step['run'] = (draft) => {
      const item = draft.get(from)
      if (item === undefined) throw noSuchKey()
      if (!replaces && draft.get(to) !== undefined) return 0
      if (from === to) return OK
      refuseEncrypted(item.value)
      draft.put(to, draft.delete(from))
      return replaces ? OK : 1
    }
    const stepwise: Step['stepwise'] = (cache) =>
      move(cache, from, to, replaces).then((isMoved) => (replaces ? OK : Number(isMoved)))
    return { keys: [from, to], access: 'change', run, stepwise }
  })
}

function expire(command: string, unit: ExpiryUnit): KeyCommand {
  return onKey(-3, (key, [amount, ...words], wallMs) => {
    const unknown = words.find((word) => !EXPIRY_CONDITIONS.has(word.toLowerCase()))
    if (unknown !== undefined) throw new ReplyError(`ERR Unsupported option ${unknown.slice(0, 128)}`)
    const flags = new Set(words.map((word) => word.toLowerCase()))
    if (flags.has('nx') && flags.size > 1)
      throw new ReplyError('ERR NX and XX, GT or LT options at the same time are not compatible')
    if (flags.has('gt') && flags.has('lt'))
      throw new ReplyError('ERR GT and LT options at the same time are not compatible')
    const ttlMs = ttlOf(command, unit, integerOf(amount), wallMs)
    const run: Step['run'] = (draft) => {
      const item = draft.get(key)
      if (item === undefined || ![...flags].every((flag) => EXPIRY_CONDITIONS.get(flag)?.(item.ttlMs, ttlMs)))
        return 0
      draft.expire(key, ttlMs)
      return 1
    }
    if (flags.size > 0) return changing(key, run)
    return ttlMs > 0 ? changing(key, run, (cache) => cache.expire(key, ttlMs).then(Number)) : remove(key)
  })
}

function ttl(key: string, unitMs: number): Step {
  return reading(
    key,
    (item) => timeReply(item?.ttlMs, unitMs),
    async (cache) => timeReply(await cache.ttl(key), unitMs),
  )
}

function expiryTime(key: string, unitMs: number): Step {
  const run: Step['run'] = (draft) => {
    const item = draft.get(key)
    const storedMs = item?.isTtlKept ? item.entry?.expiresAt : undefined
    return timeReply(storedMs ?? (item && draft.wallMs + item.ttlMs), unitMs)
  }
  return { keys: [key], access: 'read', run }
}

function timeReply(ms: number | undefined, unitMs: number): number {
  if (ms === undefined) return -2
  return ms === Infinity ? -1 : Math.round(ms / unitMs)
}
