import assert from 'node:assert/strict'
import { CacheError, connect } from 'ringcache'

async function main(): Promise<void> {
  const cache = await connect({ embedded: true, timeout: '30s' })
  // This value is long enough to be compressed, which exercises a native module.
  await cache.set('page', { text: 'ring'.repeat(5000), at: new Date(0) }, { ttl: '10m' })
  assert.deepEqual(await cache.get('page'), { text: 'ring'.repeat(5000), at: new Date(0) })
  await assert.rejects(connect({}), CacheError)

  // Also connect as a client to the cluster whose address is passed as an argument.
  const node = process.argv[2]
  assert.ok(node)
  const client = await connect({ nodes: [node], nearCache: true, connectTimeout: '60s', timeout: '30s' })
  // The near cache and the Set value exercise packages that are loaded lazily.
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
