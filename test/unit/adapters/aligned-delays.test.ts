import { expect, it } from 'vitest'
import { alignedTo } from '../../../src/adapters/system/scheduler.ts'

it.each([
  ['on time', 10_000, 250, 250],
  ['late', 10_090, 250, 160],
  ['a little early', 9_999, 250, 251],
  ['with a longer period', 10_003, 1000, 997],
  ['with a short delay, which stays', 10_240, 100, 100],
  ['with a delay that ends before the next moment, which stays', 10_010, 200, 200],
])(
  'alignedTo computes the delay of a timer that is aligned to the wall clock (timer set %s)',
  (_, wallMs, delayMs, alignedMs) => {
    expect(alignedTo(wallMs, delayMs)).toBe(alignedMs)
  },
)

it('aligning a periodic timer delays it by at most 5 ms, and never makes it fire twice for one period', () => {
  for (let wallMs = 0; wallMs < 500; wallMs++) {
    const delayMs = alignedTo(wallMs, 250)
    expect([delayMs > 5, delayMs <= 255, (wallMs + delayMs) % 250]).toEqual([true, true, 0])
  }
})
