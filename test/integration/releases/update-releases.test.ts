/** Tests `update` against nodes of earlier releases, which have no turns, on virtual time. */

import { expect, it, onTestFinished } from 'vitest'
import { openClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import type * as ownCluster from '../../../src/testing/test-cluster.ts'
import { fromDist } from '../../harness/dist.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'

it.each([RELEASES.atLevel8, RELEASES.last].filter(hasCommit))(
  'nodes of %s lose no update, and keep the expiry, the tags and the grace period',
  async (release) => {
    const earlier = await fromDist<typeof ownCluster>(buildRelease(release), 'testing/test-cluster.js')
    const cluster = await earlier.createTestCluster({ network: { slowShare: 0 } })
    onTestFinished(() => cluster.close())
    const settings = resolveSettings({ nodes: cluster.nodes.map(({ address }) => address), timeout: '30s' })
    const connect = (name: string) => {
      const host = cluster.clientHost(name)
      const ports = {
        clock: host,
        scheduler: host,
        random: cluster.random,
        dialer: cluster.network.dialer(host),
      }
      return openClient<number>(ports, settings)
    }
    const [cache, ...others] = await cluster.run(Promise.all([connect('a'), connect('b'), connect('c')]))
    for (const grace of [{}, { grace: '1h' }]) {
      await cluster.run(cache.set('k', 0, { ttl: '1m', tags: 't', ...grace }))
      const before = await cluster.run(cache.getEntry('k'))
      const count = async (client: typeof cache) => {
        for (let left = 20; left > 0; left--) await client.update('k', (sum = 0) => sum + 1)
      }
      await cluster.run(Promise.all([cache, ...others].map(count)))
      const after = await cluster.run(cache.getEntry('k'))
      expect(after).toMatchObject({ value: 60, tags: ['t'] })
      expect(Math.abs((after?.expiresAt ?? 0) - (before?.expiresAt ?? 0))).toBeLessThan(500)
      await cluster.time.advance(120_000)
      expect(await cluster.run(cache.get('k', { allowStale: true }))).toBe('grace' in grace ? 60 : undefined)
    }
  },
)
