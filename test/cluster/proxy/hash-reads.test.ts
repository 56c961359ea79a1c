/**
 * Tests that concurrent reads of a hash share fetches and decoding, and that each read still sees all earlier changes.
 */

import { expect, it, onTestFinished, vi } from 'vitest'
import { Hash } from '../../../src/proxy/data/hash.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

async function start() {
  const cluster = await createTestCluster({ seed: 1 })
  onTestFinished(() => cluster.close())
  const proxy = await simulatedProxy(cluster)
  const redis = proxy.connect()
  return { cluster, proxy, ask: (...lines: string[]) => cluster.run(redis.all(...lines)) }
}

it('many concurrent reads of a large hash share a few fetches, and decode the hash only once', async () => {
  const { cluster, proxy, ask } = await start()
  await ask(`HSET h ${Array.from({ length: 300 }, (_, i) => `${i} a`).join(' ')}`)
  const decode = vi.spyOn(Hash, 'decode')
  onTestFinished(() => decode.mockRestore())
  const reads = Array.from({ length: 200 }, (_, i) => proxy.connect().send('HGET', 'h', i))
  expect(await cluster.run(Promise.all(reads))).toEqual(Array(200).fill('$a'))
  const [, fetchCount] = /keyspace_hits:(\d+)/.exec(String(await ask('INFO stats'))) ?? []
  expect.soft(Number(fetchCount)).toBeLessThan(20)
  expect(decode.mock.calls.length).toBe(1)
  expect(await ask('HGET h 7', 'HSET h 7 b', 'HGET h 7')).toEqual(['$a', ':0', '$b'])
})

it('a read that waits for the cluster does not see a later write from the same pipeline', async () => {
  const { ask } = await start()
  const changes = [['SET h a'], ['INCR h'], ['MULTI', 'SET h a', 'SET h b', 'EXEC'], ['RENAME other h']]
  // Test both a pipeline that runs at once (after PING) and a pipeline that has to wait. HDEL causes the wait, because
  // it runs as a transaction.
  for (const first of ['PING', 'HDEL h n'])
    for (const change of changes) {
      // Send many commands first, because each reply raises the number of commands that the connection may run
      // concurrently.
      await ask('DEL h', ...Array(20).fill('SET other a'))
      const replies = await ask(first, ...Array(10).fill('TYPE h'), ...change, 'TYPE h')
      expect([...replies.slice(1, 11), replies.at(-1)]).toEqual([...Array(10).fill('+none'), '+string'])
    }
})
