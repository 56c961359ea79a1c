/**
 * Tests Next.js pages that consist of shared, nested 'use cache' calls, under random invalidations and slow links.
 *
 * - A page that the cache serves as fresh reflects every invalidation that had completed when the page was requested.
 * - Once the invalidations and faults end, every page is cached again.
 */

import { expect, it } from 'vitest'
import { handlerOver } from '../../../src/integrations/next/handler.ts'
import { NESTING_MAX } from '../../../src/integrations/next/results.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { isFull } from '../../support/runner/test-size.ts'

const PAGE = { kind: 'APP_PAGE' }
const PAGE_CACHE_CONTROL = { cacheControl: { revalidate: false, expire: 3600 } } as const
const TAG = 'product'
const LAYOUT = '_N_T_/layout'
const PATHS = Array.from({ length: 8 }, (_, i) => `/${i}`)

interface Outcome {
  version: number
  tags: string[]
  revalidate: number
}

/**
 * Simulates a Next.js instance that calls the cache handlers as Next.js 16.5 does. The returned function requests a
 * page and returns the version of the data that the page shows.
 */
async function instance(cluster: TestCluster, name: string, load: () => Promise<number>) {
  const cache = await cluster.connect({ timeout: '1s' }, name)
  const host = cluster.clientHost(name)
  const Handler = handlerOver({
    cache: async () => cache,
    clock: host,
    scheduler: host,
    random: new SeededRandom(cluster.random.uint32()),
    timeOriginMs: 0,
    warn: () => {},
    servesBuild: false,
    buildOf: async () => 'build',
  })
  const pending = new Map<string, Promise<Outcome>>()
  const renewing = new Set<string>()

  async function generate(key: string, render: () => Promise<Outcome>) {
    const timestamp = host.monotonicMs()
    // Each 'use cache' call sets its own lifetime, so it inherits only the tags from nested calls.
    const outcome = { ...(await render()), revalidate: 3600 }
    const value = new ReadableStream<Uint8Array>({ start: (controller) => controller.close() })
    // Carry the data version in the field `stale`, which the handler stores without interpreting it.
    const entry = { ...outcome, value, timestamp, stale: outcome.version, expire: 3600 }
    return { outcome, written: Handler.set(key, Promise.resolve(entry)) }
  }

  /**
   * Simulates a 'use cache' call. If the same call is already being read, rendered or written, the caller shares its
   * result. Otherwise the caller reads the cache. On a stale hit, a dynamic request uses the stale value and renews it
   * in the background, while any other request renders again.
   */
  function call(key: string, softTags: string[], render: () => Promise<Outcome>, isDynamic = false) {
    const joined = pending.get(key)
    if (joined !== undefined) return joined
    const rendered = (async () => {
      const hit = await Handler.get(key, softTags)
      const isStale = hit !== undefined && host.monotonicMs() > hit.timestamp + hit.revalidate * 1000
      if (hit === undefined || (isStale && !isDynamic)) return generate(key, render)
      if (isStale && !renewing.has(key)) {
        renewing.add(key)
        void generate(key, render).then(({ written }) => written.then(() => renewing.delete(key)))
      }
      return { outcome: { ...hit, version: hit.stale }, written: undefined }
    })()
    const shared = rendered.then(async ({ outcome, written }) => {
      await written
      pending.delete(key)
      return outcome
    })
    pending.set(key, shared)
    return rendered.then(({ outcome }): Outcome => outcome)
  }

  return async (path: string, isDynamic = false) => {
    const softTags = [LAYOUT, `_N_T_${path}`]
    const leaf = async () => ({ version: await load(), tags: [TAG], revalidate: 3600 })
    const nested = (depth: number, isDynamic = false): Promise<Outcome> =>
      call(`call${depth}`, softTags, depth === 0 ? leaf : () => nested(depth - 1), isDynamic)
    const depth = PATHS.indexOf(path) % NESTING_MAX
    if (isDynamic) return { isHit: false, version: (await nested(depth, true)).version }
    const handler = new Handler({ _requestHeaders: {} })
    const hit = await handler.get(path, PAGE)
    if (hit?.cacheControl?.revalidate === false)
      return { isHit: true, version: Number(hit.value?.headers?.['version']) }
    const { version, tags, revalidate } = await nested(depth)
    // Next.js fails the request if `revalidate` is less than 1.
    expect(revalidate).toBeGreaterThanOrEqual(1)
    const headers = { version, 'x-next-cache-tags': [...tags, ...softTags].join(',') }
    await handler.set(path, { ...PAGE, headers }, PAGE_CACHE_CONTROL)
    return { isHit: false, version }
  }
}

const seeds = Array.from({ length: 16 }, (_, i) => i + 1)

it.runIf(isFull).each(seeds)(
  'no page is served from the cache with data that was already invalidated (seed %i)',
  async (seed) => {
    const cluster = await createTestCluster({ seed })
    const random = new SeededRandom(seed)
    const pick = <T>(items: readonly T[]) => items[integerBetween(random, 0, items.length - 1)] as T
    const wait = (maxMs: number) => sleep(cluster.clientHost('app'), integerBetween(random, 1, maxMs))
    const data = { version: 0, invalidated: 0 }
    const load = async () => {
      const { version } = data
      await wait(60)
      return version
    }
    const names = ['a', 'b']
    const instances = [await instance(cluster, 'a', load), await instance(cluster, 'b', load)]
    const writer = await cluster.connect({ timeout: '30s' })
    const outdated: string[] = []
    let hits = 0
    let isOver = false

    async function visitor() {
      while (!isOver) {
        const [path, { invalidated }] = [pick(PATHS), data]
        const { isHit, version } = await pick(instances)(path, pick([true, false]))
        if (isHit) hits++
        if (isHit && version < invalidated) outdated.push(`${path} shows ${version} after ${invalidated}`)
        await wait(30)
      }
    }

    async function editor() {
      for (let i = 0; i < 30; i++) {
        await wait(pick([30, 300]))
        cluster.network.healAll()
        cluster.network.delay(pick(cluster.nodes).nodeId, pick(names), pick([0, 5, 40]))
        data.version++
        await writer.invalidateTags(pick([TAG, LAYOUT, 'ringcache:next']), pick([{}, { mode: 'stale' }]))
        data.invalidated = data.version
      }
      await sleep(cluster.clientHost('app'), 2000)
      isOver = true
    }

    try {
      await cluster.run(Promise.all([editor(), ...Array.from({ length: 12 }, visitor)]))
      expect(outdated).toEqual([])
      expect(hits).toBeGreaterThan(100)
      for (const path of PATHS)
        expect(await cluster.run(pick(instances)(path))).toEqual({ isHit: true, version: data.version })
    } finally {
      cluster.close()
    }
  },
)
