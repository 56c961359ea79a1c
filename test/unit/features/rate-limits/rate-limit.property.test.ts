/** Tests the rate limit algorithms against a record of the calls that were allowed in each period. */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  type LimitedCall,
  LimitState,
  type Verdict,
} from '../../../../src/features/rate-limits/rate-limit.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import { LimitAlgorithm } from '../../../../src/wire/operations.ts'

const WINDOW_MS = 1000

interface Passed {
  readonly atMs: number
  readonly cost: number
}

/** A rate limit whose state is serialized between calls, and expires as its cache entry would. */
class Limit {
  readonly passed: Passed[] = []
  #bytes: Uint8Array | undefined
  #endMs = 0

  call(call: LimitedCall, nowMs: number): Verdict {
    const state =
      this.#bytes === undefined || this.#endMs <= nowMs ? new LimitState() : LimitState.read(this.#bytes)
    const verdict = state.decide(call, nowMs)
    if (verdict.isAllowed && call.cost > 0) this.passed.push({ atMs: nowMs, cost: call.cost })
    const w = new ByteWriter(64)
    state.write(w)
    this.#bytes = w.toBytes()
    expect(this.#bytes.length).toBeLessThan(1500)
    this.#endMs = state.endMs(call)
    return verdict
  }
}

const sum = (passed: readonly Passed[]): number => passed.reduce((total, { cost }) => total + cost, 0)
/** The capacity that a call needs in order to pass. */
const needed = (cost: number): number => Math.max(1, cost)
const steps = fc.array(
  fc.record({ afterMs: fc.double({ min: 0, max: 400, noNaN: true }), cost: fc.nat(3) }),
  {
    minLength: 1,
    maxLength: 150,
  },
)
const limits = fc.integer({ min: 3, max: 40 })
const blocks = fc.constantFrom(0, 0, 300, 2500)
const algorithms = fc.constantFrom(...Object.values(LimitAlgorithm))

describe('a rate limit', () => {
  it('a fixed window allows exactly the limit in each window', async () => {
    await fc.assert(
      fc.property(steps, limits, (calls, limit) => {
        const one = new Limit()
        let nowMs = 1e12
        let begunMs = Number.NEGATIVE_INFINITY
        let used = 0
        for (const { afterMs, cost } of calls) {
          nowMs += afterMs
          if (nowMs >= begunMs + WINDOW_MS) used = 0
          const fits = used + needed(cost) <= limit
          const call = { algorithm: LimitAlgorithm.fixed, limit, windowMs: WINDOW_MS, cost, blockMs: 0 }
          const { isAllowed, remaining } = one.call(call, nowMs)
          expect(isAllowed).toBe(fits)
          if (fits && cost > 0) {
            if (used === 0) begunMs = nowMs
            used += cost
          }
          expect(remaining).toBe(limit - used)
        }
      }),
    )
  })

  it('a sliding window never exceeds the limit, and frees capacity at most 1/32 of a window late', async () => {
    await fc.assert(
      fc.property(steps, limits, (calls, limit) => {
        const one = new Limit()
        let nowMs = 1e12
        for (const { afterMs, cost } of calls) {
          nowMs += afterMs
          const call = { algorithm: LimitAlgorithm.sliding, limit, windowMs: WINDOW_MS, cost, blockMs: 0 }
          const since = (ms: number): number => sum(one.passed.filter(({ atMs }) => atMs > nowMs - ms))
          const [inWindow, inLonger] = [since(WINDOW_MS), since((WINDOW_MS * 33) / 32)]
          const { isAllowed } = one.call(call, nowMs)
          if (inWindow + needed(cost) > limit) expect(isAllowed).toBe(false)
          if (inLonger + needed(cost) <= limit) expect(isAllowed).toBe(true)
        }
      }),
    )
  })

  it('a token bucket allows a burst of `limit` calls, and refills `limit` tokens per window', async () => {
    await fc.assert(
      fc.property(steps, limits, (calls, limit) => {
        const one = new Limit()
        let nowMs = 1e12
        let tokens = limit
        for (const { afterMs, cost } of calls) {
          nowMs += afterMs
          tokens = Math.min(limit, tokens + (afterMs * limit) / WINDOW_MS)
          const call = { algorithm: LimitAlgorithm.tokenBucket, limit, windowMs: WINDOW_MS, cost, blockMs: 0 }
          const { isAllowed, remaining } = one.call(call, nowMs)
          // Skips the check if the available tokens and the cost differ by no more than a rounding error.
          if (Math.abs(tokens - needed(cost)) > 0.01) expect(isAllowed).toBe(tokens > needed(cost))
          if (isAllowed) tokens -= cost
          expect(Math.abs(remaining - tokens)).toBeLessThan(1.01)
        }
      }),
    )
  })

  it('allows a refused call once the reported retry time is reached, with any algorithm', async () => {
    await fc.assert(
      fc.property(steps, limits, blocks, algorithms, (calls, limit, blockMs, algorithm) => {
        const one = new Limit()
        let nowMs = 1e12
        let blockedMs = 0
        for (const { afterMs, cost } of calls) {
          nowMs += afterMs
          const call = { algorithm, limit, windowMs: WINDOW_MS, cost, blockMs }
          const before = one.call({ ...call, cost: 0 }, nowMs)
          const { isAllowed, retryMs, refused, resetMs } = one.call(call, nowMs)
          if (cost === 1) expect(before.isAllowed).toBe(isAllowed)
          if (nowMs < blockedMs) expect(isAllowed).toBe(false)
          expect(resetMs).toBeGreaterThanOrEqual(nowMs)
          if (isAllowed || cost === 0) {
            expect(refused).toBe(before.refused)
            continue
          }
          expect(refused).toBe(before.refused + 1)
          if (nowMs >= blockedMs && blockMs > 0) blockedMs = nowMs + blockMs
          expect(retryMs).toBeGreaterThan(nowMs)
          nowMs = Math.ceil(retryMs)
          expect(one.call(call, nowMs).isAllowed).toBe(true)
        }
      }),
    )
  })

  it('refuses to read an unrelated value as its state', () => {
    for (const bytes of [new Uint8Array(0), new Uint8Array(40), new Uint8Array(Buffer.from('some text'))])
      expect(() => LimitState.read(bytes)).toThrow(expect.objectContaining({ code: 'WRONG_TYPE' }))
  })

  it('never returns negative or non-finite numbers, even if its stored state is corrupted', async () => {
    const state = new LimitState()
    const call = { algorithm: LimitAlgorithm.sliding, limit: 9, windowMs: WINDOW_MS, cost: 1, blockMs: 5 }
    for (let i = 0; i < 5; i++) state.decide(call, 1e12 + 100 * i)
    const w = new ByteWriter(64)
    state.write(w)
    const valid = w.toBytes()
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.nat(valid.length - 1), fc.nat(255)), { maxLength: 9 }), (changes) => {
        const bytes = valid.slice()
        for (const [at, byte] of changes) bytes[at] = byte
        let read: LimitState
        try {
          read = LimitState.read(bytes)
        } catch (error) {
          expect(error).toMatchObject({ code: 'WRONG_TYPE' })
          return
        }
        const { remaining, resetMs, retryMs, refused } = read.decide(call, 1e12 + 500)
        for (const number of [remaining, resetMs, retryMs, refused, read.endMs(call)]) {
          expect(Number.isFinite(number)).toBe(true)
          expect(number).toBeGreaterThanOrEqual(0)
        }
      }),
    )
  })
})
