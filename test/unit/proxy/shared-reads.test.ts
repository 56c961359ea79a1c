import { expect, it } from 'vitest'
import { SharedReads } from '../../../src/proxy/data/shared-reads.ts'

it('a read in the proxy shares a fetch with other reads only if the fetch is sent after the read began', async () => {
  let nowTick = 0
  let fetchCount = 0
  const reads = new SharedReads(async () => {
    const sentTick = nowTick
    const fails = ++fetchCount % 3 === 0
    for (let i = 0; i < 20; i++) await Promise.resolve()
    if (fails) throw sentTick
    return sentTick
  })
  const results: Promise<unknown>[] = []
  for (; nowTick < 500; nowTick++) {
    results.push(reads.get('k').catch((sentTick: unknown) => sentTick))
    await Promise.resolve()
  }
  expect((await Promise.all(results)).filter((sentTick, beganTick) => Number(sentTick) < beganTick)).toEqual(
    [],
  )
  expect(fetchCount).toBeLessThan(150)
})
