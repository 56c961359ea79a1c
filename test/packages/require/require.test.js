const assert = require('node:assert/strict')
const { join } = require('node:path')
const { test } = require('node:test')
const { CacheError, connect } = require('ringcache')
const { CacheNode } = require('ringcache/node')
const { createTestCluster } = require('ringcache/testing')

test('an embedded cache returns what was set', async () => {
  const cache = await connect({ embedded: true, timeout: '30s' })
  await cache.set('user:1', { name: 'Ada', since: new Date(0) }, { ttl: '10m' })
  assert.deepEqual(await cache.get('user:1'), { name: 'Ada', since: new Date(0) })
  await cache.close()
})

test('require and import load the same module', async () => {
  assert.equal((await import('ringcache')).CacheError, CacheError)
})

test('the entry points ringcache/node and ringcache/testing can be loaded with require', () => {
  assert.equal(typeof CacheNode.start, 'function')
  assert.equal(typeof createTestCluster, 'function')
})

for (const entry of ['lib/index.js', 'commonjs/index.js']) {
  test(`a stack trace from ${entry} has readable function names and points to unminified lines`, async () => {
    const library = require(join(require.resolve('ringcache/package.json'), '../dist', entry))
    const error = await library.connect({ nodes: [] }).catch((failure) => failure)
    const frames = [...error.stack.matchAll(/at (?:async )?(\S+) \(.*ringcache.dist.*:\d+:(\d+)\)/g)]
    assert.ok(frames.length > 0, error.stack)
    for (const [, name, column] of frames) assert.ok(name.length > 2 && Number(column) < 120, error.stack)
  })
}
