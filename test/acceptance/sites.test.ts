/**
 * Tests three sites that exchange changes over direct connections. Sites that use Kafka are tested in test/services.
 */

import type { Cache } from 'ringcache'
import { addSite, type Site } from 'ringcache/admin'
import { type Synchronizer, synchronizer } from 'ringcache/sites'
import { Warmer } from 'ringcache/warming'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { until } from '../support/runner/patience.ts'
import { entriesOf, RealCluster } from './clusters.ts'

const clusters: RealCluster[] = []
const synchronizers: Synchronizer[] = []
let eu: Site & { cache: Cache }
let us: typeof eu
let jp: typeof eu
let sync: Synchronizer

async function startSite(name: string, firstPort: number): Promise<typeof eu> {
  const cluster = new RealCluster(firstPort, 1).configure(`name: ${name}\nreplication: { partitions: 2 }`)
  clusters.push(cluster)
  await cluster.start()
  return { name, address: cluster.addresses[0], admin: await cluster.admin(), cache: await cluster.connect() }
}

async function startSynchronizers(): Promise<void> {
  const merging = await synchronizer(eu.cache)
  // Every synchronizer of `eu` merges, because a conflict can still reach one that has just been closed.
  merging.on('conflict', (key, versions) =>
    merging.resolveConflict(key, versions.flatMap(({ value }) => value).sort(), versions),
  )
  sync = merging
  synchronizers.push(sync, await synchronizer(us.cache), await synchronizer(jp.cache))
}

const stopSynchronizers = () => Promise.all(synchronizers.splice(0).map((one) => one.close()))
const getInOtherSites = (key: string) => Promise.all([us.cache.get(key), jp.cache.get(key)])

beforeAll(async () => {
  eu = await startSite('eu', 25700)
  us = await startSite('us', 25720)
  jp = await startSite('jp', 25740)
  await eu.cache.mset(entriesOf(['motto', 'setting:a', 'setting:b', 'chart:1', 'draft:1']))
  await addSite(us, [eu], { regions: ['default'] })
  await addSite(jp, [eu, us], { regions: ['default'] })
  // A synchronizer whose client has yet to learn of `jp` would send past that site, which would then clear its region.
  for (const [at, site] of [eu, us].entries()) site.cache = await (clusters[at] as RealCluster).connect()
  await startSynchronizers()
  // Wait until each site has heard from both other sites. Before that, a site may still clear its region, which would
  // remove the tests' entries.
  for (const one of synchronizers)
    await until(
      async () => (await one.status()).incoming.filter(({ silentMs }) => silentMs !== undefined).length === 2,
      50,
    )
})

afterAll(async () => {
  await stopSynchronizers()
  await Promise.all(clusters.map((cluster) => cluster.close()))
})

describe('replication between sites', () => {
  it('sets and deletes in one site reach the other sites', async () => {
    await eu.cache.set('greeting', 'hello')
    await expect.poll(() => getInOtherSites('greeting')).toEqual(['hello', 'hello'])
    await jp.cache.delete('greeting')
    for (const { cache } of [eu, us]) await expect.poll(() => cache.has('greeting')).toBe(false)
  })

  it('syncAcrossRegions sends an entry that was written before the sites were linked', async () => {
    expect(await getInOtherSites('motto')).toEqual([undefined, undefined])
    expect(await sync.syncAcrossRegions('motto')).toMatchObject({ sent: 1 })
    expect(await getInOtherSites('motto')).toEqual(['motto', 'motto'])
  })

  it('warmAcrossRegions sends the entries that match its key patterns to all sites', async () => {
    const result = await new Warmer(eu.cache).warmAcrossRegions(sync, { keys: ['setting:*', 'chart:*'] })
    expect(result).toMatchObject({ stored: 3, complete: true })
    for (const { cache } of [us, jp])
      expect(await cache.mget(['setting:a', 'setting:b', 'chart:1', 'draft:1'])).toEqual([
        'setting:a',
        'setting:b',
        'chart:1',
        undefined,
      ])
  })

  it('warmAcrossRegions and syncAcrossRegions can send to selected sites only', async () => {
    const result = await new Warmer(eu.cache).warmAcrossRegions(['us'], { keys: 'draft:*' })
    expect(result).toMatchObject({ stored: 1, failed: 0 })
    expect(await getInOtherSites('draft:1')).toEqual(['draft:1', undefined])
    expect(await sync.syncAcrossRegions('draft:1', { regions: ['jp'] })).toMatchObject({ sent: 1 })
    expect(await getInOtherSites('draft:1')).toEqual(['draft:1', 'draft:1'])
  })

  it('all sites converge on the merged value when a conflict handler resolves concurrent writes', async () => {
    await stopSynchronizers()
    await Promise.all([eu.cache.set('cart', ['tea']), us.cache.set('cart', ['coffee'])])
    await startSynchronizers()
    for (const { cache } of [eu, us]) await expect.poll(() => cache.get('cart')).toEqual(['coffee', 'tea'])
  })
})
