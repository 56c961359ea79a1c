import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { ringcacheBus, ringcacheDriver } from 'ringcache/bentocache'

const { PATIENT, runExample } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

test('the documented example runs, and a second BentoCache instance sees its changes', async () => {
  const { example, address, close } = await runExample('BentoCache', { exports: ['bento', 'cache'] })
  const { bento, cache } = example
  const connection = { cache: { nodes: [address], ...PATIENT } }
  const users = bentostore()
    .useL1Layer(memoryDriver())
    .useL2Layer(ringcacheDriver(connection))
    .useBus(ringcacheBus(connection))
  const other = new BentoCache({ default: 'users', stores: { users } })
  assert.deepEqual(await other.get({ key: 'user:1' }), { name: 'Ada' })
  // Wait until both instances are subscribed, because the bus of `other` connects in the background.
  const isHeard = async () =>
    (await cache.publish('bentocache.notifications:users', {
      busId: '',
      payload: { type: 'none', keys: [] },
    })) === 2
  while (!(await isHeard())) await new Promise((resolve) => setTimeout(resolve, 20))

  await bento.set({ key: 'user:1', value: { name: 'Grace' } })
  while ((await other.get({ key: 'user:1' })).name !== 'Grace')
    await new Promise((resolve) => setTimeout(resolve, 5))

  await other.set({ key: 'user:2', value: 2, tags: ['team'] })
  await bento.deleteByTag({ tags: ['team'] })
  assert.equal(await other.get({ key: 'user:2' }), undefined)
  await Promise.all([bento.disconnect(), other.disconnect()])
  await cache.close()
  await close()
})
