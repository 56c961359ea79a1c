/** What the reference model does not compare about the absences that `negativeTtl` caches. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'

const NEGATIVE = { negativeTtl: '1h' } as const

async function start(): Promise<TestCluster> {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  return cluster
}

it('a cached absence of a versioned, encrypted region is no entry, and still spares the load', async () => {
  const cluster = await start()
  const client = await cluster.connect({ encryption: { keys: keysText('absence'), required: true } })
  const cache = client.region('default', { version: 'v2' })
  const load = vi.fn(() => undefined)
  for (let i = 0; i < 2; i++) await cluster.run(cache.getOrSet('k', load, NEGATIVE))
  expect(load).toHaveBeenCalledTimes(1)
  expect(await cluster.run(cache.has('k'))).toBe(false)
  expect(await cluster.run(cache.increment('k'))).toBe(1)
})

it('a rate limit replaces a cached absence', async () => {
  const cluster = await start()
  const cache = await cluster.connect()
  await cluster.run(cache.getOrSet('k', () => undefined, NEGATIVE))
  expect(await cluster.run(cache.rateLimit('k', { limit: 2, window: '1m' }))).toMatchObject({ remaining: 1 })
})

it('a near cache tells a stored undefined from a cached absence', async () => {
  const cluster = await start()
  const cache = await cluster.connect({ nearCache: true })
  await cluster.run(cache.set('stored', undefined))
  for (const key of ['stored', 'absent', 'stored', 'absent'])
    await cluster.run(cache.getOrSet(key, () => undefined, NEGATIVE))
  expect(await cluster.run(Promise.all([cache.has('stored'), cache.has('absent')]))).toEqual([true, false])
})

it('a watch reports a cached absence as a delete', async () => {
  const cluster = await start()
  const cache = await cluster.connect()
  await cluster.run(cache.set('k', 'old'))
  const watch = await cluster.run(cache.watch({ pattern: 'k' }))
  await cluster.run(cache.getOrSet('k', () => undefined, { ...NEGATIVE, fresh: true }))
  const { value } = await cluster.run(watch[Symbol.asyncIterator]().next())
  expect(value).toMatchObject({ type: 'delete', key: 'k' })
})
