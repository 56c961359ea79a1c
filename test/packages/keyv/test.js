import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Keyv } from 'keyv'
import { Keyv as Keyv5 } from 'keyv5'
import { connect } from 'ringcache'
import { KeyvRingcache } from 'ringcache/keyv'

const { PATIENT, runExample } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

test('the documented example runs with Keyv 6', async () => {
  const { example, address, close } = await runExample('Keyv', { exports: ['keyv'] })
  const other = new Keyv({ store: new KeyvRingcache({ nodes: [address], ...PATIENT }), namespace: 'users' })
  assert.deepEqual(await other.get('1'), { name: 'Ada' })
  await Promise.all([example.keyv.disconnect(), other.disconnect()])
  await close()
})

test('the documented example runs with Keyv 5', async () => {
  const { example, close } = await runExample('Keyv', { exports: ['keyv'], packages: { keyv: 'keyv5' } })
  assert.equal(await example.keyv.has('1'), true)
  await example.keyv.disconnect()
  await close()
})

for (const [name, Version, unserialized] of [
  ['Keyv 5', Keyv5, { serialize: undefined, deserialize: undefined }],
  ['Keyv 6', Keyv, { serialization: false }],
]) {
  test(`${name} preserves Date, Set and BigInt values when its serialization is turned off`, async () => {
    const cache = await connect({ embedded: true, timeout: '30s' })
    const keyv = new Version({ store: new KeyvRingcache(cache), ...unserialized })
    const value = { at: new Date(5), tags: new Set(['a']), size: 2n ** 70n }
    await keyv.set('k', value, 60_000)
    assert.deepEqual(await keyv.get('k'), value)
    assert.deepEqual(await keyv.get(['k', 'none']), [value, undefined])
    await cache.close()
  })

  test(`${name} passes each entry's time to live on to ringcache`, async () => {
    const cache = await connect({ embedded: true, timeout: '30s' })
    const keyv = new Version({ store: new KeyvRingcache(cache), ttl: 60_000 })
    await keyv.set('default', 1)
    await keyv.set('own', 1, 3_600_000)
    await new Version({ store: new KeyvRingcache(cache) }).set('none', 1)
    const hours = async (key) => Math.ceil((await cache.ttl(key)) / 3_600_000)
    const keys = await cache.keys()
    const byKey = Object.fromEntries(
      await Promise.all(keys.map(async (key) => [key.split(':').at(-1), await hours(key)])),
    )
    assert.deepEqual(byKey, { default: 1, own: 1, none: Number.POSITIVE_INFINITY })
    await cache.close()
  })

  test(`${name} emits exactly one error event for each failed call`, async () => {
    const cache = await connect({ embedded: true, timeout: '30s' })
    await cache.close()
    const keyv = new Version({ store: new KeyvRingcache(cache) })
    const codes = []
    keyv.on('error', (error) => codes.push(error.code))
    assert.equal(await keyv.get('k'), undefined)
    assert.equal(await keyv.set('k', 1), false)
    assert.equal(await keyv.delete('k'), false)
    assert.deepEqual(codes, ['CLOSED', 'CLOSED', 'CLOSED'])
  })
}
