/**
 * Scripted fault scenarios for tag invalidations that are sent as one request to each node. Entries covered by an
 * invalidation must stay invalidated, and newer entries must be kept.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { Flag, ReadCode } from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { partitionOfKey, shown, text } from '../../support/clusters/cluster-bench.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import type { RawClient, RawResult } from '../../support/protocol/raw-client.ts'
import { fetchLease, fill, getWithTags } from '../../support/protocol/raw-loading.ts'
import { clusterSchedule } from './cluster-schedule.ts'
import { invalidateTags, rewrite, scanToDelete } from './raw-searches.ts'
import { LINEARIZABLE, type RuleBench, type Schedule, schedule } from './schedule.ts'

/** Options with a constant latency, so that frames arrive in the order in which they were sent, even across streams. */
const STEADY = { network: { latencyMinMs: 0.2, latencyMaxMs: 0.2, slowShare: 0 } }

/** Connects a client to the first primary, stores the key `k`, and returns the client. */
async function withEntry(bench: RuleBench, tags: readonly string[] = []): Promise<RawClient> {
  const client = await bench.client(0)
  await bench.run(fill(client, 'k', 'old', 0, tags))
  await bench.time.advance(20)
  return client
}

/**
 * @returns a description of the failure if `k` can still be read although the tag `page` was invalidated after it was
 * written
 */
async function readsOld(
  bench: RuleBench,
  client: RawClient,
  flags = LINEARIZABLE,
): Promise<string | undefined> {
  const found = shown(await bench.run(getWithTags(client, 'k', ['page'], flags)))
  return found === 'absent' ? undefined : `an entry older than the invalidation is read: ${found}`
}

/**
 * Kills the first primary.
 * @returns a client of the new primary
 */
async function takeOver(bench: RuleBench): Promise<RawClient> {
  bench.die(0)
  bench.network.healAll()
  const next = bench.primaryOf()
  await bench.waitFor(() => bench.serves(next))
  return bench.client(next)
}

/**
 * If `answer` reports success, kills the primary and checks that the key `k` is still gone on the next primary.
 * @returns a description of the failure if `k` has reappeared
 */
async function returns(bench: RuleBench, answer: Promise<RawResult>): Promise<string | undefined> {
  if ((await bench.run(answer)).status !== Status.ok) return undefined
  const found = shown(await bench.run((await takeOver(bench)).get('k', LINEARIZABLE)))
  return found === 'absent' ? undefined : 'an entry whose deletion was rolled back outlasts the invalidation'
}

/** Returns enough other tags to fill the hash bucket of the tag `page`. */
function neighbours(bench: RuleBench): string[] {
  const bucketOf = (tag: string): number =>
    (bench.node(0).plane?.engine.hashTag(0, Buffer.from(tag), 0, tag.length) ?? 0) >>> 18
  const bucket = bucketOf('page')
  const tags: string[] = []
  for (let i = 0; tags.length < 16; i++) if (bucketOf(`t${i}`) === bucket) tags.push(`t${i}`)
  return tags
}

/**
 * Builds a test scenario on a cluster with access rules. The role `shop` may delete only `product:*`, and `admin` has
 * stored the entry `page:1` with the tag `t`.
 */
function guarded(what: string, rule: Rule, act: (shop: Cache, admin: Cache) => Promise<unknown>): Schedule {
  return {
    what,
    rules: [rule],
    run: async (brokenRules) => {
      const open = await GuardedCluster.open({
        nodes: 1,
        ...(brokenRules === undefined ? {} : { brokenRules }),
      })
      try {
        await open.allow({ pattern: 'product:*', permissions: ['delete'], roles: ['shop'] })
        const [shop, admin] = [await open.connect('shop'), await open.connect('admin')]
        await open.cluster.run(admin.set('page:1', 1, { tags: 't' }))
        return (await open.cluster.run(act(shop, admin))) === 1
          ? undefined
          : 'an entry of others is invalidated'
      } finally {
        open.cluster.close()
      }
    },
  }
}

export const INVALIDATION_STAMP_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a delayed invalidation from an earlier partition epoch does not remove newer entries',
    ['search-names-epoch'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const { epoch } = bench
      for (const at of [1, 0]) {
        await bench.waitFor(() => bench.record.unsettled.length === 0)
        bench.moveTo(at)
        await bench.waitFor(() => bench.serves(at) && !bench.serves(1 - at))
      }
      await bench.run(fill(client, 'k', 'new', 0, ['t']))
      await bench.run(invalidateTags(client, epoch, ['t']))
      return (await bench.read(0, 'k')) === 'new' ? undefined : 'an acknowledged write is gone'
    },
  ),
  schedule(
    'entries stay invalidated after the invalidation stamp is dropped from a full hash bucket',
    ['mark-floor', 'read-checks-marks'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      await bench.run(invalidateTags(client, bench.epoch, ['page']))
      await bench.run(invalidateTags(client, bench.epoch, neighbours(bench)))
      return (await readsOld(bench, client)) ?? readsOld(bench, await takeOver(bench))
    },
  ),
  schedule(
    'an invalidation removes entries that an earlier invalidation marked as stale',
    ['search-finds-stale'],
    {},
    async (bench) => {
      const client = await withEntry(bench, ['page'])
      await bench.run(invalidateTags(client, bench.epoch, ['page'], { staleMs: 60_000 }))
      await bench.run(invalidateTags(client, bench.epoch, ['page']))
      return readsOld(bench, client, LINEARIZABLE | Flag.allowStale)
    },
  ),
  schedule(
    'an entry stays readable after many invalidations of unrelated tags',
    ['match-outside-history'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      for (let entry = 0; entry < 17; entry++) {
        const tags = Array.from({ length: 64 }, (_, i) => `${entry}/${i}`)
        await bench.run(fill(client, `other-${entry}`, 'v', 0, tags))
        await bench.run(invalidateTags(client, bench.epoch, tags, { staleMs: 60_000 }))
      }
      return (await readsOld(bench, client)) === undefined ? 'an entry is missed for no reason' : undefined
    },
  ),
  schedule(
    'an invalidation waits until a pending delete of a tagged entry is committed',
    ['search-waits-for-commit'],
    STEADY,
    async (bench) => {
      const client = await withEntry(bench, ['t'])
      const delay = (ms: number): void => {
        for (const peer of ['n1', 'n2']) bench.network.delay('n0', peer, ms)
      }
      // Fill the replication window, so that the next log records have to wait and an empty frame can overtake them.
      delay(20)
      for (let i = 0; i < 80; i++) void client.set('other', new Uint8Array(60_000), { durability: 3 })
      await bench.time.advance(10)
      void client.delete('k')
      const answer = invalidateTags(client, bench.epoch, ['t'], { timeoutMs: 300 })
      await bench.time.advance(1)
      delay(60_000)
      return returns(bench, answer)
    },
  ),
  schedule(
    'a scan for keys to delete waits until a pending delete of a matching key is committed',
    ['scan-page-confirmed'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      bench.isolate(0)
      void (await bench.client(0)).delete('k')
      await bench.time.advance(10)
      return returns(bench, scanToDelete(client, 'k*'))
    },
  ),
  schedule(
    'an acknowledged invalidation stays in effect after the primary dies',
    ['search-confirmed'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      bench.isolate(0)
      const { status } = await bench.run(invalidateTags(client, bench.epoch, ['page'], { timeoutMs: 300 }))
      return status === Status.ok ? readsOld(bench, await takeOver(bench)) : undefined
    },
  ),
  clusterSchedule(
    'an invalidation waits for coherent near caches that still hold a deleted entry',
    ['search-waits-for-clients'],
    { node: { partitionCount: 1 }, regions: [{ coherent: true }] },
    async (cluster) => {
      const [near, other] = [await cluster.connect({ nearCache: true }), await cluster.connect({}, 'other')]
      await cluster.run(other.set('k', 'old', { tags: 't' }))
      await cluster.run(near.get('k'))
      // Delete from a third client. If `other` made the delete, its invalidation would wait for that delete even
      // without the rule under test.
      const third = await cluster.connect({}, 'third')
      for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, 'app')
      const deleted = third.delete('k')
      await cluster.time.advance(50)
      await cluster.run(other.invalidateTags('t'))
      const kept = near.peek('k')
      await cluster.run(deleted)
      return kept === undefined ? undefined : 'a coherent near cache keeps an invalidated entry'
    },
  ),
  schedule(
    'an entry written after an invalidation is newer than the invalidation stamps from all nodes',
    ['search-waits-for-peers'],
    { partitions: 2 },
    async (bench) => {
      const [first, second] = [await bench.client(0), await bench.client(1)]
      const key = ['a', 'b', 'c', 'd'].find((one) => partitionOfKey(one, 2) === 0) ?? ''
      await bench.run(invalidateTags(first, bench.epoch, ['page']))
      for (const from of ['n1', 'n2']) bench.network.delay(from, 'n0', 100)
      await bench.run(invalidateTags(second, bench.epoch, ['page'], { partition: 1 }))
      await bench.run(first.set(key, text('new')))
      await bench.time.advance(500)
      const found = shown(await bench.run(getWithTags(first, key, ['page'])))
      return found === 'new' ? undefined : `an entry newer than the invalidation is ${found}`
    },
  ),
  schedule(
    'a learner gets the invalidation stamps of a dead primary',
    ['marks-relayed'],
    { nodes: 4 },
    async (bench) => {
      const client = await withEntry(bench)
      bench.cut(0, 3)
      await bench.run(invalidateTags(client, bench.epoch, ['page']))
      await takeOver(bench)
      bench.addLearner(3)
      await bench.waitFor(() => bench.inSync.includes(3) && bench.record.unsettled.length === 0)
      bench.moveTo(3)
      await bench.waitFor(() => bench.serves(3))
      return readsOld(bench, await bench.client(3))
    },
  ),
  schedule(
    'invalidation stamps are sent again after a replication stream breaks',
    ['marks-resent'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      bench.isolate(0)
      const answer = invalidateTags(client, bench.epoch, ['page'])
      await bench.time.advance(10)
      for (const peer of ['n1', 'n2']) bench.network.reset('n0', peer)
      bench.network.healAll()
      if ((await bench.run(answer)).status !== Status.ok) return 'the invalidation failed'
      return readsOld(bench, await takeOver(bench))
    },
  ),
  schedule(
    'a new primary gets the invalidation stamps that it has missed',
    ['marks-before-positions'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      // Wait until machine 2 has just sent a heartbeat to machine 1. The next heartbeat, which would tell machine 1
      // about the invalidation, is then as late as possible.
      const sender = bench.node(2).plane?.replicator.shipping.peer(1)
      const sentMs = sender?.lastSentMs
      await bench.waitFor(() => sender?.lastSentMs !== sentMs)
      bench.cut(0, 1)
      await bench.run(invalidateTags(client, bench.epoch, ['page'], { timeoutMs: 60 }))
      return readsOld(bench, await takeOver(bench))
    },
  ),
  schedule(
    'an invalidation hides a value whose load lease was granted before the invalidation',
    ['load-stamped-at-grant'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const token = await bench.run(fetchLease(client, 'k'))
      await bench.run(invalidateTags(client, bench.epoch, ['page']))
      await bench.run(fill(client, 'k', 'old', token ?? 0))
      return readsOld(bench, client)
    },
  ),
  schedule(
    'an invalidated value stays invalidated after it is rewritten in another form',
    ['rewrite-keeps-stamp'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      await bench.run(invalidateTags(client, bench.epoch, ['page']))
      await bench.run(rewrite(client, 'k', bench.epoch, bench.replica(0)?.lastSequence ?? 0))
      return (await bench.read(0, 'k')) === 'rewritten' ? readsOld(bench, client) : 'it was not rewritten'
    },
  ),
  schedule(
    'a majority read does not observe an invalidation that a failover could lose',
    ['marked-read-confirmed'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      bench.isolate(0)
      void invalidateTags(await bench.client(0), bench.epoch, ['page'])
      await bench.time.advance(10)
      if ((await readsOld(bench, client, ReadCode.majority << 2)) !== undefined) return undefined
      return readsOld(bench, await takeOver(bench))
    },
  ),
  schedule(
    'a later invalidation does not extend the time for which a stale entry is served',
    ['earliest-stale-end'],
    {},
    async (bench) => {
      const client = await withEntry(bench)
      for (const staleMs of [100, 60_000])
        await bench.run(invalidateTags(client, bench.epoch, ['page'], { staleMs }))
      await bench.time.advance(200)
      return readsOld(bench, client, LINEARIZABLE | Flag.allowStale)
    },
  ),
  clusterSchedule(
    'invalidation stamps are restored from the snapshot after a restart',
    ['snapshot-has-marks'],
    {
      nodes: 1,
      regions: [{ keepAfterLoss: true }],
      node: { snapshots: { intervalMs: 1000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } },
    },
    async (cluster) => {
      const cache = await cluster.connect()
      await cluster.run(cache.set('k', 'old'))
      await cluster.run(cache.invalidateTags('page'))
      await cluster.time.advance(3000)
      cluster.killNode(cluster.node(0))
      cluster.startNode(cluster.node(0))
      await cluster.waitFor(() => cluster.isServing(), 60_000)
      const found = await cluster.run(Promise.all([cache.get('k'), cache.get('k', { tags: 'page' })]))
      return found[0] === 'old' && found[1] === undefined
        ? undefined
        : `after the restart reads find ${found.join()}`
    },
  ),
  guarded(
    'a caller invalidates only the entries that it has permission to delete',
    'invalidation-within-grants',
    async (shop, admin) => {
      await shop.invalidateTags('t').catch(() => {})
      return admin.get('page:1')
    },
  ),
  guarded(
    'the invalidation stamps of a caller hide only entries that the caller has permission to delete',
    'mark-within-grants',
    async (shop, admin) => {
      await shop.invalidateTags('layout')
      return admin.get('page:1', { tags: 'layout' })
    },
  ),
]
