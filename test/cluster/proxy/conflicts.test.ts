import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

it.each([
  'GET {k}a',
  'MGET {k}a {k}b',
  'TTL {k}a',
  'DEL {k}a',
  'EXPIRE {k}a 60',
  'GETEX {k}a EX 60',
  'SET {k}a 1 NX',
])('two proxies that pipeline MSET and %s on the same keys cause no conflicts', async (line) => {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  const proxies = [await simulatedProxy(cluster), await simulatedProxy(cluster, 'other')]
  const pipeline = Array.from({ length: 20 }, () => ['MSET {k}a 1 {k}b 2', line]).flat()
  const replies = await cluster.run(Promise.all(proxies.map((proxy) => proxy.connect().all(...pipeline))))
  expect(replies.flat()).not.toContainEqual(expect.stringMatching(/^-/))
  for (const { core } of proxies)
    expect(core.metrics().find(({ name }) => name.endsWith('conflicts_total'))?.samples[0]?.value).toBe(0)
})
