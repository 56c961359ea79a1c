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

it.each([1, 2, 3])(
  'a start with less memory evicts old entries, and keeps a region with a budget (seed %i)',
  async (seed) => {
    const MIB = 1024 * 1024
    const snapshots = { intervalMs: 60_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
    let memoryLimitBytes = 48 * MIB
    const cluster = await createTestCluster({
      seed,
      node: { snapshots, partitionCount: 16, backlogBytes: MIB },
      eachNode: () => ({ memoryLimitBytes }),
      regions: [{ name: 'sessions', sizeBytes: 2 * MIB }],
    })
    onTestFinished(() => cluster.close())
    const pages = await cluster.connect({ timeout: 30_000, durability: 'all', compression: false })
    const sessions = pages.region('sessions')
    const keys = Array.from({ length: 1500 }, (_, at) => `key-${at}`)
    await cluster.run(sessions.mset(keys.map((key) => [key, key] as const)))
    for (let at = 0; at < keys.length; at += 100) {
      await cluster.run(
        pages.mset(keys.slice(at, at + 100).map((key) => [key, new Uint8Array(20_000)] as const)),
      )
      await cluster.time.advance(2000)
    }
    await cluster.run(Promise.all(cluster.nodes.map((one) => cluster.stopNode(one))))

    memoryLimitBytes = 24 * MIB
    for (const one of cluster.nodes) cluster.startNode(one)
    expect(await cluster.run(sessions.mget(keys))).toEqual(keys)
    // `has` counts as a use, so it would save old entries from an eviction that is still under way.
    await cluster.time.advance(5000)
    const present = await cluster.run(Promise.all(keys.map((key) => pages.has(key))))
    expect(present.slice(0, 500)).not.toContain(true)
    expect(present.slice(-500)).not.toContain(false)
  },
)
