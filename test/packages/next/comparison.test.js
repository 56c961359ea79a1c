/**
 * Sends the same requests to the Next.js application with and without ringcache's cache handler, and expects the same
 * status and content. Two instances use the handler: `editor` receives the invalidations, and `visited` must then serve
 * the new content. The tests must run in order.
 */

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { connect } from 'ringcache'
import {
  configure,
  freePorts,
  kill,
  killAll,
  ringcache,
  startInstance,
  startNode,
  startOrigin,
  until,
} from './processes.js'
import { post, renew, revalidate, updateTag } from './requests.js'

const ofData = (...names) => names.flatMap((name) => [`/cached/${name}`, `/fetched/${name}`])
const all = (paths, answer) => Object.fromEntries(paths.map((path) => [path, answer]))

/**
 * Prerendered pages that no test invalidates, with their expected responses. The three pages in `PLAIN` have no data
 * tags.
 */
const PLAIN = { '/about': '200 built', '/article/built': '200 1', '/unknown': '404' }
const UNTOUCHED = { ...PLAIN, ...all([...ofData('built'), '/nested/built', '/shell/built'], '200 1') }
const BUILT = {
  ...UNTOUCHED,
  ...all([...ofData('updated', 'stale', 'moved'), '/cheese', '/article/renewed'], '200 1'),
  '/article/draft': '404',
}
const RENDERED = [
  ...ofData('late'),
  '/shell/late',
  '/article/late',
  '/dynamic?name=late',
  '/wrapped?name=late',
]
const TAGGED_LATE = RENDERED.filter((path) => path !== '/article/late')

async function answer(instance, path) {
  const response = await fetch(instance.url + path)
  const outputs = [...(await response.text()).matchAll(/<output>(.*?)</g)].map((match) => match[1])
  return [response.status, ...outputs].join(' ')
}

async function answers(instance, paths) {
  const found = {}
  for (const path of paths) found[path] = await answer(instance, path)
  return found
}

async function startCluster(address) {
  const node = startNode(0)
  await (await connect({ nodes: [address], connectTimeout: '120s' })).close()
  return node
}

async function startAll(release) {
  const address = `127.0.0.1:${await freePorts(1)}`
  configure([address])
  const [origin, node] = await Promise.all([startOrigin(), startCluster(address)])
  const start = (hasHandler) => startInstance(release, origin, { hasHandler })
  const [without, editor, visited] = await Promise.all([false, true, true].map(start))
  return { address, origin, node, without, editor, visited }
}

test('a build with an adapter serves its prerendered pages and caches the data of an edge route', async (t) => {
  t.after(killAll)
  const { origin, without, editor, visited } = await startAll('edge')
  for (const instance of [without, visited]) assert.equal(await answer(instance, '/about'), '200 built')
  for (const [writer, reader] of [
    [without, without],
    [editor, visited],
  ]) {
    origin.values.clear()
    await until('the data is cached', async () => {
      origin.loads.clear()
      assert.equal(await answer(writer, '/edge'), '200 1')
      return origin.loads.size === 0
    })
    origin.values.set('edge', 2)
    assert.equal(await answer(reader, '/edge'), '200 1')
    await post(writer, '/edge')
    await until('the data is new', async () => (await answer(reader, '/edge')) === '200 2')
  }
})

for (const release of ['one', 'two']) {
  describe(`Next.js with the ringcache handler (build "${release}")`, () => {
    /** The response that is currently expected for each path. */
    const present = { ...BUILT, ...all(RENDERED, '200 1') }
    let address, origin, node, without, editor, visited

    async function compare(expected, instance = visited) {
      const paths = Object.keys(expected)
      const usual = await answers(without, paths)
      assert.deepEqual(usual, expected, 'without the handler')
      assert.deepEqual(await answers(instance, paths), usual)
    }

    /**
     * Changes the source data of the paths, and calls `invalidate` on the instances with and without the cache handler.
     * Returns the responses that are now expected.
     */
    async function change(names, paths, invalidate) {
      for (const name of names) origin.values.set(name, 2)
      for (const instance of [without, editor]) await invalidate(instance)
      const expected = all(paths, '200 2')
      Object.assign(present, expected)
      return expected
    }

    async function compareSoon(expected) {
      for (const instance of [without, visited]) {
        const isShown = async () =>
          isDeepStrictEqual(await answers(instance, Object.keys(expected)), expected)
        await until(`it shows ${JSON.stringify(expected)}`, isShown)
      }
      await compare(present)
    }

    /**
     * Requests all paths repeatedly until no request reaches the data source. One round is not enough, because Next.js
     * stores a result only after sending the response.
     */
    async function untilCached() {
      await until('all results are cached', async () => {
        origin.loads.clear()
        await compare(present)
        return origin.loads.size === 0
      })
    }

    async function withSourceDown(task) {
      origin.isDown = true
      await task().finally(() => (origin.isDown = false))
    }

    before(async () => {
      ;({ address, origin, node, without, editor, visited } = await startAll(release))
    })
    after(killAll)

    test('matches plain Next.js when the cache is cold and the data source is down', () =>
      withSourceDown(() => compare({ ...BUILT, '/article/never': '500', '/wrapped?name=never': '500' })))

    test('serves the same prerendered pages as plain Next.js, byte for byte', async () => {
      for (const path of Object.keys(BUILT)) {
        const bodies = [without, visited].map(async ({ url }) => (await fetch(url + path)).text())
        assert.equal(await bodies[1], await bodies[0], path)
      }
    })

    test('matches plain Next.js when the cache is cold', () => compare(present))

    test('matches plain Next.js when the cache is warm and the data source is down', async () => {
      await untilCached()
      await withSourceDown(() => compare(present))
    })

    test('answers prefetch requests in the same way as plain Next.js', async () => {
      const paths = release === 'one' ? ['/about', '/cached/built', '/cached/prefetched'] : ['/about']
      for (const path of paths) {
        const headers = { rsc: '1', 'next-router-prefetch': '1', 'next-router-segment-prefetch': '/_tree' }
        const [usual, found] = await Promise.all(
          [without, visited].map(({ url }) => fetch(url + path, { headers })),
        )
        assert.deepEqual([usual.status, found.status], [200, 200], path)
        assert.equal(await found.text(), await usual.text(), path)
      }
    })

    test('lets a route use the ringcache client directly', async () => {
      for (const instance of [without, visited])
        assert.equal(await post(instance, '/direct'), '<output>1</output>')
    })

    test('matches plain Next.js after updateTag', async () => {
      await change(['updated'], ofData('updated'), (instance) => updateTag(instance, 'updated'))
      await compare(present)
    })

    test('matches plain Next.js after revalidateTag with a cacheLife profile', async () => {
      const invalidate = (instance) => revalidate(instance, { tags: ['stale'], profile: 'max' })
      await compareSoon(await change(['stale'], ofData('stale'), invalidate))
    })

    test('matches plain Next.js if the data source is down during a background revalidation of a tag', () =>
      withSourceDown(async () => {
        for (const instance of [without, editor])
          await revalidate(instance, { tags: ['failing'], profile: 'max' })
        for (let i = 0; i < 3; i++) await compare(all(ofData('failing'), '200 1'))
      }))

    test('matches plain Next.js after revalidateTag with immediate expiry', async () => {
      const invalidate = (instance) => revalidate(instance, { tags: ['late'], profile: { expire: 0 } })
      await compareSoon(await change(['late'], TAGGED_LATE, invalidate))
    })

    test('matches plain Next.js after revalidatePath', async () => {
      const invalidate = async (instance) => {
        for (const path of ofData('moved')) await revalidate(instance, { path })
      }
      await compareSoon(await change(['moved'], ofData('moved'), invalidate))
    })

    test('matches plain Next.js after res.revalidate, whether the data source is up or down', async () => {
      const paths = ['/article/renewed', '/article/draft', '/article/late']
      await withSourceDown(async () => {
        for (const { url } of [without, editor])
          assert.equal((await fetch(`${url}/api/renew?path=${paths[0]}`)).status, 500)
        await compare({ [paths[0]]: '200 1' })
      })
      await change(['renewed', 'draft'], paths, async (instance) => {
        for (const path of paths) await renew(instance, path)
      })
      await withSourceDown(() => compare(all(paths, '200 2')))
    })

    test('matches plain Next.js after `ringcache tag invalidate` of a non-ASCII tag', async () => {
      await change(['t-käse'], ['/cheese'], (instance) =>
        instance === without
          ? updateTag(instance, 't-käse')
          : ringcache('tag', 'invalidate', 't-käse', '--address', address, '--timeout', '30s'),
      )
      await compare(present)
    })

    test('matches plain Next.js when the cluster goes down just after an invalidation', async () => {
      origin.values.set('updated', 3)
      for (const instance of [editor, without]) await updateTag(instance, 'updated')
      Object.assign(present, all(ofData('updated'), '200 3'))
      await kill(node)
      await compare(present)
      assert.match(visited.output, /RINGCACHE_NEXT_UNCACHED/)
      assert.doesNotMatch(without.output, /RINGCACHE/)
    })

    test('matches plain Next.js while the cluster and the data source are down, even on a new instance', async () => {
      await withSourceDown(async () => {
        for (let i = 0; i < 2; i++) await compare(present)
        const late = await startInstance(release, origin)
        await compare(UNTOUCHED, late)
        await kill(late)
      })
    })

    test('matches plain Next.js after updateTag while the cluster is down', async () => {
      origin.values.set('late', 3)
      for (const instance of [without, visited]) await updateTag(instance, 'late')
      Object.assign(present, all(TAGGED_LATE, '200 3'))
      await compare(all(TAGGED_LATE, '200 3'))
      // Also refresh the untagged page, which `updateTag` did not affect. Otherwise the instances would disagree in the
      // next test, which empties the cluster: the ringcache instance would render the new value, while plain Next.js
      // would still serve the old value.
      await renew(without, '/article/late')
      await renew(visited, '/article/late')
      present['/article/late'] = '200 3'
    })

    test('resumes caching after the cluster restarts without its data', async () => {
      await startCluster(address)
      await untilCached()
    })

    test('matches plain Next.js after revalidatePath of the root layout', async () => {
      for (const instance of [without, editor]) await revalidate(instance, { path: '/', type: 'layout' })
      present['/about'] = '200 undefined'
      // Exclude the routes with an empty prerendered shell from the comparison, because plain Next.js fails to render
      // them after this invalidation.
      const blocking = Object.keys(present).filter(
        (path) => release === 'one' && /^\/(cached|fetched|nested)/.test(path),
      )
      const expected = { ...present }
      for (const path of blocking) delete present[path]
      await compareSoon({ '/about': present['/about'] })
      assert.deepEqual(await answers(visited, Object.keys(expected)), expected)
    })
  })
}
