/**
 * Tests two unmodified Directus servers that use the Redis proxy for their cache, rate limiter, locks and messages. The
 * test also kills a ringcache node.
 */

import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { test } from 'node:test'

const ofCheckout = (path) => import(`${process.env.RINGCACHE_CHECKOUT}/${path}`)
const { startPostgres } = await ofCheckout('test/harness/databases/postgres-server.ts')
const { Recorded } = await ofCheckout('test/harness/processes.ts')
const { startProxiedCluster } = await ofCheckout('test/packages/proxied-cluster.mjs')
const { until } = await ofCheckout('test/support/runner/patience.ts')

const PORT = 24_130
const TOKEN = 'only-for-tests'
const POINTS = 600
/**
 * The script that runs Directus. The `directus` command is avoided because it would first check for updates on the
 * internet.
 */
const DIRECTUS = 'node_modules/@directus/api/dist/cli/run.js'

test('unmodified Directus servers work with the ringcache proxy in place of Redis', async (t) => {
  const postgres = await startPostgres(PORT)
  const cluster = await startProxiedCluster()
  const processes = []
  t.after(async () => {
    await Promise.all(processes.map((one) => one.end('SIGKILL')))
    cluster.stop()
    await postgres.stop()
  })
  const env = {
    REDIS: cluster.url,
    CACHE_ENABLED: 'true',
    CACHE_STORE: 'redis',
    CACHE_AUTO_PURGE: 'true',
    CACHE_STATUS_HEADER: 'x-cache',
    RATE_LIMITER_ENABLED: 'true',
    RATE_LIMITER_STORE: 'redis',
    RATE_LIMITER_POINTS: POINTS,
    RATE_LIMITER_DURATION: 3600,
    SYNCHRONIZATION_STORE: 'redis',
    DB_CLIENT: 'pg',
    DB_CONNECTION_STRING: postgres.url,
    HOST: '127.0.0.1',
    SECRET: TOKEN.repeat(3),
    ADMIN_EMAIL: 'admin@example.com',
    ADMIN_PASSWORD: TOKEN,
    ADMIN_TOKEN: TOKEN,
    TELEMETRY: 'false',
    SERVE_APP: 'false',
    PRESSURE_LIMITER_ENABLED: 'false',
    EMAIL_VERIFY_SETUP: 'false',
  }
  function directus(command, port) {
    processes.push(new Recorded(process.execPath, [DIRECTUS, command], { env: { ...env, PORT: port } }))
    return processes.at(-1)
  }
  for (const folder of ['uploads', 'extensions']) mkdirSync(folder, { recursive: true })
  const { code, output } = await directus('bootstrap').finished
  assert.equal(code, 0, output)
  await Promise.all([1, 2].map((server) => directus('start', PORT + server).printed(/Server started/)))

  let admitted = 0
  async function ask(server, method, path, body) {
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
    const response = await fetch(`http://127.0.0.1:${PORT + server}${path}`, {
      method,
      headers,
      body: JSON.stringify(body),
    })
    const { data, errors } = await response.json()
    assert.ok(response.status < 500, JSON.stringify(errors))
    if (response.status !== 429) admitted++
    return { status: response.status, cache: response.headers.get('x-cache'), data }
  }
  const fields = [
    { field: 'id', type: 'integer', schema: { is_primary_key: true } },
    { field: 'price', type: 'integer' },
  ]
  // This request makes the second server cache the old schema, which it keeps until a message announces the change.
  assert.equal((await ask(2, 'GET', '/items/products')).status, 403)
  await ask(1, 'POST', '/collections', { collection: 'products', schema: {}, fields })
  await until(async () => (await ask(2, 'POST', '/items/products', { id: 1, price: 0 })).status === 200, 500)

  for (let price = 1; price <= 20; price++) {
    if (price === 10) cluster.killNode()
    assert.equal((await ask(1, 'PATCH', '/items/products/1', { price })).status, 200)
    assert.deepEqual(await ask(2, 'GET', '/items/products/1'), {
      status: 200,
      cache: 'MISS',
      data: { id: 1, price },
    })
    assert.deepEqual(await ask(1, 'GET', '/items/products/1'), {
      status: 200,
      cache: 'HIT',
      data: { id: 1, price },
    })
  }
  await Promise.all(
    [1, 2, 1, 2].map((server) =>
      until(async () => (await ask(server, 'GET', '/items/products/1')).status === 429),
    ),
  )
  assert.equal(admitted, POINTS)
  assert.doesNotMatch(await cluster.metrics(), /command="unknown"|code="(cluster|CROSSSLOT|TRYAGAIN)"/)
  for (const { output } of processes) assert.doesNotMatch(output, /ERROR|ringcache proxy/)
})
