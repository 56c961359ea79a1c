import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { RedisStore as SessionStore } from 'connect-redis'
import express from 'express'
import { rateLimit } from 'express-rate-limit'
import session from 'express-session'
import Redis from 'ioredis'
import { RedisStore as LimitStore } from 'rate-limit-redis'
import { createClient } from 'redis'
import Redlock from 'redlock'

const { startProxiedCluster } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/proxied-cluster.mjs`
)

const USERS = 16
const VISITS = 30

test('connect-redis, rate-limit-redis and redlock keep working through the proxy when a node is killed', async (t) => {
  const cluster = await startProxiedCluster()
  const client = await createClient({ url: cluster.url }).connect()
  const ioredis = new Redis(cluster.url)
  const errors = []
  const redlock = new Redlock([ioredis], { retryCount: -1, retryDelay: 5, retryJitter: 5 })
  redlock.on('clientError', (error) => errors.push(error))
  for (const one of [client, ioredis]) one.on('error', (error) => errors.push(error))
  const store = new LimitStore({ sendCommand: (...words) => client.sendCommand(words) })
  const server = express()
    .use(rateLimit({ store, windowMs: 3_600_000, limit: VISITS, keyGenerator: ({ query }) => query.user }))
    .use(
      session({
        store: new SessionStore({ client }),
        secret: 'only-for-tests',
        resave: false,
        saveUninitialized: false,
      }),
    )
    .get('/', async (request, response) => {
      const total = `total:${request.query.user % 8}`
      const lock = await redlock.lock(`lock:${total}`, 60_000)
      await ioredis.set(total, Number(await ioredis.get(total)) + 1)
      await (await lock.extend(60_000)).unlock()
      request.session.visits = (request.session.visits ?? 0) + 1
      response.json([request.session.visits, request.rateLimit.used])
    })
    .listen(0, '127.0.0.1')
  t.after(() => {
    server.close()
    client.destroy()
    ioredis.disconnect()
    cluster.stop()
  })
  await once(server, 'listening')

  async function browse(_, user) {
    const url = `http://127.0.0.1:${server.address().port}/?user=${user}`
    const headers = {}
    for (let visit = 1; visit <= VISITS; visit++) {
      if (user === 0 && visit === 10) cluster.killNode()
      const response = await fetch(url, { headers })
      headers.cookie ??= response.headers.get('set-cookie').split(';')[0]
      assert.deepEqual(await response.json(), [visit, visit])
    }
    assert.equal((await fetch(url)).status, 429)
  }
  await Promise.all(Array.from({ length: USERS }, browse))
  assert.deepEqual(await ioredis.mget(await ioredis.keys('total:*')), Array(8).fill(String(2 * VISITS)))
  assert.deepEqual(errors, [])
})

test('the CommonJS build can start a Redis proxy that runs Lua scripts', async () => {
  const { startProxy } = createRequire(import.meta.url)(
    './node_modules/ringcache/dist/commonjs/proxy/index.js',
  )
  const proxy = await startProxy({ embedded: true, listen: '127.0.0.1:0' })
  const redis = new Redis(proxy.url)
  const reply = await redis.eval("return 'k' .. 10 / 2", 0).catch(String)
  await redis.quit()
  await proxy.close()
  assert.equal(reply, 'k5')
})
