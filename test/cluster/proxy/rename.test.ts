/** Tests a rename across partitions while another proxy runs commands between the steps of the rename. */

import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { move } from '../../../src/proxy/data/move.ts'
import type { Value } from '../../../src/proxy/data/values.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import type { RespClient } from '../../support/redis/resp-client.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

const LOST = '-ERR no such key'

let cluster: TestCluster
let cache: Cache<Value>
let redis: RespClient
let other: RespClient

const ask = (...lines: string[]) => cluster.run(other.all(...lines))
const reset = () => ask('DEL new third', 'SET old v')
const rename = () => cluster.run(move(cache, 'old', 'new', true))

beforeAll(async () => {
  cluster = await createTestCluster({ seed: 1 })
  const proxy = await simulatedProxy(cluster)
  redis = proxy.connect()
  other = (await simulatedProxy(cluster, 'other')).connect()
  cache = await cluster.run(proxy.openClient())
})
beforeEach(async () => {
  vi.restoreAllMocks()
  await reset()
})
afterAll(() => cluster.close())

/**
 * Injects commands into a rename. Before each attempt to delete the source key, the other proxy runs the next element
 * of `pipelines`.
 */
function beforeDeletes(...pipelines: string[][]): void {
  const remove = cache.delete.bind(cache)
  vi.spyOn(cache, 'delete').mockImplementation(async (...args) => {
    await other.all(...(pipelines.shift() ?? []))
    return remove(...args)
  })
}

// Each allowed outcome lists the replies to the two commands, followed by the values of the keys `new` and `third`.
it.each([
  ['RENAME old new', 'DEL old', ['+OK,:0,$v,nil', `${LOST},:1,nil,nil`]],
  ['RENAMENX old new', 'DEL old', [':1,:0,$v,nil', `${LOST},:1,nil,nil`]],
  ['RENAME old new', 'RENAME old third', [`+OK,${LOST},$v,nil`, `${LOST},+OK,nil,$v`]],
  ['RENAME old new', 'RENAME old new', [`+OK,${LOST},$v,nil`, `${LOST},+OK,$v,nil`, '+OK,+OK,$v,nil']],
])(
  'a race between %s and %s leaves the value only where a successful command put it',
  async (first, second, outcomes) => {
    for (let i = 0; i < 12; i++) {
      await reset()
      const renamed = redis.all(first)
      await cluster.time.advance(i / 2)
      const replies = await cluster.run(Promise.all([renamed, other.all(second)]))
      const [old, ...values] = await ask('GET old', 'GET new', 'GET third')
      expect(outcomes).toContain([...replies, ...values].join())
      expect(old).toBe('nil')
    }
  },
)

it.each([
  ['removes the copy that it wrote to the new key', [['DEL old']], 'nil'],
  ['removes the new key even after copying the source twice', [['SET old w'], ['DEL old']], 'nil'],
  ['keeps the new key if a competing rename wrote it', [['RENAME old new']], '$v'],
  ['keeps a later write to the new key', [['DEL old', 'SET new w']], '$w'],
])('a rename whose source key is removed concurrently fails, and %s', async (_, pipelines, left) => {
  beforeDeletes(...pipelines)
  await expect(rename()).rejects.toThrow('ERR no such key')
  expect(await ask('GET old', 'GET new')).toEqual(['nil', left])
})

it('a rename that has overwritten its target succeeds even if its source is deleted concurrently', async () => {
  await ask('SET new w')
  beforeDeletes(['DEL old'])
  expect(await rename()).toBe(true)
  expect(await ask('GET new')).toEqual(['$v'])
})

it('a rename keeps the new key if the outcome of deleting the source key is unknown', async () => {
  vi.spyOn(cache, 'delete').mockImplementationOnce(async () => {
    await other.send('DEL', 'old')
    throw new CacheError('TIMEOUT', 'no reply')
  })
  await expect(rename()).rejects.toThrow('no reply')
  expect(await ask('GET new')).toEqual(['$v'])
})

it('a rename succeeds if a conditional write to the new key is not permitted', async () => {
  vi.spyOn(cache, 'set').mockRejectedValueOnce(new CacheError('PERMISSION_DENIED', 'it needs read'))
  expect(await rename()).toBe(true)
  expect(await ask('GET old', 'GET new')).toEqual(['nil', '$v'])
})

it('a rename succeeds without permission to check whether the new key exists', async () => {
  vi.spyOn(cache, 'has').mockRejectedValue(new CacheError('PERMISSION_DENIED', 'it needs read'))
  expect(await rename()).toBe(true)
  expect(await ask('GET old', 'GET new')).toEqual(['nil', '$v'])
})

it('a rename does not overwrite a newer value that a concurrent rename has moved to the same new key', async () => {
  const set = cache.set.bind(cache)
  vi.spyOn(cache, 'set').mockImplementationOnce(async (...args) => {
    await other.all('SET old w', 'RENAME old new')
    return set(...args)
  })
  const reply = await rename().catch(String)
  expect(await ask('GET old', 'GET new')).toEqual(['nil', '$w'])
  expect(reply).toContain('ERR no such key')
})

it('a rename onto an existing key sends the value once', async () => {
  await ask('SET new w')
  const set = vi.spyOn(cache, 'set')
  expect(await rename()).toBe(true)
  expect(set).toHaveBeenCalledTimes(1)
})
