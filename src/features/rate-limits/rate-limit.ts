/**
 * Decides whether a rate limit allows a call, and holds the state for later calls. Each call has a cost.
 *
 * - `fixed`: the first call begins a window, in which calls with a total cost of at most `limit` pass.
 * - `sliding`: the total cost is at most `limit` in any period as long as the window. The window has 32 slots, and all
 *   calls in a slot count as made at the time of the last one. So capacity returns up to one slot late, but never
 *   early.
 * - `token-bucket`: a bucket of `limit` tokens is refilled evenly, once per window. The state is the time at which the
 *   bucket is full again (the "theoretical arrival time" of GCRA, ITU-T I.371).
 *
 * A refused call consumes nothing. Refusals are counted separately, for one window after the first refusal.
 *
 * Times are those of the partition, in milliseconds.
 */

import { ByteReader, type ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { LimitAlgorithm, RATE_LIMIT_MAGIC } from '../../wire/operations.ts'

export interface LimitedCall {
  /** One of the values of `LimitAlgorithm`. */
  readonly algorithm: number
  readonly limit: number
  readonly windowMs: number
  /** How much of the limit the call uses. A call of cost 0 only asks whether a call of cost 1 would pass. */
  readonly cost: number
  /** How long all calls are refused after a call has exceeded the limit. With 0, there is no such penalty. */
  readonly blockMs: number
}

export interface Verdict {
  readonly isAllowed: boolean
  /** The total cost that the limit still allows now. */
  readonly remaining: number
  /** The time at which the whole limit is available again. */
  readonly resetMs: number
  /** When the call may pass, if it was refused. */
  readonly retryMs: number
  /** The number of calls that were refused in the present window. */
  readonly refused: number
}

const TIME_MS_LIMIT = 2 ** 47
const SLOTS_PER_WINDOW = 32
/** The most slots in a state. A caller that keeps lengthening the window could otherwise add slots without end. */
const USES_MAX = 2 * SLOTS_PER_WINDOW
/** Sums of fractions of a millisecond may be off by this much. */
const ROUNDING_MS = 0.001

interface Use {
  atMs: number
  cost: number
}

export class LimitState {
  algorithm = 0
  blockedUntilMs = 0
  refused = 0
  refusedSinceMs = 0
  /**
   * The recorded usage. `fixed` has one element, with the start and the total cost of the window. `sliding` has one for
   * each slot in use. `token-bucket` has one, with the time at which the bucket is full again.
   */
  uses: Use[] = []

  /** @throws CacheError WRONG_TYPE if the bytes do not encode the state of a rate limit */
  static read(bytes: Uint8Array): LimitState {
    const state = new LimitState()
    try {
      const r = new ByteReader(bytes)
      if (r.uint32() !== RATE_LIMIT_MAGIC) throw notRateLimitError()
      state.algorithm = r.uint8()
      state.blockedUntilMs = readTime(r)
      state.refusedSinceMs = readTime(r)
      state.refused = r.varint()
      while (r.remaining > 0) state.uses.push({ atMs: readTime(r), cost: r.varint() })
      if (state.uses.length > USES_MAX) throw notRateLimitError()
      return state
    } catch (error) {
      if (error instanceof CacheError && error.code !== 'WRONG_TYPE') throw notRateLimitError()
      throw error
    }
  }

  write(w: ByteWriter): void {
    w.uint32(RATE_LIMIT_MAGIC)
    w.uint8(this.algorithm)
    w.float64(this.blockedUntilMs)
    w.float64(this.refusedSinceMs)
    w.varint(this.refused)
    for (const { atMs, cost } of this.uses) {
      w.float64(atMs)
      w.varint(cost)
    }
  }

  /** The time after which this state no longer affects any call, so that it can be dropped. */
  endMs({ algorithm, windowMs }: Pick<LimitedCall, 'algorithm' | 'windowMs'>): number {
    const lastUse = this.uses.at(-1)
    const usageEndMs =
      lastUse === undefined ? 0 : lastUse.atMs + (algorithm === LimitAlgorithm.tokenBucket ? 0 : windowMs)
    const refusalsEndMs = this.refused > 0 ? this.refusedSinceMs + windowMs : 0
    return Math.ceil(Math.max(usageEndMs, refusalsEndMs, this.blockedUntilMs))
  }

  /** Decides the call and changes the state, unless its cost is 0. */
  decide(call: LimitedCall, nowMs: number): Verdict {
    const { algorithm, windowMs, cost, blockMs } = call
    if (this.algorithm !== algorithm) {
      this.uses = []
      this.algorithm = algorithm
    }
    this.#dropExpired(call, nowMs)
    const isBlocked = nowMs < this.blockedUntilMs
    const allowedAtMs = this.#allowedAtMs(call, nowMs)
    const isAllowed = !isBlocked && allowedAtMs <= nowMs
    if (cost > 0 && isAllowed) this.#consume(call, nowMs)
    if (cost > 0 && !isAllowed) {
      if (this.refused++ === 0) this.refusedSinceMs = nowMs
      if (!isBlocked && blockMs > 0) this.blockedUntilMs = nowMs + blockMs
    }
    const blockEndMs = nowMs < this.blockedUntilMs ? this.blockedUntilMs : 0
    const lastUse = this.uses.at(-1)
    const usageEndMs =
      lastUse === undefined ? 0 : lastUse.atMs + (algorithm === LimitAlgorithm.tokenBucket ? 0 : windowMs)
    return {
      isAllowed,
      remaining: blockEndMs > 0 ? 0 : this.#remaining(call, nowMs),
      resetMs: Math.max(nowMs, usageEndMs, blockEndMs),
      retryMs: isAllowed ? nowMs : Math.max(allowedAtMs, blockEndMs),
      refused: this.refused,
    }
  }

  /** Drops the uses and refusals whose window has passed. */
  #dropExpired({ algorithm, windowMs }: LimitedCall, nowMs: number): void {
    const isExpired = ({ atMs }: Use): boolean =>
      algorithm === LimitAlgorithm.tokenBucket ? atMs <= nowMs : atMs + windowMs <= nowMs
    const [first] = this.uses
    if (first !== undefined && isExpired(first)) {
      this.uses = this.uses.filter((use) => !isExpired(use))
      // A new fixed window also restarts the count of refusals.
      if (algorithm === LimitAlgorithm.fixed) this.refused = 0
    }
    if (this.refusedSinceMs + windowMs <= nowMs) this.refused = 0
  }

  /** The earliest time at which the limit has capacity for the call. */
  #allowedAtMs(call: LimitedCall, nowMs: number): number {
    const { algorithm, limit, windowMs } = call
    const cost = Math.max(1, call.cost)
    const [first] = this.uses
    if (first === undefined) return nowMs
    if (algorithm === LimitAlgorithm.tokenBucket) {
      const allowedAtMs = first.atMs + (cost * windowMs) / limit - windowMs
      return allowedAtMs <= nowMs + ROUNDING_MS ? nowMs : allowedAtMs
    }
    let usedCost = this.#usedCost()
    for (const use of this.uses) {
      if (usedCost + cost <= limit) break
      usedCost -= use.cost
      if (usedCost + cost <= limit) return use.atMs + windowMs
    }
    return nowMs
  }

  #consume({ algorithm, limit, windowMs, cost }: LimitedCall, nowMs: number): void {
    const lastUse = this.uses.at(-1)
    if (algorithm === LimitAlgorithm.tokenBucket) {
      this.uses = [{ atMs: (lastUse?.atMs ?? nowMs) + (cost * windowMs) / limit, cost: 0 }]
      return
    }
    const slotMs = windowMs / SLOTS_PER_WINDOW
    if (lastUse === undefined) {
      this.uses.push({ atMs: nowMs, cost })
    } else if (algorithm === LimitAlgorithm.fixed) {
      lastUse.cost += cost
    } else if (Math.floor(lastUse.atMs / slotMs) === Math.floor(nowMs / slotMs)) {
      lastUse.cost += cost
      lastUse.atMs = nowMs
    } else {
      this.uses.push({ atMs: nowMs, cost })
      const [first, second] = this.uses
      if (this.uses.length <= USES_MAX || first === undefined || second === undefined) return
      second.cost += first.cost
      this.uses.shift()
    }
  }

  #remaining({ algorithm, limit, windowMs }: LimitedCall, nowMs: number): number {
    if (algorithm !== LimitAlgorithm.tokenBucket) return Math.max(0, limit - this.#usedCost())
    const bucketFullAtMs = this.uses[0]?.atMs ?? nowMs
    return Math.max(0, Math.floor(((windowMs - (bucketFullAtMs - nowMs) + ROUNDING_MS) * limit) / windowMs))
  }

  #usedCost(): number {
    let usedCost = 0
    for (const { cost } of this.uses) usedCost += cost
    return usedCost
  }
}

/** Reads a time and checks its range, because a client can store arbitrary bytes that look like a rate limit. */
function readTime(r: ByteReader): number {
  const timeMs = r.float64()
  // The condition is negated so that NaN is refused too.
  if (!(timeMs >= 0 && timeMs < TIME_MS_LIMIT)) throw notRateLimitError()
  return timeMs
}

export function notRateLimitError(): CacheError {
  return new CacheError(
    'WRONG_TYPE',
    'the key holds a value that is not a rate limit: give the limit a key of its own',
  )
}
