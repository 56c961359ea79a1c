import { getEventListeners } from 'node:events'
import { describe, expect, it } from 'vitest'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { backoffMs } from '../../../src/kernel/timing/backoff.ts'
import { sleep, within } from '../../../src/kernel/timing/sleep.ts'
import { Throttle } from '../../../src/kernel/timing/throttle.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

describe('a backoff', () => {
  const backoff = { firstMs: 10, maxMs: 50 }

  it('doubles up to its limit, and stays there', () => {
    expect([0, 1, 2, 3, 5000].map((retries) => backoffMs(backoff, retries))).toEqual([10, 20, 40, 50, 50])
  })

  it('lies between half the delay and the full delay if jitter is enabled', () => {
    const random = new SeededRandom(1)
    const delays = Array.from({ length: 1000 }, () => backoffMs(backoff, 2, random))
    expect([Math.floor(Math.min(...delays)), Math.ceil(Math.max(...delays))]).toEqual([20, 40])
  })
})

describe('sleep', () => {
  it('ends after its delay, and leaves no listener on its signal', async () => {
    const time = new VirtualTime()
    const { signal } = new AbortController()
    const startMs = time.monotonicMs()
    await time.until(sleep(time, 300, signal), 1000)
    expect(time.monotonicMs() - startMs).toBe(300)
    expect(getEventListeners(signal, 'abort')).toEqual([])
  })

  it('rejects at once if its signal aborts during the sleep or is already aborted', async () => {
    const time = new VirtualTime()
    const abort = new AbortController()
    const sleeping = sleep(time, 300, abort.signal)
    abort.abort('enough')
    for (const one of [sleeping, sleep(time, 300, abort.signal)])
      await expect(one).rejects.toMatchObject({ code: 'ABORTED', cause: 'enough' })
  })
})

it('`within` returns the result of work that finishes in time, and otherwise the fallback', async () => {
  const time = new VirtualTime()
  const after = (ms: number) =>
    within(
      time,
      100,
      sleep(time, ms).then(() => 'work'),
      () => 'late',
    )
  expect(await time.until(Promise.all([after(99), after(101)]), 1000)).toEqual(['work', 'late'])
})

describe('a throttle', () => {
  it('delays further work in proportion to the work already done', () => {
    const throttle = new Throttle(100)
    expect(throttle.waitMs(0)).toBe(0)
    throttle.spend(50, 0)
    throttle.spend(50, 0)
    expect([throttle.waitMs(0), throttle.waitMs(400), throttle.waitMs(2000)]).toEqual([1000, 600, 0])
  })

  it('accumulates at most `creditMs` of credit while it is idle', () => {
    for (const creditMs of [0, 1000]) {
      const throttle = new Throttle(100, creditMs)
      throttle.spend(1, 0)
      throttle.spend(300, 60_000)
      expect(throttle.waitMs(60_000)).toBe(3000 - creditMs)
    }
  })

  it('never waits if its rate is 0', () => {
    const throttle = new Throttle(0)
    throttle.spend(1e12, 0)
    expect(throttle.waitMs(0)).toBe(0)
  })
})
