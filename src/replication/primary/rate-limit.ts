/**
 * Rate limits: whether a call passes, and what is kept for the next ones.
 *
 * - `fixed`: the first call begins a window, in which calls of at most `limit` pass.
 * - `sliding`: in any period as long as the window, calls of at most `limit` pass. The window has 32 slots, and calls in
 *   one slot count as made with the last of them. So what passed is free again up to a 32nd of the window late, never
 *   early.
 * - `token-bucket`: a bucket of `limit` tokens, refilled evenly, one bucket per window. What is kept is the time at which
 *   it is full again (the "theoretical arrival time" of GCRA, ITU-T I.371).
 *
 * A refused call consumes nothing. Refused calls are counted apart, for one window from the first on.
 *
 * Times are those of the partition, in milliseconds.
 */

import { ByteReader, type ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { LIMIT_MARK, LimitAlgorithm } from '../../wire/operations.ts'

export interface LimitedCall {
  /** A LimitAlgorithm. */
  readonly algorithm: number
  readonly limit: number
  readonly windowMs: number
  /** 0: only asks. */
  readonly cost: number
  /** How long all calls are refused after one that exceeds the limit. 0: not beyond the limit. */
  readonly blockMs: number
}

export interface Verdict {
  readonly isAllowed: boolean
  /** What may still pass now. */
  readonly remaining: number
  /** When the limit is unused again. */
  readonly resetMs: number
  /** When the call may pass, if it was refused. */
  readonly retryMs: number
  readonly refused: number
}

const TIME_MS_END = 2 ** 47
const SLOTS = 32
/** Bounds a state whose window grew again and again. */
const USES_MAX = 2 * SLOTS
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
  /** `fixed`: begin and sum of the window. `sliding`: the slots in use. `token-bucket`: when the bucket is full. */
  uses: Use[] = []

  /** @throws CacheError WRONG_TYPE if the bytes are no state */
  static read(bytes: Uint8Array): LimitState {
    const state = new LimitState()
    try {
      const r = new ByteReader(bytes)
      if (r.uint32() !== LIMIT_MARK) throw notLimit()
      state.algorithm = r.uint8()
      state.blockedUntilMs = readTime(r)
      state.refusedSinceMs = readTime(r)
      state.refused = r.varint()
      while (r.remaining > 0) state.uses.push({ atMs: readTime(r), cost: r.varint() })
      if (state.uses.length > USES_MAX) throw notLimit()
      return state
    } catch (error) {
      if (error instanceof CacheError && error.code !== 'WRONG_TYPE') throw notLimit()
      throw error
    }
  }

  write(w: ByteWriter): void {
    w.uint32(LIMIT_MARK)
    w.uint8(this.algorithm)
    w.float64(this.blockedUntilMs)
    w.float64(this.refusedSinceMs)
    w.varint(this.refused)
    for (const { atMs, cost } of this.uses) {
      w.float64(atMs)
      w.varint(cost)
    }
  }

  /** From when on the state says no more than none. */
  endMs({ algorithm, windowMs }: Pick<LimitedCall, 'algorithm' | 'windowMs'>): number {
    const last = this.uses.at(-1)
    const usedMs =
      last === undefined ? 0 : last.atMs + (algorithm === LimitAlgorithm.tokenBucket ? 0 : windowMs)
    const refusedMs = this.refused > 0 ? this.refusedSinceMs + windowMs : 0
    return Math.ceil(Math.max(usedMs, refusedMs, this.blockedUntilMs))
  }

  /** Decides the call and changes the state, unless its cost is 0. */
  decide(call: LimitedCall, nowMs: number): Verdict {
    const { algorithm, windowMs, cost, blockMs } = call
    if (this.algorithm !== algorithm) {
      this.uses = []
      this.algorithm = algorithm
    }
    this.#forget(call, nowMs)
    const isBlocked = nowMs < this.blockedUntilMs
    const freeMs = this.#freeMs(call, nowMs)
    const isAllowed = !isBlocked && freeMs <= nowMs
    if (cost > 0 && isAllowed) this.#use(call, nowMs)
    if (cost > 0 && !isAllowed) {
      if (this.refused++ === 0) this.refusedSinceMs = nowMs
      if (!isBlocked && blockMs > 0) this.blockedUntilMs = nowMs + blockMs
    }
    const blockedMs = nowMs < this.blockedUntilMs ? this.blockedUntilMs : 0
    const last = this.uses.at(-1)
    const usedMs =
      last === undefined ? 0 : last.atMs + (algorithm === LimitAlgorithm.tokenBucket ? 0 : windowMs)
    return {
      isAllowed,
      remaining: blockedMs > 0 ? 0 : this.#remaining(call, nowMs),
      resetMs: Math.max(nowMs, usedMs, blockedMs),
      retryMs: isAllowed ? nowMs : Math.max(freeMs, blockedMs),
      refused: this.refused,
    }
  }

  /** Drops what no longer counts. */
  #forget({ algorithm, windowMs }: LimitedCall, nowMs: number): void {
    const isOver = ({ atMs }: Use): boolean =>
      algorithm === LimitAlgorithm.tokenBucket ? atMs <= nowMs : atMs + windowMs <= nowMs
    const [first] = this.uses
    if (first !== undefined && isOver(first)) {
      this.uses = this.uses.filter((use) => !isOver(use))
      // A new window counts anew.
      if (algorithm === LimitAlgorithm.fixed) this.refused = 0
    }
    if (this.refusedSinceMs + windowMs <= nowMs) this.refused = 0
  }

  /** From when on the limit lets the call pass. */
  #freeMs({ algorithm, limit, windowMs, cost }: LimitedCall, nowMs: number): number {
    const [first] = this.uses
    if (first === undefined) return nowMs
    if (algorithm === LimitAlgorithm.tokenBucket) {
      const freeMs = first.atMs + (cost * windowMs) / limit - windowMs
      return freeMs <= nowMs + ROUNDING_MS ? nowMs : freeMs
    }
    let used = this.#used()
    for (const use of this.uses) {
      if (used + cost <= limit) break
      used -= use.cost
      if (used + cost <= limit) return use.atMs + windowMs
    }
    return nowMs
  }

  #use({ algorithm, limit, windowMs, cost }: LimitedCall, nowMs: number): void {
    const last = this.uses.at(-1)
    if (algorithm === LimitAlgorithm.tokenBucket) {
      this.uses = [{ atMs: (last?.atMs ?? nowMs) + (cost * windowMs) / limit, cost: 0 }]
      return
    }
    const slotMs = windowMs / SLOTS
    if (last === undefined) {
      this.uses.push({ atMs: nowMs, cost })
    } else if (algorithm === LimitAlgorithm.fixed) {
      last.cost += cost
    } else if (Math.floor(last.atMs / slotMs) === Math.floor(nowMs / slotMs)) {
      last.cost += cost
      last.atMs = nowMs
    } else {
      this.uses.push({ atMs: nowMs, cost })
      const [first, second] = this.uses
      if (this.uses.length <= USES_MAX || first === undefined || second === undefined) return
      second.cost += first.cost
      this.uses.shift()
    }
  }

  #remaining({ algorithm, limit, windowMs }: LimitedCall, nowMs: number): number {
    if (algorithm !== LimitAlgorithm.tokenBucket) return Math.max(0, limit - this.#used())
    const fullMs = this.uses[0]?.atMs ?? nowMs
    return Math.max(0, Math.floor(((windowMs - (fullMs - nowMs) + ROUNDING_MS) * limit) / windowMs))
  }

  #used(): number {
    let used = 0
    for (const { cost } of this.uses) used += cost
    return used
  }
}

/** Anybody can store bytes that begin like a state. */
function readTime(r: ByteReader): number {
  const timeMs = r.float64()
  // Also fails for NaN.
  if (!(timeMs >= 0 && timeMs < TIME_MS_END)) throw notLimit()
  return timeMs
}

export function notLimit(): CacheError {
  return new CacheError(
    'WRONG_TYPE',
    'the key holds a value that is not a rate limit: give the limit a key of its own',
  )
}
