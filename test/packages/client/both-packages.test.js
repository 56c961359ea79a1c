/** Tests an application that has both packages, as it does when its tests use an embedded cache or a test cluster. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import { createRequire } from 'node:module'
import path from 'node:path'
import { test } from 'node:test'
import * as whole from 'ringcache'
import { CacheNode } from 'ringcache/node'
import * as client from 'ringcache-client'
import { Warmer } from 'ringcache-client/warming'

function assertSucceeds(args, options) {
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', ...options })
  assert.equal(status, 0, stdout + stderr)
}

test('both packages export the same names', () => {
  assert.deepEqual(Object.keys(client), Object.keys(whole))
})

test('instanceof holds for the errors of the other package, and not for look-alikes', async () => {
  await assert.rejects(whole.connect({}), client.CacheError)
  await assert.rejects(client.connect({}), whole.CacheError)
  assert.ok(new client.StoreRefusal('no') instanceof whole.StoreRefusal)
  assert.ok(!({ name: 'CacheError', code: 'TIMEOUT' } instanceof client.CacheError))
  class OwnError extends client.CacheError {}
  assert.ok(new OwnError('TIMEOUT', 'late') instanceof whole.CacheError)
  assert.ok(!(new client.CacheError('TIMEOUT', 'late') instanceof OwnError))
})

test('the functions of ringcache-client accept an embedded cache', async (t) => {
  const cache = await whole.connect({ embedded: true, timeout: '30s' })
  t.after(() => cache.close())
  await client.partitioner(cache, { partitionKey: () => 'default' }).set('a', 1)
  assert.equal(client.clientMetrics(cache).regions.default.calls, 1)
})

test('a cache of another version can be warmed, and is refused with advice where its internals are needed', async (t) => {
  fs.cpSync('node_modules/ringcache-client', 'other-version', { recursive: true })
  for (const name of fs.readdirSync('other-version/dist/lib')) {
    const file = path.join('other-version/dist/lib', name)
    const text = fs.readFileSync(file, 'utf8')
    fs.writeFileSync(file, text.replace(/(?<=RELEASE_VERSION = ")[\d.]+/, '99.0.0'))
  }
  const other = await import('./other-version/dist/lib/index.js')
  const config = {
    nodes: [{ id: 'node1', address: '127.0.0.1:21894', dataDir: 'none' }],
    log: { level: 'error' },
  }
  const node = await CacheNode.start({ config, nodeId: 'node1' })
  t.after(() => node.close())
  const cache = await other.connect({ nodes: ['127.0.0.1:21894'], connectTimeout: '60s', timeout: '30s' })
  t.after(() => cache.close())
  const advice = { code: 'INVALID_ARGUMENT', message: /install the same version/ }
  assert.throws(() => whole.clientMetrics(cache), advice)
  await new Warmer(cache).warm(['a'], { load: (keys) => keys, ttl: '1m' })
  assert.equal(await cache.get('a'), 'a')
  await assert.rejects(cache.get(''), whole.CacheError)
})

test('ringcache-client uses lz4-napi where it is installed', async (t) => {
  const config = {
    nodes: [{ id: 'node1', address: '127.0.0.1:21895', dataDir: 'none' }],
    log: { level: 'error' },
  }
  const node = await CacheNode.start({ config, nodeId: 'node1' })
  t.after(() => node.close())
  const compress = t.mock.method(createRequire(import.meta.url)('lz4-napi'), 'compressSync')
  const remote = await client.connect({ nodes: ['127.0.0.1:21895'], connectTimeout: '120s', timeout: '30s' })
  t.after(() => remote.close())
  await remote.set('page', 'ring'.repeat(5000))
  assert.equal(compress.mock.callCount(), 1)
})

test('the types of both packages agree', () => {
  const settings = ['--noEmit', '--strict', '--target', 'es2022', '--module', 'nodenext', '--types', 'node']
  assertSucceeds(['node_modules/typescript/bin/tsc', ...settings, 'types.mts'])
})

test('the acceptance tests that need no embedded node pass through ringcache-client', () => {
  const env = { ...process.env, RINGCACHE_CLIENT_PACKAGE: path.resolve('node_modules/ringcache-client') }
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', '--project', 'acceptance']
  assertSucceeds(vitest, { cwd: process.env.RINGCACHE_CHECKOUT, env })
})
