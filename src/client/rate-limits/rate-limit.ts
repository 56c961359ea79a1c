/**
 * Implements `rateLimit`. The client sends one operation, and the key's primary decides whether the call is allowed.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { integerIn, oneOf } from '../../kernel/option-checks.ts'
import { refuseLikelySeconds } from '../../kernel/units.ts'
import { LimitAlgorithm, Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { Answer, Mutation, type WriteDefaults } from '../calls/mutation.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { write } from '../calls/write-call.ts'
import { parseSpanMs } from '../options/client-options.ts'
import type { RateLimitOptions } from '../options/methods.ts'

export interface RateLimitResult {
  readonly allowed: boolean
  readonly limit: number
  /** How much of the limit is still available. */
  readonly remaining: number
  /** When the whole limit is available again, in milliseconds since the Unix epoch. */
  readonly resetAt: number
  /** How long to wait before a refused call may be allowed. It is 0 if the call was allowed. */
  readonly retryAfterMs: number
  /** Refused calls in this window, this one included. */
  readonly refused: number
  /** Set if the cluster could not decide. The result then follows the option `whenUnavailable`. */
  readonly error?: CacheError
}

const ALGORITHMS = {
  fixed: LimitAlgorithm.fixed,
  sliding: LimitAlgorithm.sliding,
  'token-bucket': LimitAlgorithm.tokenBucket,
} as const

/** Errors that do not mean an unavailable cluster. They are thrown whatever `whenUnavailable` says. */
const ALWAYS_THROWN_CODES: ReadonlySet<string> = new Set([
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
  callerOptions: RateLimitOptions,
): Promise<RateLimitResult> {
  try {
    const answer = await write(
      calls,
      'rateLimit',
      key,
      callerOptions,
      (options) => new RateLimitMutation(options, calls.defaults),
    )
    return (answer as Answer).value as RateLimitResult
  } catch (thrown) {
    const error = toCacheError(thrown)
    const whenUnavailable = callerOptions?.whenUnavailable ?? 'throw'
    // From a node, CLOSED means that the node is stopping, which counts as an unavailable cluster.
    const isNodeStopping = error.code === 'CLOSED' && error.node !== undefined
    if (whenUnavailable === 'throw' || (ALWAYS_THROWN_CODES.has(error.code) && !isNodeStopping)) throw thrown
    const { limit, cost = 1 } = callerOptions
    const windowMs = parseSpanMs(callerOptions.window, 'window')
    const allowed = whenUnavailable === 'allow'
    const remaining = allowed ? limit - cost : 0
    const resetAt = calls.core.wallMs() + windowMs
    return { allowed, limit, remaining, resetAt, retryAfterMs: allowed ? 0 : windowMs, refused: 0, error }
  }
}

export class RateLimitMutation extends Mutation {
  readonly #algorithm: number
  readonly #limit: number
  readonly #windowMs: number
  readonly #cost: number
  readonly #blockMs: number

  /** @throws CacheError INVALID_ARGUMENT */
  constructor(options: RateLimitOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.rateLimit, options, defaults)
    if (options === undefined)
      throw invalidArgument("rateLimit needs options such as { limit: 100, window: '1m' }")
    const { limit, cost = 1, algorithm = 'fixed', whenUnavailable = 'throw' } = options
    oneOf(whenUnavailable, 'whenUnavailable', ['allow', 'deny', 'throw'])
    this.#algorithm = ALGORITHMS[oneOf(algorithm, 'algorithm', ['fixed', 'sliding', 'token-bucket'])]
    this.#limit = integerIn(limit, 'limit', 1)
    refuseLikelySeconds(options.window, 'window')
    refuseLikelySeconds(options.blockFor, 'blockFor')
    this.#windowMs = parseSpanMs(options.window, 'window')
    this.#cost = integerIn(cost, 'cost', 0, limit)
    this.#blockMs = options.blockFor === undefined ? 0 : parseSpanMs(options.blockFor, 'blockFor')
  }

  override readResult(status: number, r: ByteReader, services: CallServices): Answer {
    expectStatus(status, Status.ok)
    const allowed = r.uint8() === 1
    const remaining = r.varint()
    const resetAt = services.wallMs() + r.varint()
    const retryAfterMs = r.varint()
    const refused = r.varint()
    return new Answer({ allowed, limit: this.#limit, remaining, resetAt, retryAfterMs, refused })
  }

  protected override writeFields(w: ByteWriter): void {
    w.uint8(this.#algorithm)
    for (const part of [this.#limit, this.#windowMs, this.#cost, this.#blockMs]) w.varint(part)
  }
}
