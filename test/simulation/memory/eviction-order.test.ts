/** Tests which entries a full region evicts after a takeover, and while it holds dead entries. */

import { describe, expect, it, vi } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { every } from '../../../src/kernel/scheduler.ts'
import type { TestRegion } from '../../../src/testing/test-regions.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

function start(region: Omit<TestRegion, 'name'>, nodes = 3): Promise<ScriptedCluster> {
  const regions = [{ name: 'default', ...region }, { name: 'other' }]
  return ScriptedCluster.start({ nodes, regions, node: { partitionCount: 1 } })
}

async function countPresent(cluster: ScriptedCluster, keys: readonly string[]): Promise<number> {
  const found = await cluster.run(Promise.all(keys.map((key) => cluster.cache.has(key))))
  return found.filter(Boolean).length
}

describe('a new primary', () => {
  const POPULAR = keysOf(20, 'popular')

  /** Fills a region of 200 entries. The oldest entries are read often, so only later ones are evicted. */
  async function fillWithPopular(cluster: ScriptedCluster): Promise<void> {
    await cluster.fill(POPULAR, 1)
    for (let round = 0; round < 30; round++) {
      await cluster.time.advance(100)
      await cluster.run(cluster.cache.mget(POPULAR))
      await cluster.fill(keysOf(10, `once-${round}`), 1)
    }
  }

  it.for(['lru', 's3-fifo'] as const)(
    'of a %s region keeps the old entries that the previous primary has read',
    async (policy) => {
      const cluster = await start({ policy, maxEntries: 200 })
      await fillWithPopular(cluster)
      cluster.killNode(cluster.replicas()[0])
      await cluster.fill(keysOf(100, 'later'), 1)
      expect(await countPresent(cluster, POPULAR)).toBe(20)
    },
  )

  it.for(['lru', 's3-fifo'] as const)(
    'of a %s region that was not full evicts old entries first',
    async (policy) => {
      const regions = [{ name: 'default', policy, maxEntries: 900 }]
      const cluster = await ScriptedCluster.start({ nodes: 3, regions, node: { partitionCount: 12 } })
      await cluster.fill(keysOf(100, 'popular'), 1)
      for (let round = 0; round < 3; round++) await cluster.run(cluster.cache.mget(keysOf(100, 'popular')))
      await cluster.fill(keysOf(450, 'old'), 1)
      await cluster.time.advance(600_000)
      await cluster.fill(keysOf(250, 'newer'), 1)
      for (const node of cluster.nodes) {
        await cluster.run(cluster.stopNode(node))
        cluster.startNode(node)
        await cluster.waitFor(() => cluster.isServing(), 30_000)
        await cluster.time.advance(5000)
      }
      await cluster.fill(keysOf(350, 'newest'), 1)
      expect(
        await countPresent(cluster, [...keysOf(250, 'newer'), ...keysOf(350, 'newest')]),
      ).toBeGreaterThan(580)
    },
  )

  it('keeps the old entries that it has read, while it has recent ones that it has not', async () => {
    const cluster = await start({ maxEntries: 200 })
    await fillWithPopular(cluster)
    cluster.killNode(cluster.replicas()[0])
    await cluster.run(cluster.cache.mget(POPULAR))
    await cluster.fill(keysOf(100, 'later'), 1)
    expect(await countPresent(cluster, POPULAR)).toBe(20)
  })

  it.for([
    ['has evicted an entry', ['evicted']],
    ['is about to fill up', []],
  ] as const)(
    'keeps all entries that were read in one large burst, in a region that %s',
    async ([, evicted]) => {
      const cluster = await start({ maxEntries: 10_000 })
      const read = keysOf(9000, 'read')
      await cluster.fill([...evicted, ...read], 1)
      await cluster.time.advance(1000)
      await cluster.fill(keysOf(1000), 1)
      await cluster.time.advance(1000)
      await cluster.run(cluster.cache.mget(read))
      await cluster.time.advance(200)
      cluster.killNode(cluster.replicas()[0])
      await cluster.fill(keysOf(500, 'later'), 1)
      expect(await countPresent(cluster, read)).toBe(read.length)
    },
  )

  it('evicts its own cold entries first, also behind one that was written a month before its last read', async () => {
    const regions = [{ name: 'default', maxEntries: 1200 }]
    const cluster = await ScriptedCluster.start({ regions, node: { partitionCount: 6 } })
    await cluster.fill(POPULAR, 1)
    const hosts = [cluster.clientHost('app'), ...cluster.nodes.map(({ host }) => host)]
    for (const host of hosts) host.pause()
    await cluster.time.advance('30d')
    for (const host of hosts) host.resume()
    await cluster.time.advance(10_000)
    await cluster.run(cluster.cache.mget(POPULAR))
    for (const keys of [keysOf(700), keysOf(400, 'newer')]) {
      await cluster.time.advance(1000)
      await cluster.fill(keys, 1)
    }
    cluster.killNode(cluster.node(2))
    await cluster.time.advance(8000)
    await cluster.fill(keysOf(500, 'later'), 1)
    expect(await countPresent(cluster, keysOf(400, 'newer'))).toBe(400)
  })

  it('keeps busy counters through a rolling restart of a cluster whose memory is full', async () => {
    const node = { partitionCount: 24, memoryLimitBytes: 14 * 2 ** 20, backlogBytes: 2 ** 20 }
    const cluster = await ScriptedCluster.start({ node })
    const counts: Promise<number[]>[] = []
    const countAll = (): void =>
      void counts.push(Promise.all(POPULAR.map((key) => cluster.cache.increment(key))))
    const counting = every(cluster.time, 200, countAll)
    for (let round = 0; round < 30; round++) {
      await cluster.time.advance(200)
      await cluster.fill(keysOf(20, `page-${round}`), new Uint8Array(20_000))
    }
    for (const one of cluster.nodes) {
      await cluster.run(cluster.stopNode(one))
      cluster.startNode(one)
      await cluster.time.advance(5000)
      await cluster.fill(keysOf(20, one.nodeId), new Uint8Array(20_000))
    }
    counting.cancel()
    expect((await cluster.run(Promise.all(counts))).at(-1)).toEqual(POPULAR.map(() => counts.length))
  })

  it('recognizes those entries even if it has only received a copy of the partition', async () => {
    const cluster = await start({ maxEntries: 200 })
    await fillWithPopular(cluster)
    const [primary, ...followers] = cluster.replicas()
    for (const node of followers) {
      cluster.killNode(node)
      cluster.startNode(node)
      await cluster.time.advance(10_000)
    }
    cluster.killNode(primary)
    await cluster.fill(keysOf(100, 'later'), 1)
    expect(await countPresent(cluster, POPULAR)).toBe(20)
  })

  it('knows the reads since the last periodic snapshot after an orderly stop', async () => {
    const snapshots = { intervalMs: 1000, onStop: true, keepFulls: 1, bytesPerSecond: 0 }
    const regions = [{ name: 'default', maxEntries: 200 }]
    const cluster = await ScriptedCluster.start({ nodes: 1, regions, node: { partitionCount: 1, snapshots } })
    await cluster.fill([...POPULAR, ...keysOf(180)], 1)
    await cluster.time.advance(5000)
    await cluster.run(cluster.cache.mget(POPULAR))
    await cluster.stopAll()
    cluster.startAll()
    await cluster.fill(keysOf(100, 'later'), 1)
    expect(await countPresent(cluster, POPULAR)).toBe(20)
  })
})

describe('incremental snapshots', () => {
  const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }

  async function startWith(keys: readonly string[]): Promise<ScriptedCluster> {
    // Without a snapshot on stop, a restart counts as a crash, after which the entries would be removed.
    const regions = [{ name: 'default', maxEntries: keys.length + 1, keepAfterLoss: true }]
    const cluster = await ScriptedCluster.start({ nodes: 1, regions, node: { partitionCount: 1, snapshots } })
    await cluster.fill(keys, 1)
    await cluster.time.advance(2000)
    return cluster
  }

  /** Reads the keys, changes one entry, and returns the size of the next snapshot. */
  async function bytesAfterReading(cluster: ScriptedCluster, keys: readonly string[]): Promise<number> {
    await cluster.read(keys)
    await cluster.time.advance(200)
    await cluster.run(cluster.cache.increment('changes'))
    await cluster.time.advance(2000)
    return cluster.node(0).core?.snapshots?.status.storedBytes ?? Number.NaN
  }

  it('do not repeat the times of last use that their base has', async () => {
    const cluster = await startWith(keysOf(2000))
    const before = await bytesAfterReading(cluster, [])
    expect(await bytesAfterReading(cluster, keysOf(1000))).toBeGreaterThan(before + 5000)
    expect(await bytesAfterReading(cluster, [])).toBeLessThan(before + 200)
    expect(await bytesAfterReading(cluster, keysOf(10))).toBeLessThan(before + 200)
  })

  it('have all times again once their bases have added more times than there are entries', async () => {
    const cluster = await startWith(keysOf(2000))
    for (let round = 0; round < 3; round++) await bytesAfterReading(cluster, keysOf(2000))
    expect(await bytesAfterReading(cluster, [])).toBeGreaterThan(12_000)
    expect(await bytesAfterReading(cluster, [])).toBeLessThan(4000)
  })

  it('give a restarted node the reads that any of them has saved', async () => {
    const groups = ['a', 'b', 'c'].map((name) => keysOf(20, name))
    const cluster = await startWith([...groups.flat(), ...keysOf(140)])
    for (const keys of [...groups, []]) await bytesAfterReading(cluster, keys)
    await cluster.stopAll()
    cluster.startAll()
    await cluster.fill(keysOf(130, 'later'), 1)
    expect(await countPresent(cluster, groups.flat())).toBe(60)
  })

  it('do not give a new entry the reads of a deleted one with the same key', async () => {
    const cluster = await startWith(['again', 'read'])
    await bytesAfterReading(cluster, ['again'])
    await cluster.run(cluster.cache.delete('again'))
    await cluster.fill(['again'], 2)
    await bytesAfterReading(cluster, ['read'])
    await cluster.stopAll()
    cluster.startAll()
    await cluster.run(cluster.cache.has('absent'))
    const listed = [...cluster.plane(cluster.node(0)).engine.uses.list(0)].flatMap(({ hashes }) => hashes)
    // The counter keeps its time of creation, so its changes count as uses.
    expect(listed).toHaveLength(2)
  })
})

describe('reports of reads', () => {
  it('are limited to a share of the reads once the saved credit is spent', async () => {
    const cluster = await start({ maxEntries: 4400 })
    const keys = keysOf(4000)
    await cluster.fill(keys, 1)
    const { uses } = cluster.plane(cluster.replicas()[0]).engine
    const reportsIn = async (rounds: number): Promise<number> => {
      const before = uses.changes
      for (let round = 0; round < rounds; round++)
        await cluster.read(keys).then(() => cluster.time.advance(100))
      return uses.changes - before
    }
    expect(await reportsIn(8)).toBeGreaterThan(16_000)
    const reports = await reportsIn(3)
    expect(reports / (3 * keys.length)).toBeLessThan(1 / 8)
    expect(reports).toBeGreaterThan(0)
  })

  it('of a region that fills only later let a new primary keep the entries that were read', async () => {
    const cluster = await start({ maxEntries: 1000 })
    await cluster.fill([...keysOf(50, 'read'), ...keysOf(300)], 1)
    await cluster.time.advance(1500)
    await cluster.read(keysOf(50, 'read'))
    await cluster.time.advance(200)
    cluster.killNode(cluster.replicas()[0])
    await cluster.fill(keysOf(900, 'later'), 1)
    expect(await countPresent(cluster, keysOf(50, 'read'))).toBe(50)
  })

  it.for([
    ['lru', 2],
    ['fifo', 0],
  ] as const)('of a %s region take %d frames, and none while nobody reads', async ([policy, frames]) => {
    const node = { partitionCount: 1 }
    const cluster = await ScriptedCluster.start({ regions: [{ name: 'default', policy }], node })
    await cluster.fill(keysOf(100), 1)
    await cluster.time.advance(10_000)
    for (let round = 0; round < 5; round++) {
      await cluster.run(cluster.cache.mget(keysOf(50)))
      await cluster.time.advance(150)
    }
    await cluster.time.advance(10_000)
    expect(cluster.delivered(FrameType.uses)).toBe(frames)
  })
})

describe('a full region', () => {
  const VALID = keysOf(100, 'valid')
  const OLD = keysOf(400, 'old')

  /** Starts a node that is kept busy, so that it removes invalidated entries slowly. */
  async function startBusy(): Promise<ScriptedCluster> {
    const cluster = await start({ maxEntries: 500, maxEntryBytes: 4096 }, 1)
    every(cluster.time, 5, () => void cluster.cache.get('absent').catch(() => {}))
    await cluster.fill(VALID, 1)
    await cluster.time.advance(100)
    return cluster
  }

  it('removes invalidated entries instead of evicting valid ones', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { tags: ['old'] })
    await cluster.run(cluster.cache.invalidateTags('old'))
    await cluster.fill(keysOf(400, 'new'), 1)
    expect(await cluster.run(cluster.cache.stats())).toMatchObject({ entries: 500, evictions: 0 })
  })

  it('removes expired entries instead of evicting valid ones', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { ttl: 1010 })
    const { expiresAt = 0 } = (await cluster.run(cluster.cache.getEntry('old:399'))) ?? {}
    // The periodic removal is suspended, as if it lagged behind the expiry of millions of entries.
    cluster.plane(cluster.node(0)).maintenance.run = () => false
    await cluster.time.advance(expiresAt + 100 - cluster.time.wallMs())
    await cluster.fill(keysOf(400, 'new'), 1)
    expect(await cluster.run(cluster.cache.stats())).toMatchObject({ entries: 500, evictions: 0 })
  })

  it('keeps invalidated entries during their grace period, as long as older entries can be evicted', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { tags: ['old'], ttl: '1h', grace: '1h' })
    await cluster.run(cluster.cache.invalidateTags('old', { mode: 'stale' }))
    await cluster.fill(keysOf(100, 'new'), 1)
    await cluster.time.advance(200)
    expect(await countPresent(cluster, VALID)).toBe(0)
    expect(await cluster.run(cluster.cache.get('old:0', { allowStale: true }))).toBe(1)
  })

  it('removes an invalidated entry if there is no memory to record the end of its grace period', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { tags: ['old'], ttl: '1h', grace: '1h' })
    await cluster.run(cluster.cache.invalidateTags('old', { mode: 'stale' }))
    cluster.plane(cluster.node(0)).engine.setExpiry = () => {
      throw new CacheError('OVERLOADED', 'no memory')
    }
    await cluster.fill(keysOf(400, 'new'), 1)
    await cluster.time.advance(10_000)
    expect([await countPresent(cluster, OLD), await countPresent(cluster, VALID)]).toEqual([0, 100])
  })

  it('evicts an oversized entry at once, although dead entries remain', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { tags: ['old'] })
    await cluster.run(cluster.cache.invalidateTags('old'))
    const { cache } = cluster
    const [, isPresent] = await cluster.run(
      Promise.all([cache.set('large', new Uint8Array(5000)), cache.has('large')]),
    )
    expect(isPresent).toBe(false)
  })

  it('lets a write sweep only a few entries if they just become stale, which frees no room', async () => {
    const cluster = await startBusy()
    await cluster.fill(OLD, 1, { tags: ['old'], ttl: '1h', grace: '1h' })
    await cluster.run(cluster.cache.invalidateTags('old', { mode: 'stale' }))
    const plane = cluster.plane(cluster.node(0))
    plane.maintenance.run = () => {}
    const swept = vi.spyOn(plane.engine, 'setExpiry')
    await cluster.fill(keysOf(20, 'new'), 1)
    expect(swept.mock.calls.length).toBeLessThan(OLD.length / 2)
  })

  it('does not hurry the removal of invalidated entries in another region', async () => {
    const cluster = await startBusy()
    const other = cluster.cache.region('other')
    await cluster.run(
      other.mset(
        OLD.map((key) => [key, 1] as const),
        { tags: ['old'] },
      ),
    )
    await cluster.run(other.invalidateTags('old'))
    await cluster.fill(keysOf(600, 'new'), 1)
    expect((await cluster.run(other.stats())).entries).toBe(OLD.length)
  })

  it('stays within twice its budget while its dead entries wait behind those of another region', async () => {
    const cluster = await startBusy()
    const { cache } = cluster
    const dead = keysOf(12_000, 'dead').map((key) => [key, 1] as const)
    await cluster.run(cache.region('other').mset(dead, { tags: ['old'], timeout: '30s' }))
    await cluster.fill(keysOf(50, 'own'), 1, { tags: ['own'] })
    await cluster.run(Promise.all([cache.region('other').invalidateTags('old'), cache.invalidateTags('own')]))
    const plane = cluster.plane(cluster.node(0))
    plane.maintenance.run = () => {}
    await cluster.fill(keysOf(1100, 'new'), 1)
    expect(plane.engine.stats.entries).toBeGreaterThan(3000)
    expect((await cluster.run(cache.stats())).entries).toBeLessThanOrEqual(1000)
  })
})
