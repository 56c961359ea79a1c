import assert from 'node:assert/strict'
import { connect } from 'ringcache'

async function main(): Promise<void> {
  const cache = await connect<Date>({ embedded: true, timeout: '30s' })
  await cache.set('since', new Date(0))
  assert.deepEqual(await cache.get('since'), new Date(0))
  await cache.close()
}

main().catch((error: unknown) => {
  console.error(error)
  process.exitCode = 1
})
