/** A call that loads may have tags that the cached entry or the running load lacks, for example after a deployment. */

import { expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

type Load = (cache: Cache, value: string, tags: string[]) => Promise<unknown>

const LOADS: Readonly<Record<string, Load>> = {
  getOrSet: (cache, value, tags) => cache.getOrSet('k', () => value, { tags }),
  getOrSetMany: async (cache, value, tags) => (await cache.getOrSetMany(['k'], () => [value], { tags }))[0],
  wrap: (cache, value, tags) => cache.wrap(() => value, { key: () => 'k', tags })(),
}

async function start(): Promise<TestCluster> {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  return cluster
}

it.each(Object.entries(LOADS))(
  '%s with a near cache loads again after an added tag is invalidated',
  async (_, load) => {
    const cluster = await start()
    const [cache, other] = [await cluster.connect({ nearCache: true }), await cluster.connect()]
    const tags = ['pages', 'prices']
    await cluster.run(load(cache, 'old', ['pages']))
    for (let i = 0; i < 2; i++) expect(await cluster.run(load(cache, 'early', tags))).toBe('old')
    await cluster.run(other.invalidateTags('prices'))
    for (const value of ['new', 'late']) expect(await cluster.run(load(cache, value, tags))).toBe('new')
    expect(cache.peek('k')).toBe('new')
  },
)

it('a call does not take the outcome of a load that began before an invalidation of its added tag', async () => {
  const cluster = await start()
  const cache = await cluster.connect()
  const oldResult = Promise.withResolvers<undefined>()
  const first = cache.getOrSet('k', () => oldResult.promise)
  await cluster.time.advance(10)
  await cluster.run(cache.invalidateTags('prices'))
  const second = cache.getOrSet('k', () => 'new', { tags: ['prices'] })
  // The second call stops waiting at the node, and waits for the load of its own process.
  await cluster.time.advance(700)
  oldResult.resolve(undefined)
  expect(await cluster.run(Promise.all([first, second]))).toEqual([undefined, 'new'])
})
