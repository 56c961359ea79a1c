import assert from 'node:assert/strict'
import { connect } from 'ringcache'

interface User {
  name: string
  since: Date
}

const cache = await connect<User>({ embedded: true, timeout: '30s' })
await cache.set('user:1', { name: 'Ada', since: new Date(0) }, { ttl: '10m' })
assert.deepEqual(await cache.get('user:1'), { name: 'Ada', since: new Date(0) })
await cache.close()
