/** The types that define commands on keys, and the argument checks that these commands share. */

import { TTL_MS_MAX } from '../../wire/operations.ts'
import type { AnyStep, Item, Step } from '../data/draft.ts'
import { keyOf } from '../data/names.ts'
import type { Value } from '../data/values.ts'
import { notAnInteger } from '../resp/errors.ts'
import { type Binary, type Reply, ReplyError } from '../resp/reply.ts'

/** The execution plan of a command whose keys may be in several partitions. The plan has one step for each key. */
export interface Steps<S = Step> {
  readonly steps: readonly S[]
  /** Whether the steps for keys in the same partition must be atomic, even outside MULTI. */
  readonly isAtomic?: boolean
  combine(replies: Reply[]): Reply
}

export type Plan = AnyStep | Steps<AnyStep>

export interface KeyCommand {
  /** The number of arguments including the command name, as in Redis. A negative value −n means at least n. */
  readonly arity: number
  /** Parses the arguments into the steps to execute. @throws ReplyError if an argument is wrong */
  plan(args: readonly Binary[], wallMs: number): Step | Steps
}

export type KeyCommands = Readonly<Record<string, KeyCommand>>

/** The units of an expiry, named as the options of SET. */
export type ExpiryUnit = 'ex' | 'px' | 'exat' | 'pxat'

const INTEGER = /^(0|-?[1-9]\d{0,18})$/

export function fitsArity(arity: number, wordCount: number): boolean {
  return arity > 0 ? wordCount === arity : wordCount >= -arity
}

/** Defines a command whose first argument is its only key. */
export function onKey(
  arity: number,
  plan: (key: string, args: readonly Binary[], wallMs: number) => Step,
): KeyCommand {
  return { arity, plan: (args, wallMs) => plan(keyOf(args[0] ?? ''), args.slice(1), wallMs) }
}

export function reading(
  key: string,
  answer: (item: Item | undefined) => Reply,
  direct: Step['direct'],
): Step {
  return { keys: [key], access: 'read', run: (draft) => answer(draft.get(key)), direct }
}

export function readValue(key: string, answer: (value: Value | undefined) => Reply): Step {
  return reading(
    key,
    (item) => answer(item?.value),
    (cache) => cache.get(key).then(answer),
  )
}

/**
 * Plans a read like `readValue`, but lets concurrent reads of the key share one fetch. Use this function if the value
 * may be a large hash.
 */
export function readShared(key: string, answer: (value: Value | undefined) => Reply): Step {
  return Object.assign(readValue(key, answer), { answer })
}

export function changing(key: string, run: Step['run'], direct?: Step['direct']): Step {
  return { keys: [key], access: 'change', run, direct }
}

export function combined(plan: Steps<AnyStep>, replies: Reply[]): Reply {
  return replies.find((reply) => reply instanceof ReplyError) ?? plan.combine(replies)
}

export function isInt64(value: bigint): boolean {
  return BigInt.asIntN(64, value) === value
}

/** Parses an integer as Redis does: 64 bits in decimal, without a plus sign, spaces or leading zeros. */
export function integerOf(text: Binary = ''): bigint {
  const value = INTEGER.test(text) ? BigInt(text) : undefined
  if (value === undefined || !isInt64(value)) throw notAnInteger()
  return value
}

/**
 * Parses a scan cursor as Redis does: up to 64 bits in decimal. A negative cursor wraps around, and an empty cursor is
 * 0.
 */
export function cursorOf(text: Binary): number {
  const [, sign, digits] = /^([+-]?)0{0,1000}(\d{1,20})$/.exec(text || '0') ?? []
  if (digits === undefined || BigInt(digits) >= 2n ** 64n) throw new ReplyError('ERR invalid cursor')
  return Number(BigInt.asUintN(64, BigInt(`${sign}${digits}`)))
}

/**
 * Converts an expiry argument to the remaining milliseconds, capped at 100 years. A result of 0 or less means already
 * expired.
 */
export function ttlOf(command: string, unit: ExpiryUnit, amount: bigint, wallMs: number): number {
  const ms = unit.startsWith('e') ? amount * 1000n : amount
  const nowMs = BigInt(Math.floor(wallMs))
  const endMs = unit.endsWith('at') ? ms : nowMs + ms
  if (!isInt64(ms) || !isInt64(endMs)) throw invalidExpiry(command)
  return Math.min(Number(endMs - nowMs), TTL_MS_MAX)
}

export function invalidExpiry(command: string): ReplyError {
  return new ReplyError(`ERR invalid expire time in '${command}' command`)
}
