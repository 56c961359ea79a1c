/** Uses each library that the client loads lazily. The first argument has the options of `connect` as JSON. */

import assert from 'node:assert/strict'
import { CacheError, connect } from 'ringcache-client'
import { Warmer } from 'ringcache-client/warming'

async function main() {
  const cache = await connect({ ...JSON.parse(process.argv[2]), nearCache: true })
  const values = { page: 'Straße '.repeat(5000), roles: new Map([[1n, new Set([new Date(0)])]]) }
  for (const [key, value] of Object.entries(values)) {
    await cache.set(key, value)
    assert.deepEqual(await cache.get(key), value)
  }
  const warmer = new Warmer(cache)
  assert.throws(() => warmer.schedule('nightly', { cron: '0 25 * * *', source: [] }), /cron/)
  await warmer.close()
  await assert.rejects(connect({ embedded: true }), (error) => {
    assert.match(error.message, /install the package ringcache and/)
    return error instanceof CacheError
  })
  await cache.close()
  console.log('passed')
}

void main()
