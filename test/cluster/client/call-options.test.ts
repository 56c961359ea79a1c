import { afterEach, beforeEach, describe, expect, it, type MockInstance, vi } from 'vitest'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { type Bench, openBench } from '../../support/clients/client-on-loopback.ts'

let warn: MockInstance<typeof process.emitWarning>
beforeEach(() => {
  warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
})
afterEach(() => warn.mockRestore())

const warnings = (): string[] => warn.mock.calls.map(([message]) => String(message))

/** The cache as a JavaScript caller sees it, without type checks on the arguments. */
type Untyped = Record<string, (...args: unknown[]) => Promise<unknown>>

async function open(): Promise<Bench & { untyped: Untyped }> {
  const bench = await openBench()
  return { ...bench, untyped: bench.cache as unknown as Untyped }
}

describe('unsupported arguments of set', () => {
  const date = new Date(0)
  const cases: [args: unknown[], use: string][] = [
    [[60], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    [['60s'], "ttl: '60s'"],
    [['EX', 60], "ttl: '60s'"],
    [['PX', 60, 'NX'], "ttl: 60, when: 'absent'"],
    [['nx'], "when: 'absent'"],
    [['XX', 'KEEPTTL'], "when: 'present', ttl: await cache.ttl(key)"],
    [[undefined, 60], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    [[date], 'ttl: date - Date.now()'],
    [[new AbortController().signal], 'signal: (the AbortSignal)'],
    [[() => {}], 'the promise that the call returns'],
    [[{ EX: 60 }], "ttl: '60s'"],
    [[{ ex: '60', nx: true }], "ttl: '60s', when: 'absent'"],
    [[{ PX: 60 }], 'ttl: 60'],
    [[{ TTL: 60 }], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    [[{ expiresIn: '1h' }], "ttl: '1h'"],
    [[{ ttl_seconds: 5 }], "ttl: '5s'"],
    [[{ 'max-age': 60 }], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    [[{ expires: date }], 'ttl: date - Date.now()'],
    [[{ expiration: { type: 'EX', value: 10 } }], "ttl: '10s'"],
    [[{ expiration: 'KEEPTTL' }], 'ttl: await cache.ttl(key)'],
    [[{ condition: 'XX' }], "when: 'present'"],
    [[{ ifMatch: 3 }], 'when: { version }'],
    [[{ tag: 'a' }], "tags: ['a']"],
    [[{ ttl: 1000, tll: 1 }], 'ttl'],
    [[{ wehn: 'absent' }], 'when'],
    [[{ Tags: ['a'] }], 'tags'],
    [[{ durabilty: 'all' }], 'durability'],
  ]
  for (const [args, use] of cases) {
    it(`set rejects ${JSON.stringify(args)} and suggests ${use}`, async () => {
      const { untyped, failure, cluster } = await open()
      const error = (await failure(untyped['set']?.('k', 1, ...args) as Promise<unknown>)) as CacheError
      expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', operation: 'set', key: 'k' })
      expect(error.message.slice(error.message.indexOf(': use ') + 6)).toBe(use)
      expect(cluster.received).toHaveLength(0)
    })
  }

  it('set rejects a boolean, bigint, symbol, array or Map in place of the options', async () => {
    const { untyped, failure, cluster } = await open()
    for (const given of [true, 5n, Symbol('s'), [], ['a'], new Map([['ttl', 5]])]) {
      const error = await failure(untyped['set']?.('k', 1, given) as Promise<unknown>)
      expect(error).toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
    expect(cluster.received).toHaveLength(0)
  })
})

describe('unsupported arguments of writes other than set', () => {
  const cases: [method: string, args: unknown[], use: string][] = [
    ['delete', ['a', 'b'], 'mdelete([key, …]) for several keys'],
    ['delete', ['a', 0, ['a']], 'keys.map((key) => cache.delete(key)) for several keys'],
    ['touch', ['a', { ttl: 60 }], 'expire(key, ttl) for a time to live'],
    ['expire', ['a', 60, 'NX'], 'atomic().check() for a condition'],
    ['increment', ['a', 1, 60], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    ['decrement', ['a', 1, { EX: 60 }], "ttl: '60s'"],
    ['mset', [{ a: 1 }, 60], "ttl: '60s' for seconds, or ttl: 60 for milliseconds"],
    ['mset', [{ a: 1 }, { NX: true }], "when: 'absent'"],
    ['mdelete', [['a'], { EX: 60 }], 'expire(key, ttl) for a time to live'],
    ['clear', ['user:*'], "mdelete(cache.scan('user:*')) to delete by pattern"],
    ['clear', [{ match: 'x' }], 'mdelete(keys) or mdelete(cache.scan(pattern)) for some of the entries'],
  ]
  for (const [method, args, use] of cases) {
    it(`${method}(${JSON.stringify(args).slice(1, -1)}) fails with an error that suggests ${use}`, async () => {
      const { untyped, failure, cluster } = await open()
      const error = (await failure(untyped[method]?.(...args) as Promise<unknown>)) as CacheError
      expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', operation: method })
      expect(error.message.slice(error.message.indexOf(': use ') + 6)).toBe(use)
      expect(cluster.received).toHaveLength(0)
    })
  }

  it('mset, batches and atomic groups reject unsupported arguments for an individual key', async () => {
    const { cache, run, cluster } = await open()
    const entries = await run(resultsOfMset(cache.mset([['a', 1, { EX: 60 } as never]])))
    expect(entries.get('a')).toMatchObject({ code: 'INVALID_ARGUMENT', key: 'a' })
    const [result] = await run(
      cache
        .batch()
        .set('a', 1, 60 as never)
        .execute(),
    )
    expect(result).toMatchObject({ ok: false, error: { code: 'INVALID_ARGUMENT', operation: 'set' } })
    expect(() => cache.atomic().set('a', 1, { PX: 60 } as never)).toThrow(/use ttl: 60$/)
    expect(() => cache.atomic().increment('a', 1, 60 as never)).toThrow(/use ttl/)
    expect(cluster.received).toHaveLength(0)
  })
})

describe('harmless extra arguments', () => {
  it('a call does not warn about null, undefined, an empty object or undefined properties', async () => {
    const { untyped, run, cluster } = await open()
    const none = [
      null,
      undefined,
      {},
      Object.create(null),
      { ttl: undefined, EX: undefined, other: undefined },
    ]
    for (const options of none) {
      await run(untyped['set']?.('k', 1, options) as Promise<unknown>)
      expect(await run(untyped['get']?.('k', options) as Promise<unknown>)).toBe(1)
      expect(await run(untyped['mget']?.(['k'], options) as Promise<unknown>)).toEqual([1])
      expect(await run(untyped['keys']?.('*', options) as Promise<unknown>)).toEqual(['k'])
      await run(untyped['mset']?.({ k: 1 }, options) as Promise<unknown>)
      await run(untyped['mset']?.([['k', 1, options]]) as Promise<unknown>)
      expect(await run(untyped['mdelete']?.(['k'], options) as Promise<unknown>)).toBe(1)
    }
    expect(cluster.received.every((op) => op.ttlMs <= 0)).toBe(true)
    expect(warnings()).toEqual([])
  })

  it('a read ignores extra arguments, and suggests the correct usage in a single warning', async () => {
    const { cache, untyped, run } = await open()
    await run(cache.mset({ a: 1, b: 2 }))
    for (let i = 0; i < 2; i++)
      expect(await run(Promise.all(['a', 'b', 'c'].map(cache.has as never, cache)))).toEqual([
        true,
        true,
        false,
      ])
    expect(await run(untyped['get']?.('a', { raed: 'replica' }) as Promise<unknown>)).toBe(1)
    expect(await run(untyped['keys']?.('a', { count: 10 }) as Promise<unknown>)).toEqual(['a'])
    expect(warnings()).toEqual([
      expect.stringMatching(/^has ignored 0: .*keys\.map\(\(key\) => cache\.has\(key\)\)/),
      "get ignored the unknown option 'raed': use read",
      "keys ignored the unknown option 'count': use batchSize",
    ])
    expect(warn.mock.calls[0]?.[1]).toEqual({ type: 'CacheWarning', code: 'RINGCACHE_IGNORED_ARGUMENT' })
  })

  it('a client warns about at most 256 different unknown options', async () => {
    const { untyped, run } = await open()
    for (let i = 0; i < 300; i++) await run(untyped['get']?.('k', { [`user ${i}`]: 1 }) as Promise<unknown>)
    expect(warnings()).toHaveLength(256)
  })
})

describe('the ttl option', () => {
  const connect = shareCluster()

  it('accepts any result of ttl(), including Infinity', async () => {
    const { cache, run } = await connect({ ttl: '1h' })
    await run(cache.set('for ever', 1, { ttl: Number.POSITIVE_INFINITY }))
    await run(cache.set('for a minute', 1, { ttl: '1m' }))
    for (const [from, ttl] of [
      ['for ever', Number.POSITIVE_INFINITY],
      ['for a minute', 60_000],
    ] as const) {
      const left = await run(cache.ttl(from))
      expect(left).toBe(ttl)
      if (left === undefined) throw new Error('no entry')
      await run(cache.set('set', 1, { ttl: left }))
      await run(cache.mset([['mset', 1, { ttl: left }]]))
      await run(cache.increment('count', 1, { ttl: left }))
      await run(cache.set('expire', 1))
      await run(cache.expire('expire', left))
      await run(cache.atomic().set('atomic', 1, { ttl: left }).execute())
      for (const key of ['set', 'mset', 'count', 'expire', 'atomic']) {
        expect([key, await run(cache.ttl(key))]).toEqual([key, ttl])
        await run(cache.delete(key))
      }
    }
  })

  it('may be Infinity in connect(), unlike the timeout of a call', async () => {
    const { cache, run, failure } = await connect({ ttl: Number.POSITIVE_INFINITY })
    await run(cache.set('k', 1))
    expect(await run(cache.ttl('k'))).toBe(Number.POSITIVE_INFINITY)
    expect(await failure(cache.get('k', { timeout: Number.POSITIVE_INFINITY }))).toMatchObject({
      code: 'INVALID_ARGUMENT',
    })
  })
})

describe('tags', () => {
  it('cause an error if they are neither a string nor an array', async () => {
    const { untyped, failure } = await open()
    for (const tags of [5, new Set(['a']), null, { 0: 'a' }]) {
      expect(await failure(untyped['set']?.('k', 1, { tags }) as Promise<unknown>)).toMatchObject({
        code: 'INVALID_ARGUMENT',
        message: 'tags must be a string or an array of strings',
      })
    }
  })
})
