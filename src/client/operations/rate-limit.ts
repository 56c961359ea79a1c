/** rateLimit: one operation, which the primary of the key decides. */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Duration } from '../../kernel/units.ts'
import { LimitAlgorithm, Opcode } from '../../wire/operations.ts'
import type { Answer } from '../calls/answer.ts'
import { Mutation, type WriteDefaults } from '../calls/mutation.ts'
import { WriteCall } from '../calls/write-call.ts'
import { parseSpanMs, type WriteOptions } from '../options/client-options.ts'
import type { RegionCalls } from './many-keys.ts'

export interface RateLimitOptions extends WriteOptions {
  /** How much passes in a window: an integer from 1 on. */
  readonly limit: number
  readonly window: Duration
  /** How much this call takes of the limit. Default 1. 0 takes nothing, and only asks. */
  readonly cost?: number
  /**
   * `'fixed'` (default): the first call begins a window. `'sliding'`: no period as long as the window has more than `limit`.
   * `'token-bucket'`: `limit` at once, and as much again evenly over each window.
   */
  readonly algorithm?: 'fixed' | 'sliding' | 'token-bucket'
  /** After a call that exceeds the limit, all calls are refused for so long. Default: only as long as the limit says. */
  readonly blockFor?: Duration
  /** What happens if the cluster cannot decide in time. Default `'throw'`. */
  readonly whenUnavailable?: 'allow' | 'deny' | 'throw'
}

export interface RateLimitResult {
  readonly allowed: boolean
  readonly limit: number
  /** What may still pass now. */
  readonly remaining: number
  /** When the limit is unused again, in milliseconds since the Unix epoch. */
  readonly resetAt: number
  /** 0 if the call was allowed. Otherwise it may pass after this time. */
  readonly retryAfterMs: number
  /** Refused calls in this window, this one included. */
  readonly refused: number
  /** Why the cluster did not decide, so that `whenUnavailable` did. */
  readonly error?: CacheError
}

const ALGORITHMS = {
  fixed: LimitAlgorithm.fixed,
  sliding: LimitAlgorithm.sliding,
  'token-bucket': LimitAlgorithm.tokenBucket,
} as const

/** Failures that say nothing about the cluster. */
const CALLERS_FAULT: ReadonlySet<string> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'WRONG_TYPE',
  'UNSUPPORTED',
  'ABORTED',
  'CLOSED',
  'UNAUTHENTICATED',
  'PERMISSION_DENIED',
])

export async function rateLimit(
  calls: RegionCalls,
  key: string,
  given: RateLimitOptions,
): Promise<RateLimitResult> {
  const { starter, region, defaults } = calls
  const { core } = starter
  try {
    const answer = await starter.start('rateLimit', key, given, (own) => {
      const mutation = limitMutation(own, defaults)
      return new WriteCall(core, region, key, mutation, core.budget(own), 'rateLimit')
    })
    return (answer as Answer).value as RateLimitResult
  } catch (thrown) {
    const error = toCacheError(thrown)
    const instead = given?.whenUnavailable ?? 'throw'
    // From a node, CLOSED means that it is stopping.
    const isOfNode = error.code === 'CLOSED' && error.node !== undefined
    if (instead === 'throw' || (CALLERS_FAULT.has(error.code) && !isOfNode)) throw thrown
    const { limit, cost = 1 } = given
    const windowMs = parseSpanMs(given.window, 'window')
    const allowed = instead === 'allow'
    const remaining = allowed ? limit - cost : 0
    const resetAt = core.wallMs() + windowMs
    return { allowed, limit, remaining, resetAt, retryAfterMs: allowed ? 0 : windowMs, refused: 0, error }
  }
}

/** @throws CacheError INVALID_ARGUMENT */
export function limitMutation(options: RateLimitOptions | undefined, defaults: WriteDefaults): Mutation {
  if (options === undefined) throw invalid("rateLimit needs options such as { limit: 100, window: '1m' }")
  const { limit, cost = 1, algorithm = 'fixed', whenUnavailable } = options
  if (!Number.isSafeInteger(limit) || limit < 1)
    throw invalid(`limit is ${String(limit)}; give an integer from 1 on`)
  if (!Number.isSafeInteger(cost) || cost < 0 || cost > limit)
    throw invalid(`cost is ${String(cost)}; give an integer from 0 to the limit, ${limit}`)
  if (!Object.hasOwn(ALGORITHMS, algorithm))
    throw invalid(`algorithm is ${String(algorithm)}; give 'fixed', 'sliding' or 'token-bucket'`)
  if (whenUnavailable !== undefined && !['allow', 'deny', 'throw'].includes(whenUnavailable))
    throw invalid(`whenUnavailable is ${String(whenUnavailable)}; give 'allow', 'deny' or 'throw'`)
  const mutation = new Mutation(Opcode.rateLimit, options, defaults)
  mutation.limited = {
    algorithm: ALGORITHMS[algorithm],
    limit,
    windowMs: parseSpanMs(options.window, 'window'),
    cost,
    blockMs: options.blockFor === undefined ? 0 : parseSpanMs(options.blockFor, 'blockFor'),
  }
  return mutation
}

function invalid(message: string): CacheError {
  return new CacheError('INVALID_ARGUMENT', message)
}
