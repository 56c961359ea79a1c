import assert from 'node:assert/strict'
import { CacheError, connect } from 'ringcache'

async function main(): Promise<void> {
  const cache = await connect({ embedded: true, timeout: '30s' })
  // Long enough to be compressed, which needs a native module.
  await cache.set('page', { text: 'ring'.repeat(5000), at: new Date(0) }, { ttl: '10m' })
  assert.deepEqual(await cache.get('page'), { text: 'ring'.repeat(5000), at: new Date(0) })
  await assert.rejects(connect({}), CacheError)

  // A client of a cluster.
  const node = process.argv[2]
  assert.ok(node)
  const client = await connect({ nodes: [node], nearCache: true, connectTimeout: '60s', timeout: '30s' })
  // A near cache and a Set need packages that are loaded late.
  await client.set('roles', new Set(['admin']))
  assert.deepEqual(await client.get('roles'), new Set(['admin']))
  await client.set('user:1', 'Ada')
  console.log(await client.get('user:1'))
  await client.close()
  await cache.close()
}

main().catch((error: unknown) => {
  console.error(error)
  process.exitCode = 1
})
