import { describe, expect, it } from 'vitest'
import { openOwnCluster, shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

describe('regions', () => {
  it('store separate values under the same key', async () => {
    const { cache, run } = await open()
    const sessions = cache.region('sessions')
    await run(sessions.set('k', 'session'))
    expect(await run(cache.get('k'))).toBeUndefined()
    await run(cache.set('k', 'default'))
    expect(await run(sessions.get('k'))).toBe('session')
  })

  it('are cleared independently of each other', async () => {
    const { cache, run } = await open()
    const sessions = cache.region('sessions')
    await run(cache.mset({ a: 1, b: 2 }))
    await run(sessions.set('a', 3))
    expect(await run(cache.clear())).toBe(2)
    expect(await run(Promise.all([cache.keys(), sessions.keys()]))).toEqual([[], ['a']])
  })

  it('share the connections of their client', async () => {
    const { cache, run, cluster } = await open()
    await run(cache.region('sessions').keys())
    expect(cluster.nodes.map(({ core }) => core?.status().sessions)).toEqual([1, 1, 1])
  })

  it('are listed in the error message for an unknown region', async () => {
    const { cache, failure } = await open()
    expect(await failure(cache.region('nope').get('k'))).toMatchObject({
      code: 'UNKNOWN_REGION',
      message: expect.stringContaining('default, sessions'),
    })
  })
})

describe('statistics', () => {
  const keys = Array.from({ length: 30 }, (_, i) => `k${i}`)
  const entries = keys.map((key) => [key, 1] as const)

  it('count the hits, misses, writes and entries of one region on all nodes', async () => {
    const { cache, run } = await openOwnCluster()
    await run(cache.mset(entries))
    await run(cache.mdelete(keys.slice(0, 6)))
    await run(cache.mget(keys))
    expect(await run(cache.stats())).toMatchObject({
      hits: 24,
      misses: 6,
      hitRate: 0.8,
      sets: 30,
      deletes: 6,
      entries: 24,
      missing: [],
    })
    const unused = { hits: 0, misses: 0, hitRate: 0, sets: 0, entries: 0, bytes: 0 }
    expect(await run(cache.region('sessions').stats())).toMatchObject(unused)
  })

  it('list a node that does not answer as missing, and omit its counts', async () => {
    const { cache, run, cluster } = await open()
    await run(cache.mset(entries))
    const { nodes, sets } = await run(cache.stats())
    const leftOut = nodes.find(({ node }) => node === 'node-2')?.sets ?? 0
    expect(leftOut).toBeGreaterThan(0)
    cluster.network.cut('node-2', 'app')
    expect(await run(cache.stats({ timeout: 100 }))).toMatchObject({
      sets: sets - leftOut,
      missing: ['node-2'],
    })
  })
})
