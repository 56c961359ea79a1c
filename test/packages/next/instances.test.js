/** Tests two instances of a built Next.js application on a cluster of three nodes. The tests must run in order. */

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'ringcache'
import {
  configure,
  freePorts,
  kill,
  killAll,
  primaryOf,
  startInstance,
  startNode,
  startOrigin,
  until,
} from './processes.js'
import { renew, revalidate, updateTag } from './requests.js'

/**
 * The URL prefixes of four kinds of routes: a static page with 'use cache', a static page with `fetch`, a dynamic page
 * with 'use cache', and a route with `unstable_cache`.
 */
const KINDS = ['/cached/', '/fetched/', '/dynamic?name=', '/wrapped?name=']

let addresses, origin, nodes, cache, a, b
let names = 0

async function visit(instance, path) {
  const response = await fetch(instance.url + path)
  const html = await response.text()
  assert.equal(response.status, 200, instance.output)
  const value = Number(/<output>(\d+)</.exec(html)?.[1])
  return { html, value, cache: response.headers.get('x-nextjs-cache') }
}

const shown = async (instance, path) => (await visit(instance, path)).value
const shows = (instance, path, value) =>
  until(`${path} shows ${value}`, async () => (await shown(instance, path)) === value)

/**
 * Creates a page that all `instances` serve from the cache, and then changes its source data from 1 to 2. Returns the
 * page's name and path.
 */
async function outdatedPage(kind, instances = [a, b]) {
  const name = `name${++names}`
  const path = kind + name
  await until(`${path} is cached`, async () => {
    const loads = origin.loads.get(name)
    for (const instance of instances) {
      const { value, cache } = await visit(instance, path)
      assert.equal(value, 1)
      if (!path.includes('?') && cache !== 'HIT') return false
    }
    return origin.loads.get(name) === loads
  })
  origin.values.set(name, 2)
  return { name, path }
}

const outdatedPages = (instances) => Promise.all(KINDS.map((kind) => outdatedPage(kind, instances)))

before(async () => {
  addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  configure(addresses)
  origin = await startOrigin()
  nodes = addresses.map((_, index) => startNode(index))
  cache = await connect({ nodes: addresses, connectTimeout: '60s', timeout: '30s' })
  ;[a, b] = await Promise.all([startInstance('one', origin), startInstance('one', origin)])
})

after(async () => {
  await cache?.close()
  await killAll()
})

test('a prerendered page is not served if its tag was invalidated before the first request', async () => {
  const records = () => cache.keys('next:{start}:*')
  await until('both instances have connected', async () => (await records()).length >= 2)
  origin.values.set('updated', 2)
  await cache.invalidateTags('updated')
  assert.equal(await shown(a, '/cached/updated'), 2)
})

test('one instance serves the pages that the other instance has rendered', async () => {
  await outdatedPages()
  for (const kind of KINDS) {
    const { path } = await outdatedPage(kind, [a])
    assert.equal(await shown(b, path), 1, path)
  }
})

test('after updateTag on one instance, the other instance serves fresh data on the next request', async () => {
  for (const { name, path } of await outdatedPages()) {
    await updateTag(a, name)
    assert.equal(await shown(b, path), 2, path)
  }
})

test('after revalidateTag with a cacheLife profile, another instance serves the stale page until it is re-rendered', async () => {
  for (const { name, path } of await outdatedPages()) {
    const loads = origin.loads.get(name)
    let release
    origin.held.set(name, new Promise((resolve) => (release = resolve)))
    await revalidate(a, { tags: [name], profile: 'max' })
    await until(`${path} is being renewed`, async () => {
      assert.equal(await shown(b, path), 1)
      return origin.loads.get(name) > loads
    })
    release()
    await shows(b, path, 2)
    await shows(a, path, 2)
  }
})

test('revalidatePath on one instance refreshes the page and its data on the other instance', async () => {
  for (const { path } of await outdatedPages()) {
    await revalidate(a, { path: path.split('?')[0] })
    await shows(b, path, 2)
  }
})

test('a plain ringcache client can invalidate the cached response of a route handler', async () => {
  await until('the feed is cached', async () => (await visit(a, '/feed')).cache === 'HIT')
  origin.values.set('feed', 2)
  assert.equal(await shown(b, '/feed'), 1)
  await cache.invalidateTags('feed')
  assert.equal(await shown(b, '/feed'), 2)
})

test('a page of the Pages Router is rendered again once its revalidation time has passed', async () => {
  await shows(a, '/classic/timed', 1)
  origin.values.set('timed', 2)
  assert.equal(await shown(b, '/classic/timed'), 1)
  await shows(b, '/classic/timed', 2)
  assert.equal(await shown(a, '/classic/timed'), 2)
})

test('a prerendered page is served, and an unknown page returns 404', async () => {
  for (const path of ['/fixed/built', '/cached/built']) assert.equal(await shown(b, path), 1)
  for (const path of ['/fixed/unknown', '/unknown']) assert.equal((await fetch(b.url + path)).status, 404)
})

test('instances share the full page that Next.js renders after serving a fallback shell', async () => {
  const keys = () => cache.keys('next:page:*/shell/late')
  await until('the page is stored', async () => (await shown(a, '/shell/late')) && (await keys()).length > 0)
  assert.equal((await visit(b, '/shell/late')).cache, 'HIT')
})

/**
 * Starts a slow call of a cached function on instance `a`, and runs `invalidate`. Then renders a second page on `a`,
 * which reuses the call that is still in flight. Returns the value that instance `b` shows for the second page.
 */
async function afterJoining(name, invalidate) {
  let release
  origin.held.set(name, new Promise((resolve) => (release = resolve)))
  const first = shown(a, `/cached/${name}-1`)
  await until('the call has read its data', () => origin.loads.has(name))
  origin.values.set(name, 2)
  await invalidate()
  const second = shown(a, `/cached/${name}-2`)
  // Make unrelated requests, so that the second page has time to start waiting for the in-flight call. If that call
  // finishes first, the page reads the new value and the test still passes.
  await outdatedPages([a])
  release()
  await Promise.all([first, second])
  return shown(b, `/cached/${name}-2`)
}

test('a page is not cached if its data comes from a shared load that began before a tag invalidation', async () => {
  assert.equal(await afterJoining('joined', () => updateTag(b, 'joined')), 2)
})

test('a page is not cached if its data comes from a shared load that began before a layout revalidation', async () => {
  const { path } = await outdatedPage('/cached/')
  const invalidate = async () => {
    await revalidate(b, { path: '/cached', type: 'layout' })
    await shows(b, path, 2)
  }
  assert.equal(await afterJoining('layout', invalidate), 2)
})

test('a static page is not cached if it gets stale data from a call that it shares with a dynamic page', async () => {
  // Try several timings, because the two pages share one call only if the second page starts while the first page is
  // reading the result from the cache.
  for (let gapMs = 1; gapMs <= 8; gapMs++) {
    for (const kind of ['/cached/', '/nested/']) {
      const { name, path } = await outdatedPage(kind, [a])
      await cache.invalidateTags(name, { mode: 'stale' })
      const others = [0, 1, 2, 3].map((i) => sleep(i * gapMs).then(() => visit(a, `/sharing?name=${name}`)))
      await Promise.all([visit(a, path), ...others])
      await shows(a, path, 2)
    }
  }
  assert.doesNotMatch(a.output, /Invalid revalidate/)
})

test('an invalidation during a render leaves no outdated result in the cache', async () => {
  for (const kind of KINDS) {
    const name = `name${++names}`
    let release
    origin.held.set(name, new Promise((resolve) => (release = resolve)))
    const rendered = shown(a, kind + name)
    await until('the render has read its data', () => origin.loads.has(name))
    origin.values.set(name, 2)
    await updateTag(b, name)
    release()
    await rendered
    assert.equal(await shown(b, kind + name), 2, kind)
    await shows(a, kind + name, 2)
  }
})

test('20,000 invalidations of unrelated tags cause no cache miss', async () => {
  const pages = (await Promise.all(Array.from({ length: 10 }, () => outdatedPages()))).flat()
  const last = await outdatedPage('/cached/')
  for (let portion = 0; portion < 40; portion++) {
    const tags = Array.from({ length: 500 }, (_, i) => `other:${portion}:${i}`)
    await revalidate(a, { tags, profile: { expire: 0 } })
  }
  await updateTag(a, last.name)
  await shows(b, last.path, 2)
  for (const { path } of pages) assert.equal(await shown(b, path), 1, `${path}\n${a.output}${b.output}`)
})

test('a new build serves no page of the old build, and invalidations reach both builds', async () => {
  const pages = await Promise.all(KINDS.slice(0, 3).map((kind) => outdatedPage(kind)))
  const next = await startInstance('two', origin)
  for (const { path } of pages) {
    const { html, value } = await visit(next, path)
    assert.match(html, /data-release="two"/)
    // Pages that use `fetch` still show the old value, because cached `fetch` results are shared across builds.
    assert.equal(value, path.startsWith('/fetched') ? 1 : 2, path)
    assert.match((await visit(a, path)).html, /data-release="one"/)
  }
  for (const { name, path } of await outdatedPages([a, next])) {
    await updateTag(next, name)
    assert.deepEqual([await shown(a, path), await shown(next, path)], [2, 2], path)
  }
  for (const path of ['/article/renewed', '/article/unbuilt']) {
    assert.deepEqual([await shown(a, path), await shown(next, path)], [1, 1], path)
    origin.values.set(path.split('/')[2], 2)
    await renew(a, path)
    assert.deepEqual([await shown(a, path), await shown(next, path)], [2, 2], path)
  }
  assert.doesNotMatch(next.output, /error/i)
  await kill(next)
})

test('no request fails and no invalidation is lost when a node is killed', async () => {
  const pages = await outdatedPages()
  // Choose the primary of the `next:{start}:` keys, because every cache hit depends on that node.
  const victim = nodes[await primaryOf('next:{start}:', addresses[0])]
  let isOver = false
  const visitors = [a, b].map(async (instance) => {
    while (!isOver) for (const { path } of pages) assert.ok((await shown(instance, path)) >= 1)
  })
  const failover = async () => {
    await kill(victim)
    for (const { name } of pages) await updateTag(a, name)
    for (const { path } of pages) await shows(b, path, 2)
    await outdatedPages()
  }
  await Promise.all([...visitors, failover().finally(() => (isOver = true))])
})

test('pages render while the cluster is down, and invalidations made meanwhile take effect when it returns', async () => {
  // Restart the instances with a short timeout, because calls must time out in this test. A premature timeout does no
  // harm, since each step polls for its expected state.
  await Promise.all([a, b].map(kill))
  ;[a, b] = await Promise.all([a, b].map(() => startInstance('one', origin, { timeout: '4s' })))
  const pages = await outdatedPages()
  for (const node of nodes) node.kill('SIGSTOP')
  for (const { name, path } of pages) {
    await shows(b, path, 2)
    await updateTag(a, name)
  }
  assert.match(a.output, /RINGCACHE_NEXT_INVALIDATION_DELAYED/)
  assert.match(b.output, /RINGCACHE_NEXT_UNCACHED/)
  for (const node of nodes) node.kill('SIGCONT')
  for (const { path } of pages.slice(0, 2)) {
    await until(`${path} is cached anew`, async () => {
      const { value, cache } = await visit(b, path)
      return value === 2 && cache === 'HIT'
    })
  }
  assert.doesNotMatch(a.output + b.output, /⨯|Error:/)
})
