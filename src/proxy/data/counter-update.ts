/**
 * Combines an increment with the adjacent simple commands on the same key (see `isPlain`) into one write, which cannot
 * conflict with other writers.
 *
 * After an increment or a SET the key exists, and the effect of a further simple command does not depend on the value.
 * The commands can therefore be executed in three phases:
 * 1. Run them locally on a counter of 0, to compute their net effect.
 * 2. Apply that effect in one atomic request, which also returns the counter's previous value.
 * 3. Run them locally again on that previous value, to compute their replies.
 *
 * The node refuses the whole request if the value is text or the sum is too large, so no later command takes effect
 * ahead of a refused increment.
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

/**
 * Returns whether the step is simple: either an increment, or a command that needs only one call of the cache client.
 */
export function isPlain(step: AnyStep): step is Step {
  return step.by !== undefined || step.direct !== undefined
}

/** Returns whether the error is a permanent refusal: the call changed nothing, and would fail again. */
export function isRefusal(error: unknown): boolean {
  return error instanceof CacheError && error.outcome === 'none' && !error.retryable
}

/**
 * Executes the steps with one write. Returns a reply for each step, or undefined if nothing was changed and the steps
 * need a transaction.
 * @param steps steps on one key that satisfy `isPlain`
 * @throws CacheError
 */
export async function updateCounter(
  cache: Cache<Value>,
  steps: readonly Step[],
  wallMs: number,
): Promise<Reply[] | undefined> {
  const first = steps.find(({ access }) => access !== 'read')
  // If the first command is a SET, use a transaction instead. That transaction needs no read, so it cannot conflict
  // with other writers.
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
    // Fall back to a transaction if the sum exceeds 53 bits, because such a sum is stored as text.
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

/**
 * Reverts an increment of a counter that has turned out not to be an integer. Redis refuses to increment such a value,
 * but a Node.js client can store one. The proxy reverts instead of checking first, because a check would double the
 * cost of every increment.
 */
async function undo(cache: Cache<Value>, key: string, by: number): Promise<void> {
  await cache.count(key, -by, IF_PRESENT).catch((error: unknown) => {
    // Ignore WRONG_TYPE: the counter has been overwritten, so there is nothing to revert. Rethrow any other error as a
    // `ReplyError`. Given the original error, the caller might assume that the increment had no effect, and repeat it.
    if (!(error instanceof CacheError && error.code === 'WRONG_TYPE')) throw toReplyError(error)
  })
}
