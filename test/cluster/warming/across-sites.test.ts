/** Tests `warmAcrossRegions` between two test clusters. */

import { describe, expect, expectTypeOf, it, onTestFinished } from 'vitest'
import type { Admin } from '../../../src/admin/admin.ts'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { Copies } from '../../../src/sites/copies.ts'
import { direct, synchronizer } from '../../../src/sites/index.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { type AcrossRegionsOptions, Warmer, type WarmProgress } from '../../../src/warming/index.ts'
import { sized } from '../../support/runner/test-size.ts'
import { siteOf } from '../../support/sites/sites.ts'

const MIB = 1024 * 1024
const entries = (prefix: string, count: number): [string, number][] =>
  Array.from({ length: count }, (_, i) => [`${prefix}:${i}`, i])

/** Starts the sites `eu` and `us`. The returned function `join` links `us` to `eu`, which empties `us`. */
async function twoSites(options: ConnectOptions = {}, backlogBytes = 64 * MIB) {
  const node = { partitionCount: 2, backlogBytes }
  const eu = await createTestCluster({ site: 'eu', nodes: 1, node })
  const us = await createTestCluster({ site: 'us', nodes: 1, node, beside: eu })
  onTestFinished(() => {
    eu.close()
    us.close()
  })
  const run = <T>(promise: Promise<T>): Promise<T> => eu.run(promise)
  const here = await eu.connect({ compression: false, ...options })
  const there = await us.connect({ compression: false, ...options })
  const start = async (home: TestCluster, name: string, other: TestCluster) => {
    const far = await home.connect({ nodes: other.nodes.map(({ address }) => address) }, 'sync')
    const cache = await home.connect(options, 'sync')
    return run(synchronizer(cache, { bus: direct({ [name]: far }), onError: () => {} }))
  }
  const sync = await start(eu, 'us', us)
  await start(us, 'eu', eu)
  const warmer = new Warmer(here, { host: eu.clientHost('app') })
  return {
    eu,
    run,
    here,
    there,
    sync,
    warm: (what: AcrossRegionsOptions) => warmer.warmAcrossRegions(sync, what),
    async join(): Promise<void> {
      await run(addSite(await siteOf('us', us), [await siteOf('eu', eu)], { regions: ['default'] }))
      await eu.time.advance(3000)
    },
  }
}

describe('warming across sites', () => {
  it('sends the entries that match the key patterns, with their expiry times and tags', async () => {
    const { run, here, there, warm, join } = await twoSites()
    await run(here.mset([...entries('config', 3), ...entries('popular', 2), ...entries('other', 2)]))
    await run(here.set('config:0', 'dark', { ttl: '1h', tags: ['theme'] }))
    await join()
    expect(await run(there.keys())).toEqual([])
    const result = await run(warm({ keys: ['config:*', 'popular:*'] }))
    expect(result).toMatchObject({ stored: 5, skipped: 0, total: 5, complete: true })
    expect((await run(there.keys())).sort()).toEqual([
      'config:0',
      'config:1',
      'config:2',
      'popular:0',
      'popular:1',
    ])
    const [ours, theirs] = [await run(here.getEntry('config:0')), await run(there.getEntry('config:0'))]
    expect(theirs).toMatchObject({ value: 'dark', tags: ['theme'] })
    expect(Math.abs(Number(theirs?.expiresAt) - Number(ours?.expiresAt))).toBeLessThan(5)
  })

  it("sends each hot key once, and leaves out hidden keys and keys outside the client's prefix", async () => {
    const { run, here, there, warm, join } = await twoSites({ keyPrefix: 'shop:' })
    await run(here.mset({ hot: 1, cold: 2, config: 3 }))
    await join()
    const found = ['shop:hot', 'shop:config', 'shop:gone', 'blog:cold'].map((key) => ({ key, hidden: false }))
    expectTypeOf<Admin>().toExtend<AcrossRegionsOptions['hotKeys']>()
    const hotKeys = { getHotKeys: async () => [...found, { key: '', hidden: true }] }
    expect(await run(warm({ hotKeys, keys: 'conf*' }))).toMatchObject({ stored: 2, skipped: 1, total: 3 })
    expect(await run(there.mget(['hot', 'cold', 'config']))).toEqual([1, undefined, 3])
  })

  it('does not overwrite a newer, not yet synchronized write or removal at the other site', async () => {
    const { eu, run, here, there, warm, join } = await twoSites()
    await run(
      here.mset([
        ['set', 'old'],
        ['deleted', 'old'],
        ['tagged', 'old', { tags: 't' }],
        ['quiet', 'old'],
      ]),
    )
    await join()
    eu.network.cut('us-sync', 'eu-node-1')
    await run(Promise.all([there.set('set', 'new'), there.delete('deleted'), there.invalidateTags('t')]))
    await run(warm({ keys: '*' }))
    const keys = ['set', 'deleted', 'tagged', 'quiet']
    expect(await run(here.mget(keys))).toEqual(['old', 'old', 'old', 'old'])
    expect(await run(there.mget(keys))).toEqual(['new', undefined, undefined, 'old'])
  })

  it('sends values of the largest size', async () => {
    const { run, here, there, warm, join } = await twoSites({ timeout: '30s' })
    const value = Buffer.alloc(sized(1, 16) * MIB - 16, 'large')
    await run(here.set('large', value, { tags: 'video' }))
    await join()
    expect(await run(warm({ keys: '*' }))).toMatchObject({ stored: 1 })
    const entry = await run(there.getEntry<Uint8Array>('large'))
    expect(entry?.tags).toEqual(['video'])
    expect(value.equals(entry?.value ?? Buffer.alloc(0))).toBe(true)
  })

  it('sends more data than fits into the replication backlog', async () => {
    const { run, here, there, warm, join } = await twoSites({}, MIB)
    const count = sized(600, 2000)
    await run(here.mset(entries('k', count).map(([key]) => [key, 'x'.repeat(4000)] as const)))
    await join()
    await run(warm({ keys: '*' }))
    expect(await run(there.keys())).toHaveLength(count)
  })

  it('respects its rate limit, and reports the remaining time', async () => {
    const { run, here, warm, join } = await twoSites()
    await run(here.mset(entries('k', 300)))
    await join()
    const reports: WarmProgress[] = []
    await run(warm({ keys: '*', rate: 100, onProgress: (progress) => reports.push(progress) }))
    expect(reports[0]).toMatchObject({ total: 300, complete: false })
    expect(reports[0]?.remainingMs).toBeGreaterThan(1000)
    expect(reports.at(-1)).toMatchObject({ stored: 300, remainingMs: 0, complete: true })
  })

  it('counts nothing as sent while the link is cut, and stops when its signal is aborted', async () => {
    const { eu, run, here, warm, join } = await twoSites()
    await run(here.set('k', 1))
    await join()
    eu.network.cut('eu-sync', 'us-node-1')
    const stop = new AbortController()
    const reports: WarmProgress[] = []
    eu.time.after(2500, () => stop.abort())
    const warming = warm({ keys: '*', signal: stop.signal, onProgress: (progress) => reports.push(progress) })
    await expect(run(warming)).rejects.toMatchObject({ code: 'ABORTED' })
    expect(reports.at(-1)).toMatchObject({ stored: 0, total: 1, complete: false })
  })

  it('fails with an error that says whether the link is cut or no synchronizer is running', async () => {
    const { eu, run, here, there, sync, join } = await twoSites({ keyPrefix: 'shop:' })
    await run(here.set('k', 1))
    await join()
    const copies = new Copies(here, direct({ us: there }))
    eu.network.cut('eu-sync', 'us-node-1')
    await expect(run(copies.syncAcrossRegions('k'))).rejects.toThrow('a link that is cut')
    await run(sync.close())
    await expect(run(copies.syncAcrossRegions('k'))).rejects.toThrow(/no synchronizer.*ringcache site sync/)
  })

  it('refuses wrong options, and a region without other sites', async () => {
    const { run, here, warm } = await twoSites()
    await run(here.set('k', 1))
    await expect(warm({})).rejects.toThrow('needs the option keys or hotKeys')
    await expect(warm({ keys: [''] })).rejects.toThrow('glob patterns')
    await expect(warm({ hotKeys: true } as never)).rejects.toThrow('an admin client')
    await expect(warm({ keys: '*', strategy: 'parallel' } as never)).rejects.toThrow('strategy')
    const named = new Warmer(here).warmAcrossRegions({ site: 'us' } as never, { keys: '*' })
    await expect(named).rejects.toThrow('needs the names of sites')
    await expect(run(warm({ keys: '*' }))).rejects.toThrow('ringcache site add')
  })
})
