/** Tests `addSite`, `removeSite` and `promoteSite` on test clusters, without synchronizers. */

import { expect, it, onTestFinished } from 'vitest'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import { promoteSite, removeSite } from '../../../src/admin/sites/remove-site.ts'
import type { Site, SiteOutcome } from '../../../src/admin/sites/site.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
} from '../../../src/testing/test-cluster.ts'
import { adminOf } from '../../support/sites/sites.ts'

type TestSite = Omit<Site, 'cache'> & { readonly cache: Cache }

const WITH_CARTS = [{}, { name: 'carts', ttlMs: 600_000, sites: {} }]
/** A list of regions in which `pages` has the region id that `carts` has in the other sites. */
const OTHER_ORDER = [{}, { name: 'pages' }, { name: 'carts' }]

/** A set of test sites on a shared virtual clock, by default with one node each. */
class World {
  readonly #clusters = new Map<TestSite, TestCluster>()
  #first: TestCluster | undefined
  #count = 0
  /**
   * The number of cluster-changing admin calls until an injected failure. Each such call decrements the number, and the
   * call that reaches 0 fails.
   */
  failing = Number.POSITIVE_INFINITY

  async site(
    name: string,
    regions: TestClusterOptions['regions'] = [{}],
    partitionCount = 2,
    nodes = 1,
  ): Promise<TestSite> {
    const seed = ++this.#count
    const beside = this.#first && { beside: this.#first }
    const options = { site: `${name}${seed}`, seed, nodes, regions, node: { partitionCount }, ...beside }
    const cluster = await createTestCluster(options)
    onTestFinished(() => cluster.close())
    this.#first ??= cluster
    const admin = adminOf(cluster, (method) => {
      if (!method.startsWith('list') && --this.failing === 0) throw new CacheError('INTERNAL', 'interrupted')
    })
    const site = { name, admin, cache: await cluster.connect(), address: `${name}:7401` }
    this.#clusters.set(site, cluster)
    return site
  }

  clusterOf(site: TestSite): TestCluster {
    return this.#clusters.get(site) ?? expect.fail('the site is of another world')
  }

  run<T>(promise: Promise<T>): Promise<T> {
    return (this.#first as TestCluster).run(promise)
  }

  async carts({ admin }: Site) {
    const { regionId, sites } = (await this.run(admin.regions.get('carts'))) ?? {}
    return { regionId, source: sites?.source, members: sites?.members }
  }

  async fill(...sites: TestSite[]): Promise<void> {
    for (const { cache } of sites) await this.run(cache.region('carts').set('cart', 1))
  }

  /** Returns the names of the sites that still hold the entry written by `fill`. */
  async filled(...sites: TestSite[]): Promise<string[]> {
    const held = await this.run(Promise.all(sites.map(({ cache }) => cache.region('carts').has('cart'))))
    return sites.filter((_, i) => held[i]).map(({ name }) => name)
  }

  async expectLinked(...sites: TestSite[]): Promise<void> {
    const first = await this.carts(sites[0] as TestSite)
    expect(first.members?.map(({ name }) => name)).toEqual(sites.map(({ name }) => name))
    for (const site of sites) expect(await this.carts(site)).toEqual(first)
  }
}

const emptiedIn = ({ emptied }: SiteOutcome): string[] => emptied.map(({ site }) => site)

it('addSite creates missing regions with the same ids and settings, and does nothing when repeated', async () => {
  const world = new World()
  const eu = await world.site('eu', [{}, { name: 'pages' }, ...WITH_CARTS.slice(1)])
  const us = await world.site('us')
  await world.fill(eu)

  expect(await world.run(addSite(us, [eu]))).toEqual({ regions: ['carts'], emptied: [], missing: [] })
  await world.expectLinked(eu, us)
  expect(await world.run(us.admin.regions.get('carts'))).toMatchObject({ regionId: 2, ttlMs: 600_000 })
  await world.fill(us)
  expect((await world.run(addSite(us, [eu]))).regions).toEqual([])
  await world.run(addSite({ ...us, address: 'moved:7401' }, [eu], { onGap: 'keep' }))
  expect((await world.carts(eu)).members?.[1]?.address).toBe('moved:7401')
  expect(await world.filled(eu, us)).toEqual(['eu', 'us'])

  await world.run(eu.admin.regions.alter('carts', { ttl: '1h' }))
  await world.expectLinked(eu, us)
  await expect(world.run(eu.admin.regions.drop('carts'))).rejects.toThrow('ringcache site remove eu')
})

it('addSite finishes only once every primary of the new site has the list of sites', async () => {
  const world = new World()
  const eu = await world.site('eu', WITH_CARTS, 12)
  const us = await world.site('us', WITH_CARTS, 12, 3)
  const cluster = world.clusterOf(us)
  const [, , slow] = cluster.nodes
  if (slow === undefined) throw new Error('three nodes are needed')
  const knows = () => slow.core?.dataPlane?.topology.regions.at(-1)?.sites?.members.length === 2
  // Cut off the slow node from within `clear`, which `addSite` calls just before it stores the list of sites.
  const clear = async () => {
    for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, slow.nodeId)
  }
  const cache = { region: () => ({ clear }) }

  await world.run(addSite({ ...us, cache }, [eu]))
  const { nodes, partitions } = cluster.nodes[0]?.core?.dataPlane?.topology ?? {}
  const leads = partitions?.some(({ primary }) => nodes?.[primary]?.nodeId === slow.nodeId)
  expect({ knows: knows(), leads }).toEqual({ knows: false, leads: false })
})

it('addSite removes an entry that the new site writes just before it is linked', async () => {
  const world = new World()
  const [eu, us] = [await world.site('eu', WITH_CARTS), await world.site('us', WITH_CARTS)]
  const carts = us.cache.region('carts')
  const clear = async () => {
    const isLinked = (await us.admin.regions.get('carts'))?.sites?.members.length === 2
    await carts.clear()
    if (!isLinked) await carts.set('cart', 1)
  }
  await world.run(addSite({ ...us, cache: { region: () => ({ clear }) } }, [eu]))
  expect(await world.filled(us)).toEqual([])
})

it('addSite empties nothing until the caller confirms, and then empties only the new site', async () => {
  const world = new World()
  const [eu, us] = [await world.site('eu', WITH_CARTS), await world.site('us', WITH_CARTS)]
  await world.fill(eu, us)
  expect(emptiedIn(await world.run(addSite(us, [eu], { dryRun: true })))).toEqual(['us'])
  const confirm = () => Promise.reject(new Error('no'))
  await expect(world.run(addSite(us, [eu], { confirm }))).rejects.toThrow('no')
  expect(await world.filled(eu, us)).toEqual(['eu', 'us'])
  await world.run(addSite(us, [eu]))
  expect(await world.filled(eu, us)).toEqual(['eu'])
})

it('regions that cannot be linked are refused with an error that explains the fix', async () => {
  const world = new World()
  const eu = await world.site('eu', [...WITH_CARTS, { name: 'orders', write: 'through' }])
  const us = await world.site('us', WITH_CARTS, 4)
  const refused = (call: Promise<unknown>) => expect(world.run(call)).rejects
  await refused(addSite(us, [eu])).toThrow(
    /2 partitions in eu, but 4 in us.*group create carts --partitions 2/,
  )
  await refused(addSite(us, [eu], { regions: ['orders'] })).toThrow('writes to a database')
  await refused(addSite(us, [eu], { source: 'ap' })).toThrow('not among its sites')
  await refused(addSite({ ...eu, name: 'us' }, [eu])).toThrow('the same cluster')
  await refused(addSite({ ...us, address: 'me:secret@us:7401' }, [eu])).toThrow('credentials')

  await world.run(us.admin.groups.create('carts', { partitions: 2 }))
  await world.run(us.admin.regions.drop('carts'))
  await world.run(addSite(us, [eu]))
  await world.expectLinked(eu, us)
  await refused(addSite(await world.site('ap'), [eu])).toThrow('also has the site us')
  await refused(addSite(us, [eu], { mode: 'invalidate' })).toThrow('another mode')
  await refused(promoteSite('us', [eu, us])).toThrow('all sites send')
})

it.each([
  ['has the same id at every site', WITH_CARTS, ['eu', 'us']],
  ['needs a new id at every site', OTHER_ORDER, []],
])(
  'running addSite again completes it after a failure at any step (the region %s)',
  async (_, regions, kept) => {
    for (let step = 1, isDone = false; !isDone; step++) {
      const world = new World()
      const [eu, us] = [await world.site('eu', WITH_CARTS), await world.site('us')]
      const ap = await world.site('ap', regions)
      await world.run(addSite(us, [eu]))
      await world.fill(eu, us, ap)
      world.failing = step
      isDone = await world.run(addSite(ap, [eu, us])).then(Boolean, () => false)
      expect(isDone).toBe(world.failing > 0)
      world.failing = Number.POSITIVE_INFINITY
      await world.run(addSite(ap, [eu, us]))
      await world.expectLinked(eu, us, ap)
      expect(await world.filled(eu, us, ap), `step ${step}`).toEqual(kept)
    }
  },
)

it('an unreachable site can be removed, which empties the other sites unless keep is set', async () => {
  const world = new World()
  const [eu, us, ap] = [await world.site('eu', WITH_CARTS), await world.site('us'), await world.site('ap')]
  await world.run(addSite(us, [eu]))
  await world.run(addSite(ap, [eu, us]))
  await world.fill(eu, us, ap)
  expect(await world.run(removeSite('ap', [eu], { keep: true }))).toMatchObject({
    emptied: [],
    missing: ['us'],
  })
  expect(emptiedIn(await world.run(removeSite('ap', [eu, us])))).toEqual(['us'])
  await world.expectLinked(eu, us)
  expect(await world.filled(eu, us)).toEqual(['eu'])
  await expect(world.run(removeSite('ap', [eu, us]))).rejects.toThrow('there is no site ap; there are eu, us')
})

it('adding a rebuilt site empties the other sites, because they may have missed deletes from its old cluster', async () => {
  const world = new World()
  const [eu, us] = [await world.site('eu', WITH_CARTS), await world.site('us')]
  await world.run(addSite(us, [eu]))
  const before = (await world.carts(eu)).members?.[1]
  await world.fill(eu)
  const rebuilt = await world.site('us')
  expect(emptiedIn(await world.run(addSite(rebuilt, [eu])))).toEqual(['eu'])
  await world.expectLinked(eu, rebuilt)
  expect((await world.carts(eu)).members?.[1]?.id).toBeGreaterThan(before?.id ?? Number.NaN)
  expect(await world.filled(eu)).toEqual([])
})

it('a passive site can be promoted while its source is down, and the source rejoins empty and passive', async () => {
  const world = new World()
  const [eu, us] = [await world.site('eu', WITH_CARTS), await world.site('us')]
  await world.run(addSite(us, [eu], { source: 'eu' }))
  await world.fill(eu, us)
  expect(await world.run(promoteSite('us', [us]))).toEqual({
    regions: ['carts'],
    emptied: [],
    missing: ['eu'],
  })
  expect((await world.run(promoteSite('us', [us]))).regions).toEqual([])
  expect(emptiedIn(await world.run(addSite(eu, [us])))).toEqual(['eu'])
  await world.expectLinked(eu, us)
  expect((await world.carts(eu)).source).toBe('us')
  expect(await world.filled(eu, us)).toEqual(['us'])
})
