/** The calls of one client on one key take effect in the order in which they were made. */

import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import type { Schedule } from './schedule.ts'

/** @param act returns what the key holds in the end, which must be `expected` */
function order(
  what: string,
  rules: Schedule['rules'],
  expected: unknown,
  act: (cluster: TestCluster, cache: Cache) => Promise<unknown>,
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
        await cluster.run(act(cluster, cache))
        const found = await cluster.run(cache.get('k'))
        return found === expected ? undefined : `the key holds ${String(found).slice(0, 20)}`
      } finally {
        cluster.close()
      }
    },
  }
}

export const ORDER_SCHEDULES: readonly Schedule[] = [
  order('a delete does not overtake a large value', ['calls-keep-order'], undefined, (_, cache) =>
    Promise.all([cache.set('k', 'x'.repeat(1_100_000)), cache.delete('k')]),
  ),
  order(
    'the retry of a delete that found nothing spares a later value',
    ['follows-logged'],
    'new',
    (cluster, cache) => {
      // The answers are lost with the stream.
      const release = cluster.network.hold(({ to }) => to === 'app')
      cluster.time.after(100, () => {
        for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
        release()
      })
      return Promise.all([cache.delete('k'), cache.set('k', 'new')])
    },
  ),
]
