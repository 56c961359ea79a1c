import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cacheable } from 'cacheable'
import { Keyv } from 'keyv'
import { KeyvRingcache } from 'ringcache/keyv'

const { PATIENT, runExample } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

test('the documented example runs, and a second Cacheable instance finds the value in the secondary store', async () => {
  const { example, address, close } = await runExample('Cacheable', { exports: ['cache'] })
  const { cache } = example
  const secondary = new Keyv({ store: new KeyvRingcache({ nodes: [address], ...PATIENT }) })
  const other = new Cacheable({ secondary })
  assert.deepEqual(await other.get('user:1'), { name: 'Ada' })
  assert.deepEqual(await other.getMany(['user:1', 'user:2']), [{ name: 'Ada' }, undefined])
  await cache.delete('user:1')
  assert.equal(await secondary.get('user:1'), undefined)
  await Promise.all([cache.disconnect(), other.disconnect()])
  await close()
})
