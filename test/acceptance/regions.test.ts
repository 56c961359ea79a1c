import { type Cache, partitioner } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { entriesOf, numbered, RealCluster } from './clusters.ts'

// These tests use a single node, so that no failover can happen. A failover would lose the LRU order and the eviction
// count, because neither is replicated.
const single = new RealCluster(25605, 1).configure(`
replication: { partitions: 8 }
memory: { limit: 2gb }
groups:
  single: { partitions: 1 }
regions:
  recent: { group: single, ttl: 1h, policy: { type: lru, maxItems: 20 } }
  queue: { group: single, ttl: 30m, policy: { type: fifo, maxItems: 20 } }
  small: { group: single, size: 64kb }
  picky: { maxEntryBytes: 4kb }
`)
let cache: Cache

describe('a region configured in cluster.yaml', () => {
  beforeAll(async () => {
    await single.start()
    cache = await single.connect({ compression: false })
  })
  afterAll(() => single.close())

  it.for([
    ['recent', 3_600_000, true],
    ['queue', 1_800_000, false],
  ] as const)(
    'applies its own time to live, entry limit and eviction policy (region "%s")',
    async ([name, ttlMs, keepsUsed]) => {
      const region = cache.region(name)
      await region.set('favourite', 1)
      const entry = await region.getEntry('favourite')
      expect(Number(entry?.expiresAt) - Number(entry?.createdAt)).toBeCloseTo(ttlMs, -1)
      for (const key of numbered('filler', 40)) {
        await region.set(key, 1)
        await region.get('favourite')
      }
      await expect.poll(async () => (await region.stats()).entries).toBeLessThanOrEqual(20)
      expect((await region.stats()).evictions).toBeGreaterThan(20)
      expect(await region.mget(['favourite', 'filler:0', 'filler:39'])).toEqual([
        keepsUsed ? 1 : undefined,
        undefined,
        1,
      ])
    },
  )

  it('stays within its size, and evicts no entries of other regions', async () => {
    await cache.set('bystander', 1)
    const small = cache.region('small')
    await small.mset(numbered('page', 200).map((key) => [key, 'x'.repeat(1000)] as const))
    await expect.poll(async () => (await small.stats()).bytes).toBeLessThanOrEqual(64 * 1024)
    expect((await small.stats()).entries).toBeGreaterThan(20)
    expect([await cache.get('bystander'), await small.get('bystander')]).toEqual([1, undefined])
  })

  it('does not keep an entry that is larger than maxEntryBytes', async () => {
    const picky = cache.region('picky')
    await picky.mset({ note: 'x', scan: 'x'.repeat(5000) })
    await expect.poll(() => picky.keys()).toEqual(['note'])
  })
})

describe('in a running cluster', () => {
  const cluster = new RealCluster(25600, 3).configure(`
replication: { factor: 2, partitions: 8, network: wan }
memory: { limit: 2gb }
`)
  let admin: Admin

  beforeAll(async () => {
    await cluster.start()
    cache = await cluster.connect({ compression: false })
    admin = await cluster.admin()
  })
  afterAll(() => cluster.close())

  it('the admin client creates a region with a size, a time to live and an eviction policy', async () => {
    await admin.regions.create('drafts', { size: '8mb', ttl: '10m', policy: 'fifo' })
    expect(await admin.regions.get('drafts')).toMatchObject({ sizeBytes: 8 * 1024 * 1024, policy: 'fifo' })
    const drafts = cache.region('drafts')
    await expect.poll(() => drafts.set('letter', 'Dear')).toBeDefined()
    const entry = await drafts.getEntry('letter')
    expect(Number(entry?.expiresAt) - Number(entry?.createdAt)).toBeCloseTo(600_000, -1)
  })

  it('a partitioner stores each category of keys on the nodes configured for that category', async () => {
    const routed = await partitioner(cache, {
      admin,
      partitions: [
        { name: 'books', nodes: ['node1', 'node2'] },
        { name: 'films', nodes: ['node2', 'node3'] },
      ],
      partitionKey: (key) =>
        key.startsWith('book:') ? 'books' : key.startsWith('film:') ? 'films' : 'default',
    })
    const keys = [...numbered('book', 40), ...numbered('film', 40), 'song:1']
    await routed.mset(entriesOf(keys))
    expect(await routed.mget(keys)).toEqual(keys)
    const holdersOf = async (region: string) =>
      (await cache.region(region).stats()).nodes
        .filter(({ entries }) => entries > 0)
        .map(({ node }) => node)
        .sort()
    await expect.poll(() => holdersOf('books')).toEqual(['node1', 'node2'])
    await expect.poll(() => holdersOf('films')).toEqual(['node2', 'node3'])
    expect(await cache.mget(['song:1', 'book:1'])).toEqual(['song:1', undefined])
  })
})
