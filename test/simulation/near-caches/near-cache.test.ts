import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { Invalidation } from '../../../src/client/near-caches/near-caches.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster

afterEach(() => cluster.close())

/** Starts a cluster, and returns a client with a near cache and a client without a near cache on another machine. */
async function pair(seed: number, near: ConnectOptions['nearCache'] = true): Promise<[Cache, Cache]> {
  cluster = await createTestCluster({ nodes: 3, seed })
  return [await cluster.connect({ nearCache: near }), await cluster.connect({}, 'other')]
}

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)

describe('a near cache', () => {
  it('answers reads locally, and learns of changes by other clients', async () => {
    const [near, other] = await pair(1)
    await run(other.set('a', { n: 1 }))
    expect(near.peek('a')).toBeUndefined()
    expect(await run(near.get('a'))).toEqual({ n: 1 })
    expect(near.peek('a')).toEqual({ n: 1 })
    await run(other.set('a', { n: 2 }))
    await cluster.time.advance(5)
    expect(near.peek('a')).toBeUndefined()
    expect(await run(near.get('a'))).toEqual({ n: 2 })
    expect(near.peek('a')).toEqual({ n: 2 })
  })

  it('caches even the first response that it gets from each node', async () => {
    const [, other] = await pair(18)
    const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
    await run(other.mset(keys.map((key) => [key, 1] as const)))
    const near = await cluster.connect({ nearCache: true }, 'late')
    await run(near.mget(keys))
    expect(keys.filter((key) => near.peek(key) === undefined)).toEqual([])
  })

  it('remembers that a key is absent until the key is written', async () => {
    const [near, other] = await pair(2)
    expect(await run(near.get('none'))).toBeUndefined()
    expect(await run(near.has('none'))).toBe(false)
    await run(other.set('none', 1))
    await cluster.time.advance(5)
    expect(await run(near.has('none'))).toBe(true)
    expect(await run(near.get('none'))).toBe(1)
  })

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['set', (cache: Cache) => cache.set('{k}', 2)],
    ['delete', (cache: Cache) => cache.delete('{k}')],
    ['increment', (cache: Cache) => cache.increment('{k}n')],
    ['touch', (cache: Cache) => cache.touch('{k}')],
    ['expire', (cache: Cache) => cache.expire('{k}', 5000)],
    ['mset', (cache: Cache) => cache.mset({ '{k}': 3 })],
    ['mdelete', (cache: Cache) => cache.mdelete(['{k}'])],
    ['atomic', (cache: Cache) => cache.atomic().set('{k}', 4).execute()],
    ['clear', (cache: Cache) => cache.clear()],
    ['invalidateTags', (cache: Cache) => cache.invalidateTags('t')],
  ])('drops the entries affected by %s, whichever client makes the call', async (_name, change) => {
    const [near, other] = await pair(3)
    for (const by of [other, near]) {
      await run(other.delete('{k}n'))
      await run(other.set('{k}', 1, { tags: ['t'] }))
      await run(other.increment('{k}n'))
      await cluster.time.advance(5)
      await run(near.mget(['{k}', '{k}n']))
      expect([near.peek('{k}'), near.peek('{k}n')]).toEqual([1, 1])
      await run(change(by))
      await cluster.time.advance(5)
      const kept = [near.peek('{k}'), near.peek('{k}n')]
      expect(kept).not.toEqual([1, 1])
      expect(await run(near.mget(['{k}', '{k}n']))).toEqual(await run(other.mget(['{k}', '{k}n'])))
    }
  })

  it("returns its client's earlier write, even if that write was not awaited", async () => {
    const [near] = await pair(4)
    await run(near.set('a', 1))
    await run(near.get('a'))
    expect(near.peek('a')).toBe(1)
    void near.set('a', 2)
    expect(near.peek('a')).toBeUndefined()
    expect(await run(near.get('a'))).toBe(2)
    void near.clear()
    expect(await run(near.get('a'))).toBeUndefined()
  })

  it('expires entries when their time to live ends', async () => {
    const [near, other] = await pair(5)
    await run(other.set('a', 1, { ttl: 1000 }))
    await run(near.get('a'))
    await cluster.time.advance(900)
    expect(near.peek('a')).toBe(1)
    await cluster.time.advance(100)
    expect(near.peek('a')).toBeUndefined()
  })

  it('keeps serving a frequently read entry, but for at most maxStaleness after losing contact with the node', async () => {
    const [near, other] = await pair(6, { maxStaleness: 2000 })
    await run(other.set('a', 1))
    await run(near.get('a'))
    for (let i = 0; i < 100; i++) {
      await cluster.time.advance(100)
      expect(near.peek('a')).toBe(1)
    }
    for (const node of cluster.nodes) cluster.network.cut(node.nodeId, 'app')
    await cluster.time.advance(1000)
    expect(near.peek('a')).toBe(1)
    await cluster.time.advance(1000)
    expect(near.peek('a')).toBeUndefined()
  })

  it('revalidates its entries with the node on the first read after an idle period', async () => {
    const [near, other] = await pair(7, { maxStaleness: 1000 })
    await run(other.mset({ a: 1, b: 2 }))
    await run(near.mget(['a', 'b']))
    await cluster.time.advance(60_000)
    expect(near.peek('a')).toBeUndefined()
    await run(near.get('a'))
    expect(near.peek('a')).toBe(1)
  })

  it('returns a copy, a frozen object or a shared object, depending on the values option', async () => {
    const [copies, other] = await pair(8)
    const [frozen, shared] = [
      await cluster.connect({ nearCache: { values: 'frozen' } }, 'two'),
      await cluster.connect({ nearCache: { values: 'shared' } }, 'three'),
    ]
    const value = { list: [1, { deep: true }], when: undefined }
    await run(other.mset({ a: value, date: { at: new Date(5) }, text: 'text' }))
    const first = (await run(copies.get('a'))) as typeof value
    first.list.push(2)
    const second = copies.peek('a') as typeof value
    expect(second).toEqual(value)
    second.list.length = 0
    expect(copies.peek('a')).toEqual(value)

    await run(frozen.get('a'))
    const one = frozen.peek('a') as typeof value
    expect(frozen.peek('a')).toBe(one)
    expect(() => one.list.push(2)).toThrow(TypeError)
    const dated = (await run(frozen.get('date'))) as { at: Date }
    dated.at.setTime(9)
    expect(frozen.peek('date')).toEqual({ at: new Date(5) })

    await run(shared.get('a'))
    expect(shared.peek('a')).toBe(shared.peek('a'))
  })

  it('receives new values from the node in update mode', async () => {
    const [near, other] = await pair(9, { mode: 'update' })
    await run(other.mset({ a: { n: 1 }, b: 'x' }))
    await run(near.mget(['a', 'b']))
    await run(other.set('a', { n: 2 }, { ttl: 1000, tags: ['t'] }))
    await run(
      other.set(
        'b',
        new Uint8Array(5000).map((_, i) => (i * i) >>> 3),
      ),
    )
    await cluster.time.advance(5)
    expect(near.peek('a')).toEqual({ n: 2 })
    expect(near.peek('b')).toBeUndefined()
    await run(other.set('a', { n: 3 }, { ttl: 1000, tags: ['t'] }))
    await cluster.time.advance(5)
    expect(near.peek('a')).toEqual({ n: 3 })
    await run(other.invalidateTags('t'))
    await cluster.time.advance(5)
    expect(near.peek('a')).toBeUndefined()
  })

  it('does not treat a pushed value as fresh if the value expired in transit', async () => {
    const [near, other] = await pair(15, { mode: 'update' })
    await run(other.set('a', 1))
    await run(near.get('a'))
    cluster.clientHost('app').pause()
    await run(other.set('a', 2, { ttl: 20_000, grace: '1h' }))
    await cluster.time.advance(60_000)
    cluster.clientHost('app').resume()
    await cluster.time.advance(5)
    await run(near.get('b'))
    expect(near.peek('a')).toBeUndefined()
  })

  it('emits an invalidation event with the dropped key or tag and the source of the change', async () => {
    const [near, other] = await pair(10)
    const events: Invalidation[] = []
    const stop = near.on('invalidation', (what) => events.push(what))
    await run(other.set('a', 1, { tags: ['t'] }))
    await run(near.get('a'))
    await run(other.set('a', 2, { tags: ['t'] }))
    await cluster.time.advance(5)
    await run(near.get('a'))
    await run(near.set('a', 3, { tags: ['t'] }))
    await run(near.get('a'))
    await run(other.invalidateTags('t'))
    await cluster.time.advance(5)
    expect(events).toContainEqual({ kind: 'key', region: 'default', key: 'a', source: 'cluster' })
    expect(events).toContainEqual({ kind: 'key', region: 'default', key: 'a', source: 'client' })
    expect(events).toContainEqual({ kind: 'tag', region: 'default', tag: 't', source: 'cluster' })
    stop()
    events.length = 0
    await run(other.set('a', 2))
    await cluster.time.advance(5)
    expect(events).toEqual([])
  })

  it('emits one event for a tag invalidation or a clear, and none if it holds no affected entry', async () => {
    const [near, other] = await pair(16, { maxStaleness: 2000 })
    const events: Invalidation[] = []
    near.on('invalidation', (what) => events.push(what))
    const eventsOf = async (change: () => Promise<unknown>): Promise<readonly Invalidation[]> => {
      await run(other.set('a', 1, { tags: ['t', 'u'] }))
      await run(near.get('a'))
      events.length = 0
      await run(change())
      await cluster.time.advance(50)
      return events.splice(0)
    }
    const [ofCluster, ofClient] = [
      { region: 'default', source: 'cluster' },
      { region: 'default', source: 'client' },
    ] as const
    expect(await eventsOf(() => other.invalidateTags('t'))).toEqual([{ kind: 'tag', tag: 't', ...ofCluster }])
    expect(await eventsOf(() => near.invalidateTags('t'))).toEqual([{ kind: 'tag', tag: 't', ...ofClient }])
    expect(await eventsOf(() => other.clear())).toEqual([{ kind: 'clear', ...ofCluster }])
    expect(await eventsOf(() => near.clear())).toEqual([{ kind: 'clear', ...ofClient }])
    await run(other.clear())
    await run(other.invalidateTags('t'))
    await cluster.time.advance(50)
    expect(events).toEqual([])
  })

  it('emits a flush event when maxStaleness has elapsed after a lost connection', async () => {
    const [near] = await pair(17, { maxStaleness: 2000 })
    const events: unknown[] = []
    near.on('invalidation', ({ kind }) => events.push([kind, near.peek('a')]))
    await run(near.set('a', 1))
    await run(near.get('a'))
    for (const node of cluster.nodes) cluster.network.reset(node.nodeId, 'app')
    await cluster.time.advance(1500)
    expect(near.peek('a')).toBe(1)
    expect(events).toEqual([])
    await cluster.time.advance(1000)
    expect(events).toEqual([['flush', undefined]])
  })

  it('is filled by getOrSet, and answers later getOrSet calls', async () => {
    const [near, other] = await pair(11)
    let loads = 0
    const load = (): number => ++loads
    expect(await run(near.getOrSet('a', load, { ttl: 1000, grace: 1000 }))).toBe(1)
    expect(await run(near.getOrSet('a', load, { ttl: 1000, grace: 1000 }))).toBe(1)
    expect(near.peek('a')).toBe(1)
    await run(other.delete('a'))
    await cluster.time.advance(5)
    expect(await run(near.getOrSet('a', load))).toBe(2)
    // Right after the client is cut off from the nodes, the near cache still answers and the loader is not called.
    await run(near.getOrSet('a', load))
    for (const node of cluster.nodes) cluster.network.cut(node.nodeId, 'app')
    expect(await run(near.getOrSet('a', load))).toBe(2)
  })

  it('keeps answering getOrSet while another client refreshes the entry', async () => {
    const [near, other] = await pair(19)
    const options = { ttl: 10_000, refreshAhead: 1 }
    await run(near.getOrSet('a', () => 1, options))
    let finish = (_: number): void => {}
    const refreshed = other.getOrSet('a', () => new Promise<number>((resolve) => (finish = resolve)), {
      fresh: true,
    })
    await cluster.time.advance(50)
    await run(near.getOrSet('a', () => 2, options))
    for (let i = 0; i < 20; i++) {
      await run(near.getOrSet('a', () => 2, options))
      await cluster.time.advance(5)
      expect(near.peek('a')).toBe(1)
    }
    finish(3)
    expect(await run(refreshed)).toBe(3)
    await cluster.time.advance(5)
    expect(near.peek('a')).toBeUndefined()
    expect(await run(near.getOrSet('a', () => 2))).toBe(3)
  })

  it('is bypassed by linearizable reads and by reads with maxStaleness: 0, tags or allowStale', async () => {
    const [near, other] = await pair(12)
    await run(other.set('a', 1))
    await run(near.get('a'))
    for (const node of cluster.nodes) cluster.network.cut(node.nodeId, 'app')
    await run(other.set('a', 2))
    expect(await run(near.get('a'))).toBe(1)
    for (const options of [
      { read: 'linearizable' as const },
      { maxStaleness: 0 },
      { tags: 't' },
      { allowStale: true },
    ])
      await expect(run(near.get('a', { ...options, timeout: 100 }))).rejects.toThrow(/TIMEOUT|time/)
  })

  it('stays within maxEntries and maxBytes', async () => {
    const [near, other] = await pair(13, { maxEntries: 5 })
    const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
    await run(other.mset(keys.map((key) => [key, key] as const)))
    await run(near.mget(keys))
    expect(keys.filter((key) => near.peek(key) !== undefined)).toHaveLength(5)
    const small = await cluster.connect({ nearCache: { maxBytes: 2000 }, compression: false }, 'small')
    const plain = await cluster.connect({ compression: false }, 'plain')
    await run(plain.set('large', 'x'.repeat(3000)))
    expect(await run(small.get('large'))).toHaveLength(3000)
    expect(small.peek('large')).toBeUndefined()
    await run(small.mget(keys))
    expect(keys.filter((key) => small.peek(key) !== undefined).length).toBeGreaterThan(1)
    expect(keys.filter((key) => small.peek(key) !== undefined).length).toBeLessThan(10)
  })

  it('keeps the cluster from evicting an entry that is read only from the near cache', async () => {
    cluster = await createTestCluster({ nodes: 3, seed: 14, regions: [{ maxEntries: 300 }] })
    const near = await cluster.connect({ nearCache: true })
    const other = await cluster.connect({}, 'other')
    await run(other.set('hot', 1))
    for (let i = 0; i < 2000; i += 20) {
      await run(other.mset(Array.from({ length: 20 }, (_, n) => [`cold-${i + n}`, 0] as const)))
      await run(near.get('hot'))
      await cluster.time.advance(200)
      expect(near.peek('hot')).toBe(1)
    }
    expect(await run(other.get('hot'))).toBe(1)
    expect(await run(other.get('cold-0'))).toBeUndefined()
  })
})

describe('a near cache of a coherent region', () => {
  async function coherent(seed: number): Promise<[Cache, Cache]> {
    cluster = await createTestCluster({ nodes: 3, seed, regions: [{ coherent: true }] })
    return [await cluster.connect({ nearCache: true }), await cluster.connect({}, 'other')]
  }

  it('never returns a value that an acknowledged write has replaced', async () => {
    const [near, other] = await coherent(20)
    await run(other.set('a', 1))
    for (let i = 2; i < 50; i++) {
      await run(near.get('a'))
      expect(near.peek('a')).toBe(i - 1)
      await run(other.set('a', i))
      expect(near.peek('a')).toBeUndefined()
    }
  })

  it('a hung client delays only the first write, and by at most a second', async () => {
    const [near, other] = await coherent(21)
    await run(other.set('a', 1))
    await run(near.get('a'))
    cluster.clientHost('app').pause()
    const beganMs = cluster.time.monotonicMs()
    const read = other.get('a')
    const written = other.set('a', 2)
    expect(await run(read)).toBe(1)
    await run(written)
    const tookMs = cluster.time.monotonicMs() - beganMs
    expect(tookMs).toBeGreaterThan(500)
    expect(tookMs).toBeLessThan(1100)
    cluster.clientHost('app').resume()
    expect(near.peek('a')).toBeUndefined()
    await run(near.get('a'))
    const againMs = cluster.time.monotonicMs()
    await run(other.set('a', 3))
    expect(cluster.time.monotonicMs() - againMs).toBeLessThan(100)
  })

  it('a closed client does not delay writes', async () => {
    const [near, other] = await coherent(24)
    await run(other.set('a', 1))
    await run(near.get('a'))
    await near.close()
    const beganMs = cluster.time.monotonicMs()
    await run(other.set('a', 2))
    expect(cluster.time.monotonicMs() - beganMs).toBeLessThan(100)
  })

  it.each(['has no lease', 'has a lease and hangs'])(
    'clearing another, non-coherent region does not delay writes (client %s)',
    async (state) => {
      const regions = [{ coherent: true }, { name: 'plain' }]
      cluster = await createTestCluster({ nodes: 3, seed: 25, node: { partitionCount: 1 }, regions })
      const near = await cluster.connect({ nearCache: true })
      const other = await cluster.connect({ nearCache: true }, 'other')
      await run(other.set('a', 0))
      await run(other.get('a'))
      await run(other.region('plain').set('a', 1))
      await run(near.region('plain').get('a'))
      expect([other.peek('a'), near.region('plain').peek('a')]).toEqual([0, 1])
      if (state !== 'has no lease') {
        await run(near.get('b'))
        cluster.clientHost('app').pause()
      }
      const beganMs = cluster.time.monotonicMs()
      await run(other.region('plain').clear())
      await run(other.set('a', 1))
      expect(cluster.time.monotonicMs() - beganMs).toBeLessThan(100)
    },
  )

  it('keeps working after the primary was killed, and never returns an older value', async () => {
    const [near, other] = await coherent(22)
    await run(other.set('a', 1))
    await run(near.get('a'))
    cluster.killNode(cluster.nodes[0] as TestNode)
    await run(other.set('a', 2, { timeout: 10_000 }))
    expect(near.peek('a')).toBeUndefined()
    expect(await run(near.get('a', { timeout: 10_000 }))).toBe(2)
  })

  it('drops an expired entry before any other client can see that it has expired', async () => {
    const [near, other] = await coherent(23)
    cluster.clientHost('app').setClockRate(0.95)
    await run(other.set('a', 1, { ttl: 20_000 }))
    await run(near.get('a'))
    while ((await run(other.get('a'))) !== undefined) {
      near.peek('a')
      await cluster.time.advance(20)
    }
    expect(near.peek('a')).toBeUndefined()
  })
})
