/** Scripted fault scenarios for the safety rules of replication between sites (docs/internals/features/sites.md). */

import type { Rule } from '../../../src/kernel/rule-switch.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import {
  type Linked,
  type LinkedOptions,
  type LinkedSite,
  linkedSites,
} from '../../support/sites/linked-sites.ts'
import type { Schedule } from './schedule.ts'

type Bench = Linked & Record<'eu' | 'us' | 'ap', LinkedSite>

function siteSchedule(
  what: string,
  rules: readonly Rule[],
  options: LinkedOptions & { readonly isThree?: boolean },
  act: (bench: Bench) => Promise<string | undefined>,
): Schedule {
  return {
    what,
    rules,
    async run(brokenRules) {
      const cluster = { ...options.cluster, ...(brokenRules && { brokenRules }) }
      return act(
        await linkedSites(options.isThree ? ['eu', 'us', 'ap'] : ['eu', 'us'], { ...options, cluster }),
      )
    },
  }
}

/**
 * Waits until all changes have been delivered. Returns a description of the failure unless `k` has `value` in each of
 * the sites.
 */
async function checkSitesHold(
  { run, settle }: Linked,
  value: unknown,
  ...sites: LinkedSite[]
): Promise<string | undefined> {
  await settle()
  for (const { name, cache } of sites) {
    const found = await run(cache.get('k'))
    if (found !== value) return `${name} has ${String(found)} instead of ${String(value)}`
  }
  return undefined
}

/** Runs the steps one after the other while the links are cut. */
async function whileLinksAreCut(
  { cut, run, settle }: Linked,
  ...steps: (() => Promise<unknown>)[]
): Promise<void> {
  cut(true)
  for (const step of steps) {
    await run(step())
    await settle()
  }
  cut(false)
}

export const SITE_SCHEDULES: readonly Schedule[] = [
  siteSchedule(
    'a delete removes an entry that only another site has loaded, and a load removes no remote entry',
    ['site-logs-absent-delete', 'site-loads-stay'],
    { sites: { mode: 'invalidate' } },
    async (bench) => {
      const { eu, us, run } = bench
      for (const { cache } of [eu, us]) await run(cache.getOrSet('j', () => 1))
      await run(us.cache.getOrSet('k', () => 1))
      await run(eu.cache.delete('k'))
      return (
        (await checkSitesHold(bench, undefined, us)) ??
        ((await run(us.cache.has('j'))) ? undefined : 'a load was lost')
      )
    },
  ),
  siteSchedule(
    'a write that is rolled back in its own site reaches no other site',
    ['site-sends-committed'],
    { cluster: { nodes: 3, node: { partitionCount: 1 } } },
    async (bench) => {
      const { eu, us, run } = bench
      const { nodes, network, time } = eu.cluster
      const primary = nodes.find(
        ({ core }) => core?.dataPlane?.replicator.replica(0)?.role === 'primary',
      ) as TestNode
      for (const other of nodes) if (other !== primary) network.cut(primary.host.name, other.host.name)
      await run(eu.cache.set('k', 1, { timeout: 100 }).catch(() => {}))
      await time.advance(100)
      eu.cluster.killNode(primary)
      await time.advance(5000)
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
  siteSchedule(
    'a duplicate message from another site has no effect',
    ['site-skips-repeats'],
    {},
    async (bench) => {
      const { eu, us, run, settle } = bench
      await run(eu.cache.set('k', 1))
      await settle()
      const earlier = [...eu.sent]
      await run(eu.cache.delete('k'))
      await settle()
      for (const send of earlier) await run(send())
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
  siteSchedule(
    'a delete from another site keeps a running load from storing its value',
    ['site-import-ends-loads'],
    {},
    async (bench) => {
      const { eu, us, run, settle } = bench
      await run(
        us.cache.getOrSet('k', async () => {
          await eu.cache.delete('k')
          await new Promise<void>((resolve) => eu.cluster.time.after(500, resolve))
          return 'old'
        }),
      )
      await settle()
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
  siteSchedule(
    'a delayed set does not overwrite a value that another site loaded after receiving that set',
    ['site-successor-wins'],
    { isThree: true },
    async (bench) => {
      const { eu, us, ap, run, settle } = bench
      eu.cut.add('ap')
      await run(eu.cache.set('k', 'old'))
      await settle()
      await run(us.cache.getOrSet('k', () => 'new', { fresh: true }))
      await settle()
      eu.cut.clear()
      return checkSitesHold(bench, 'new', eu, us, ap)
    },
  ),
  siteSchedule(
    'a delete wins over a later set from a site that had not received the delete',
    ['site-kind-wins', 'site-reads-backlog'],
    {},
    async (bench) => {
      const { eu, us } = bench
      await whileLinksAreCut(
        bench,
        () => eu.cache.delete('k'),
        () => us.cache.set('k', 1),
      )
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
  siteSchedule(
    'a delete wins over a concurrent set even after the delete has left the backlog',
    ['site-unsure-drops'],
    { cluster: { regions: [{}, { name: 'other' }], node: { backlogBytes: 4096 } } },
    async (bench) => {
      const { eu, us } = bench
      const flood = (): Promise<unknown> => eu.cache.region('other').set('x', 'x'.repeat(5000), { ttl: '1h' })
      const more = (): Promise<unknown> => Promise.all(Array.from({ length: 100 }, flood))
      await whileLinksAreCut(
        bench,
        () => eu.cache.delete('k'),
        more,
        () => us.cache.set('k', 1),
      )
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
  siteSchedule(
    'an expiry change does not extend a value that was written concurrently in another site',
    ['site-extends-seen-only'],
    {},
    async (bench) => {
      const { eu, us, run, settle } = bench
      await run(eu.cache.set('k', 1, { ttl: '1m' }))
      await settle()
      await whileLinksAreCut(
        bench,
        () => eu.cache.set('k', 2, { ttl: '1m' }),
        () => us.cache.expire('k', '1h'),
      )
      await settle()
      return ((await run(eu.cache.ttl('k'))) ?? 0) > 60_000 ? 'a value outlives its time' : undefined
    },
  ),
  siteSchedule(
    'a set that does not fit into the send queue removes the old value in the other site',
    ['site-keeps-names'],
    { queueBytes: 4096 },
    async (bench) => {
      const { eu, us, run, settle } = bench
      await run(eu.cache.set('k', 'old'))
      await settle()
      await whileLinksAreCut(
        bench,
        () => eu.cache.set('j', 1),
        () => eu.cache.set('k', Buffer.from(Array.from({ length: 9000 }, () => eu.cluster.random.uint32()))),
      )
      return checkSitesHold(bench, undefined, us)
    },
  ),
  siteSchedule(
    'a site detects a lost delete or invalidation even if no write follows',
    ['site-gap-clears'],
    {},
    async (bench) => {
      const { eu, us, run, settle } = bench
      for (const remove of [() => eu.cache.delete('k'), () => eu.cache.invalidateTags('t')]) {
        await run(eu.cache.set('k', 'old', { tags: ['t'] }))
        const harm = await checkSitesHold(bench, 'old', us)
        eu.losing.add('us')
        await run<unknown>(remove())
        await settle()
        eu.losing.clear()
        const later = harm ?? (await checkSitesHold(bench, undefined, us))
        if (later !== undefined) return later
      }
      return (await us.from(eu))?.gaps === 2 ? undefined : 'a gap was not counted'
    },
  ),
  siteSchedule(
    'restoring a snapshot does not bring back an entry that other sites have removed',
    ['site-loss-clears'],
    {
      cluster: {
        nodes: 3,
        regions: [{ keepAfterLoss: true }],
        node: { snapshots: { intervalMs: 4000, onStop: false, keepFulls: 1, bytesPerSecond: 0 } },
      },
    },
    async (bench) => {
      const { eu, us, run } = bench
      const { cluster } = eu
      await run(eu.cache.set('k', 'old'))
      await cluster.time.advance(6000)
      await run(eu.cache.delete('k'))
      await cluster.time.advance(100)
      bench.cut(true)
      for (const node of cluster.nodes) cluster.killNode(node)
      for (const node of cluster.nodes) cluster.startNode(node)
      await cluster.waitFor(() => cluster.isServing(), 60_000)
      await cluster.time.advance(5000)
      const harm = await checkSitesHold(bench, undefined, eu, us)
      bench.cut(false)
      await cluster.time.advance(3000)
      await run(us.cache.set('k', 'new'))
      return harm ?? checkSitesHold(bench, 'new', eu, us)
    },
  ),
  siteSchedule(
    'a conflict between two sites raises the conflict event in only one site',
    ['site-one-resolver'],
    {},
    async (bench) => {
      const { eu, us, settle } = bench
      let raised = 0
      for (const { sync } of [eu, us]) sync.on('conflict', () => raised++)
      await whileLinksAreCut(
        bench,
        () => eu.cache.set('k', 1),
        () => us.cache.set('k', 2),
      )
      await settle()
      return raised === 1 ? undefined : `${raised} conflicts`
    },
  ),
  siteSchedule(
    'a tag invalidation wins over a set from a site that had not received the invalidation',
    ['site-tags-bar-values'],
    {},
    async (bench) => {
      const { eu, us } = bench
      await whileLinksAreCut(
        bench,
        () => eu.cache.invalidateTags('t'),
        () => us.cache.set('k', 1, { tags: ['t'] }),
      )
      return checkSitesHold(bench, undefined, eu, us)
    },
  ),
]
