import { expect, it } from 'vitest'
import { alignedTo } from '../../../src/adapters/system/scheduler.ts'

it.each([
  ['exactly on a period boundary', 10_000, 250, 250],
  ['90 ms after a period boundary', 10_090, 250, 160],
  ['1 ms before a period boundary', 9_999, 250, 251],
  ['with a period of one second', 10_003, 1000, 997],
  ['with a delay too short to be aligned', 10_240, 100, 100],
  ['to fire before the next boundary, so its delay is unchanged', 10_010, 200, 200],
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
