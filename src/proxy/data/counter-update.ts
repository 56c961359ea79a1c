/**
 * Carries out an increment and the plain commands around it on the same key, with one write that cannot conflict.
 *
 * After an increment or a SET the key exists, and what a plain command then changes does not depend on the value. So the steps first
 * run on a counter of 0, which gives their net effect. One atomic group applies that, and returns what the counter held.
 * The steps then run again on that value, which gives their replies.
 *
 * The node refuses the whole group if the value is text or the sum is too large. So no step overtakes a refused increment.
 */

import type { Cache } from '../../client/cache.ts'
import type { Count } from '../../client/operations/counters.ts'
import { CacheError } from '../../kernel/errors.ts'
import { notAnInteger, toReplyError } from '../resp/errors.ts'
import type { Reply } from '../resp/reply.ts'
import { type AnyStep, Draft, type Item, type Step } from './draft.ts'
import type { Value } from './values.ts'

const NO_EXPIRY = { ttl: 'never' } as const
const IF_PRESENT = { when: 'present' } as const
const UNREAD_COUNTER: Item = { value: 0, ttlMs: Infinity, isTtlKept: true, isRelative: true }

/** Whether the step is an increment, or another single call of the client. */
export function isPlain(step: AnyStep): step is Step {
  return step.by !== undefined || step.direct !== undefined
}

/** Whether nothing has changed, and the same call would fail again. */
export function isRefusal(error: unknown): boolean {
  return error instanceof CacheError && error.outcome === 'none' && !error.retryable
}

/**
 * Returns a reply for each step, or undefined if nothing has changed and the steps need a transaction.
 * @param steps plain steps on one key
 * @throws CacheError
 */
export async function updateCounter(
  cache: Cache<Value>,
  steps: readonly Step[],
  wallMs: number,
): Promise<Reply[] | undefined> {
  const first = steps.find(({ access }) => access !== 'read')
  // A transaction that begins with a SET reads nothing, so it cannot conflict either.
  if (first === undefined || steps[0]?.access === 'replace') return undefined
  if (first.by === undefined && first.access !== 'replace') return undefined
  const key = first.keys[0] ?? ''
  try {
    if (steps.length > 1 || first.by === undefined) return await applyNetEffect(cache, key, steps, wallMs)
    const sum = await cache.increment(key, first.by, NO_EXPIRY)
    if (Number.isInteger(sum)) return [sum]
    await undo(cache, key, first.by)
    return [notAnInteger()]
  } catch (error) {
    if (isRefusal(error)) return undefined
    throw error
  }
}

async function applyNetEffect(
  cache: Cache<Value>,
  key: string,
  steps: readonly Step[],
  wallMs: number,
): Promise<Reply[] | undefined> {
  const effect = new Draft({ get: () => UNREAD_COUNTER }, wallMs)
  runAll(steps, effect)
  const item = effect.get(key)
  const group = cache.atomic().count(key, 0, IF_PRESENT)
  if (effect.deleted.has(key)) group.delete(key)
  if (item?.isRelative) {
    // A sum of more than 53 bits is text.
    if (typeof item.value !== 'number') return undefined
    group.increment(key, item.value, NO_EXPIRY)
    if (!item.isTtlKept) group.getAndTouch(key, { ttl: item.ttlMs })
  } else if (item !== undefined) group.set(key, item.value, { ttl: item.ttlMs })

  const result = await group.execute()
  if (!result.ok) return undefined
  const found = result.results[0] as Count | undefined
  if (item?.isRelative && !Number.isInteger(found?.value ?? 0)) await undo(cache, key, Number(item.value))
  const before = found && { value: found.value, ttlMs: Math.max(1, found.ttlRemaining ?? Infinity) }
  return runAll(steps, new Draft({ get: () => before }, wallMs))
}

function runAll(steps: readonly Step[], draft: Draft): Reply[] {
  return steps.map((step) => {
    try {
      return step.run(draft)
    } catch (error) {
      return toReplyError(error)
    }
  })
}

/** A Node.js client has made the counter fractional. Reading first would double the cost of every increment. */
async function undo(cache: Cache<Value>, key: string, by: number): Promise<void> {
  await cache.count(key, -by, IF_PRESENT).catch((error: unknown) => {
    // A counter that was replaced needs no correction. No other error may pass for a refusal, since the steps have run.
    if (!(error instanceof CacheError && error.code === 'WRONG_TYPE')) throw toReplyError(error)
  })
}
