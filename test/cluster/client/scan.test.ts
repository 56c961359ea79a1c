import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

const keys = Array.from({ length: 300 }, (_, i) => `user:${i}`)
const entries = keys.map((key) => [key, 1] as const)

describe('a scan', () => {
  it('returns every key once', async () => {
    const { cache, run } = await open()
    await run(cache.mset(entries))
    expect((await run(cache.keys())).sort()).toEqual(keys.toSorted())
  })

  it('returns the keys that match a pattern', async () => {
    const { cache, run } = await open()
    await run(cache.mset(entries))
    expect((await run(cache.keys('user:1?'))).sort()).toEqual(keys.slice(10, 20))
    expect((await run(cache.keys('user:[12]0'))).sort()).toEqual(['user:10', 'user:20'])
  })

  it('continues from a cursor', async () => {
    const { cache, run } = await open()
    await run(cache.mset(entries))
    const scan = cache.scan('*', { batchSize: 1 })
    const seen: string[] = []
    await run(
      (async () => {
        for await (const key of scan) {
          seen.push(key)
          if (seen.length === 120) break
        }
      })(),
    )
    const rest = cache.scan('*', { cursor: scan.cursor })
    await run(
      (async () => {
        for await (const key of rest) seen.push(key)
      })(),
    )
    expect([...new Set(seen)].sort()).toEqual([...keys].sort())
    expect(seen.length).toBeLessThan(320)
  })

  it('rejects a malformed cursor, or a cursor of another region', async () => {
    const { cache, failure } = await open()
    for (const cursor of ['', 'x', '1:other:0:0', '1:default:0:64', '1:%:0:0']) {
      expect(() => cache.scan('*', { cursor })).toThrow(CacheError)
    }
    const beyond = cache.scan('*', { cursor: '1:default:17:0' })[Symbol.asyncIterator]().next()
    expect(await failure(beyond)).toMatchObject({ code: 'INVALID_ARGUMENT' })
  })
})

describe('a key prefix', () => {
  it('limits scans to the keys with that prefix, even if the prefix contains a wildcard', async () => {
    const { cache, run, connect } = await open({ keyPrefix: 'a*:' })
    const plain = await connect()
    await run(cache.mset({ one: 1, two: 2 }))
    await run(plain.mset({ 'ab:three': 3, one: 4 }))
    expect(await run(plain.get('a*:one'))).toBe(1)
    expect((await run(cache.keys())).sort()).toEqual(['one', 'two'])
  })

  it('limits clear() to the keys with that prefix', async () => {
    const { cache, run, connect } = await open({ keyPrefix: 'a*:' })
    const plain = await connect()
    await run(cache.mset({ one: 1, two: 2 }))
    await run(plain.mset({ 'ab:three': 3, one: 4 }))
    expect(await run(cache.clear())).toBe(2)
    expect((await run(plain.keys())).sort()).toEqual(['ab:three', 'one'])
  })
})
