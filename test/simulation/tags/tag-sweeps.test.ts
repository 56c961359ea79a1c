/**
 * Tests a partition that moves to another node while its invalidated entries are still being removed. The removal takes
 * seconds while clients keep the node busy.
 */

import { expect, it } from 'vitest'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { every } from '../../../src/kernel/scheduler.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

it('a new primary finishes removing invalidated entries if the partition moves during the removal', async () => {
  const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
  await cluster.fill(keysOf(200), 1, { tags: ['old'] })
  const [primary, ...others] = cluster.replicas()
  const calls = every(
    cluster.time,
    5,
    () =>
      void (cluster.cache as CacheClient)
        .inspect(primary.nodeId)
        .get('other')
        .catch(() => {}),
  )
  await cluster.time.advance(100)
  await cluster.run(cluster.cache.invalidateTags('old'))
  const nodes = cluster.record.nodes.map(({ nodeId }) => nodeId).filter((id) => id !== primary.nodeId)
  primary.core?.control.propose({
    kind: 'GroupAltered',
    name: 'default',
    expected: { replicationFactor: 3, nodes: [] },
    placing: { replicationFactor: 2, nodes },
  })
  await cluster.waitFor(() => !cluster.plane(primary).engine.hasPartition(0))
  expect(cluster.content(others[0]).size).toBe(200)
  calls.cancel()
  await cluster.time.advance(5000)
  expect(others.map((node) => cluster.content(node).size)).toEqual([0, 0])
})
