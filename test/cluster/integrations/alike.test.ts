/** Runs the same situations on all integrations that store values under the application's keys. */

import { promisify } from 'node:util'
import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { Keyv } from 'keyv'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { connect } from '../../../src/client/connect.ts'
import { ringcacheBus, ringcacheDriver } from '../../../src/integrations/bentocache.ts'
import type { CacheOrOptions } from '../../../src/integrations/cache-source.ts'
import { RingcacheRateLimitStore } from '../../../src/integrations/express-rate-limit.ts'
import { RingcacheStore } from '../../../src/integrations/express-session.ts'
import { KeyvRingcache } from '../../../src/integrations/keyv.ts'
import unstorageDriver from '../../../src/integrations/unstorage.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

interface Store {
  write(key: string): Promise<unknown>
  read(key: string): Promise<unknown>
  clear(): Promise<unknown>
  close(): Promise<unknown>
}

const STORES: Record<string, (cache: CacheOrOptions, prefix?: string) => Store> = {
  Keyv(cache, prefix = 'p') {
    const keyv = new Keyv({
      store: new KeyvRingcache(cache),
      throwOnErrors: true,
      namespace: prefix,
    })
    return {
      write: (key) => keyv.set(key, 1),
      read: (key) => keyv.get(key),
      clear: () => keyv.clear(),
      close: () => keyv.disconnect(),
    }
  },
  BentoCache(cache, prefix = 'p') {
    const driver = ringcacheDriver({ cache }).factory({ cache, prefix })
    return {
      write: (key) => driver.set(key, '1'),
      read: (key) => driver.get(key),
      clear: () => driver.clear(),
      close: () => driver.disconnect(),
    }
  },
  unstorage(cache, base = 'p') {
    const driver = unstorageDriver({ cache, base })
    return {
      write: (key) => driver.setItem(key, '1'),
      read: (key) => driver.getItem(key),
      clear: () => driver.clear(''),
      close: () => driver.dispose(),
    }
  },
  'express-session'(cache, prefix = 'p:') {
    const store = new RingcacheStore({ cache, prefix })
    return {
      write: (key) => promisify(store.set.bind(store))(key, { cookie: { originalMaxAge: null } } as never),
      read: promisify(store.get.bind(store)),
      clear: promisify(store.clear.bind(store)),
      close: () => store.close(),
    }
  },
  'express-rate-limit'(cache) {
    const store = new RingcacheRateLimitStore({ cache, prefix: 'p:' })
    store.init({ windowMs: 600_000 })
    return {
      write: (key) => store.increment(key),
      read: (key) => store.get(key),
      clear: () => store.resetAll(),
      close: () => store.shutdown(),
    }
  },
}

describe.for(Object.entries(STORES))('%s', ([, open]) => {
  it('stores, tells apart and clears long and unusual keys', async () => {
    const store = open({ ...PATIENT, embedded: { memory: '64mb' } })
    onTestFinished(async () => void (await store.close()))
    for (const key of [`/products?${'id=1&'.repeat(1000)}`, 'größe'.repeat(200), 'a*[b]\\ {c}']) {
      await store.write(key)
      expect([await store.read(key), await store.read(`${key}2`)].map(Boolean)).toEqual([true, false])
      await store.clear()
      expect(await store.read(key)).toBeFalsy()
    }
  })

  it('reports an outage in which it starts, and works afterwards', async () => {
    const cluster = await createTestCluster({ nodes: 1 })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect()
    for (const node of cluster.nodes) cluster.killNode(node)
    const store = open(cache)
    await expect(cluster.run(store.write('k'))).rejects.toThrow(CacheError)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.time.advance(15_000)
    await cluster.run(store.write('k'))
    expect(await cluster.run(store.read('k'))).toBeTruthy()
  })
})

describe('a library without a prefix', () => {
  // The store of express-rate-limit requires a prefix.
  const libraries = Object.entries(STORES).filter(([name]) => name !== 'express-rate-limit')

  async function openCluster(): Promise<TestCluster> {
    const cluster = await createTestCluster({ nodes: 1 })
    onTestFinished(() => cluster.close())
    return cluster
  }

  it.for(libraries)(
    '%s clears only its own entries, and only those under its keyPrefix',
    async ([name, open]) => {
      const cluster = await openCluster()
      const caches = await Promise.all(
        ['', 'shop:', 'x'.repeat(300)].map((keyPrefix) => cluster.connect({ keyPrefix })),
      )
      const [whole] = caches as [Cache]
      for (const cache of caches) {
        await cluster.run(cache.set('direct', 1))
        await cluster.run(open(cache, 'p').write('prefixed'))
        for (const [other, openOther] of libraries) await cluster.run(openOther(cache, '').write(other))
      }
      const remaining = new Set(await cluster.run(whole.keys()))
      for (const cache of caches) {
        await cluster.run(open(cache, '').clear())
        expect(remaining.delete((cache as CacheClient).keyPrefix + name)).toBe(true)
        expect(new Set(await cluster.run(whole.keys()))).toEqual(remaining)
      }
    },
  )

  it("clears what Keyv's setMany and the namespaces of BentoCache have written", async () => {
    const cluster = await openCluster()
    const cache = await cluster.connect()
    const keyv = new KeyvRingcache(cache)
    const bento = ringcacheDriver({ cache }).factory({ cache, prefix: '' })
    await cluster.run(keyv.setMany([{ key: 'a', value: 1 }]))
    await cluster.run(bento.namespace('users').namespace('admins').set('b', '1'))
    await cluster.run(keyv.clear())
    expect(await cluster.run(cache.keys())).toEqual(['users:admins:b'])
    await cluster.run(bento.clear())
    expect(await cluster.run(cache.keys())).toEqual([])
  })
})

it('BentoCache drops the local copies from before a first subscription that succeeds late', async () => {
  const cache = await connect({ ...PATIENT, embedded: { memory: '64mb' } })
  onTestFinished(() => cache.close())
  const open = () => {
    const store = bentostore()
      .useL1Layer(memoryDriver())
      .useL2Layer(ringcacheDriver({ cache }))
      .useBus(ringcacheBus({ cache }))
    return new BentoCache({ default: 'store', stores: { store } })
  }
  const outage = vi
    .spyOn(cache, 'subscribe')
    .mockRejectedValue(new CacheError('UNAVAILABLE', 'no node answers'))
  const [late, other] = [open(), open()]
  await late.set({ key: 'k', value: 'old' })
  await other.set({ key: 'k', value: 'new' })
  outage.mockRestore()
  await expect.poll(() => late.get({ key: 'k' })).toBe('new')
  await Promise.all([late.disconnectAll(), other.disconnectAll()])
})
