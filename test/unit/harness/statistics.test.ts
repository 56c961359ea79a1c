import { expect, it } from 'vitest'
import { mean, median, quantile } from '../../harness/statistics.ts'

it('the median is the middle value, or the mean of the two middle values', () => {
  expect(median([100, 9, 20])).toBe(20)
  expect(median([100, 9, 20, 30])).toBe(25)
})

it('`quantile` returns the nearest-rank quantile, without interpolation', () => {
  const descending = Array.from({ length: 200 }, (_, i) => 200 - i)
  expect([0, 0.5, 0.99, 1].map((share) => quantile(descending, share))).toEqual([1, 100, 198, 200])
})

it('the mean, median and quantile of an empty list are 0', () => {
  expect([mean([]), median([]), quantile([], 0.5)]).toEqual([0, 0, 0])
})
