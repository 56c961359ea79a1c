/**
 * Builds the guide's Nitro application while no cluster runs, and then runs two instances from a folder that has no
 * access to the application's node_modules.
 */

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connect } from 'ringcache'
import ringcache from 'ringcache/unstorage'
import { createStorage } from 'unstorage'

const { codeAfter, freePort, startNode } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

const HEADING = 'Nuxt, Nitro and unstorage'
const run = promisify(execFile)
const deployed = fs.mkdtempSync(path.join(os.tmpdir(), 'ringcache-nitro-'))
const address = `127.0.0.1:${await freePort()}`
const env = { ...process.env, DO_NOT_TRACK: '1', CACHE_NODES: address }
const servers = []
let node
let cache
let a
let b

async function startServer() {
  const server = spawn(process.execPath, ['server/index.mjs'], {
    cwd: deployed,
    env: { ...env, HOST: '127.0.0.1', PORT: '0' },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  servers.push(server)
  const [line] = await once(server.stdout, 'data')
  const [origin] = /http:\S+/.exec(line)
  return async (route) => {
    const response = await fetch(origin + route)
    assert.equal(response.status, 200)
    return response.text()
  }
}

/**
 * Waits for a key that matches the pattern, and returns it. Polling is needed because Nitro responds before it has
 * stored the entry.
 */
async function storedKey(pattern) {
  for (let attempt = 0; attempt < 1000; attempt++) {
    const [key] = await cache.keys(pattern)
    if (key !== undefined) return key
    await sleep(20)
  }
  assert.fail(`nothing is stored under ${pattern}`)
}

before(async () => {
  // Use a long timeout, because the test machine may stall for longer than the default timeout.
  const options = `['${address}'], timeout: '30s'`
  fs.writeFileSync('documented.ts', codeAfter(HEADING).replace("['127.0.0.1:7401']", options))
  fs.mkdirSync('plugins', { recursive: true })
  fs.writeFileSync('plugins/late.ts', codeAfter(HEADING, 1).replace("mount('cache'", "mount('late'"))
  const { stderr } = await run('node_modules/.bin/nitro', ['build'], { env, timeout: 300_000 })
  assert.match(stderr, /UNAVAILABLE/, 'the prerenderer has used the driver')
  fs.cpSync('.output', deployed, { recursive: true, verbatimSymlinks: true })
  node = await startNode(address)
  cache = await connect({ nodes: [address], connectTimeout: '60s', timeout: '30s' })
  ;[a, b] = await Promise.all([startServer(), startServer()])
})

after(async () => {
  for (const server of servers) server.kill('SIGKILL')
  await cache?.close()
  await node?.close()
  fs.rmSync(deployed, { recursive: true, force: true })
})

test('the build prerenders a cached route and exits, although no cluster is running', () => {
  assert.equal(fs.readFileSync('.output/public/about/index.html', 'utf8'), 'About us')
})

test('one instance serves a response that the other instance has cached, until the cache entry is deleted', async () => {
  const first = await a('/products/1')
  const key = await storedKey('shop:*products1*')
  assert.equal(await b('/products/1'), first)
  assert.notEqual(await b('/products/2'), first)
  const ttl = await cache.ttl(key)
  assert.ok(ttl > 80_000_000 && ttl <= 86_400_000, `the driver's ttl applies, not ${ttl}`)
  await cache.delete(key)
  assert.notEqual(await b('/products/1'), first)
})

test('instances share cached responses for maxAge seconds if a plugin mounts the driver', async () => {
  const first = await a('/price')
  const ttl = await cache.ttl(await storedKey('shop:*price*'))
  assert.equal(await b('/price'), first)
  assert.ok(ttl > 300_000 && ttl <= 600_000, `maxAge applies, not ${ttl}`)
})

test("unstorage stores values, bytes, metadata and long keys, and clear removes only the mount's entries", async (t) => {
  const storage = createStorage().mount(
    'mine',
    ringcache({ cache: { nodes: [address], connectTimeout: '60s', timeout: '30s' }, base: 'own' }),
  )
  t.after(() => storage.dispose())
  await cache.set('owner', 'stays')
  const items = [{ name: 'Ada' }, [1], 'text', 0, false].map((value, index) => ({
    key: `mine:a:${index}`,
    value,
  }))
  await storage.setItems(items, { ttl: 3600 })
  assert.deepEqual(await storage.getItems(items.map(({ key }) => key)), items)
  assert.equal(await storage.getItem('mine:none'), null)
  await storage.setItemRaw('mine:bytes', Buffer.from([0, 255]))
  assert.deepEqual(await storage.getItemRaw('mine:bytes'), Buffer.from([0, 255]))
  await storage.setMeta('mine/a/0', { author: 'Bob' })
  const { author, ttl } = await storage.getMeta('mine:a:0')
  assert.equal(author, 'Bob')
  assert.ok(ttl > 3000 && ttl <= 3600)
  const long = `mine:${'k'.repeat(5000)}`
  await storage.setItem(long, 1)
  assert.equal(await storage.getItem(long), 1)
  assert.deepEqual(
    (await storage.getKeys('mine:a')).sort(),
    items.map(({ key }) => key),
  )
  await storage.clear('mine')
  assert.deepEqual(await cache.keys('own*'), ['owner'])
})

test("the driver satisfies unstorage's Driver type", async () => {
  const options = ['--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', '--types', 'node']
  await run('node_modules/.bin/tsc', ['--ignoreConfig', ...options, 'typed.ts'])
})

test('routes answer while the cluster is down, and an instance ends on SIGTERM', async () => {
  await node.close()
  node = undefined
  assert.notEqual(await a('/products/2'), await a('/products/3'))
  servers[0].kill('SIGTERM')
  assert.deepEqual(await once(servers[0], 'exit'), [0, null])
})
