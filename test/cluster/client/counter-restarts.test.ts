/** Tests which time to live `count` restarts if the client has a default one. */

import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CountOptions } from '../../../src/client/options/client-options.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({ nodes: 1 })

const COUNTS: Readonly<
  Record<string, (cache: Cache, by: number, options: CountOptions) => Promise<unknown>>
> = {
  count: (cache, by, options) => cache.count('c', by, options),
  'an atomic group': (cache, by, options) => cache.atomic().count('c', by, options).execute(),
}

it.for(Object.entries(COUNTS))(
  "restartTtl in %s restarts the counter's own time to live, and gives the client's only to a new counter",
  async ([, count]) => {
    const { cache, run, time } = await open({ ttl: '10s' })
    const secondsAfter = async (by: number, options?: CountOptions): Promise<number> => {
      await time.advance('2s')
      await run(count(cache, by, { restartTtl: true, ...options }))
      return Math.round(Number(await run(cache.ttl('c'))) / 1000)
    }
    expect(await secondsAfter(1)).toBe(10)
    expect(await secondsAfter(1, { ttl: '1m' })).toBe(60)
    expect(await secondsAfter(1)).toBe(60)
    expect(await secondsAfter(0)).toBe(60)
  },
)
