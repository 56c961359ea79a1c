/**
 * Scripted fault scenarios for call order. The calls of one client on one key must take effect in the order in which
 * they were made.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import type { Schedule } from './schedule.ts'

/** @param act makes the calls, after which the key `k` must hold `expected` */
function order(
  what: string,
  rules: Schedule['rules'],
  expected: unknown,
  act: (cluster: TestCluster, cache: Cache, other: Cache) => Promise<unknown>,
): Schedule {
  return {
    what,
    rules,
    run: async (brokenRules) => {
      const cluster = await createTestCluster({
        seed: 1,
        node: { partitionCount: 1 },
        ...(brokenRules === undefined ? {} : { brokenRules }),
      })
      try {
        const cache = await cluster.connect({ timeout: '30s', compression: false })
        await cluster.run(cache.has('k'))
        await cluster.run(act(cluster, cache, await cluster.connect({}, 'other')))
        const found = await cluster.run(cache.get('k'))
        return found === expected ? undefined : `the key holds ${String(found).slice(0, 20)}`
      } finally {
        cluster.close()
      }
    },
  }
}

/**
 * Lets the nodes execute the client's requests for the next 100 ms, and then drops the responses by resetting the
 * streams.
 */
function loseAnswers(cluster: TestCluster): void {
  const release = cluster.network.hold(({ to }) => to === 'app')
  cluster.time.after(100, () => {
    for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
    release()
  })
}

export const ORDER_SCHEDULES: readonly Schedule[] = [
  order(
    'a delete does not overtake an earlier write of a large value',
    ['calls-keep-order'],
    undefined,
    (_, cache) => Promise.all([cache.set('k', 'x'.repeat(1_100_000)), cache.delete('k')]),
  ),
  order(
    'the retry of a delete that found no entry does not remove a value written later',
    ['follows-logged'],
    'new',
    (cluster, cache) => {
      loseAnswers(cluster)
      return Promise.all([cache.delete('k'), cache.set('k', 'new')])
    },
  ),
  order(
    'the retry of a read does not observe writes that were called after the read',
    ['retry-gets-recorded-answer'],
    1,
    async (cluster, cache) => {
      const first = cache.get('n')
      const calls = Promise.all([
        cache.increment('n'),
        cache.get('n'),
        cache.increment('n'),
        cache.increment('n'),
      ])
      // Two writes are queued behind the second read. The node therefore stores that read's result, so that a retry of
      // the read does not see these writes.
      await first
      loseAnswers(cluster)
      await cache.set('k', (await calls)[1])
    },
  ),
  order(
    'a read that names a tag misses a write that was overtaken by an invalidation of that tag',
    ['overtaken-write-is-older'],
    false,
    async (cluster, cache) => {
      const release = cluster.network.hold(({ from, lane }) => from === 'app' && lane === 'bulk')
      const writing = cache.set('page', 'x'.repeat(1_100_000))
      await cache.invalidateTags('t')
      release()
      await writing
      await cache.set('k', await cache.has('page', { tags: 't' }))
    },
  ),
  order(
    'a getOrSet after an invalidation does not receive the result of a load that began earlier',
    ['passed-value-is-newer'],
    'new',
    async (cluster, cache, other) => {
      const pause = (ms: number) => new Promise<void>((resolve) => cluster.time.after(ms, resolve))
      const loading = other.getOrSet('page', () => pause(200).then(() => 'old'), { tags: 't' })
      await pause(50)
      await cache.invalidateTags('t')
      await cache.set('k', await cache.getOrSet('page', () => 'new'))
      await loading
    },
  ),
]
