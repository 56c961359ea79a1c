/**
 * Tests the Next.js cache handlers on a simulated cluster, by calling them as Next.js does. test/packages/next tests
 * them with the real Next.js.
 *
 * A "start record" is an empty entry that is written before a render, and is used to detect later invalidations.
 */

import { randomBytes } from 'node:crypto'
import fs from 'node:fs/promises'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { connect } from '../../../src/index.ts'
import type { IncrementalValue } from '../../../src/integrations/next/entries.ts'
import { handlerOver } from '../../../src/integrations/next/handler.ts'
import { type IncrementalCacheHandler, KEPT_MAX } from '../../../src/integrations/next/incremental-cache.ts'
import { UNCONFIRMED_MAX } from '../../../src/integrations/next/invalidations.ts'
import { RECENT_MAX } from '../../../src/integrations/next/recent.ts'
import { NESTING_MAX, RENDER_MS_MAX } from '../../../src/integrations/next/results.ts'
import type { UseCacheEntry } from '../../../src/integrations/next/use-cache.ts'
import { createCacheHandler } from '../../../src/integrations/next.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { sized } from '../../support/runner/test-size.ts'

const PAGE = { kind: 'APP_PAGE' }
const CACHE_LIFETIME = { cacheControl: { revalidate: false, expire: 3600 } } as const

let cluster: TestCluster
const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)

function page(html: string, tags: readonly string[]) {
  const segmentData = new Map([['/_tree', Buffer.from(html)]])
  return { ...PAGE, html, segmentData, headers: { 'x-next-cache-tags': tags.join(',') } }
}

/**
 * Returns a stream of `text` that can be read at once. The stream of a Blob would wait for real event-loop turns,
 * during which virtual time would advance.
 */
function streamOf(text: string): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      controller.enqueue(new TextEncoder().encode(text))
      controller.close()
    },
  })
}

/** Simulates one process of the Next.js application, with its own client and cache handler. */
async function instance(name: string, maxMemoryCacheSize = 0) {
  const cache = await cluster.connect({ timeout: '1s' }, name)
  const host = cluster.clientHost(name)
  const warnings: string[] = []
  const Handler = handlerOver({
    cache: async () => cache,
    clock: host,
    scheduler: host,
    random: new SeededRandom(cluster.random.uint32()),
    timeOriginMs: 0,
    warn: (code) => warnings.push(code),
    servesBuild: maxMemoryCacheSize > 0,
    buildOf: async () => 'build',
  })
  const request = () => new Handler({ _requestHeaders: {}, maxMemoryCacheSize })
  const get = (key: string) => run(request().get(key, PAGE))
  /** Begins a page render, and returns a function that finishes the render by storing its result. */
  const begin = async (key: string) => {
    const handler = request()
    await run(handler.get(key, PAGE))
    return (value: IncrementalValue) => run(handler.set(key, value, CACHE_LIFETIME))
  }
  const render = async (key: string, value: IncrementalValue) => (await begin(key))(value)
  /** Begins a call of a 'use cache' function, and returns a function that finishes the call by storing its result. */
  const beginCall = async (key: string, softTags: string[] = []) => {
    await run(Handler.get(key, softTags))
    const times = { timestamp: host.monotonicMs(), stale: 1, revalidate: 60, expire: Infinity }
    return (text: string, tags: string[], changes: Partial<UseCacheEntry> = {}) =>
      run(Handler.set(key, Promise.resolve({ ...times, tags, value: streamOf(text), ...changes })))
  }
  const textOf = async (key: string, softTags: string[] = []) => {
    const entry = await run(Handler.get(key, softTags))
    return entry && new Response(entry.value).text()
  }
  return { Handler, cache, host, warnings, request, get, begin, render, beginCall, textOf }
}

describe('the Next.js cache handlers', () => {
  let a: Awaited<ReturnType<typeof instance>>
  let b: typeof a

  beforeEach(async () => {
    cluster = await createTestCluster({ nodes: sized(1, 3) })
    a = await instance('a')
    b = await instance('b')
  })
  afterEach(() => cluster.close())

  it('a page can be read through one handler and stored through another, unless it is invalidated in between', async () => {
    for (const [key, isInvalidated] of [
      ['/kept', false],
      ['/outdated', true],
    ] as const) {
      const writer = a.request()
      await a.get(key)
      if (isInvalidated) await run(b.cache.invalidateTags('product'))
      await a.get(key)
      await run(writer.set(key, page('upgraded', ['product']), CACHE_LIFETIME))
      expect((await b.get(key)) === null).toBe(isInvalidated)
    }
  })

  describe('local copies in the memory of an app instance', () => {
    const DATA = { kind: 'FETCH', tags: ['product'], softTags: ['_N_T_/list'] }
    const stale = (html: string) => ({ value: { html }, cacheControl: { revalidate: 1 } })
    let c: typeof a

    function stopCluster(): void {
      for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
    }

    async function fetchData(): Promise<void> {
      const handler = c.request()
      await run(handler.get('data', DATA))
      await run(handler.set('data', { kind: 'FETCH', revalidate: 60 }, { fetchCache: true, tags: DATA.tags }))
    }

    beforeEach(async () => {
      c = await instance('c', 100_000)
    })

    it('an instance serves its copies as stale during a cluster outage, and replaces them with new renders', async () => {
      await a.render('/', page('one', []))
      await c.get('/')
      await (await c.beginCall('call'))('one', [])
      stopCluster()
      expect([await c.get('/'), await a.get('/')]).toMatchObject([stale('one'), null])
      expect(await run(c.Handler.get('call', []))).toMatchObject({ revalidate: 1 })
      await c.render('/', page('two', []))
      await (await c.beginCall('call'))('two', [])
      expect([await c.get('/'), await c.textOf('call')]).toMatchObject([stale('two'), 'two'])
    })

    it('an instance drops its copy after a miss in the cluster', async () => {
      await c.render('/', page('one', ['product']))
      await run(a.cache.invalidateTags('product'))
      await c.get('/')
      stopCluster()
      expect(await c.get('/')).toBeNull()
    })

    it('an instance serves no copy during an outage if another instance has already invalidated the page', async () => {
      await c.render('/', page('one', ['product']))
      await c.render('/other', page('one', ['other']))
      await run((await instance('d', 1)).request().revalidateTag('product'))
      await cluster.time.advance(100)
      stopCluster()
      expect([await c.get('/'), await c.get('/other')]).toMatchObject([null, stale('one')])
    })

    it.each([
      { tags: ['other'], isKept: true },
      { tags: ['product'], isKept: false },
      { tags: ['_N_T_/list'], isKept: false },
      { tags: Array.from({ length: RECENT_MAX }, (_, i) => `other${i}`), isKept: false },
    ])(
      'revalidateTag drops all possibly affected copies during a cluster outage (first tag: $tags.0)',
      async ({ tags, isKept }) => {
        await fetchData()
        stopCluster()
        await run(c.request().revalidateTag(tags))
        expect((await run(c.request().get('data', DATA))) !== null).toBe(isKept)
        await fetchData()
        expect(await run(c.request().get('data', DATA))).not.toBeNull()
      },
    )

    it('revalidateTag works during an outage, both for a running render and with an expire time', async () => {
      c.request()
      stopCluster()
      await c.render('/profile', page('one', ['list']))
      const end = await c.begin('/')
      await run(c.request().revalidateTag('product'))
      await run(c.request().revalidateTag(['product', 'list'], { expire: 60 }))
      await end(page('one', ['product']))
      expect([await c.get('/'), await c.get('/profile')]).toMatchObject([null, stale('one')])
      await cluster.time.advance(60_000)
      expect(await c.get('/profile')).toBeNull()
    })

    it('a copy expires at the time set by revalidateTag, despite stale hits and malformed invalidation messages', async () => {
      await c.render('/', page('one', ['list']))
      await run(c.request().revalidateTag('list', { expire: 60 }))
      await c.get('/')
      for (const message of [null, 'list', { tags: [1], staleMs: 0 }, { tags: ['list'] }])
        await run(a.cache.publish('next:invalidated', message))
      await cluster.time.advance(100)
      stopCluster()
      expect(await c.get('/')).toMatchObject(stale('one'))
      await cluster.time.advance(60_000)
      expect(await c.get('/')).toBeNull()
    })

    it('an instance drops its copy even if another instance has to retry the invalidation', async () => {
      const d = await instance('d', 1)
      await c.render('/', page('one', ['product']))
      vi.spyOn(d.cache, 'invalidateTags').mockRejectedValueOnce(new CacheError('TIMEOUT', 'no answer'))
      await run(d.request().revalidateTag('product'))
      await c.get('/')
      await cluster.time.advance(2000)
      stopCluster()
      expect(await c.get('/')).toBeNull()
    })

    it('an instance keeps no copies while it lacks permission to subscribe to invalidations', async () => {
      vi.spyOn(c.cache, 'subscribe').mockRejectedValueOnce(new CacheError('PERMISSION_DENIED', 'no rule'))
      await c.render('/refused', page('one', []))
      await c.get('/refused')
      await cluster.time.advance(61_000)
      await c.render('/allowed', page('one', []))
      expect(c.warnings).toEqual(['RINGCACHE_NEXT_UNCACHED'])
      stopCluster()
      expect([await c.get('/refused'), await c.get('/allowed')]).toMatchObject([null, stale('one')])
    })

    it('a page rendered from a local copy is not written to the cluster', async () => {
      await fetchData()
      await run(a.cache.invalidateTags('product'))
      const end = await c.begin('/')
      vi.spyOn(c.cache, 'get').mockRejectedValueOnce(new Error('no answer'))
      expect(await run(c.request().get('data', DATA))).not.toBeNull()
      await end(page('made of the copy', ['product']))
      expect(await a.get('/')).toBeNull()
    })

    it('the copies stay within the maxMemoryCacheSize of Next.js', async () => {
      for (const key of ['/1', '/2', '/3']) await c.render(key, page(key.repeat(10_000), []))
      stopCluster()
      const found = [await c.get('/1'), await c.get('/2'), await c.get('/3')]
      expect(found.map((entry) => entry !== null)).toEqual([false, true, true])
    })
  })

  it('a tag that Next.js has percent-encoded is invalidated by both its encoded and its plain form', async () => {
    for (const tag of ['t-käse 100%', 't-k%C3%A4se 100%']) {
      await a.render('/', page('one', ['t-k%C3%A4se 100%']))
      expect(await a.get('/')).not.toBeNull()
      await run(b.cache.invalidateTags(tag))
      expect(await a.get('/')).toBeNull()
    }
    await run(b.cache.set('own', 1, { tags: ['t-käse'] }))
    await run(a.request().revalidateTag('t-k%C3%A4se'))
    expect(await run(b.cache.has('own'))).toBe(false)
  })

  it('another instance reads a stored page with its buffers and lifetime, and also a stored not-found result', async () => {
    const key = `/${'long'.repeat(1000)}`
    await a.render(key, page('one', ['t']))
    await a.render('/missing', null)
    expect(await b.get(key)).toMatchObject({ value: page('one', ['t']), ...CACHE_LIFETIME })
    expect(await b.get('/missing')).toMatchObject({ value: null })
    await cluster.time.advance(1000)
    expect(a.warnings).toEqual([])
  })

  it('a page with 200 tags is invalidated by any of them, including a very long tag', async () => {
    const tags = [...Array.from({ length: 199 }, (_, i) => `t${i}`), 'x'.repeat(1024)]
    for (const tag of ['t0', 't63', 't198', 'x'.repeat(1024)]) {
      await a.render('/', page('one', tags))
      expect(await a.get('/')).not.toBeNull()
      await run(b.request().revalidateTag(tag))
      expect(await a.get('/')).toBeNull()
    }
  })

  it('a render that began before an invalidation is not served, even if it finishes after a newer render', async () => {
    const endOld = await a.begin('/')
    await run(b.request().revalidateTag('t'))
    await a.render('/', page('new', ['t']))
    await endOld(page('old', ['t']))
    expect(await b.get('/')).toBeNull()

    const endOldCall = await a.beginCall('k')
    await run(b.Handler.updateTags(['u']))
    await (await a.beginCall('k'))('new', ['u'])
    await a.beginCall('k')
    await endOldCall('old', ['u'])
    expect(await b.textOf('k')).toBeUndefined()
  })

  it("a page is not stored if it may have used a 'use cache' call that began before an invalidation", async () => {
    const endCall = await a.beginCall('k')
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    await endCall('old', ['t'])
    await endPage(page('old', ['t']))
    expect(await b.get('/')).toBeNull()
    await a.render('/', page('new', ['t']))
    expect(await b.get('/')).not.toBeNull()
  })

  /**
   * Finishes a 'use cache' call that has the tag `t`. Virtual time does not advance, so the call's result is still
   * being stored when this function returns.
   */
  async function endWithoutWait(timestamp: number) {
    const value = new ReadableStream<Uint8Array>({ start: (controller) => controller.close() })
    const entry = { value, tags: ['t'], timestamp, stale: 1, revalidate: 60, expire: 60 }
    const stored = a.Handler.set('k', Promise.resolve(entry))
    await new Promise((resolve) => setImmediate(resolve))
    return { stored }
  }

  it("a page is not stored if it finishes while an outdated 'use cache' result is still being stored", async () => {
    await run(a.Handler.get('k', []))
    const timestamp = a.host.monotonicMs()
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    const { stored } = await endWithoutWait(timestamp)
    await endPage(page('old', ['t']))
    await run(stored)
    expect(await b.get('/')).toBeNull()
  })

  it("a page is not stored if it begins while an outdated 'use cache' result is still being stored", async () => {
    await run(a.Handler.get('k', []))
    const timestamp = a.host.monotonicMs()
    await run(b.Handler.updateTags(['t']))
    vi.spyOn(a.cache, 'expire').mockImplementationOnce(() => sleep(a.host, 500).then(() => true))
    const { stored } = await endWithoutWait(timestamp)
    await cluster.time.advance(100)
    const endPage = await a.begin('/')
    await run(stored)
    await endPage(page('old', ['t']))
    expect(await b.get('/')).toBeNull()
  })

  it("a page is not stored if it may have used a 'use cache' call that failed to record its start in the cache", async () => {
    vi.spyOn(a.cache, 'set').mockRejectedValueOnce(new Error('away'))
    const endCall = await a.beginCall('k')
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    await cluster.time.advance(1)
    await endCall('old', ['t'])
    await endPage(page('old', ['t']))
    expect(await b.get('/')).toBeNull()
  })

  it.each([
    { tag: 'other', stored: ['page', 'call', 'elsewhere'] },
    { tag: '_N_T_/shop/layout', stored: ['elsewhere'] },
    { tag: 'ringcache:next', stored: [] },
  ])(
    "if $tag is invalidated during a 'use cache' call, only unaffected concurrent renders are stored: $stored",
    async ({ tag, stored }) => {
      const ofShop = ['_N_T_/layout', '_N_T_/shop/layout']
      const endCall = await a.beginCall('k', ofShop)
      await run(b.Handler.updateTags([tag]))
      const endPage = await a.begin('/shop')
      const endOuterCall = await a.beginCall('outer', ofShop)
      const endElsewhere = await a.begin('/blog')
      await endCall('old', [])
      await endPage(page('page', ofShop))
      await endOuterCall('call', [])
      await endElsewhere(page('elsewhere', ['_N_T_/layout']))
      const found = {
        page: await b.get('/shop'),
        call: await b.textOf('outer', ofShop),
        elsewhere: await b.get('/blog'),
      }
      expect(Object.entries(found).flatMap(([name, result]) => (result ? [name] : []))).toEqual(stored)
    },
  )

  it("an invalidated 'use cache' call prevents storing a concurrent page, even if another call has refreshed its key", async () => {
    await (await a.beginCall('k'))('one', ['t'])
    const [endRenewal, endCall] = [await a.beginCall('k'), await a.beginCall('k')]
    await endRenewal('two', ['t'])
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    await endCall('old', ['t'])
    await endPage(page('old', ['t']))
    expect(await b.get('/')).toBeNull()
  })

  it("an invalidated 'use cache' call prevents storing a concurrent page, even after very many unrelated reads", async () => {
    const endCall = await a.beginCall('k')
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    for (let at = 0; at < RECENT_MAX; at += 500)
      await run(Promise.all(Array.from({ length: 500 }, (_, i) => a.Handler.get(`other${at + i}`, []))))
    await endCall('old', ['t'])
    await endPage(page('old', ['t']))
    expect(await b.get('/')).toBeNull()

    // Write a result for a key that was never read, now that the handler's table of recent reads is full. Next.js does
    // this routinely for root params, so the write must not prevent the page from being stored.
    const [endNext, endBase] = [await a.begin('/'), await a.beginCall('base')]
    const times = { timestamp: a.host.monotonicMs(), stale: 1, revalidate: 60, expire: Infinity }
    await run(a.Handler.set('unread', Promise.resolve({ ...times, tags: ['t'], value: streamOf('') })))
    await endBase('new', ['t'])
    await endNext(page('new', ['t']))
    expect(await b.get('/')).not.toBeNull()
  })

  it("a page is still stored if the tracking entry of an unrelated 'use cache' call is evicted", async () => {
    const endCall = await a.beginCall('k', ['_N_T_/layout'])
    expect(await run(a.cache.mdelete(a.cache.scan('next:{start}:*')))).toBe(1)
    const endPage = await a.begin('/')
    await endCall('one', ['t'])
    await endPage(page('one', ['_N_T_/layout', 'u']))
    expect(await b.get('/')).not.toBeNull()
  })

  it("a page is stored even if Next.js meanwhile writes a 'use cache' result without first reading its key", async () => {
    await (await a.beginCall('k'))('one', ['t'])
    await run(b.Handler.updateTags(['t']))
    const endPage = await a.begin('/')
    await cluster.time.advance(1)
    await run((await endWithoutWait(a.host.monotonicMs())).stored)
    await endPage(page('one', ['t']))
    expect(await b.get('/')).not.toBeNull()
  })

  describe('reuse of a fetch() result within a request', () => {
    const PAGE_FETCH_CONTEXT = {
      kind: 'FETCH',
      tags: ['t'],
      softTags: ['_N_T_/layout', '_N_T_/[id]/page', '_N_T_/1'],
    }
    const DATA = { kind: 'FETCH', revalidate: 60 }

    async function fetched(handler: IncrementalCacheHandler, context = PAGE_FETCH_CONTEXT) {
      await run(handler.get('f', context))
      await run(handler.set('f', DATA, { fetchCache: true, tags: ['t'] }))
      return handler
    }

    /**
     * Returns the result of `read` if it needs no node, and 'waits' otherwise. No node can answer, because virtual time
     * does not advance.
     */
    const atOnce = (read: Promise<unknown>) =>
      Promise.race([read, new Promise((resolve) => setImmediate(resolve, 'waits'))])

    it('a request reuses a result that it has stored or read, without waiting for the cluster', async () => {
      const [writer, reader] = [await fetched(a.request()), b.request()]
      expect(await atOnce(reader.get('f', PAGE_FETCH_CONTEXT))).toBe('waits')
      await cluster.time.advance(100)
      for (const handler of [writer, reader])
        expect(await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))).toMatchObject({ value: DATA })
    })

    it('a page reuses the result even if its path ends in /route', async () => {
      const context = { ...PAGE_FETCH_CONTEXT, softTags: ['_N_T_/layout', '_N_T_/[id]/page', '_N_T_/route'] }
      const handler = await fetched(a.request(), context)
      expect(await atOnce(handler.get('f', context))).toMatchObject({ value: DATA })
    })

    it('a request with a JSON content type reuses the result', async () => {
      const handler = await fetched(
        new a.Handler({ _requestHeaders: { 'content-type': 'application/json' } }),
      )
      expect(await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))).toMatchObject({ value: DATA })
    })

    it('a request reuses the result without waiting while the cluster is down', async () => {
      for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
      const handler = await fetched(a.request())
      for (let i = 0; i < 2; i++) {
        expect(await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))).toMatchObject({ value: DATA })
        await cluster.time.advance(100)
      }
    })

    it.each([
      { tag: 'other', stored: 'made of it' },
      { tag: 't', stored: undefined },
      { tag: '_N_T_/1', stored: undefined },
    ])(
      "after an invalidation of the tag $tag, a 'use cache' call that reuses the result caches $stored",
      async ({ tag, stored }) => {
        const handler = await fetched(a.request())
        await run(b.cache.invalidateTags(tag))
        const end = await a.beginCall('k')
        await cluster.time.advance(1)
        await run(handler.get('f', PAGE_FETCH_CONTEXT))
        await end('made of it', ['t'])
        expect(await b.textOf('k')).toBe(stored)
      },
    )

    it("a 'use cache' call is not stored if it reuses a fetch that failed to record its start in the cache", async () => {
      vi.spyOn(a.cache, 'set').mockRejectedValueOnce(new Error('away'))
      const handler = await fetched(a.request())
      const end = await a.beginCall('k')
      await cluster.time.advance(1)
      await run(handler.get('f', PAGE_FETCH_CONTEXT))
      await end('made of it', ['t'])
      expect(await b.textOf('k')).toBeUndefined()
    })

    it("a page is not stored if a concurrent 'use cache' call has reused an invalidated result", async () => {
      const handler = await fetched(a.request())
      await run(b.cache.invalidateTags('t'))
      const endCall = await a.beginCall('k')
      await cluster.time.advance(1)
      await run(handler.get('f', PAGE_FETCH_CONTEXT))
      await cluster.time.advance(100)
      const endPage = await a.begin('/')
      await endCall('old', ['t'])
      await endPage(page('old', ['t']))
      expect(await b.get('/')).toBeNull()
    })

    it('reusing an invalidated result does not prevent unrelated pages from being stored', async () => {
      const handler = await fetched(a.request())
      const endPage = await a.begin('/')
      await run(b.cache.invalidateTags('t'))
      await run(handler.get('f', PAGE_FETCH_CONTEXT))
      await endPage(page('unrelated', ['_N_T_/layout', 'u']))
      expect(await b.get('/')).not.toBeNull()
      expect(await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))).toMatchObject({ value: DATA })
    })

    it('a stale result is reused at once, and stays marked as stale', async () => {
      await fetched(a.request())
      await run(b.cache.invalidateTags('t', { mode: 'stale' }))
      const handler = a.request()
      await run(handler.get('f', PAGE_FETCH_CONTEXT))
      const again = await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))
      expect(again).toMatchObject({ value: DATA, lastModified: a.host.monotonicMs() - 60_000 - 1 })
    })

    it('a second read with a different tag goes to the cluster again', async () => {
      await fetched(a.request())
      await run(b.cache.invalidateTags('u'))
      const handler = a.request()
      expect(await run(handler.get('f', PAGE_FETCH_CONTEXT))).not.toBeNull()
      expect(await run(handler.get('f', { ...PAGE_FETCH_CONTEXT, tags: ['u'] }))).toBeNull()
    })

    it('a read from outside the request goes to the cluster again', async () => {
      const handler = await fetched(a.request())
      await run(b.cache.invalidateTags('t'))
      expect(await run(handler.get('f', { kind: 'FETCH', tags: ['t'] }))).toBeNull()
    })

    it('a request remembers at most KEPT_MAX results', async () => {
      const handler = a.request()
      for (let i = 0; i < KEPT_MAX; i++) await run(handler.get(`other${i}`, PAGE_FETCH_CONTEXT))
      await fetched(handler)
      expect(await atOnce(handler.get('f', PAGE_FETCH_CONTEXT))).toBe('waits')
    })

    it.each([
      ['a route handler', {}, { ...PAGE_FETCH_CONTEXT, softTags: ['_N_T_/feed/route'] }],
      [
        'a route handler at /page',
        {},
        { ...PAGE_FETCH_CONTEXT, softTags: ['_N_T_/[id]/route', '_N_T_/page'] },
      ],
      [
        'a route handler in a folder named page',
        {},
        { ...PAGE_FETCH_CONTEXT, softTags: ['_N_T_/layout', '_N_T_/page', '_N_T_/page/route'] },
      ],
      ['a server action of a form', { 'content-type': 'multipart/form-data' }, PAGE_FETCH_CONTEXT],
      ['a server action of a script', { 'next-action': '7f' }, PAGE_FETCH_CONTEXT],
    ])(
      'the result is not reused in %s, which may have invalidated the data',
      async (_, _requestHeaders, context) => {
        const handler = await fetched(new a.Handler({ _requestHeaders }), context)
        await run(a.cache.invalidateTags('t'))
        expect(await run(handler.get('f', context))).toBeNull()
      },
    )
  })

  it("after an invalidation, caching resumes even if each 'use cache' call overlaps the previous call", async () => {
    let end = await a.beginCall('k0')
    await run(b.Handler.updateTags(['t']))
    for (let i = 1; i <= NESTING_MAX + 2; i++) {
      const next = await a.beginCall(`k${i}`)
      await end('one', ['t'])
      end = next
    }
    // The first `NESTING_MAX` calls are not stored, because each call may have used the outdated result of the previous
    // call.
    expect(await b.textOf(`k${NESTING_MAX}`)).toBeUndefined()
    expect(await b.textOf(`k${NESTING_MAX + 1}`)).toBe('one')
  })

  it("a refreshed 'use cache' result is stored even if an earlier call with the same tag could not be stored", async () => {
    await (await a.beginCall('k'))('one', ['t'])
    await a.textOf('k')
    vi.spyOn(a.cache, 'set').mockRejectedValueOnce(new Error('away'))
    await (await a.beginCall('other'))('one', ['t'])
    await (await a.beginCall('k'))('two', ['t'])
    expect(await b.textOf('k')).toBe('two')
  })

  it('if a page cannot be stored, the entry that marks the start of its render expires soon', async () => {
    const end = await a.begin('/')
    vi.spyOn(a.cache, 'set').mockRejectedValue(new Error('too large'))
    await end(page('one', []))
    const [record = ''] = await run(a.cache.keys('next:{start}:*'))
    expect(await run(a.cache.ttl(record))).toBeLessThanOrEqual(RENDER_MS_MAX)
  })

  it('res.revalidate removes the old page if it cannot store the new page', async () => {
    await a.render('/', page('old', []))
    a = await instance('with-build', 1)
    const missing = () => Promise.reject(new Error('ENOENT'))
    const readFile = async (path: string) =>
      path.endsWith('preview-props.json') ? ('{"previewModeId":"secret"}' as never) : missing()
    const fs = { readFile, writeFile: missing, stat: missing }
    const handler = new a.Handler({ fs, _requestHeaders: { 'x-prerender-revalidate': 'secret' } })
    await cluster.time.advance(100)
    await run(handler.get('/', PAGE))
    const failures = (['set', 'delete', 'invalidateTags'] as const).map((call) => vi.spyOn(a.cache, call))
    for (const failure of failures) failure.mockRejectedValueOnce(new Error('away'))
    await run(handler.set('/', page('new', []), CACHE_LIFETIME))
    await cluster.time.advance(1100)
    expect(await b.get('/')).toBeNull()
    await b.render('/', page('new', []))
    expect(await a.get('/')).toMatchObject({ value: { html: 'new' } })
  })

  it('a page keeps only one invalidation-tracking entry across renders, and becomes a miss without that entry', async () => {
    for (let i = 0; i < 3; i++) {
      await run(b.Handler.updateTags(['t']))
      await a.render('/', page('one', ['t']))
    }
    await cluster.time.advance(11_000)
    expect(await run(a.cache.mdelete(a.cache.scan('next:{start}:*')))).toBe(1)
    expect(await a.get('/')).toBeNull()
  })

  it('after an invalidation with an expire time, results are served as stale until that time', async () => {
    const fetching = { kind: 'FETCH', tags: ['t'], revalidate: 0xfffffffe }
    const handler = a.request()
    await run(handler.get('f', fetching))
    await run(handler.set('f', { kind: 'FETCH' }, { fetchCache: true, tags: ['t'] }))
    await a.render('/', page('one', ['t']))
    await (await a.beginCall('k'))('one', ['t'])
    await run(b.Handler.updateTags(['t'], { expire: 2 }))

    const ageMs = (entry: { lastModified: number } | null) =>
      a.host.monotonicMs() - (entry?.lastModified ?? NaN)
    expect(ageMs(await run(a.request().get('f', fetching)))).toBeGreaterThan(fetching.revalidate * 1000)
    const call = await run(a.Handler.get('k', []))
    expect(call).toMatchObject({ revalidate: 1 })
    expect(a.host.monotonicMs() - (call?.timestamp ?? NaN)).toBeGreaterThan(1000)
    const failing = a.request()
    const stale = await run(failing.get('/', PAGE))
    expect(stale).toMatchObject({ value: { html: 'one' }, cacheControl: { revalidate: 1, expire: 3600 } })
    expect(ageMs(stale)).toBeGreaterThan(1000)
    // Store the stale page again, as Next.js does when a render fails.
    await run(failing.set('/', stale?.value ?? null, CACHE_LIFETIME))

    await cluster.time.advance(2000)
    expect([await a.get('/'), await a.textOf('k')]).toEqual([null, undefined])
  })

  it("a page or 'use cache' call that has used a stale result is not stored", async () => {
    await (await a.beginCall('k'))('old', ['t'])
    await run(b.Handler.updateTags(['t'], { expire: Infinity }))
    const [endPage, endOuter] = [await a.begin('/'), await a.beginCall('outer')]
    const { tags = [] } = (await run(a.Handler.get('k', []))) ?? {}
    await endOuter('old', tags)
    await endPage(page('old', tags))
    expect([await b.get('/'), await b.textOf('outer')]).toEqual([null, undefined])
  })

  it("a stale page is dropped after a new render, even if the entry that marks the render's start was evicted", async () => {
    await a.render('/', page('old', ['t']))
    const { value: first } = await run(a.cache.scan('next:{start}:*')[Symbol.asyncIterator]().next())
    await run(b.Handler.updateTags(['t'], { expire: Infinity }))
    const end = await a.begin('/')
    const evict = async () => {
      for await (const key of a.cache.scan('next:{start}:*')) if (key !== first) await a.cache.delete(key)
    }
    await run(evict())
    expect(await b.get('/')).toMatchObject({ value: { html: 'old' } })
    await end(page('new', ['t']))
    expect(await b.get('/')).toBeNull()
  })

  it('a stale page is no longer served once its new render turns out too large to store', async () => {
    await a.render('/', page('old', ['t']))
    await run(b.Handler.updateTags(['t'], { expire: Infinity }))
    await a.render('/', page(randomBytes(5 * 2 ** 20).toString('hex'), ['t']))
    expect(a.warnings).toEqual(['RINGCACHE_NEXT_UNCACHED'])
    expect(await b.get('/')).toBeNull()
  })

  it('a slow refresh is stored even though other requests keep reading the stale result', async () => {
    await (await a.beginCall('k'))('old', ['t'])
    await run(b.Handler.updateTags(['t'], { expire: Infinity }))
    const end = await a.beginCall('k')
    expect(await a.textOf('k')).toBe('old')
    await end('new', ['t'])
    expect(await run(b.Handler.get('k', []))).toMatchObject({ revalidate: 60, expire: Infinity })
    expect(await b.textOf('k')).toBe('new')
  })

  it('an invalidated soft tag hides a result only from readers that pass that tag', async () => {
    await (await a.beginCall('k'))('one', [])
    await run(b.Handler.updateTags(['_N_T_/a']))
    expect([await a.textOf('k', ['_N_T_/a']), await a.textOf('k', ['_N_T_/b'])]).toEqual([undefined, 'one'])
  })

  it('a result whose stream fails is not stored, and a read waits for a result whose stream is slow', async () => {
    const failing = new ReadableStream({ pull: (controller) => controller.error(new Error('render')) })
    await (await a.beginCall('k'))('', [], { value: failing })
    expect(await a.textOf('k')).toBeUndefined()

    const value = new ReadableStream<Uint8Array>({
      start(controller) {
        controller.enqueue(Buffer.from('sl'))
        a.host.after(100, () => {
          controller.enqueue(Buffer.from('ow'))
          controller.close()
        })
      },
    })
    const entry = { value, tags: [], timestamp: a.host.monotonicMs(), stale: 1, revalidate: 1, expire: 9 }
    void a.Handler.set('k', Promise.resolve(entry))
    expect(await a.textOf('k')).toBe('slow')
  })

  it('several renders wait for only one timeout if the cluster does not answer', async () => {
    for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
    const beganMs = a.host.monotonicMs()
    for (const key of ['/a', '/b', '/c']) await a.render(key, page('one', []))
    expect(a.host.monotonicMs() - beganMs).toBeLessThan(1500)
    expect(a.warnings).toEqual(['RINGCACHE_NEXT_UNCACHED'])
  })

  it.each([
    { others: 0, unrelated: { value: { html: 'one' } } },
    { others: UNCONFIRMED_MAX, unrelated: null },
  ])(
    'an invalidation is retried after it fails (with $others additional tags)',
    async ({ others, unrelated }) => {
      await a.render('/', page('one', ['t']))
      await a.render('/unrelated', page('one', ['u']))
      const failure = vi.spyOn(a.cache, 'invalidateTags').mockRejectedValue(new Error('away'))
      await run(a.Handler.updateTags(['t', ...Array.from({ length: others }, (_, i) => `other${i}`)]))
      // Invalidate the tag again, but only mark its results as stale. This weaker invalidation must not replace the
      // failed invalidation that is waiting for a retry.
      await run(a.Handler.updateTags(['t'], { expire: 60 }))
      await cluster.time.advance(3000)
      expect(a.warnings).toEqual(['RINGCACHE_NEXT_INVALIDATION_DELAYED'])
      expect(await a.get('/')).toBeNull()
      expect(await b.get('/')).not.toBeNull()

      failure.mockRestore()
      await cluster.time.advance(1100)
      expect([await b.get('/'), await b.get('/unrelated')]).toMatchObject([null, unrelated])
    },
  )
})

describe('createCacheHandler', () => {
  afterEach(() => vi.unstubAllEnvs())

  /** Requests and stores the page `/`, and returns whether the page was already cached. */
  async function visit(Handler: ReturnType<typeof createCacheHandler>, buildId: string): Promise<boolean> {
    const handler = new Handler({
      fs: { ...fs, readFile: async () => buildId as never },
      _requestHeaders: {},
    })
    const found = await handler.get('/', PAGE)
    await handler.set('/', page('one', []), CACHE_LIFETIME)
    return found !== null
  }

  it('keeps the pages of different builds and deployments separate', async () => {
    await using cache = await connect({ ...PATIENT, embedded: true })
    const hits = []
    for (const buildId of ['one', 'one', 'two']) hits.push(await visit(createCacheHandler(cache), buildId))
    vi.stubEnv('NEXT_DEPLOYMENT_ID', 'next')
    hits.push(await visit(createCacheHandler(cache), 'one'))
    expect(hits).toEqual([false, true, false, false])
  })

  it('caches only in process memory during next build', async () => {
    await using cache = await connect({ ...PATIENT, embedded: true })
    vi.stubEnv('NEXT_PHASE', 'phase-production-build')
    const Handler = createCacheHandler(cache)
    expect([await visit(Handler, ''), await visit(Handler, '')]).toEqual([false, true])
    expect(await cache.keys()).toEqual([])
  })

  it('warns of a misspelt option', async () => {
    using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    const Handler = createCacheHandler({ embedded: true, regoin: 'pages' } as never)
    await Handler.get('k', [])
    expect(warn).toHaveBeenCalledWith(expect.stringContaining('regoin'), expect.anything())
  })

  it('throws a clear error if it is given no cache', () => {
    expect(() => createCacheHandler(undefined as never)).toThrow(/createCacheHandler needs a cache/)
  })
})
