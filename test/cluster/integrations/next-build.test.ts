/**
 * Tests how the pages prerendered by `next build` are served, on a simulated cluster. The build's files are kept in
 * memory, because virtual time would not wait for a disk.
 */

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { handlerOver } from '../../../src/integrations/next/handler.ts'
import type { IncrementalCacheHandler } from '../../../src/integrations/next/incremental-cache.ts'
import { RECENT_MAX } from '../../../src/integrations/next/recent.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { sized } from '../../support/runner/test-size.ts'

const PAGE = { kind: 'APP_PAGE' }
const CACHE_LIFETIME = { cacheControl: { revalidate: false, expire: 3600 } } as const
const ON_DEMAND = { 'x-prerender-revalidate': 'secret' }
const TAGS: Readonly<Record<string, string>> = {
  '/about': '_N_T_/about',
  '/terms': '_N_T_/terms',
  '/shop': '_N_T_/shop,products',
}

let cluster: TestCluster
let a: Awaited<ReturnType<typeof instance>>
let b: typeof a
let instances = 0
const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)
const keyOf = (path: string): string => `/route-cache/APP_PAGE/1f/$${path}`
const headersOf = (path: string) => ({ 'x-next-cache-tags': TAGS[path] })

function builtFiles(): Map<string, string> {
  const shell = {
    postponed: '5:statedata',
    headers: headersOf('/shop'),
    segmentPaths: ['/_tree', '/_full'],
    routeCache: { key: keyOf('/[id]'), isFallback: true },
  }
  const manifest = { notFoundRoutes: ['/draft', '/', '/index/a'], dynamicRoutes: {} }
  return new Map([
    ['server/../BUILD_ID', ''],
    ['server/../prerender-manifest.json', JSON.stringify(manifest)],
    ['server/preview-props.json', JSON.stringify({ previewModeId: 'secret' })],
    ['server/app/[id].html', ''],
    ['server/app/[id].meta', JSON.stringify(shell)],
    ['server/app/[id].segments/_tree.segment.rsc', 'tree'],
    ['server/app/[id].segments/_full.segment.rsc', 'data'],
    ...Object.keys(TAGS).flatMap((path): [string, string][] => [
      [`server/app${path}.html`, 'built'],
      [`server/app${path}.rsc`, 'built'],
      [
        `server/app${path}.meta`,
        JSON.stringify({ headers: headersOf(path), routeCache: { key: keyOf(path), isFallback: false } }),
      ],
    ]),
  ])
}

/** Simulates one process of the Next.js application, with its own client and cache handler. */
async function instance({ files = builtFiles(), build = 'one', memory = 100 } = {}) {
  const name = `instance${instances++}`
  const cache = await cluster.connect({ timeout: '1s' }, name)
  const host = cluster.clientHost(name)
  const Handler = handlerOver({
    cache: async () => cache,
    clock: host,
    scheduler: host,
    random: new SeededRandom(cluster.random.uint32()),
    timeOriginMs: 0,
    warn: () => {},
    servesBuild: true,
    buildOf: async () => build,
  })
  const read = async (path: string) => files.get(path) ?? Promise.reject(new Error('ENOENT'))
  const fs = {
    readFile: async (path: string, encoding?: 'utf8') =>
      (encoding === undefined ? Buffer.from(await read(path)) : await read(path)) as never,
    writeFile: async (path: string, text: string) => void files.set(path, text),
    stat: (path: string) => read(path).then(() => ({ mtimeMs: 7 })),
  }
  const request = (_requestHeaders = {}) =>
    new Handler({
      fs,
      serverDistDir: 'server',
      flushToDisk: true,
      maxMemoryCacheSize: memory,
      _requestHeaders,
    })
  const get = (path: string, context = PAGE) => run(request().get(keyOf(path), context))
  /** Returns the comma-separated paths for which this instance still serves the prerendered page. */
  const built = async () => {
    const paths = []
    for (const path of Object.keys(TAGS)) if ((await get(path))?.value?.html === 'built') paths.push(path)
    return paths.join()
  }
  await cluster.time.advance(100)
  return { cache, files, request, get, built }
}

async function render(handler: IncrementalCacheHandler, path: string): Promise<void> {
  await run(handler.get(keyOf(path), PAGE))
  await run(handler.set(keyOf(path), { ...PAGE, html: 'new', headers: headersOf(path) }, CACHE_LIFETIME))
}

async function evict(pattern: string): Promise<void> {
  expect(await run(a.cache.mdelete(await run(a.cache.keys(pattern))))).toBeGreaterThan(0)
}

function stopCluster(): void {
  for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
}

beforeEach(async () => {
  cluster = await createTestCluster({ nodes: sized(1, 3) })
  a = await instance()
  b = await instance()
})
afterEach(() => cluster.close())

it('a prerendered page is served with the modification time of the build, and only for its own route', async () => {
  expect(await a.get('/shop')).toMatchObject({ lastModified: 7, value: { rscData: Buffer.from('built') } })
  expect(await run(a.request().get('/route-cache/APP_PAGE/2e/$/shop', PAGE))).toBeNull()
  expect(await a.get('/other')).toBeNull()
})

it('an invalidation before the first page request affects the running build, but not a later build', async () => {
  await run(a.cache.invalidateTags('products'))
  expect([await a.built(), await (await instance()).built()]).toEqual(['/about,/terms', '/about,/terms'])
  expect(await (await instance({ build: 'two' })).built()).toBe('/about,/terms,/shop')
})

it('an invalidation before the first page request survives the eviction of the entries that track invalidations', async () => {
  await run(a.cache.invalidateTags('products'))
  await evict('next:{start}:*')
  expect([await a.built(), await b.built()]).toEqual(['/about,/terms', '/about,/terms'])
})

const INVALIDATION_CAUSES = [
  { cause: 'another service', ended: '/shop', end: () => run(a.cache.invalidateTags('products')) },
  { cause: 'revalidateTag', ended: '/shop', end: () => run(a.request().revalidateTag('products')) },
  { cause: 'revalidatePath', ended: '/about', end: () => run(a.request().revalidateTag('_N_T_/about')) },
  { cause: 'res.revalidate', ended: '/about', end: () => render(a.request(ON_DEMAND), '/about') },
  { cause: 'its age', ended: '/about', end: () => render(a.request(), '/about') },
]

it.each(
  INVALIDATION_CAUSES.flatMap((end) =>
    ['*', 'next:{start}:*', 'next:build:*'].map((lost) => ({ ...end, lost })),
  ),
)(
  'a prerendered page stays outdated after $cause, even if the keys $lost are evicted',
  async ({ ended, end, lost }) => {
    expect([await b.built(), await a.built()]).toEqual(['/about,/terms,/shop', '/about,/terms,/shop'])
    await end()
    await cluster.time.advance(100)
    await evict(lost)
    const served = [await b.built(), await a.built()]
    await cluster.time.advance(1100)
    for (const paths of [...served, await (await instance()).built()]) {
      expect(paths).not.toContain(ended)
      expect(paths).toContain('/terms')
    }
  },
)

it('an instance that restarts during a cluster outage does not serve a prerendered page that it had replaced', async () => {
  await render(a.request(), '/about')
  const restarted = await instance({ files: a.files })
  stopCluster()
  expect(await restarted.built()).toBe('/terms,/shop')
})

it('during an outage, an instance serves all prerendered pages except those known to be invalidated or replaced', async () => {
  await render(b.request(), '/about')
  expect(await a.get('/about')).toMatchObject({ value: { html: 'new' } })
  await run(b.request().revalidateTag('products'))
  await cluster.time.advance(100)
  stopCluster()
  expect(await a.built()).toBe('/terms')
})

it('an instance serves no tagged prerendered page during an outage if its list of invalidations has overflowed', async () => {
  await a.built()
  await run(a.request().revalidateTag(Array.from({ length: RECENT_MAX }, (_, i) => `other${i}`)))
  expect(await a.built()).toBe('/about,/terms,/shop')
  const away = vi.spyOn(a.cache, 'get').mockRejectedValue(new CacheError('TIMEOUT', 'no answer'))
  expect(await a.built()).toBe('/about,/terms')
  await render(a.request(), '/shop')
  away.mockRestore()
  await cluster.time.advance(2000)
  expect([await a.built(), await b.built()]).toEqual(['/about,/terms,/shop', '/about,/terms,/shop'])
})

it('a file named after a cache key is served as a prerendered page, unless the server wrote the file at run time', async () => {
  const files = builtFiles()
  for (const [path, meta] of [
    ['/adapter', {}],
    ['/about', { routeCacheLastModified: 9 }],
  ] as const) {
    files.set(`server${keyOf(path)}.meta`, JSON.stringify(meta))
    for (const ending of ['.html', '.rsc']) files.set(`server${keyOf(path)}${ending}`, 'by key')
  }
  const { get } = await instance({ files })
  expect([(await get('/adapter'))?.value?.html, (await get('/about'))?.value?.html]).toEqual([
    'by key',
    'built',
  ])
})

it('during a cluster outage, an instance serves its local copy of a page rendered by res.revalidate', async () => {
  const c = await instance({ memory: 10_000 })
  await render(c.request(ON_DEMAND), '/about')
  await cluster.time.advance(100)
  stopCluster()
  expect(await c.get('/about')).toMatchObject({ value: { html: 'new' } })
})

it('no prerendered page is served if the cache fails to keep the entry that tracks invalidations', async () => {
  vi.spyOn(a.cache, 'get').mockResolvedValue(undefined)
  expect(await a.built()).toBe('')
})

it('a stale prerendered page is still served after a failed render, until the expire time of revalidateTag', async () => {
  await a.built()
  await run(a.request().revalidateTag('products', { expire: 5 }))
  const failing = b.request()
  const stale = await run(failing.get(keyOf('/shop'), PAGE))
  const expected = { value: { html: 'built' }, cacheControl: { revalidate: 1 } }
  expect(stale).toMatchObject(expected)
  await run(failing.set(keyOf('/shop'), stale?.value ?? null, CACHE_LIFETIME))
  expect(await b.get('/shop')).toMatchObject(expected)
  await cluster.time.advance(5000)
  expect(await b.get('/shop')).toBeNull()
})

it('revalidateTag with an expire time marks a page as stale, even in the first request of an instance', async () => {
  await b.built()
  await run(a.request().revalidateTag('products', { expire: 5 }))
  await cluster.time.advance(1000)
  expect(await b.get('/shop')).toMatchObject({ value: { html: 'built' }, cacheControl: { revalidate: 1 } })
  await cluster.time.advance(5000)
  expect(await b.get('/shop')).toBeNull()
})

it('a new render of a prerendered page is discarded if the page is invalidated during that render', async () => {
  const handler = a.request()
  await run(handler.get(keyOf('/shop'), PAGE))
  await run(b.cache.invalidateTags('products'))
  await run(
    handler.set(keyOf('/shop'), { ...PAGE, html: 'old', headers: headersOf('/shop') }, CACHE_LIFETIME),
  )
  expect(await b.get('/shop')).toBeNull()
})

it('replacing one prerendered page twice does not affect the other prerendered pages', async () => {
  await render(a.request(), '/about')
  await render(a.request(ON_DEMAND), '/about')
  await cluster.time.advance(11_000)
  expect(await b.built()).toBe('/terms,/shop')
})

it('res.revalidate invalidates the page in other builds, unless the new render fails', async () => {
  const next = await instance({ build: 'two' })
  await render(next.request(), '/terms')
  const failing = a.request(ON_DEMAND)
  const old = await run(failing.get(keyOf('/about'), PAGE))
  await run(failing.set(keyOf('/about'), old?.value ?? null, CACHE_LIFETIME))
  expect(await next.built()).toBe('/about,/shop')
  for (const path of ['/about', '/terms']) {
    await render(a.request(ON_DEMAND), path)
    expect([await b.get(path), await next.get(path)]).toMatchObject([{ value: { html: 'new' } }, null])
  }
})

it('a visitor who sends the header of res.revalidate without its secret invalidates nothing', async () => {
  const next = await instance({ build: 'two' })
  await next.built()
  await render(a.request({ 'x-prerender-revalidate': 'guess' }), '/about')
  expect(await next.built()).toBe('/about,/terms,/shop')
})

it.each([
  ['counts if only the manifest has the secret', { previewModeId: 'secret' }, '/terms,/shop'],
  ['counts if no file has the secret', undefined, '/terms,/shop'],
  [
    'invalidates nothing if the manifest has another secret',
    { previewModeId: 'other' },
    '/about,/terms,/shop',
  ],
])('the header of res.revalidate %s', async (_, preview, left) => {
  const files = builtFiles()
  files.delete('server/preview-props.json')
  files.set(
    'server/../prerender-manifest.json',
    JSON.stringify({ notFoundRoutes: [], dynamicRoutes: {}, preview }),
  )
  const next = await instance({ build: 'two' })
  await next.built()
  await render((await instance({ files })).request(ON_DEMAND), '/about')
  expect(await next.built()).toBe(left)
})

it.each(['/draft', '/index', '/index/index/a'])(
  'a page that was a 404 in the build (%s) does not revert to 404 when its newer render is evicted',
  async (path) => {
    const [key, context] = [keyOf(path), { kind: 'PAGES' }]
    const handler = a.request()
    expect(await run(handler.get(key, context))).toMatchObject({ value: null, lastModified: 7 })
    await run(handler.set(key, { ...context, html: 'new' }, CACHE_LIFETIME))
    await evict('next:page:*')
    expect(await b.get(path, context)).toMatchObject({ lastModified: -1 })
  },
)

it('an empty fallback shell is still served after an invalidation, but without its cached data', async () => {
  const shell = async () => {
    const { postponed, segmentData } = (await a.get('/[id]'))?.value ?? {}
    return [postponed, ...(segmentData?.keys() ?? [])]
  }
  expect(await shell()).toEqual(['5:statedata', '/_tree', '/_full'])
  await run(b.cache.invalidateTags('products'))
  expect(await shell()).toEqual(['5:statenull', '/_tree'])
})
