/**
 * An application that exercises the features in which JavaScript runtimes differ: TLS, HTTP/2, native modules, ciphers
 * and asynchronous context.
 */

import assert from 'node:assert/strict'
import { Buffer } from 'node:buffer'
import { randomBytes } from 'node:crypto'
import process from 'node:process'
import { text } from 'node:stream/consumers'

const { RINGCACHE_PACKAGE } = process.env
const { connect } = await import(RINGCACHE_PACKAGE)
const runtime = ['bun', 'deno'].find((name) => name in process.versions)
const [misnamed, ...nodes] = process.argv.slice(2)
const tls = { ca: 'certs/ca.crt', cert: 'certs/shop.crt', key: 'certs/shop.key' }
const options = { nodes, tls, connectTimeout: '120s', timeout: '30s' }
const cache = await connect(options)

// Connecting must fail if the server's certificate has the wrong name or authority, or if the client has no
// certificate.
await assert.rejects(connect({ ...options, nodes: [misnamed] }), /is not for .*elsewhere\.invalid/)
await assert.rejects(connect({ ...options, tls: { ...tls, ca: 'stranger/certs/ca.crt' } }), /authority/)
await assert.rejects(connect({ ...options, tls: { ca: tls.ca } }), { code: 'UNAUTHENTICATED' })

const values = {
  plain: { name: 'Käthe', since: new Date(0), roles: ['admin'] },
  graph: new Map([[1n, new Set([new Date(-1)])]]),
  compressed: 'Straße '.repeat(5000),
  large: Buffer.from(randomBytes(3 * 1024 * 1024)),
}
const clients = [cache]
if (RINGCACHE_PACKAGE === 'ringcache')
  clients.push(await connect({ embedded: true, timeout: options.timeout }))
const encrypting = connect({
  ...options,
  encryption: { keys: `first:${randomBytes(32).toString('base64')}` },
})
if (runtime === 'bun') await assert.rejects(encrypting, { code: 'CONFIGURATION', message: /runtime lacks/ })
else clients.push(await encrypting)
for (const client of clients) {
  for (const [key, value] of Object.entries(values)) {
    await client.set(key, value)
    assert.deepEqual(await client.get(key), value)
  }
}

assert.equal(await cache.getOrSet('loaded', () => 7, { tags: ['numbers'] }), 7)
await cache.invalidateTags('numbers')
assert.equal(await cache.get('loaded'), undefined)
assert.equal(await cache.withLock('job', () => cache.increment('runs')), 1)

const subscription = await cache.subscribe('news')
await cache.publish('news', 'hello')
for await (const { message } of subscription) {
  assert.equal(message, 'hello')
  break
}

const near = await connect({ ...options, nearCache: true })
await cache.set('price', 1)
while (near.peek('price') !== 1) await near.get('price')
const invalidated = new Promise((resolve) => near.on('invalidation', resolve))
await cache.set('price', 2)
await invalidated
assert.equal(await near.get('price'), 2)

const entries = Array.from({ length: 100 }, (_, i) => [`user:${i}`, i])
await cache.mset(entries)
console.log('kill a node')
await text(process.stdin)
for (const [key, value] of entries) assert.equal(await cache.get(key), value)

await Promise.all([...clients, near].map((client) => client.close()))
console.log(`passed on ${runtime}`)
