/**
 * Tests examples/vendure with two Vendure servers that share one PostgreSQL database and a cluster of three nodes.
 *
 * Each scenario makes a change through the first server, and returns a function that checks whether the second server
 * sees the change. As a control, the scenarios also run with Vendure's default cache, where the check must fail. This
 * proves that the change arrives through ringcache, and not through the shared database.
 */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { after, before, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from 'ringcache'
import { connectAdmin } from 'ringcache/admin'
import { RingcacheStrategy } from './built/ringcache-strategy.js'
import { startVendure } from './vendure.mjs'

const ofCheckout = (path) => import(`${process.env.RINGCACHE_CHECKOUT}/${path}`)
const { startPostgres } = await ofCheckout('test/harness/databases/postgres-server.ts')
const { startNodeProcesses } = await ofCheckout('test/harness/node-processes.ts')
const { PATIENT, until } = await ofCheckout('test/support/runner/patience.ts')

const PORT = 21280
const CLERK = ['clerk@example.com', 'only-for-tests']

let postgres, database, cluster, cache, admin
let first, second, owner, role

before(async () => {
  postgres = await startPostgres(PORT)
  database = new pg.Client(postgres.url)
  await database.connect()
  cluster = await startNodeProcesses(PORT + 1, 3, { regions: { vendure: { size: '64mb' } } })
  cache = await connect({ nodes: cluster.addresses, region: 'vendure', ...PATIENT })
  admin = await connectAdmin({ nodes: cluster.addresses, ...PATIENT })
})

after(async () => {
  await Promise.all([cache?.close(), admin?.close(), database?.end()])
  await Promise.all([cluster?.[Symbol.asyncDispose](), postgres?.stop()])
})

const keyOf = (token) => `vendure-session-cache:${token}`
const permit = (permissions) =>
  first.mutate(owner, `updateRole(input: { id: ${role.id}, permissions: [${permissions}] }) { id }`)

/**
 * Returns whether the second server has cached the session. The function briefly marks the session as invalid in the
 * database, so that only a cached copy can authorize a request.
 */
async function secondHasCached(token) {
  const hide = (hidden) =>
    database.query('UPDATE session SET invalidated = $1 WHERE token = $2', [hidden, token])
  await hide(true)
  const accepted = await second.mayList(token, 'products')
  await hide(false)
  return accepted
}

/** Logs in, waits until the second server has cached the new session, and returns the session's token. */
async function cachedSession() {
  const token = await first.logIn(...CLERK)
  await until(async () => (await second.mayList(token, 'products')) && secondHasCached(token))
  return token
}

/**
 * Returns whether the session's cache entry is gone and the second server refuses the request. The refusal alone is no
 * proof, because Vendure falls back to its database when the cache is slow.
 */
const isRefused = async (token, what) =>
  !(await cache.has(keyOf(token))) && !(await second.mayList(token, what))

/**
 * Each scenario makes a change through the first server, and returns a check of whether the second server sees the
 * change. Just before the change, the scenario calls `disturb` with the session's token, so that a test can inject a
 * fault.
 */
const SCENARIOS = {
  async 'a login'(disturb) {
    const token = await first.logIn(...CLERK)
    await disturb(token)
    return async () => (await first.mayList(token, 'products')) && secondHasCached(token)
  },
  async 'a logout'(disturb) {
    const token = await cachedSession()
    await disturb(token)
    await first.mutate(token, 'logout { success }')
    return () => isRefused(token, 'products')
  },
  // When a role changes, Vendure invalidates the tag that all cached sessions carry.
  async 'a permission that a role has lost'(disturb) {
    await permit('ReadCatalog, ReadCustomer')
    const token = await cachedSession()
    assert.ok(await second.mayList(token, 'customers'))
    await disturb(token)
    await permit('ReadCatalog')
    return async () => (await isRefused(token, 'customers')) && second.mayList(token, 'products')
  },
}

/** Waits until the cluster can safely lose a node, and returns the node that is the primary of the session's entry. */
async function primaryOf(token) {
  await admin.checkSafe({ wait: true })
  let entry
  await until(async () => {
    await first.mayList(token, 'products')
    entry = (await admin.getBigKeys({ region: 'vendure' })).find(({ key }) => key === keyOf(token))
    return entry !== undefined
  })
  return cluster.nodes.find(({ id }) => id === entry.nodeId)
}

/** Starts both Vendure servers. The first call also creates the tables, the role and the test user. */
async function startServers(nodes) {
  const isEmpty = role === undefined
  first = await startVendure({ database: postgres.url, nodes, createsTables: isEmpty })
  second = await startVendure({ database: postgres.url, nodes })
  if (!isEmpty) return
  owner = await first.logIn('superadmin', 'superadmin')
  const clerks = 'code: "clerk", description: "", permissions: [ReadCatalog]'
  role = await first.mutate(owner, `createRole(input: { ${clerks} }) { id }`)
  const clerk = `firstName: "A", lastName: "B", emailAddress: "${CLERK[0]}", password: "${CLERK[1]}"`
  await first.mutate(owner, `createAdministrator(input: { ${clerk}, roleIds: [${role.id}] }) { id }`)
}

const stopServers = () => Promise.all([first?.stop(), second?.stop()])

describe("with Vendure's default cache", () => {
  before(() => startServers([]))
  after(stopServers)

  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    test(`the second server does not notice ${name}`, async () => {
      const shows = await scenario(() => {})
      assert.equal(await shows(), false)
    })
  }
})

describe('RingcacheStrategy', () => {
  let strategy
  before(() => {
    strategy = new RingcacheStrategy({ nodes: cluster.addresses, region: 'vendure', ...PATIENT })
  })
  after(() => strategy.destroy())

  const store = (key, value, options) =>
    until(async () => {
      await strategy.set(key, value, options)
      return (await strategy.get(key)) === value
    })

  test('works before init() is called, and can be initialized again after destroy()', async () => {
    await store('early', 1)
    await strategy.destroy()
    await assert.rejects(strategy.get('early'), { code: 'CLOSED' })
    await strategy.init()
    assert.equal(await strategy.get('early'), 1)
  })

  test('accepts long keys, and interprets `ttl` as milliseconds with 0 meaning no expiry', async () => {
    await store('k'.repeat(2000), 1)
    await store('day', 1, { ttl: 86_400_000 })
    assert.equal(Math.round((await cache.ttl('day')) / 3_600_000), 24)
    await store('ever', 1, { ttl: 0 })
    assert.equal(await cache.ttl('ever'), Number.POSITIVE_INFINITY)
  })

  test('removes the old value and throws an error if the cache refuses a write', async () => {
    await store('refused', 'old')
    await assert.rejects(strategy.set('refused', 'new', { tags: [''] }), { code: 'INVALID_ARGUMENT' })
    assert.equal(await strategy.get('refused'), undefined)
  })

  /** Makes the call while all nodes are paused. The pause is longer than Vendure's timeout for its session cache. */
  async function duringPause(call) {
    for (const { child } of cluster.nodes) child.kill('SIGSTOP')
    const resumed = sleep(500).then(() => {
      for (const { child } of cluster.nodes) child.kill('SIGCONT')
    })
    await Promise.all([call(), resumed])
  }

  test('leaves no value behind if a delete follows a delayed write', async () => {
    await store('late', 'old')
    const large = randomBytes(1_100_000).toString('hex')
    await duringPause(() => Promise.all([strategy.set('late', large), strategy.delete('late')]))
    assert.equal(await strategy.get('late'), undefined)
  })

  test('completes deletes and tag invalidations even if they take longer than the configured timeout', async (t) => {
    const hasty = new RingcacheStrategy({ nodes: cluster.addresses, region: 'vendure', timeout: 100 })
    t.after(() => hasty.destroy())
    await store('by key', 1)
    await store('by tag', 1, { tags: ['one', 'two'] })
    await duringPause(() => Promise.all([hasty.delete('by key'), hasty.invalidateTags(['two', 'three'])]))
    assert.deepEqual(await cache.mget(['by key', 'by tag']), [undefined, undefined])
  })
})

describe('with ringcache', () => {
  before(() => startServers(cluster.addresses))
  after(stopServers)

  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    test(`the second server notices ${name}`, async () => {
      await until(await scenario(() => {}))
    })

    test(`the second server notices ${name}, even if the cache node that serves the session is killed`, async (t) => {
      const shows = await scenario(async (token) => {
        const { id, child } = await primaryOf(token)
        child.kill('SIGKILL')
        t.after(() => cluster.kill(id).then(() => cluster.start(id)))
      })
      await until(shows)
    })
  }

  test('a server starts and handles a login and a logout while the whole cluster is down', async () => {
    await second.stop()
    await Promise.all(cluster.nodes.map(({ id }) => cluster.kill(id)))
    second = await startVendure({ database: postgres.url, nodes: cluster.addresses })
    const token = await first.logIn(...CLERK)
    assert.equal(await second.mayList(token, 'products'), true)
    await first.mutate(token, 'logout { success }')
    assert.equal(await second.mayList(token, 'products'), false)
  })
})
