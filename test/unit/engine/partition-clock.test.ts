import { describe, expect, it } from 'vitest'
import { PartitionClock } from '../../../src/engine/partition-clock.ts'

const HOUR_MS = 3_600_000

describe('the clock of a partition', () => {
  it('advances with monotonic time', () => {
    const clock = new PartitionClock()
    clock.guess(5000, 100)
    expect(clock.nowMs(100)).toBe(5000)
    expect(clock.nowMs(350)).toBe(5250)
  })

  it('reports no confirmed time (`reachedMs` is 0) while its time is only an estimate', () => {
    const clock = new PartitionClock()
    clock.guess(5000, 100)
    expect(clock.reachedMs).toBe(0)
    clock.follow(7000, 200)
    expect(clock.reachedMs).toBe(7000)
  })

  it.each(['follow', 'observeTime', 'reach'] as const)(
    '`%s` replaces an estimated time, even if the estimate was ahead',
    (how) => {
      const clock = new PartitionClock()
      clock.guess(2 * HOUR_MS, 100)
      clock[how](HOUR_MS, 200)
      expect(clock.nowMs(200)).toBe(HOUR_MS)
    },
  )

  it('observing an earlier time sets the clock back by at most the possible drift', () => {
    const clock = new PartitionClock()
    clock.follow(2 * HOUR_MS, 0)
    clock.observeTime(HOUR_MS, 10_000)
    expect(clock.nowMs(10_000)).toBe(2 * HOUR_MS + 10_000 - 10)
  })

  it('never moves backwards when a new primary takes over', () => {
    const clock = new PartitionClock()
    clock.follow(HOUR_MS, 0)
    clock.reach(HOUR_MS - 1000, 0)
    expect(clock.nowMs(0)).toBe(HOUR_MS)
    clock.reach(HOUR_MS + 1000, 0)
    expect(clock.nowMs(0)).toBe(HOUR_MS + 1000)
  })

  it('is unchanged by a takeover in which no replica knows the time', () => {
    const clock = new PartitionClock()
    clock.guess(HOUR_MS, 0)
    clock.reach(0, 0)
    expect(clock.nowMs(0)).toBe(HOUR_MS)
  })
})
