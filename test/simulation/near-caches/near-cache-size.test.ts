import { afterEach, expect, it } from 'vitest'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster

afterEach(() => cluster.close())

it.each([
  ['an ASCII string', 'x'.repeat(30_000), 3],
  ['a non-ASCII string', '€'.repeat(20_000), 2],
  ['an object', { text: 'x'.repeat(30_000) }, 1],
])('a near cache counts the uncompressed size of a value towards maxBytes (%s)', async (_, value, kept) => {
  cluster = await createTestCluster({ nodes: 3, seed: 1 })
  const cache = await cluster.connect({ nearCache: { maxBytes: 100_000 } })
  const keys = Array.from({ length: 10 }, (_, at) => `k${at}`)
  await cluster.run(cache.mset(keys.map((key) => [key, value] as const)))
  await cluster.run(cache.mget(keys))
  expect(keys.filter((key) => cache.peek(key) !== undefined)).toHaveLength(kept)
})
