import assert from 'node:assert/strict'
import { connect } from 'ringcache'

interface User {
  name: string
  since: Date
}

async function main(): Promise<void> {
  const cache = await connect<User>({ embedded: true, timeout: '30s' })
  await cache.set('user:1', { name: 'Ada', since: new Date(0) }, { ttl: '10m' })
  const user: User | undefined = await cache.get('user:1')
  assert.deepEqual(user, { name: 'Ada', since: new Date(0) })
  await cache.close()
}

main().catch((error: unknown) => {
  console.error(error)
  process.exitCode = 1
})
