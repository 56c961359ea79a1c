/**
 * Scripted fault scenarios for tag invalidation. Invalidated entries must stay hidden on every replica and on every
 * later primary.
 */

import { shown, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient } from '../../support/protocol/raw-client.ts'
import { fill, getWithTags, invalidate } from '../../support/protocol/raw-loading.ts'
import { clusterSchedule } from './cluster-schedule.ts'
import { LINEARIZABLE, type RuleBench, type Schedule, schedule } from './schedule.ts'

/** Enough entries that removing them after an invalidation takes a while. */
const ENTRIES = 600

async function store(bench: RuleBench, client: RawClient, tag: string): Promise<string[]> {
  const keys = Array.from({ length: ENTRIES }, (_, i) => `${tag}-${i}`)
  await bench.run(Promise.all(keys.map((key) => fill(client, key, 'old', 0, [tag]))))
  return keys
}

/** @returns a description of the failure if any of the entries can be read */
async function checkAllHidden(
  bench: RuleBench,
  client: RawClient,
  keys: readonly string[],
): Promise<string | undefined> {
  const results = await bench.run(Promise.all(keys.map((key) => client.get(key, LINEARIZABLE))))
  const found = results.filter((result) => shown(result) !== 'absent').length
  return found === 0 ? undefined : `${found} invalidated entries are read`
}

export const TAG_SCHEDULES: readonly Schedule[] = [
  schedule(
    'invalidated entries stay hidden on the next primary',
    ['invalidation-hides'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const keys = await store(bench, client, 't')
      await bench.run(invalidate(client, ['t']))
      bench.die(0)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      return checkAllHidden(bench, await bench.client(next), keys)
    },
  ),
  schedule(
    'invalidated entries stay hidden until they are removed',
    ['hidden-until-removed'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const keys = await store(bench, client, 't')
      const first = invalidate(client, ['t'])
      const second = invalidate(client, ['u'])
      const harm = await checkAllHidden(bench, client, keys)
      await bench.run(Promise.all([first, second]))
      return harm
    },
  ),
  schedule(
    'a learner learns which tags were invalidated',
    ['copy-has-invalidations'],
    { nodes: 4 },
    async (bench) => {
      const client = await bench.client(0)
      await bench.run(client.set('k', text('old')))
      await bench.time.advance(20)
      await bench.run(invalidate(client, ['page']))
      bench.addLearner(3)
      await bench.waitFor(() => bench.inSync.includes(3))
      await bench.waitFor(() => bench.record.unsettled.length === 0)
      bench.moveTo(3)
      await bench.waitFor(() => bench.serves(3))
      const found = shown(await bench.run(getWithTags(await bench.client(3), 'k', ['page'])))
      return found === 'absent' ? undefined : `an entry older than the invalidation is read: ${found}`
    },
  ),
  clusterSchedule(
    'an invalidation reaches partitions that move to another primary during the call',
    ['invalidation-by-partition'],
    { node: { partitionCount: 64 } },
    async (cluster) => {
      const cache = await cluster.connect()
      await cluster.run(
        cache.mset(
          Array.from({ length: 200 }, (_, i) => [`k${i}`, 'old'] as const),
          { tags: 't' },
        ),
      )
      const invalidated = cache.invalidateTags('t')
      cluster.killNode(cluster.node(2))
      await cluster.run(invalidated)
      return (await cluster.run(cache.keys())).length === 0 ? undefined : 'invalidated entries are read'
    },
  ),
  clusterSchedule(
    'an invalidation in stale mode keeps a running load from storing its value as fresh',
    ['tag-refuses-load'],
    {},
    async (cluster) => {
      const cache = await cluster.connect()
      const load = (): Promise<string> => cache.invalidateTags('t', { mode: 'stale' }).then(() => 'old')
      await cluster.run(cache.getOrSet('k', load, { tags: 't', grace: '1m' }))
      return (await cluster.run(cache.has('k'))) ? 'old data is fresh' : undefined
    },
  ),
]
