/** Tests the guide's Fastify example, compiled with strict types and extended with routes for login and logout. */

import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { after, test } from 'node:test'

const { runExample } = await import(`${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`)

process.env.SESSION_SECRET = 'a secret of at least thirty-two characters'
const { example, close } = await runExample('Fastify', { exports: ['app', 'cache'] })
const { app, cache } = example
after(() => app.close().finally(close))

const slow = new EventEmitter()
app.get('/login', (request) => request.session.regenerate(['visits']).then(() => 'in'))
app.get('/logout', (request) => request.session.destroy().then(() => 'out'))
app.get('/plain', async () => 'plain')
app.get('/slow', async (request) => {
  request.session.visits = 50
  await new Promise((resolve) => slow.emit('loaded', resolve))
  return 'late'
})

/** Sends a GET request, with the session cookie of the response `earlier` if that is given. */
const get = (url, earlier) => app.inject({ url, cookies: earlier && { sessionId: earlier.cookies[0].value } })

/**
 * Requests `url` while an earlier slow request of the same session is still running, and then lets the slow request
 * finish.
 */
async function overtake(url, first) {
  const loaded = once(slow, 'loaded')
  const late = get('/slow', first).then((response) => response.body)
  const [finish] = await loaded
  const response = await get(url, first)
  finish()
  assert.equal(await late, 'late')
  return response
}

test('a session is kept between requests, and expires with its cookie', async () => {
  const first = await get('/')
  assert.equal((await get('/', first)).body, 'Visits: 2')
  assert.equal((await get('/', first)).body, 'Visits: 3')
  const [key] = await cache.keys('sess:*')
  const ttl = await cache.ttl(key)
  assert.ok(ttl > 0 && ttl < 31 * 60_000, `the time to live is ${ttl}`)
})

test('concurrent requests of one session all keep their cookie', async () => {
  const first = await get('/')
  for (const { cookies } of await Promise.all(Array.from({ length: 10 }, () => get('/', first))))
    assert.equal(cookies[0].value, first.cookies[0].value)
})

test('a slow request does not undo a logout', async () => {
  const first = await get('/')
  await overtake('/logout', first)
  assert.equal((await get('/', first)).body, 'Visits: 1')
})

test('a slow request does not overwrite a regenerated session', async () => {
  const first = await get('/')
  const login = await overtake('/login', first)
  assert.equal((await get('/', login)).body, 'Visits: 2')
  assert.equal((await get('/', first)).body, 'Visits: 1')
})

test('the rate limiter refuses excess requests from one IP address, and still serves other addresses', async () => {
  const flood = Array.from({ length: 300 }, () => app.inject({ url: '/', remoteAddress: '127.0.0.2' }))
  const refused = (await Promise.all(flood)).filter(({ statusCode }) => statusCode !== 200)
  // Allow fewer than 200 refusals, because more than 100 requests pass if the rate limit's window advances during the
  // test.
  assert.ok(refused.length > 0 && refused.length <= 200, `${refused.length} were refused`)
  for (const { statusCode, headers } of refused) {
    assert.equal(statusCode, 429)
    assert.ok(Number(headers['retry-after']) >= 1)
  }
  assert.equal((await get('/')).statusCode, 200)
})

test('while the cluster is down, only requests that load or create a session fail, and they keep the cookie', async () => {
  const first = await get('/')
  await close()
  // Calls wait for their timeout until the client has given up on the cluster.
  await cache.get('any').catch(() => {})
  assert.equal((await get('/plain')).body, 'plain')
  for (const { statusCode, cookies } of [await get('/plain', first), await get('/')]) {
    assert.equal(statusCode, 500)
    assert.deepEqual(cookies, [])
  }
})
