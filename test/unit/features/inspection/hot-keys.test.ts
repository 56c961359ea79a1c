import { expect, it } from 'vitest'
import { HotKeys } from '../../../../src/features/inspection/hot-keys.ts'
import { Sampler } from '../../../../src/kernel/timing/sampler.ts'

it('sampling estimates the count of each key within 10 %, even for a periodic workload', () => {
  const sampler = new Sampler(1)
  const counts = new Array<number>(8).fill(0)
  let samples = 0
  // Accesses eight keys round-robin, at 256 times the rate at which the sampler takes samples.
  for (let i = 0; i < 4_194_304; i++) {
    const weight = sampler.next()
    if (weight === 0) continue
    samples++
    counts[i % 8] = (counts[i % 8] ?? 0) + weight
    sampler.adjust(i / 1048.576)
  }
  expect(samples).toBeLessThan(20_000)
  for (const count of counts) expect(Math.abs(count / 524_288 - 1)).toBeLessThan(0.1)
})

it('HotKeys finds a hot key among many other keys, and forgets the key after an hour', () => {
  const keys = new HotKeys(0)
  const count = (hash: number): void => keys.count(hash, 0, Buffer.from(String(hash)), 'reads', 1, 'web')
  for (let hash = 1; hash < 20_000; hash++) {
    count(hash)
    if (hash > 10_000 && hash % 50 === 0) count(0)
  }
  expect([keys.isHot(0), keys.isHot(19_999)]).toEqual([true, false])
  expect(keys.rates(1000, 1000).length).toBeLessThanOrEqual(2048)
  for (let nowMs = 5000; nowMs <= 600_000; nowMs += 5000) keys.advance(nowMs)
  expect(keys.isHot(0)).toBe(false)
  expect(keys.rates(600_000, 600_000)[0]).toMatchObject({
    key: '0',
    reads: expect.closeTo(19.9),
    client: 'web',
  })
  expect(keys.rates(3_600_000, 3_700_000)).toEqual([])
})
