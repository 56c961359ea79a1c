import { describe, expect, it } from 'vitest'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { callMethod } from '../../support/generators/wrong-arguments.ts'

const open = shareCluster({ nodes: 1 })

describe('argument validation', () => {
  it('rejects invalid keys and options with INVALID_ARGUMENT or KEY_TOO_LARGE', async () => {
    const { cache, failure } = await open({ keyPrefix: 'p:' })
    const calls: [() => Promise<unknown>, string][] = [
      [() => cache.get(''), 'INVALID_ARGUMENT'],
      [() => cache.get(5 as never), 'INVALID_ARGUMENT'],
      [() => cache.get('a\ud800'), 'INVALID_ARGUMENT'],
      [() => cache.get('x'.repeat(1023)), 'KEY_TOO_LARGE'],
      [() => cache.get('漢'.repeat(341)), 'KEY_TOO_LARGE'],
      [() => cache.get('x'.repeat(1e6)), 'KEY_TOO_LARGE'],
      [() => cache.set('k', 1, { ttl: 0 }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { ttl: 0.5 }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { ttl: -1 }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { ttl: Number.NaN }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { ttl: 1e18 }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { ttl: 'soon' }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { tags: [''] }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { tags: ['x'.repeat(257)] }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { tags: Array.from({ length: 65 }, (_, i) => `${i}`) }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { durability: 'some' as never }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { when: 'maybe' as never }), 'INVALID_ARGUMENT'],
      [() => cache.set('k', 1, { when: { version: 3 as never } }), 'INVALID_ARGUMENT'],
      [() => cache.get('k', { read: 'any' as never }), 'INVALID_ARGUMENT'],
    ]
    for (const [call, code] of calls) expect(await failure(call())).toMatchObject({ code })
  })

  it('rejects arguments of the wrong type before sending a request', async () => {
    const { cache, failure, requests } = await open()
    const calls: (() => Promise<unknown>)[] = []
    for (const none of [null, undefined, 5, 'text', {}]) {
      calls.push(
        () => cache.mget(none as never),
        () => cache.mdelete(none as never),
      )
      if (typeof none !== 'object' || none === null) calls.push(() => cache.mset(none as never))
    }
    for (const signal of [5, {}, null]) {
      calls.push(
        () => cache.get('k', { signal: signal as never }),
        () => cache.set('k', 1, { signal: signal as never }),
        () => cache.mget(['k'], { signal: signal as never }),
        () => cache.clear({ signal: signal as never }),
      )
    }
    calls.push(
      () => cache.mset([1] as never),
      () => cache.increment('k', 'one' as never),
      () => cache.expire('k', undefined as never),
      () => cache.set('k', 1, { tags: 5 as never }),
      () => cache.keys(5 as never),
    )
    for (const call of calls) expect(await failure(call())).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(requests).toEqual([])
  })

  it('rejects a maxStaleness that is invalid or that the read mode cannot guarantee', async () => {
    const { cache } = await open()
    const wrong = { maxStaleness: 'soon' as never }
    await expect(cache.get('a', wrong)).rejects.toThrow(/maxStaleness is "soon"/)
    await expect(cache.mget(['a'], wrong)).rejects.toThrow(/maxStaleness is "soon"/)
    const nearest = { maxStaleness: '1s', read: 'nearest' } as const
    await expect(cache.get('a', nearest)).rejects.toThrow(/read: 'nearest' may return older values/)
  })

  it('fails with SERIALIZATION if a getter or toJSON of the value throws, and keeps the thrown error as the cause', async () => {
    const { cache, failure } = await open()
    const cause = new Error('not today')
    const value = {
      get member(): never {
        throw cause
      },
    }
    expect(await failure(cache.set('k', value))).toMatchObject({ code: 'SERIALIZATION', cause })
    class Own {
      toJSON(): never {
        throw cause
      }
    }
    expect(await failure(cache.set('k', { own: new Own() }))).toMatchObject({ code: 'SERIALIZATION', cause })
  })

  it('rejects promises that the caller forgot to await, even on a client with a near cache', async () => {
    const { cache, failure, requests } = await open({ nearCache: true })
    const calls: [string, ...unknown[]][] = [
      ['mset', Promise.resolve({ a: 1 })],
      ['get', Reflect.get(Promise.resolve({ id: 'a' }), 'id')],
      ['set', 'a', 1, { tags: Promise.resolve(['tag']) }],
      ['region', 'sessions', Promise.resolve({ version: 'v2' })],
    ]
    for (const [method, ...args] of calls) {
      const call = async () => callMethod(cache, method, args)
      expect(await failure(call()), method).toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
    expect(requests).toEqual([])
  })

  it('accepts an empty list of roles in getOrSet, because the loader can still set the roles', async () => {
    const { cache, run } = await open()
    const loaded = cache.getOrSet(
      'k',
      ({ set }) => {
        set({ accessControl: { roles: ['admin'] } })
        return 1
      },
      { accessControl: { roles: [] } },
    )
    expect(await run(loaded)).toBe(1)
  })

  it('accepts the extra arguments that Set.forEach passes to delete and getAndDelete of an atomic group', async () => {
    const { cache, run } = await open()
    await run(cache.mset({ '{t}a': 1, '{t}b': 2 }))
    const group = cache.atomic()
    new Set(['{t}a']).forEach(group.delete, group)
    new Set(['{t}b']).forEach(group.getAndDelete, group)
    await run(group.execute())
    expect(await run(cache.keys('{t}*'))).toEqual([])
  })

  it('accepts a key of the maximum length, and the maximum time to live', async () => {
    const { cache, run } = await open({ keyPrefix: 'p:' })
    await run(cache.set('x'.repeat(1022), 1))
    expect(await run(cache.get('x'.repeat(1022)))).toBe(1)
    await run(cache.set('k', 1, { ttl: '36500d' }))
  })
})
