import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

it("partitions are restored from snapshots even if each node's heap alone reaches the high-memory threshold", async () => {
  const snapshots = { intervalMs: 60_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
  const node = { snapshots, partitionCount: 16, memoryLimitBytes: 128 * 1024 * 1024, memoryHighShare: 0.5 }
  const cluster = await createTestCluster({ nodes: 3, seed: 1, node })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: 30_000, durability: 'all' })
  const keys = Array.from({ length: 100 }, (_, at) => `key-${at}`)
  await cluster.run(Promise.all(keys.map((key) => cache.set(key, key))))
  await cluster.run(Promise.all(cluster.nodes.map((one) => cluster.stopNode(one))))

  for (const one of cluster.nodes) {
    cluster.startNode(one)
    // Simulate a heap so large that it reaches the high-memory threshold without any entries. A real process with the
    // smallest memory limit comes close to this. The restore must still work, because a node can always use an eighth
    // of its limit for entries.
    one.core?.memory.add('rest', one.core.memory.highBytes)
  }
  expect(await cluster.run(cache.mget(keys))).toEqual(keys)
})
