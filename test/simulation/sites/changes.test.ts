import { describe, expect, test } from 'vitest'
import { sitesAdmin } from '../../../src/node/admin/sites-admin.ts'
import type { Identity } from '../../../src/security/identity.ts'
import { type ConflictVersions, direct, synchronizer } from '../../../src/sites/index.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'

const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)

describe('replication between two sites', () => {
  test('carries sets, deletes, expiry times, tags and atomic groups both ways, without echoing them back', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], { cluster: { nodes: 3 } })
    await run(eu.cache.set('a', { n: 1 }, { ttl: '1m', tags: ['t'] }))
    await run(us.cache.mset({ b: 2, c: 3, '{g}2': 0 }))
    await settle()
    const entry = await run(us.cache.getEntry('a'))
    expect(entry).toMatchObject({ value: { n: 1 }, tags: ['t'] })
    expect(entry?.ttlRemaining).toBeLessThan(59_000)
    expect(await run(eu.cache.mget(['b', 'c']))).toEqual([2, 3])

    await run(eu.cache.delete('b'))
    await run(eu.cache.expire('c', '10s'))
    await run(us.cache.expire('a', '1h'))
    await run(eu.cache.atomic().set('{g}1', 1).delete('{g}2').set('{g}1', 4).execute())
    await settle()
    expect(await run(us.cache.mget(['b', '{g}1', '{g}2']))).toEqual([undefined, 4, undefined])
    expect(await run(us.cache.ttl('c'))).toBeLessThan(10_000)
    expect(await run(eu.cache.ttl('a'))).toBeGreaterThan(60_000)
    expect(await us.from(eu)).toMatchObject({ imported: 5, gaps: 0, conflicts: 0, dropped: 0 })
    expect([...eu.errors, ...us.errors]).toEqual([])
  })

  test('lets each site restart the time to live that an entry was last given in either site', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
    const secondsAfterTouch = async ({ cache }: typeof eu): Promise<number> => {
      await settle()
      await eu.cluster.time.advance(5000)
      await run(cache.touch('k'))
      const leftMs = (await run(cache.ttl('k'))) as number
      await settle()
      await eu.cluster.time.advance(5000)
      return Math.round(leftMs / 1000)
    }
    await run(eu.cache.increment('k', 1, { ttl: '100s' }))
    expect([await secondsAfterTouch(us), await secondsAfterTouch(eu)]).toEqual([100, 100])
    await run(eu.cache.increment('k'))
    expect(await secondsAfterTouch(us)).toBe(100)
    await run(us.cache.expire('k', '200s'))
    expect(await secondsAfterTouch(eu)).toBe(200)
    await run(eu.cache.set('k', 1, { ttl: '50s' }))
    expect(await secondsAfterTouch(us)).toBe(50)
  })

  test('writes no log records while idle, and reports a growing lag once the link is cut', async () => {
    const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'], { sites: { source: 'eu' } })
    await run(eu.cache.set('a', 1))
    await run(us.sync.close())
    await settle()
    const logged = (): number | undefined => us.cluster.nodes[0]?.core?.dataPlane?.replicator.backlog.end
    const before = logged()
    await eu.cluster.time.advance(5000)
    expect(logged()).toBe(before ?? 'a number')
    expect((await us.from(eu))?.lagMs).toBeLessThan(1500)
    cut(true)
    await eu.cluster.time.advance(5000)
    expect((await us.from(eu))?.lagMs).toBeGreaterThanOrEqual(5000)
  })

  test('applies clears and pattern invalidations to keys that only the receiving site holds', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      sites: { mode: 'invalidate' },
      cluster: { node: { partitionCount: 32 } },
    })
    const keys = ['user:1', 'user:1:cart', 'user:2', 'post:1', 'note*']
    for (const key of keys) await run(us.cache.getOrSet(key, () => key))
    await run(eu.cache.getOrSet('post:2', () => 'kept'))
    await run(eu.cache.invalidate('cascade', 'user:1'))
    await run(eu.cache.invalidate('pattern', 'post:*1'))
    await run(eu.cache.invalidate('pattern', 'note\\*'))
    await settle()
    expect(await run(us.cache.keys())).toEqual(['user:2'])
    expect(await run(eu.cache.keys())).toEqual(['post:2'])
    await run(eu.cache.clear())
    await settle()
    expect(await run(us.cache.keys())).toEqual([])
  })

  test('needs only a few log records to invalidate a tag in the other site', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      sites: { mode: 'invalidate' },
      cluster: { nodes: 3, node: { partitionCount: 64 } },
    })
    await run(us.cache.getOrSet('tagged', () => 1, { tags: ['t'] }))
    await run(us.cache.getOrSet('graced', () => 1, { tags: ['s'], ttl: '1m', grace: '1m' }))
    await run(us.cache.getOrSet('plain', () => 2))
    const logged = (): number => eu.cluster.nodes[0]?.core?.dataPlane?.replicator.backlog.end ?? Number.NaN
    const before = logged()
    await run(eu.cache.invalidateTags('t'))
    expect(logged() - before).toBeLessThan(4)
    await run(eu.cache.invalidateTags('s', { mode: 'stale' }))
    await settle()
    expect(await run(us.cache.mget(['tagged', 'graced', 'plain']))).toEqual([undefined, undefined, 2])
    expect(await run(us.cache.get('graced', { allowStale: true }))).toBe(1)
    expect(await run(us.cache.get('plain', { tags: ['t'] }))).toBeUndefined()
  })

  test('delivers a value that was written after either site invalidated its tag', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], { cluster: { nodes: 3 } })
    await run(eu.cache.invalidateTags('t'))
    await run(
      eu.cache.mset(
        KEYS.map((key) => [key, 1] as const),
        { tags: ['t'] },
      ),
    )
    await settle()
    expect(await run(us.cache.mget(KEYS))).toEqual(KEYS.map(() => 1))
    await run(us.cache.set('b', 2, { tags: ['t'] }))
    await settle()
    expect(await run(eu.cache.get('b'))).toBe(2)
  })

  test('both sites keep an entry for its grace period after a delete in stale mode', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
    await run(eu.cache.set('a', 1, { ttl: '1m', grace: '1m' }))
    await run(eu.cache.delete('a', { mode: 'stale' }))
    await settle()
    expect(await run(us.cache.get('a'))).toBeUndefined()
    expect(await run(us.cache.get('a', { allowStale: true }))).toBe(1)
  })

  test('near caches and watches see changes from the other site, even with encrypted values', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      cluster: { regions: [{ coherent: true }] },
      client: { nearCache: true, encryption: { keys: keysText('one') } },
    })
    await run(eu.cache.set('a', 1))
    await settle()
    expect(await run(us.cache.get('a'))).toBe(1)
    expect(us.cache.peek('a')).toBe(1)
    const watch = await run(us.cache.watch('a'))
    await run(eu.cache.set('a', 2))
    expect((await run(watch[Symbol.asyncIterator]().next())).value).toMatchObject({ type: 'set', value: 2 })
    expect(await run(us.cache.get('a'))).toBe(2)
  })

  test('the later of two concurrent sets wins, and resolveConflict can override it unless the key has changed', async () => {
    const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'])
    const raised = new Map<string, ConflictVersions>()
    eu.sync.on('conflict', (key, versions) => raised.set(key, versions))
    cut(true)
    await run(eu.cache.mset({ a: 'eu', b: 'eu' }))
    await settle()
    await run(us.cache.mset({ a: 'us', b: 'us' }, { tags: ['t'], ttl: '1m' }))
    cut(false)
    await settle()
    expect([await run(eu.cache.get('a')), await run(us.cache.get('a'))]).toEqual(['us', 'us'])
    const [a, b] = [raised.get('a') as ConflictVersions, raised.get('b') as ConflictVersions]
    expect(a.map(({ site, value }) => [site, value])).toEqual([
      ['us', 'us'],
      ['eu', 'eu'],
    ])
    await run(eu.cache.set('b', 'newer'))
    expect(await run(eu.sync.resolveConflict('a', 'both', a))).toBe(true)
    expect(await run(eu.sync.resolveConflict('b', 'both', b))).toBe(false)
    await settle()
    expect(await run(us.cache.mget(['a', 'b']))).toEqual(['both', 'newer'])
    expect(await run(us.cache.getEntry('a'))).toMatchObject({ tags: ['t'], expiresAt: expect.any(Number) })
    expect(await us.from(eu)).toMatchObject({ conflicts: 2 })
  })

  // The delays cover the phases of the closed synchronizer's last request, which waits at the node.
  test.each([0, 80, 160, 240].flatMap((ms) => [['synchronizer', ms] as const, ['client', ms] as const]))(
    'a conflict that follows the close of a %s is reported once (after %i ms)',
    async (closed, delayMs) => {
      const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'])
      const raised: string[] = []
      eu.sync.on('conflict', (key) => raised.push(key))
      eu.cut.add('us')
      await run(eu.cache.set('a', 'eu'))
      await eu.cluster.time.advance(500 + delayMs)
      await run(closed === 'client' ? eu.cache.close() : eu.sync.close())
      await run(us.cache.set('a', 'us'))
      await settle()
      cut(false)
      const bus = direct({ us: us.cache })
      const next = await run(synchronizer(await eu.cluster.connect(), { bus }))
      next.on('conflict', (key) => raised.push(key))
      await eu.cluster.time.advance(4000)
      expect(raised).toEqual(['a'])
    },
  )

  test('a large value is replicated as a delete, unless syncAcrossRegions sends it explicitly', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], { client: { compression: false } })
    const large = Buffer.alloc(500_000, 'ringcache')
    await run(eu.cache.mset({ 'x:large': 0, 'x:small': 1 }))
    await run(eu.cache.set('x:large', large, { tags: ['t'], ttl: '1h' }))
    await settle()
    expect(await run(us.cache.has('x:large'))).toBe(false)
    expect(await run(eu.sync.syncAcrossRegions({ pattern: 'x:*' }))).toMatchObject({ sent: 2, skipped: 0 })
    const entry = await run(us.cache.getEntry<Buffer>('x:large'))
    expect([entry && large.equals(entry.value), entry?.tags]).toEqual([true, ['t']])
    expect(await run(eu.sync.syncAcrossRegions('absent'))).toEqual({
      sent: 0,
      dropped: 0,
      skipped: 1,
      bytes: 0,
    })
  })

  test('syncAcrossRegions copies entries only to the named sites, even while a third site is unreachable', async () => {
    const { eu, us, jp, run, settle } = await linkedSites(['eu', 'us', 'jp'], {
      client: { compression: false },
    })
    // The value is too large to replicate, so the other sites receive a delete instead.
    await run(eu.cache.set('a', Buffer.alloc(70_000)))
    eu.cut.add('jp')
    expect(await run(eu.sync.syncAcrossRegions('a', { regions: ['eu', 'us'] }))).toMatchObject({ sent: 1 })
    eu.cut.clear()
    await settle()
    expect([await run(us.cache.has('a')), await run(jp.cache.has('a'))]).toEqual([true, false])
    for (const regions of [['eu'], ['us', 'mars'], []])
      await expect(run(eu.sync.syncAcrossRegions('a', { regions }))).rejects.toThrow('which are us, jp')
  })

  test('syncAcrossRegions counts an entry as dropped if it never reaches the other site', async () => {
    const { eu, run } = await linkedSites(['eu', 'us'])
    eu.losing.add('us')
    await run(eu.cache.set('a', 1))
    expect(await run(eu.sync.syncAcrossRegions('a'))).toEqual({ sent: 0, dropped: 1, skipped: 0, bytes: 0 })
  })

  test('both sites keep an entry that they copy to each other at the same time', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
    await run(eu.cache.set('a', 1))
    await settle()
    await run(Promise.all([eu.sync.syncAcrossRegions('a'), us.sync.syncAcrossRegions('a')]))
    expect([await run(eu.cache.get('a')), await run(us.cache.get('a'))]).toEqual([1, 1])
  })

  test('sends each change over a slow link without waiting for earlier changes to be acknowledged', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      cluster: { nodes: 3, network: { slowShare: 0 } },
    })
    const { network, time } = eu.cluster
    await run(eu.sync.close())
    const far = await eu.cluster.connect({ nodes: us.cluster.nodes.map(({ address }) => address) }, 'far')
    for (const { host } of us.cluster.nodes) {
      network.delay('eu-far', host.name, 100)
      network.delay(host.name, 'eu-far', 100)
    }
    await run(synchronizer(eu.cache, { bus: direct({ us: far }) }))
    await settle()
    // Warm up with one write before measuring the lag. The first replicated value is slower, because the receiving site
    // must first obtain a logical timestamp for ordering values against tag invalidations.
    await run(eu.cache.set('first', 0))
    await settle()
    const lags: number[] = []
    const watch = await run(us.cache.watch<number>({ pattern: 'k*' }))
    void (async () => {
      for await (const change of watch)
        if (change.type === 'set') lags.push(time.monotonicMs() - (change.value ?? 0))
    })()
    for (let i = 0; i < 200; i++) {
      await run(eu.cache.set(`k${i % 24}`, time.monotonicMs()))
      await time.advance(5)
    }
    await settle()
    expect(lags).toHaveLength(200)
    expect(Math.min(...lags)).toBeGreaterThan(100)
    expect(Math.max(...lags)).toBeLessThan(200)
  })

  test('a synchronizer stops without an error when its client is closed', async () => {
    const { eu, run, settle } = await linkedSites(['eu', 'us'])
    await run(eu.cache.close())
    await settle()
    expect(eu.errors).toEqual([])
    await expect(eu.sync.syncAcrossRegions('a')).rejects.toMatchObject({ code: 'CLOSED' })
  })

  test('a synchronizer refuses a wrong site name, an unknown region, and copying in invalidate mode', async () => {
    const { eu, run } = await linkedSites(['eu', 'us'], { sites: { mode: 'invalidate' } })
    await expect(run(synchronizer(eu.cache, { site: 'us' }))).rejects.toThrow('is the site eu, not us')
    await expect(run(synchronizer(eu.cache.region('none')))).rejects.toMatchObject({ code: 'UNKNOWN_REGION' })
    await expect(run(eu.sync.syncAcrossRegions('a'))).rejects.toThrow('no values travel')
  })
})

describe('linked sites under faults', () => {
  test('miss no change after a takeover in each site and a restart of the synchronizer', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], { cluster: { nodes: 3 } })
    await run(eu.cache.mset(KEYS.map((key) => [key, 1] as const)))
    await run(eu.sync.close())
    for (const { cluster } of [eu, us]) cluster.killNode(cluster.nodes[0] as (typeof cluster.nodes)[0])
    await run(eu.cache.mset(KEYS.slice(12).map((key) => [key, 2] as const)))
    await eu.start()
    await settle()
    await settle()
    expect(await run(us.cache.mget(KEYS))).toEqual(KEYS.map((_, i) => (i < 12 ? 1 : 2)))
    expect(await us.from(eu)).toMatchObject({ gaps: 0, dropped: 0 })
  })

  test('miss no change if writes to another region fill the backlog while no synchronizer runs', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      cluster: { regions: [{}, { name: 'other' }], node: { backlogBytes: 8192 } },
    })
    await run(eu.cache.set('a', 1))
    await settle()
    await run(eu.sync.close())
    await run(eu.cache.region('other').mset(KEYS.map((key) => [key, Buffer.alloc(800)] as const)))
    await eu.start()
    await run(us.cache.set('b', 2))
    await settle()
    expect([await run(us.cache.get('a')), await run(eu.cache.get('b'))]).toEqual([1, 2])
  })

  test('keep the send queue within queueBytes while the link is cut', async () => {
    const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'], { queueBytes: 16_384 })
    await run(eu.cache.mset({ kept: 1, k0: 'old' }))
    await settle()
    cut(true)
    for (let round = 0; round < 5; round++) {
      await run(eu.cache.mset(KEYS.map((key) => [key, Buffer.alloc(900, round)] as const)))
      await eu.cluster.time.advance(300)
      expect((await run(eu.sync.status())).outgoing[0]?.queuedBytes).toBeLessThanOrEqual(16_384)
    }
    cut(false)
    await settle()
    expect(await run(us.cache.get('kept'))).toBe(1)
    expect(await run(us.cache.get('k0'))).not.toBe('old')
    expect(await us.from(eu)).toMatchObject({ gaps: 0 })
  })

  test('resume sending right after one site has lost all its data', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
    await run(eu.sync.close())
    const { cluster } = eu
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.waitFor(() => cluster.isServing())
    await cluster.time.advance(4000)
    await eu.start()
    await settle()
    await run(eu.cache.set('a', 1))
    await settle()
    expect(await run(us.cache.get('a'))).toBe(1)
  })

  test('send a delete instead of a role-restricted value that the synchronizer may not read', async () => {
    const identify = ({ address }: { address: string }): Identity => ({
      name: address,
      roles: address.endsWith('operator') ? ['admin'] : ['web'],
      proof: 'token',
    })
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      cluster: { authenticator: { identify } },
    })
    const [here, there] = [await eu.cluster.connect({}, 'operator'), await us.cluster.connect({}, 'operator')]
    await run(here.mset({ a: 'old', b: 'open' }))
    await settle()
    await run(here.set('a', 'secret', { accessControl: { roles: ['billing'] } }))
    await settle()
    expect(await run(there.mget(['a', 'b']))).toEqual([undefined, 'open'])
    expect(await run(eu.sync.syncAcrossRegions('a'))).toMatchObject({ sent: 0, skipped: 1 })
  })

  test('refuse changes from a cluster that is not in the list of sites', async () => {
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
    await run(us.sync.close())
    const { admin } = us.cluster.nodes[0]?.core ?? {}
    const sites = us.cluster.nodes[0]?.core?.dataPlane?.topology.regions[0]?.sites
    if (admin === undefined || sites === undefined) throw new Error('not linked')
    const members = sites.members.map((member) =>
      member.name === 'eu' ? { ...member, clusterId: 'ab' } : member,
    )
    const changed = { ...sites, members, version: sites.version + 1 }
    await run(
      sitesAdmin(admin).changeSites({ region: 'default', expectedVersion: sites.version, sites: changed }),
    )
    await run(eu.cache.set('a', 1))
    await settle()
    expect(await run(us.cache.has('a'))).toBe(false)
    expect(eu.errors).toMatchObject([{ code: 'PERMISSION_DENIED' }])
  })
})
