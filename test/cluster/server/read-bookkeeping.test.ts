import { expect, it } from 'vitest'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'

it.each([
  ['alone in its frame', ['a']],
  ['the first of its frame', ['a', 'absent']],
  ['the last of its frame', ['absent', 'a']],
])('a read protects its entry from the next eviction only (the read is %s)', async (_, keys) => {
  const { cache, run } = await openOwnCluster({}, { nodes: 1, regions: [{ name: 'default', maxEntries: 3 }] })
  const store = async (names: string) => {
    for (const key of names) await run(cache.set(key, key))
  }
  await store('abc')
  await run(cache.mget(keys))
  await store('d')
  expect(await run(cache.get('b'))).toBeUndefined()

  await run(cache.mget(keys))
  await store('efg')
  expect(await run(cache.mget([...'aefg']))).toEqual([undefined, 'e', 'f', 'g'])
})
