/** Tests tags and invalidation on virtual time. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import type { SetOptions } from '../../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'
import { GuardedCluster } from '../../../support/clusters/guarded-cluster.ts'

async function open(nodes = 1): Promise<{ cluster: TestCluster; cache: Cache }> {
  const cluster = await createTestCluster({ nodes, node: { partitionCount: 32 } })
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect() }
}

type Entries = [string, unknown, SetOptions][]

const KEYS = Array.from({ length: 100 }, (_, i) => `k${i}`)

describe('invalidateTags', () => {
  it('hides all entries with the tag at once, and later frees their memory', async () => {
    const { cluster, cache } = await open(3)
    await cluster.run(
      cache.mset(
        KEYS.map((key, i): Entries[number] => [key, i, { tags: i % 2 === 0 ? ['even', 'all'] : 'all' }]),
      ),
    )
    await cluster.run(cache.invalidateTags('even'))
    const odd = KEYS.filter((_, i) => i % 2 === 1)
    expect((await cluster.run(cache.mget(KEYS))).map((value) => value !== undefined)).toEqual(
      KEYS.map((_, i) => i % 2 === 1),
    )
    expect((await cluster.run(cache.keys())).toSorted()).toEqual(odd.toSorted())
    expect(await cluster.run(cache.touch('k0'))).toBe(false)
    expect(await cluster.run(cache.expire('k0', '1m'))).toBe(false)
    expect(await cluster.run(cache.set('k0', 'new', { when: 'present' }))).toMatchObject({ ok: false })
    expect(await cluster.run(cache.set('k0', 'new', { when: 'absent', tags: 'even' }))).toMatchObject({
      ok: true,
    })
    expect(await cluster.run(cache.get('k0'))).toBe('new')
    await cluster.time.advance(1000)
    for (const { core } of cluster.nodes) expect(core?.dataPlane?.engine.stats.entries).toBe(51)
  })

  it('stays in effect after a primary dies', async () => {
    const { cluster, cache } = await open(3)
    await cluster.run(cache.mset(KEYS.map((key): Entries[number] => [key, key, { tags: ['t'] }])))
    await cluster.run(cache.invalidateTags(['t', 'other']))
    const [first] = cluster.nodes
    if (first !== undefined) cluster.killNode(first)
    expect(new Set(await cluster.run(cache.mget(KEYS)))).toEqual(new Set([undefined]))
  })

  it("keeps entries as stale in mode 'stale', until their grace period or expireAfter ends", async () => {
    const { cluster, cache } = await open()
    const options = { ttl: '1h', grace: '1m', tags: 't' }
    await cluster.run(cache.mset(KEYS.map((key): Entries[number] => [key, key, options])))
    await cluster.run(cache.invalidateTags('t', { mode: 'stale', expireAfter: '10s' }))
    expect(await cluster.run(cache.get('k1'))).toBeUndefined()
    expect(await cluster.run(cache.getEntry('k1', { allowStale: true }))).toMatchObject({
      value: 'k1',
      stale: true,
    })
    await cluster.time.advance(9000)
    expect(await cluster.run(cache.get('k2', { allowStale: true }))).toBe('k2')
    await cluster.time.advance(1000)
    expect(await cluster.run(cache.get('k2', { allowStale: true }))).toBeUndefined()
    expect(await cluster.run(cache.getOrSet('k1', () => 'loaded', { grace: '1m' }))).toBe('loaded')
  })

  it('hides an existing untagged entry from reads that pass the invalidated tag in their tags option', async () => {
    const { cluster, cache } = await open()
    await cluster.run(cache.set('page', 'old'))
    expect(await cluster.run(cache.get('page', { tags: ['layout'] }))).toBe('old')
    await cluster.run(cache.invalidateTags('layout'))
    expect(await cluster.run(cache.get('page'))).toBe('old')
    expect(await cluster.run(cache.get('page', { tags: ['layout'] }))).toBeUndefined()
    expect(await cluster.run(cache.mget(['page'], { tags: ['layout', 'x'] }))).toEqual([undefined])
    await cluster.time.advance(5)
    await cluster.run(cache.set('page', 'new'))
    expect(await cluster.run(cache.get('page', { tags: ['layout'] }))).toBe('new')
  })

  it('prevents storing a value whose load began before the invalidation', async () => {
    const { cluster, cache } = await open()
    const value = cache.getOrSet('k', async (context) => {
      context.set({ tags: ['t'] })
      await new Promise<void>((resolve) => cluster.time.after(100, resolve))
      return 'old'
    })
    await cluster.time.advance(50)
    await cluster.run(cache.invalidateTags('t'))
    expect(await cluster.run(value)).toBe('old')
    expect(await cluster.run(cache.has('k'))).toBe(false)
  })

  it('accepts any number of tags, even more than one partition can invalidate at a time', async () => {
    const { cluster, cache } = await open(3)
    const tags = Array.from({ length: 1500 }, (_, i) => `${'long'.repeat(i % 50)}:${i}`)
    const crowd = Array.from({ length: 40 * 6 }, (_, i): Entries[number] => {
      const first = 60 * Math.floor(i / 40)
      return [`{one}${i}`, i, { tags: tags.slice(first, first + 60) }]
    })
    const single = tags.map((tag, i): Entries[number] => [`k${i}`, i, { tags: tag }])
    await cluster.run(cache.mset([...crowd, ...single, ['kept', 1, { tags: 'other' }]]))
    await cluster.run(cache.invalidateTags(tags))
    expect(await cluster.run(cache.keys())).toEqual(['kept'])
  })

  it('adds replication log records only in partitions that contain the tag, and batches concurrent calls', async () => {
    const { cluster, cache } = await open(3)
    await cluster.run(cache.mset(KEYS.map((key): Entries[number] => [key, 1, { tags: key }])))
    const records = (): number =>
      cluster.nodes
        .flatMap(({ core }) => core?.dataPlane?.replicator.primaries ?? [])
        .reduce((sum, { lastSequence }) => sum + lastSequence, 0)
    const before = records()
    await cluster.run(Promise.all(KEYS.slice(0, 10).map((tag) => cache.invalidateTags(tag))))
    // Each of the ten entries takes two log records: the first hides the entry, and the second removes it.
    expect(records() - before).toBe(20)
    // A node advances its invalidation counter once per request, not once per tag. The low counter therefore shows that
    // the ten calls were batched.
    for (const { core } of cluster.nodes)
      expect(core?.dataPlane?.engine.invalidationStamps.highest).toBeLessThanOrEqual(3)
    expect(await cluster.run(cache.keys())).toHaveLength(90)
  })

  it('immediately drops the tagged entries, and no others, from the near cache of the calling client', async () => {
    const { cluster, cache } = await open()
    const near = await cluster.connect({ nearCache: true }, 'near')
    await cluster.run(cache.mset(['a', 'b'].map((key): Entries[number] => [key, key, { tags: [key, 'x'] }])))
    await cluster.run(Promise.all([near.get('a'), near.get('b')]))
    const done = near.invalidateTags('a')
    expect([near.peek('a'), near.peek('b')]).toEqual([undefined, 'b'])
    await cluster.run(done)
  })

  it('hides an existing counter from reads that pass the tag, even if the counter is incremented afterwards', async () => {
    const { cluster, cache } = await open()
    await cluster.run(cache.increment('n'))
    await cluster.run(cache.invalidateTags('page'))
    await cluster.run(Promise.all([cache.increment('n'), cache.count('n'), cache.count('new')]))
    expect(await cluster.run(cache.mget(['n', 'new'], { tags: 'page' }))).toEqual([undefined, 1])
  })

  it("accepts an empty list of tags, but rejects an empty string, or expireAfter without mode: 'stale'", async () => {
    const { cluster, cache } = await open()
    const codeOf = (promise: Promise<unknown>): Promise<unknown> =>
      cluster.run(promise.catch((error: { code: string }) => error.code))
    expect(await codeOf(cache.invalidateTags([]))).toBeUndefined()
    expect(await codeOf(cache.invalidateTags(''))).toBe('INVALID_ARGUMENT')
    expect(await codeOf(cache.invalidateTags('t', { expireAfter: '1m' }))).toBe('INVALID_ARGUMENT')
  })
})

it("delete with mode 'stale' keeps the entry for reads with allowStale", async () => {
  const { cluster, cache } = await open()
  await cluster.run(cache.set('k', 1, { ttl: '1h', grace: '1m' }))
  expect(await cluster.run(cache.delete('k', { mode: 'stale' }))).toBe(true)
  expect(await cluster.run(cache.get('k'))).toBeUndefined()
  expect(await cluster.run(cache.get('k', { allowStale: true }))).toBe(1)
  expect(await cluster.run(cache.delete('k'))).toBe(false)
  expect(await cluster.run(cache.get('k', { allowStale: true }))).toBeUndefined()
})

describe('invalidate', () => {
  const NAMES = ['user:1', 'user:1:cart', 'user:1:cart:2', 'user:10', 'user:2', 'a*b:1']

  it.each([
    [
      ['cascade', 'user:1'],
      ['a*b:1', 'user:10', 'user:2'],
    ],
    [
      ['cascade', 'a*b'],
      ['user:1', 'user:10', 'user:1:cart', 'user:1:cart:2', 'user:2'],
    ],
    [
      ['pattern', 'user:1*'],
      ['a*b:1', 'user:2'],
    ],
    [
      ['tag', 'user:2', 'user:1'],
      ['a*b:1', 'user:10', 'user:1:cart', 'user:1:cart:2'],
    ],
  ] as const)('removes only the matching keys when called with %j', async ([strategy, ...args], left) => {
    const { cluster, cache } = await open()
    await cluster.run(cache.mset(NAMES.map((name): Entries[number] => [name, 1, { tags: [name] }])))
    await cluster.run(cache.invalidate(strategy, ...args))
    expect((await cluster.run(cache.keys())).toSorted()).toEqual(left.toSorted())
  })

  it.each(['cascade', 'pattern', 'clear'])(
    'prevents a running load from storing its value, even in an empty partition (invalidation by %s)',
    async (how) => {
      const { cluster, cache } = await open(3)
      const value = cache.getOrSet(
        'user:1:cart',
        () => new Promise((resolve) => cluster.time.after(500, () => resolve('old'))),
      )
      await cluster.time.advance(50)
      await cluster.run<unknown>(
        how === 'clear' ? cache.clear() : cache.invalidate(how, how === 'cascade' ? 'user:1' : 'user:*'),
      )
      expect(await cluster.run(value)).toBe('old')
      expect(await cluster.run(cache.keys())).toEqual([])
    },
  )

  it('succeeds without a retry on a newly connected client', async () => {
    const { cluster, cache } = await open(3)
    await cluster.run(cache.mset({ 'a:1': 1, b: 2 }))
    const fresh = await cluster.connect(
      { nodes: [cluster.nodes[0]?.address ?? ''], retry: () => false },
      'new',
    )
    await cluster.run(Promise.all([fresh.invalidate('cascade', 'a'), fresh.clear()]))
    expect(await cluster.run(cache.keys())).toEqual([])
  })

  it('finds all matching keys in a partition that is too large to scan in one page', async () => {
    const { cluster, cache } = await open()
    await cluster.run(cache.mset(Array.from({ length: 3000 }, (_, i) => [`{one}${i}`, i] as const)))
    const wanted = Array.from({ length: 10 }, (_, i) => `{one}${300 * i}`)
    for (const key of wanted) await cluster.run(cache.invalidate('pattern', key))
    expect(await cluster.run(cache.mget([...wanted, '{one}1']))).toEqual([...wanted.map(() => undefined), 1])
  })

  it('runs a strategy that the application has registered, and rejects an unknown strategy', async () => {
    const { cluster, cache } = await open()
    await cluster.run(cache.mset({ a: 1, b: 2 }))
    cache.registerInvalidationStrategy('both', (one: string, other: string) => cache.mdelete([one, other]))
    await cluster.run(cache.region('default').invalidate('both', 'a', 'b'))
    expect(await cluster.run(cache.keys())).toEqual([])
    const error = await cluster.run(cache.invalidate('none').catch((reason: Error) => reason.message))
    expect(error).toBe('there is no strategy "none"; there are: cascade, pattern, tag, both')
  })
})

it('a role that may delete only product:* keys cannot invalidate a tag that other keys carry', async () => {
  const guarded = await GuardedCluster.open({ node: { partitionCount: 32 } })
  const { cluster } = guarded
  onTestFinished(() => cluster.close())
  await guarded.allow({ pattern: 'product:*', permissions: ['read', 'write', 'delete'], roles: ['shop'] })
  const [shop, admin] = [await guarded.connect('shop'), await guarded.connect('admin')]
  const keys = ['product:1', 'product:2', 'user:1']
  await cluster.run(admin.mset(keys.map((key): Entries[number] => [key, 1, { tags: key }])))
  const loaded = shop.getOrSet(
    'product:3',
    () => new Promise((resolve) => cluster.time.after(500, () => resolve('old'))),
    { tags: 'product:1' },
  )
  await cluster.time.advance(50)
  // Both calls are sent in the same request, but each gets its own result.
  const codes = [shop.invalidateTags(['product:1', 'product:1']), shop.invalidateTags('user:1')].map((call) =>
    call.catch((error: { code: string }) => error.code),
  )
  expect(await cluster.run(Promise.all(codes))).toEqual([undefined, 'PERMISSION_DENIED'])
  await cluster.run(loaded)
  expect((await cluster.run(admin.keys())).toSorted()).toEqual(['product:2', 'user:1'])
  expect(await cluster.run(admin.mget(keys.slice(1), { tags: 'product:1' }))).toEqual([undefined, 1])
})

describe('getOrSetMany', () => {
  it('loads all missing keys in one loader call, and returns the values in the order of the keys', async () => {
    const { cluster, cache } = await open(3)
    await cluster.run(cache.set('k1', 'stored'))
    const asked: string[][] = []
    const load = (keys: readonly string[]): string[] => {
      asked.push([...keys])
      return keys.map((key) => `of ${key}`)
    }
    const expected = ['of k0', 'stored', 'of k2', 'of k3']
    expect(await cluster.run(cache.getOrSetMany(['k0', 'k1', 'k2', 'k3'], load))).toEqual(expected)
    expect(asked.map((keys) => keys.toSorted())).toEqual([['k0', 'k2', 'k3']])
    expect(await cluster.run(cache.getOrSetMany(['k0', 'k1', 'k2', 'k3'], load))).toEqual(expected)
    expect(asked).toHaveLength(1)
    const byKey = new Map([['m1', 1]])
    expect(await cluster.run(cache.getOrSetMany(['m1', 'm2'], () => byKey))).toEqual([1, undefined])
    const error = await cluster.run(
      cache.getOrSetMany(['x', 'y'], () => [1]).catch((reason: Error) => reason.message),
    )
    expect(error).toContain('returned 1 values for 2 keys')
  })
})

it('a function created by wrap runs once per key and caches its result', async () => {
  const { cluster, cache } = await open()
  let loads = 0
  const readUser = cache.wrap(
    async (id: number) => {
      loads++
      return { id }
    },
    { key: (id) => `user:${id}`, ttl: '1m' },
  )
  expect(await cluster.run(Promise.all([readUser(1), readUser(1), readUser(2)]))).toEqual([
    { id: 1 },
    { id: 1 },
    { id: 2 },
  ])
  expect(loads).toBe(2)
  expect(await cluster.run(cache.get('user:2'))).toEqual({ id: 2 })
})
