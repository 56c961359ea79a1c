/**
 * Tests each integration and client feature in every kind of outage. The behaviour must always be the same as when all
 * nodes are dead, and must return to normal after the outage.
 */

import { createHmac } from 'node:crypto'
import { IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import { BentoCache, bentostore } from 'bentocache'
import { Cacheable } from 'cacheable'
import type { Request, Response } from 'express'
import session from 'express-session'
import { Keyv } from 'keyv'
import { expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { ringcacheBus, ringcacheDriver } from '../../../src/integrations/bentocache.ts'
import { RingcacheRateLimitStore } from '../../../src/integrations/express-rate-limit.ts'
import { RingcacheStore } from '../../../src/integrations/express-session.ts'
import { KeyvRingcache } from '../../../src/integrations/keyv.ts'
import { handlerOver } from '../../../src/integrations/next/handler.ts'
import { unstorageDriver } from '../../../src/integrations/unstorage.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { OUTAGES, timed } from '../../support/workloads/outages.ts'

/** Exercises the feature once, with a key that has not been used before. */
type Use = (key: string) => Promise<unknown>

interface Feature {
  open(cache: Cache, cluster: TestCluster): Use | Promise<Use>
  readonly served: unknown
  readonly away: unknown
}

const FAILS = expect.objectContaining({ code: expect.stringMatching(/^(UNAVAILABLE|NOT_READY)$/) })

/**
 * Calls `ask` twice with a loader.
 * @returns how often the loader ran
 */
async function loads(ask: (load: () => string) => Promise<unknown>): Promise<number> {
  let count = 0
  for (let i = 0; i < 2; i++) expect(await ask(() => `value ${++count}`)).toBe(`value ${count}`)
  return count
}

/** Returns a function that passes a request with an unknown session id through the express-session middleware. */
function sessions(store: RingcacheStore): Use {
  const middleware = session({ store, secret: 's', resave: false, saveUninitialized: false })
  return (key) =>
    new Promise((resolve, reject) => {
      const signature = createHmac('sha256', 's').update(key).digest('base64').replace(/=+$/, '')
      // A plain Node.js request is enough here, because the middleware uses nothing that Express adds.
      const request = new IncomingMessage(new Socket()) as Request
      request.headers.cookie = `connect.sid=${encodeURIComponent(`s:${key}.${signature}`)}`
      middleware(request, new ServerResponse(request) as Response, (error?: unknown) =>
        error ? reject(error) : resolve(request.session === undefined ? 'no session' : 'session'),
      )
    })
}

function stored(store: { set(key: string, value: string): Promise<unknown>; get: Use }): Use {
  return (key) => store.set(key, 'value').then(() => store.get(key))
}

const FEATURES: Readonly<Record<string, Feature>> = {
  'a health check': { open: (cache) => async () => cache.status, served: 'connected', away: 'disconnected' },
  'a read with a fallback': {
    open: (cache) => async (key) => {
      await cache.set(key, 'value').catch(() => {})
      return cache.get(key, { fallback: 'fallback' })
    },
    served: 'value',
    away: 'fallback',
  },
  getOrSet: { open: (cache) => (key) => loads((load) => cache.getOrSet(key, load)), served: 1, away: 2 },
  'getOrSet with a grace period and tags': {
    open: (cache) => (key) =>
      loads((load) => cache.getOrSet(key, load, { ttl: '1m', grace: '1m', tags: ['t'] })),
    served: 1,
    away: 2,
  },
  'read-through': {
    open: async (cache) => {
      let loaded = 0
      const load = async (keys: readonly string[]) => new Map(keys.map((key) => [key, ++loaded]))
      const region = await cache.region('default', { store: { load } })
      return async (key) => new Set([await region.get(key), await region.get(key)]).size
    },
    served: 1,
    away: 2,
  },
  'sessions that are skipped': {
    open: (cache) => sessions(new RingcacheStore({ cache, whenDisconnected: 'skip' })),
    served: 'session',
    away: 'no session',
  },
  'sessions of a store that is created in the outage': {
    open: (cache) => (key) => {
      const store = new RingcacheStore({ cache, whenDisconnected: 'skip' })
      return sessions(store)(key).finally(() => store.close())
    },
    served: 'session',
    away: 'no session',
  },
  'sessions that fail': {
    open: (cache) => sessions(new RingcacheStore({ cache })),
    served: 'session',
    away: FAILS,
  },
  'rate limits': {
    open: (cache) => {
      const store = new RingcacheRateLimitStore({ cache, prefix: 'limit:' })
      store.init({ windowMs: 60_000 })
      return async (key) => (await store.increment(key)).totalHits
    },
    served: 1,
    away: FAILS,
  },
  'Keyv, as cache-manager and NestJS use it': {
    open(cache) {
      const keyv = new Keyv({ store: new KeyvRingcache(cache) })
      keyv.on('error', () => {})
      return stored(keyv)
    },
    served: 'value',
    away: undefined,
  },
  Cacheable: {
    open: (cache) => {
      const open = () => new Cacheable({ secondary: new Keyv({ store: new KeyvRingcache(cache) }) })
      const [writer, reader] = [open(), open()]
      return (key) => writer.set(key, 'value').then(() => reader.get(key))
    },
    served: 'value',
    away: undefined,
  },
  BentoCache: {
    open: (cache) => {
      const store = bentostore().useL2Layer(ringcacheDriver({ cache }))
      const bento = new BentoCache({ default: 'store', stores: { store }, suppressL2Errors: true })
      return (key) => loads((factory) => bento.getOrSet({ key, factory }))
    },
    served: 1,
    away: 2,
  },
  'the bus of BentoCache': {
    open: async (cache, cluster) => {
      const open = (id: string) => ringcacheBus({ cache }).factory({}).setId(id)
      const [sender, received] = [open('sender'), new Set<string>()]
      await open('receiver').subscribe('bus', ({ keys }: { keys: string[] }) => received.add(keys.join()))
      return async (key) => {
        await sender.publish('bus', { type: 'delete', keys: [key] })
        await sleep(cluster.time, 50)
        return received.has(key)
      }
    },
    served: true,
    away: FAILS,
  },
  unstorage: {
    open: (cache) => {
      const { setItem, getItem } = unstorageDriver({ cache })
      return stored({ set: setItem, get: getItem })
    },
    served: 'value',
    away: FAILS,
  },
  'Next.js': {
    open: (cache, cluster) => {
      const host = cluster.clientHost('app')
      const Handler = handlerOver({
        cache: async () => cache,
        clock: host,
        scheduler: host,
        random: new SeededRandom(1),
        timeOriginMs: 0,
        warn: () => {},
        servesBuild: true,
        buildOf: async () => 'build',
      })
      const request = () => new Handler({ _requestHeaders: {}, maxMemoryCacheSize: 100_000 })
      const page = { kind: 'APP_PAGE', html: 'page', headers: {} }
      return async (key) => {
        const renderer = request()
        await renderer.get(key, page)
        await renderer.set(key, page, { cacheControl: { revalidate: 60, expire: 3600 } })
        return request().get(key, page)
      }
    },
    served: expect.objectContaining({ cacheControl: expect.objectContaining({ revalidate: 60 }) }),
    // During an outage, the Next.js instance serves its local copy of the page, marked as stale.
    away: expect.objectContaining({ cacheControl: expect.objectContaining({ revalidate: 1 }) }),
  },
}

it.each(Object.entries(OUTAGES))(
  'integrations and client features fall back at once when %s, and recover after the outage',
  async (_, outage) => {
    const cluster = await createTestCluster({ network: { slowShare: 0 } })
    onTestFinished(() => cluster.close())
    const opened: { name: string; feature: Feature; cache: Cache; use: Use }[] = []
    for (const [name, feature] of Object.entries(FEATURES)) {
      const cache = await cluster.connect()
      opened.push({
        name,
        feature,
        cache,
        use: await cluster.run(Promise.resolve(feature.open(cache, cluster))),
      })
    }
    let keys = 0
    async function check(state: 'served' | 'away'): Promise<void> {
      // Each feature is used with enough keys to reach every node.
      for (const { name, feature, use } of opened)
        for (let i = 0; i < 5; i++) {
          const { result, ms } = await timed(cluster, () => use(`key${keys++}`))
          expect.soft(result, `${name}, ${state}`).toEqual(feature[state])
          if (state === 'away') expect.soft(ms, name).toBeLessThan(20)
        }
    }

    await check('served')
    outage.begin(cluster)
    // Make a call on each client. The simulated network has no pings, so only a call lets a client notice that every
    // node hangs.
    for (const { cache } of opened) void cache.get('key').catch(() => {})
    await cluster.time.advance(7000)
    await check('away')
    outage.end(cluster)
    await cluster.time.advance(10_000)
    await check('served')
  },
)
