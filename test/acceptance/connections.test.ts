import { connect } from 'ringcache'
import { createTestCluster } from 'ringcache/testing'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { entriesOf, isClientPackage, numbered, virtual } from './clusters.ts'

describe('a client', () => {
  it(
    'discovers all nodes from the address of a single node',
    virtual({ client: { nodes: ['10.0.0.1:7401'] } }, async ({ cache }) => {
      await cache.mset(entriesOf(numbered('book', 60)))
      const { nodes, entries } = await cache.stats()
      expect(nodes.filter((node) => node.entries > 0)).toHaveLength(3)
      expect(entries).toBe(60)
    }),
  )

  it(
    'batches a thousand concurrent calls into one round trip automatically',
    virtual({}, async ({ cluster, cache }) => {
      const keys = numbered('book', 1000)
      await cache.mset(entriesOf(keys))
      for (const { nodeId } of cluster.nodes) cluster.network.delay('app', nodeId, 300)
      const startMs = cluster.time.monotonicMs()
      expect(await Promise.all(keys.map((key) => cache.get(key)))).toEqual(keys)
      expect(cluster.time.monotonicMs() - startMs).toBeLessThan(600)
    }),
  )

  it(
    'rejects a call with TIMEOUT when the configured timeout has passed',
    virtual({ client: { timeout: '500ms' } }, async ({ cluster, cache, disconnect }) => {
      disconnect()
      const startMs = cluster.time.monotonicMs()
      await expect(cache.get('book:1')).rejects.toMatchObject({ code: 'TIMEOUT' })
      expect(cluster.time.monotonicMs() - startMs).toBeCloseTo(500, -2)
    }),
  )

  it("retries a call until the application's retry callback returns false", () => {
    const retry = vi.fn((attempt: number) => attempt < 3 && 10)
    return virtual({ nodes: 1, client: { retry } }, async ({ cluster, cache }) => {
      for (const node of cluster.nodes) cluster.killNode(node)
      await expect(cache.get('book:1')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
      expect(retry.mock.calls.map(([attempt]) => attempt)).toEqual([1, 2, 3])
    })()
  })

  it('gives up connecting at its connectTimeout', async () => {
    const cluster = await createTestCluster({ nodes: 1 })
    onTestFinished(() => cluster.close())
    cluster.network.cut('app', 'node-1')
    const startMs = cluster.time.monotonicMs()
    await expect(cluster.connect({ connectTimeout: '1s' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(cluster.time.monotonicMs() - startMs).toBeCloseTo(1000, -3)
  })

  it.for(['connectionPool', 'pipelining', 'password', 'db'])(
    'rejects the option %s, which belongs to other cache libraries',
    async (name) => {
      await expect(connect({ embedded: true, [name]: 1 })).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
        message: expect.stringContaining(name),
      })
    },
  )

  it.skipIf(isClientPackage)(
    'works without a cluster when embedded, and rejects calls after close',
    async () => {
      const cache = await connect({ embedded: true, timeout: '30s' })
      await cache.set('book:1', 'Emma')
      expect(await cache.get('book:1')).toBe('Emma')
      await cache.close()
      await expect(cache.get('book:1')).rejects.toMatchObject({ code: 'CLOSED' })
    },
  )
})
