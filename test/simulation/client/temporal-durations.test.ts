/** Tests that a `Temporal.Duration` is accepted wherever code takes a duration. */

/// <reference lib="esnext.temporal" />

import { expect, it, onTestFinished } from 'vitest'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { unstorageDriver } from '../../../src/integrations/unstorage.ts'
import { parseDurationMs } from '../../../src/kernel/units.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

const SECOND = Temporal.Duration.from({ seconds: 1 })
const HOUR = Temporal.Duration.from({ hours: 1 })

async function start() {
  const regions = [{ name: 'default' }, { name: 'hourly', ttl: HOUR }]
  const cluster = await createTestCluster({ nodes: 1, node: { partitionCount: 2 }, regions })
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect() }
}

it.each([
  ['PT0S', 0],
  ['PT0.0015S', 1.5],
  ['PT1H30M', 5_400_000],
  ['P2DT1S', 172_801_000],
])('the duration %s has %d milliseconds', (text, ms) => {
  expect(parseDurationMs(Temporal.Duration.from(text))).toBe(ms)
})

it.each([
  ['P1W', 'give days or smaller units'],
  ['P1M', 'give days or smaller units'],
  ['P1YT1S', 'give days or smaller units'],
  ['-PT1S', 'ttl is "-PT1S"'],
  ['PT0S', 'give at least 1 millisecond'],
])('the time to live %s is refused', async (text, advice) => {
  const { cache } = await start()
  await expect(cache.set('k', 1, { ttl: Temporal.Duration.from(text) })).rejects.toMatchObject({
    code: 'INVALID_ARGUMENT',
    message: expect.stringContaining(advice),
  })
})

it('a Temporal.Duration sets the time to live of entries in calls, regions and integrations', async () => {
  const { cluster, cache } = await start()
  const hourly = cache.region('hourly')
  const limits = { timeout: SECOND, hardTimeout: SECOND, grace: SECOND, negativeTtl: SECOND }
  await cluster.run(
    Promise.all([
      cache.set('set', 1, { ttl: HOUR }),
      cache.set('expire', 1),
      cache.expire('expire', HOUR),
      cache.getOrSet('load', () => 1, { ttl: HOUR, ...limits }),
      cache.update('update', () => 1, { ttl: HOUR }),
      cache.batch().increment('batch', 1, { ttl: HOUR }).execute(),
      cache.rateLimit('limit', { limit: 1, window: HOUR, blockFor: HOUR }),
      unstorageDriver({ cache, ttl: HOUR }).setItem('item', '1'),
      hourly.set('k', 1),
    ]),
  )
  const counts = async (): Promise<number[]> =>
    (await cluster.run(Promise.all([cache.keys('*'), hourly.keys('*')]))).map((keys) => keys.length)
  await cluster.time.advance(HOUR.subtract({ minutes: 1 }))
  expect(await counts()).toEqual([7, 1])
  await cluster.time.advance(Temporal.Duration.from({ minutes: 2 }))
  expect(await counts()).toEqual([0, 0])
})

it('a Temporal.Duration sets the time to live of a lock and the wait for it', async () => {
  const { cluster, cache } = await start()
  await cluster.run(cache.lock('k', { ttl: SECOND.add(SECOND) }))
  await expect(cluster.run(cache.lock('k', { waitTimeout: SECOND }))).rejects.toThrow('for 1000 ms')
  await cluster.time.advance(SECOND.add(SECOND))
  expect(await cluster.run(cache.tryLock('k'))).toBeDefined()
})

it('a Temporal.Duration is accepted in the options of a client and in the configuration of a node', () => {
  expect(resolveSettings({ ttl: HOUR, timeout: SECOND, connectTimeout: SECOND })).toMatchObject({
    ttlMs: 3_600_000,
    timeoutMs: 1000,
    connectTimeoutMs: 1000,
  })
  const config = { nodes: [{ id: 'a', address: '127.0.0.1:7401' }], limits: { timeoutMax: SECOND } }
  expect(resolveClusterConfig(config).limits.timeoutMaxMs).toBe(1000)
})
