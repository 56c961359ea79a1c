/** Tests, on virtual time, that clients of version 1.0.0 work with nodes of this release, and the other way round. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import * as ownClient from '../../../src/client/cache-client.ts'
import * as ownOptions from '../../../src/client/options/client-options.ts'
import * as ownCluster from '../../../src/testing/test-cluster.ts'
import { fromDist } from '../../harness/dist.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'

const earlier = <T>(module: string): Promise<T> => fromDist<T>(buildRelease(RELEASES.atLevel8), module)

async function start(old: 'client' | 'nodes') {
  const { createTestCluster } =
    old === 'nodes' ? await earlier<typeof ownCluster>('testing/test-cluster.js') : ownCluster
  const { openClient } =
    old === 'client' ? await earlier<typeof ownClient>('client/cache-client.js') : ownClient
  const { resolveSettings } =
    old === 'client' ? await earlier<typeof ownOptions>('client/options/client-options.js') : ownOptions
  const cluster = await createTestCluster({ network: { slowShare: 0 } })
  onTestFinished(() => cluster.close())
  const host = cluster.clientHost('app')
  const ports = { clock: host, scheduler: host, random: cluster.random, dialer: cluster.network.dialer(host) }
  const settings = resolveSettings({ nodes: cluster.nodes.map(({ address }) => address), timeout: '30s' })
  const cache: Cache = await cluster.run(openClient(ports, settings))
  await cluster.run(cache.keys())
  return { cluster, cache }
}

describe.runIf(hasCommit(RELEASES.atLevel8)).each(['client', 'nodes'] as const)(
  'with the %s of version 1.0.0',
  (old) => {
    it('a burst of reads and writes runs in order, even if some responses are lost', async () => {
      const { cluster, cache } = await start(old)
      cluster.time.after(5, () => {
        const release = cluster.network.hold(({ to }) => to === 'app')
        cluster.time.after(50, () => {
          for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
          release()
        })
      })
      const round = () => [
        cache.delete('k'),
        cache.has('k'),
        cache.increment('k'),
        cache.get('k'),
        cache.delete('k'),
      ]
      const results = await cluster.run(Promise.all(Array.from({ length: 20 }, () => Promise.all(round()))))
      expect(results).toEqual(results.map(() => [false, false, 1, 1, true]))
    })

    it('a tag invalidation also removes the entries of an earlier mset that is still in flight', async () => {
      const { cluster, cache } = await start(old)
      const entries = Array.from({ length: 10_000 }, (_, i) => [`key:${i}`, i] as const)
      await cluster.run(Promise.all([cache.mset(entries, { tags: 't' }), cache.invalidateTags('t')]))
      expect(await cluster.run(cache.keys())).toEqual([])
    })

    it('clients of the old and the new release share a single load of a missing key', async () => {
      const { cluster, cache } = await start(old)
      const other = await cluster.connect({}, 'other')
      let loads = 0
      const load = () => new Promise((resolve) => cluster.time.after(700, () => resolve(++loads)))
      const calls = [other, cache, other, cache].map((client) => client.getOrSet('k', load))
      expect(await cluster.run(Promise.all(calls))).toEqual([1, 1, 1, 1])
    })
  },
)
