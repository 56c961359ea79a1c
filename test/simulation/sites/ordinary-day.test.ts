/** Tests that two linked sites lose no values during the everyday work of applications and operators. */

import { expect, test } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { invalidateAnnounced } from '../../../src/client/tags/announced-tags.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { direct, type Synchronizer, synchronizer } from '../../../src/sites/index.ts'
import { SiteClient } from '../../../src/sites/site-client.ts'
import type { TestCluster, TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { wantedPlacement } from '../../../src/topology/placement/placement.ts'
import type { SiteMode } from '../../../src/topology/sites.ts'
import { Opcode } from '../../../src/wire/operations.ts'
import { ANNOUNCE_REQUEST, ANNOUNCEMENT, encode, readAnswer } from '../../../src/wire/site-requests.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { type LinkedSite, linkedSites } from '../../support/sites/linked-sites.ts'
import { unhealed } from '../harness/healing.ts'

const DELAY_MS = 100
/**
 * The longest allowed replication lag, in virtual time. In the worst case, a value waits until the receiving site has
 * applied two batches of invalidations. Each batch takes three round trips.
 */
const LAG_MS_MAX = 15 * DELAY_MS

interface Span {
  readonly fromMs: number
  readonly toMs: number
}

/** Returns whether all replicas are in sync and every partition is back on its preferred primary. */
function isAtRest(cluster: TestCluster): boolean {
  const topology = cluster.nodes[0]?.core?.control.topology
  if (topology === undefined || unhealed(cluster).length > 0) return false
  return wantedPlacement(topology).every(([first], at) => topology.partitions[at]?.primary === first)
}

async function farApart(cluster: TestClusterOptions, mode: SiteMode = 'copy') {
  const linked = await linkedSites(['eu', 'us'], {
    cluster: { nodes: 3, network: { slowShare: 0 }, ...cluster },
    sites: { mode },
  })
  const { eu, us, run, settle } = linked
  const { network } = eu.cluster
  const synchronizers = new Map<LinkedSite, Synchronizer>()
  /** Replaces the synchronizer of the site, as a new release of the application does. */
  const deploy = async (site: LinkedSite): Promise<void> => {
    const other = site === eu ? us : eu
    await (synchronizers.get(site) ?? site.sync).close()
    const far = await site.cluster.connect(
      { nodes: other.cluster.nodes.map(({ address }) => address) },
      'far',
    )
    for (const { host } of other.cluster.nodes) {
      network.delay(`${site.name}-far`, host.name, DELAY_MS)
      network.delay(host.name, `${site.name}-far`, DELAY_MS)
    }
    const options = { bus: direct({ [other.name]: far }), onError: () => {} }
    synchronizers.set(site, await synchronizer(site.cache, options))
  }
  for (const site of [eu, us]) await run(deploy(site))
  await settle()
  return { ...linked, deploy }
}

test('tagged values are replicated and kept when one in 100 calls in each site is a tag invalidation', async () => {
  const { eu, us, run, settle } = await farApart({ node: { partitionCount: 64 } })
  const { time } = eu.cluster
  const rounds = isFull ? 40 : 4
  const lags: number[] = []
  const watch = await run(us.cache.watch<number>({ pattern: 'eu:*' }))
  void (async () => {
    for await (const change of watch)
      if (change.type === 'set') lags.push(time.monotonicMs() - (change.value ?? 0))
  })()
  const work = async ({ name, cache }: LinkedSite): Promise<string[]> => {
    const keys: string[] = []
    const set = (tag: string) => {
      keys.push(`${name}:${keys.length}`)
      return cache.set(keys.at(-1) ?? '', time.monotonicMs(), { tags: [tag, 'all'] })
    }
    for (let round = 0; round < rounds; round++) {
      // Invalidate a tag and write it again at once, as when a product page is rendered again after a price change.
      await cache.invalidateTags(`${name}:${round}`)
      await set(`${name}:${round}`)
      for (let step = 0; step < 7; step++) {
        const tags = Array.from({ length: 14 }, (_, i) => (i === 0 ? `${name}:${round}` : 'unchanged'))
        await Promise.all([...tags.map(set), sleep(time, 20)])
      }
    }
    return keys
  }
  const [ofEu, ofUs] = await run(Promise.all([work(eu), work(us)]))
  await settle()
  await settle()
  const missing = async (cache: Cache, keys: string[]) =>
    (await run(cache.mget(keys))).filter((value) => value === undefined).length
  expect([await missing(us.cache, ofEu), await missing(eu.cache, ofUs)]).toEqual([0, 0])
  expect(Math.max(...lags)).toBeLessThan(LAG_MS_MAX)
})

test.each(['copy', 'invalidate'] as const)(
  'in %s mode, an invalidation takes effect in the other site in less than one round trip',
  async (mode) => {
    const { eu, us, run, settle } = await farApart({ nodes: 1 }, mode)
    const tags = ['a', 'b', 'c']
    for (const tag of tags) await run(us.cache.getOrSet(tag, () => 'old', { tags: [tag] }))
    for (const tag of tags) {
      await run(eu.cache.invalidateTags(tag))
      await eu.cluster.time.advance(1.8 * DELAY_MS)
      expect(await run(us.cache.getOrSet(tag, () => 'new', { tags: [tag] }))).toBe('new')
    }
    await settle()
    expect(await run(us.cache.mget(tags))).not.toContain(mode === 'copy' ? 'old' : undefined)
  },
)

test.runIf(isFull)(
  'redeploying the synchronizers and restarting the nodes loses only values that were in transit',
  async () => {
    const { eu, us, run, settle, deploy } = await farApart({ node: { partitionCount: 16 } })
    const { time } = eu.cluster
    const written: (Span & { readonly key: string; readonly site: LinkedSite })[] = []
    const restarts: Span[] = []
    const page = (n: number) => Buffer.alloc(2000 + ((n * 7919) % 58_000), `page ${n}`)
    let isOpen = true
    const serve = async (site: LinkedSite): Promise<void> => {
      const { name, cache } = site
      let sessionMs = 0
      for (let n = 0; isOpen; n++) {
        const [key, session] = [`${name}:page:${n}`, `${name}:session:${n >> 1}`]
        const fromMs = time.monotonicMs()
        if (n % 2 === 0) {
          sessionMs = fromMs
          await cache.invalidateTags(key)
        }
        await cache.getOrSet(key, () => page(n), { ttl: '1h', grace: '1h', tags: [key, 'pages'] })
        await (n % 2 === 0 ? cache.set(session, n, { ttl: '5s' }) : cache.expire(session, '1h'))
        await cache.rateLimit('customer', { limit: 1000, window: '1m' })
        const toMs = time.monotonicMs()
        written.push({ key, site, fromMs, toMs })
        if (n % 2 === 1) written.push({ key: session, site, fromMs: sessionMs, toMs })
        await sleep(time, 300)
      }
    }
    const restart = async (step: () => Promise<void>): Promise<void> => {
      await sleep(time, 3 * LAG_MS_MAX)
      const fromMs = time.monotonicMs()
      await step()
      restarts.push({ fromMs, toMs: time.monotonicMs() })
    }
    const operate = async (): Promise<void> => {
      for (const site of [eu, us]) await restart(() => deploy(site))
      for (const { cluster } of [eu, us]) {
        for (const node of cluster.nodes)
          await restart(async () => {
            await cluster.stopNode(node)
            cluster.startNode(node)
            while (!isAtRest(cluster)) await sleep(time, 50)
          })
      }
      await sleep(time, 2 * LAG_MS_MAX)
      isOpen = false
    }
    await eu.cluster.run(Promise.all([serve(eu), serve(us), operate()]), 300_000)
    await settle()
    await settle()
    for (const site of [eu, us]) {
      // Select the values that no restart can have affected, and that must therefore be present:
      // - values from the other site that arrived before the restart, or were written after that site learned of it
      // - values from this site whose load did not overlap the restart
      const safe = written.filter((one) => {
        const lagMs = one.site === site ? 0 : LAG_MS_MAX
        return restarts.every(({ fromMs, toMs }) => one.toMs + lagMs < fromMs || one.fromMs > toMs + lagMs)
      })
      const values = await run(site.cache.mget(safe.map(({ key }) => key)))
      expect(safe.filter((_, i) => values[i] === undefined).map(({ key }) => key)).toEqual([])
      for (const { toMs } of restarts) {
        const isSoonAfter = ({ fromMs }: Span): boolean => fromMs > toMs && fromMs < toMs + 2 * LAG_MS_MAX
        expect(safe.some((one) => one.site !== site && isSoonAfter(one))).toBe(true)
      }
    }
    expect([await eu.from(us), await us.from(eu)]).toMatchObject([{ gaps: 0 }, { gaps: 0 }])
  },
)

test('a synchronizer that waits for changes does not hold up the stop of a node', async () => {
  const { eu, run, settle } = await linkedSites(['eu', 'us'])
  const { time, nodes } = eu.cluster
  await settle()
  await run(eu.cache.mset(Array.from({ length: 40 }, (_, n) => [`k${n}`, n] as const)))
  await time.advance(100)
  const begunMs = time.monotonicMs()
  await eu.cluster.waitFor(() => nodes[0]?.core?.drain() === true)
  expect(time.monotonicMs() - begunMs).toBeLessThan(50)
})

test('a full region accepts replicated values, and its evictions are not replicated', async () => {
  const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
    cluster: { regions: [{ maxEntries: 50 }] },
  })
  for (let n = 0; n < 200; n++) await run(eu.cache.set(`k${n}`, n))
  await settle()
  expect(await run(us.cache.get('k199'))).toBe(199)
  expect((await run(us.cache.keys())).length).toBeLessThanOrEqual(50)
  expect([await us.from(eu), await eu.from(us)]).toMatchObject([
    { imported: 200, dropped: 0 },
    { imported: 0 },
  ])
})

test('a tag invalidation also removes an entry that is copied to another site while the invalidation runs', async () => {
  const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
  await run(eu.cache.set('page', 'old', { tags: ['t'] }))
  const client = new SiteClient(eu.cache, 'default')
  const tags = [Buffer.from('t')]
  const request = () => encode(ANNOUNCE_REQUEST, { tags, staleMs: 0 })
  const announcement = await run(
    client.ask({ opcode: Opcode.announce, at: 0, request, answer: readAnswer(ANNOUNCEMENT) }),
  )
  await settle()
  await run(eu.sync.syncAcrossRegions('page'))
  await run(invalidateAnnounced(client.calls, announcement, tags, 0, undefined))
  await settle()
  expect([await run(eu.cache.get('page')), await run(us.cache.get('page'))]).toEqual([undefined, undefined])
})

test('unrelated entries survive when the send queue overflows with thousands of invalidations pending', async () => {
  const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'], {
    queueBytes: 512 * 1024,
    client: { compression: false },
    cluster: { node: { partitionCount: 64 } },
  })
  await run(eu.cache.set('kept', 1, { tags: ['other'] }))
  await run(eu.cache.set('gone', 1, { tags: ['product:1999'] }))
  await settle()
  cut(true)
  await settle()
  await run(eu.cache.invalidateTags(Array.from({ length: 2000 }, (_, n) => `product:${n}`)))
  for (let n = 0; n < 40; n++) await run(eu.cache.set(`page:${n}`, Buffer.alloc(60_000)))
  await settle()
  cut(false)
  await settle()
  await run(eu.cache.set('new', 1, { tags: ['product:1999'] }))
  await settle()
  expect(await run(us.cache.mget(['kept', 'gone', 'new']))).toEqual([1, undefined, 1])
  expect(await us.from(eu)).toMatchObject({ gaps: 0 })
})
