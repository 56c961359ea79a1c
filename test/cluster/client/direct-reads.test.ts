/** Tests direct reads, which a node in the same process answers without exchanging protocol frames. */

import { inspect } from 'node:util'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { type EmbeddedClient, openEmbedded } from '../../support/clients/embedded-client.ts'
import { sized } from '../../support/runner/test-size.ts'

/** Returns the result of a promise, or the code and message of its error as text, so that outcomes can be compared. */
async function outcome(promise: Promise<unknown>): Promise<unknown> {
  try {
    return await promise
  } catch (error) {
    const { code, message } = toCacheError(error)
    return `${code}: ${message}`
  }
}

describe('reads of an embedded cache', () => {
  it('access the in-process node directly instead of sending a request, for every read method', async () => {
    const { cache, node, run } = await openEmbedded()
    await run(cache.mset({ a: 1, b: { c: [2] } }, { ttl: '1m', tags: ['t'] }))
    expect(await cache.get('a')).toBe(1)
    expect(await cache.get('none')).toBeUndefined()
    expect(await cache.getEntry('b')).toMatchObject({ value: { c: [2] }, tags: ['t'], ttlRemaining: 60_000 })
    expect(await cache.has('a')).toBe(true)
    expect(await cache.has('none')).toBe(false)
    expect(await cache.ttl('a')).toBe(60_000)
    expect(await cache.mget(['b', 'none', 'a'])).toEqual([{ c: [2] }, undefined, 1])
    expect(await cache.get('none', { fallback: 7 })).toBe(7)
    expect(await cache.get('a', { allowStale: true, signal: new AbortController().signal })).toBe(1)
    expect(await cache.region('other').get('a')).toBeUndefined()
    expect(node.answered).toBe(12)
  })

  it('miss once an entry has expired, and count as hits and misses in the statistics', async () => {
    const { cache, time, run } = await openEmbedded()
    await run(cache.set('k', 1, { ttl: 100 }))
    await time.advance(99)
    expect(await cache.get('k')).toBe(1)
    await time.advance(1)
    expect(await cache.get('k')).toBeUndefined()
    expect(await run(cache.stats())).toMatchObject({ hits: 1, misses: 1 })
  })

  it('fall back to ordinary requests if the value is large or the read has the tags option', async () => {
    const { cache, node, run } = await openEmbedded({ compression: false })
    const large = Buffer.alloc(200_000, 'x')
    await run(cache.set('large', large))
    expect(await run(cache.get('large'))).toEqual(large)
    await run(cache.set('tagged', 1, { tags: ['t'] }))
    const before = node.answered
    expect(await run(cache.get('tagged', { tags: ['t'] }))).toBe(1)
    expect(node.answered).toBe(before)
  })
})

describe('a read that follows an unawaited write', () => {
  const writes: readonly [string, (cache: Cache) => Promise<unknown>, unknown][] = [
    ['set', (cache) => cache.set('{k}', 2), 2],
    ['mset', (cache) => cache.mset({ a: 1, '{k}': 2 }), 2],
    ['batch', (cache) => cache.batch().set('a', 1).set('{k}', 2).execute(), 2],
    ['atomic', (cache) => cache.atomic().set('{k}', 2).set('{k}:a', 3).execute(), 2],
    ['increment', (cache) => cache.increment('{k}', 4), 5],
    ['decrement', (cache) => cache.decrement('{k}'), 0],
    ['delete', (cache) => cache.delete('{k}'), undefined],
    ['mdelete', (cache) => cache.mdelete(['a', '{k}']), undefined],
    ['two writes', (cache) => Promise.all([cache.delete('{k}'), cache.set('{k}', 3)]), 3],
  ]
  it.each(writes)('sees the effect of %s', async (_what, write, expected) => {
    const { cache, node, run } = await openEmbedded({ compression: false, keyPrefix: 'p:' })
    for (const own of [cache, cache.region('other')]) {
      await run(own.increment('{k}'))
      const before = node.answered
      const written = write(own)
      const read = own.get('{k}')
      const many = own.mget(['{k}'])
      expect(await run(Promise.all([read, many]))).toEqual([expected, [expected]])
      expect(node.answered).toBe(before)
      await run(written)
      expect(await own.get('{k}')).toBe(expected)
      expect(node.answered).toBe(before + 1)
    }
  })

  it('still accesses the in-process node directly if the write goes to another partition', async () => {
    const { cache, node, run } = await openEmbedded()
    await run(cache.set('k', 1))
    const written = cache.set('other key', 1)
    expect(await cache.get('k')).toBe(1)
    expect(node.answered).toBe(1)
    await run(written)
  })

  it('returns the same result through direct access to the node as through a request, for any mix of calls', async () => {
    const step = fc.record({
      kind: fc.constantFrom(
        ...(['get', 'has', 'set', 'tagged', 'delete', 'increment', 'mget', 'mset', 'atomic'] as const),
        ...(['clear', 'invalidateTags', 'getEntry', 'expire'] as const),
      ),
      region: fc.constantFrom('default', 'other'),
      key: fc.constantFrom('a', 'b', 'c', '{a}1', '{a}2'),
      value: fc.nat(5),
    })
    const call = (
      client: Cache,
      { kind, region, key, value }: typeof step extends fc.Arbitrary<infer S> ? S : never,
    ) => {
      const cache = region === 'default' ? client : client.region(region)
      switch (kind) {
        case 'get':
        case 'has':
          return cache[kind](key)
        case 'getEntry':
          return cache.getEntry(key).then((entry) => entry?.value)
        case 'set':
          return cache.set(key, value)
        case 'tagged':
          return cache.set(key, value, { tags: ['t'] })
        case 'increment':
          return cache.increment(key, value + 1)
        case 'mget':
          return cache.mget(['a', key, 'c'])
        case 'mset':
          return cache.mset({ a: value, [key]: value })
        case 'atomic':
          return cache.atomic().set('{a}1', value).set('{a}2', value).execute()
        case 'expire':
          return cache.expire(key, '1h')
        case 'invalidateTags':
          return cache.invalidateTags('t')
        default:
          return cache[kind](key as never)
      }
    }
    // `ordered` removes the writes whose timing would be unpredictable from a burst of unawaited calls. A write that
    // follows a read may have to wait for that read. If the burst also contains a clear or an invalidation, the write
    // could then run either before or after that removal.
    const isRead = ({ kind }: { kind: string }) => ['get', 'has', 'getEntry', 'mget'].includes(kind)
    const isRemoval = ({ kind }: { kind: string }) => kind === 'clear' || kind === 'invalidateTags'
    const ordered = <S extends { kind: string }>(burst: S[]): S[] =>
      burst.filter(
        (one, i) =>
          isRead(one) || isRemoval(one) || !burst.some(isRemoval) || !burst.slice(0, i).some(isRead),
      )
    // All calls of a burst are issued in one event-loop turn, without awaiting any of them.
    await fc.assert(
      fc.property(fc.array(fc.array(step, { maxLength: 12 }), { maxLength: 4 }), async (bursts) => {
        const clients: EmbeddedClient[] = [await openEmbedded(), await openEmbedded({}, false)]
        const results: unknown[] = []
        for (const { cache, run } of clients) {
          const found: unknown[] = []
          for (const burst of bursts)
            found.push(await run(Promise.all(ordered(burst).map((one) => outcome(call(cache, one))))))
          results.push(found)
          await run(cache.close())
        }
        // Ignore the sequence numbers of writes, which may differ between the two clients. Without direct reads, a
        // write waits for any earlier read of the same key, so writes to other keys can overtake it.
        const [direct, sent] = results.map((one) =>
          inspect(one, { depth: null, breakLength: Number.POSITIVE_INFINITY }).replace(/sequence: \d+/g, ''),
        )
        expect(direct).toEqual(sent)
      }),
      { numRuns: sized(6, 60) },
    )
  })
})

describe('values that were read directly from a node in the same process', () => {
  it('are copies, so modifying them does not change the cache', async () => {
    const { cache, run } = await openEmbedded()
    await run(
      cache.mset({
        o: { list: [1], bytes: Buffer.from('abc') },
        b: Buffer.from('abc'),
        u: new Uint8Array([1, 2]),
      }),
    )
    const first = (await cache.get('o')) as { list: number[]; bytes: Buffer }
    const bytes = (await cache.get('b')) as Buffer
    const array = (await cache.get('u')) as Uint8Array
    expect(await cache.get('o')).toEqual({ list: [1], bytes: Buffer.from('abc') })
    expect([first.bytes.toString(), bytes.toString(), [...array]]).toEqual(['abc', 'abc', [1, 2]])
    first.list.push(2)
    first.bytes.fill(0)
    bytes.fill(0)
    array.fill(0)
    expect(await cache.get('o')).toEqual({ list: [1], bytes: Buffer.from('abc') })
    expect(await cache.get('b')).toEqual(Buffer.from('abc'))
    expect(await cache.get('u')).toEqual(new Uint8Array([1, 2]))
  })

  it('are not corrupted by later reads, even if a custom serializer keeps a reference to its input buffer', async () => {
    const serializer = {
      encode: (value: unknown) => Buffer.from(String((value as { text: string }).text)),
      decode: (bytes: Uint8Array) => ({ bytes }),
    }
    const { cache, node, run } = await openEmbedded({ serializer })
    await run(cache.mset({ a: { text: 'first' }, b: { text: 'other' } }))
    const a = (await cache.get('a')) as { bytes: Uint8Array }
    await cache.get('b')
    expect(Buffer.from(a.bytes).toString()).toBe('first')
    expect(node.answered).toBe(2)
  })
})

describe('errors of direct reads from the in-process node', () => {
  const cases: readonly [string, (client: EmbeddedClient) => Promise<unknown>][] = [
    ['an empty key', ({ cache }) => cache.get('')],
    ['a key that is not a string', ({ cache }) => cache.get(7 as unknown as string)],
    ['a key that is too long', ({ cache }) => cache.get('x'.repeat(2000))],
    ['half a surrogate pair', ({ cache }) => cache.get('\ud800')],
    ['an unknown region', ({ cache }) => cache.region('none').get('k')],
    ['a signal that was aborted', ({ cache }) => cache.get('k', { signal: AbortSignal.abort('enough') })],
    ['an invalid option', ({ cache }) => cache.get('k', { read: 'all' as 'primary' })],
    [
      'a closed client',
      async ({ cache }) => {
        void cache.close()
        return cache.get('k')
      },
    ],
    [
      'a node that stops',
      ({ cache, core }) => {
        core.drain()
        return cache.get('k', { timeout: 100 })
      },
    ],
  ]
  it.each(cases)('a direct read fails like an ordinary request when given %s', async (_what, read) => {
    const outcomes: unknown[] = []
    for (const isDirect of [true, false]) {
      const client = await openEmbedded({}, isDirect)
      outcomes.push(await client.run(outcome(read(client))))
    }
    expect(outcomes[0]).toEqual(outcomes[1])
  })

  it('a direct read fails like an ordinary request if the serializer cannot decode the value', async () => {
    const serializer = {
      encode: () => Buffer.from('x'),
      decode: () => {
        throw new Error('not mine')
      },
    }
    const outcomes: unknown[] = []
    for (const isDirect of [true, false]) {
      const { cache, run } = await openEmbedded({ serializer }, isDirect)
      await run(cache.set('k', 1))
      outcomes.push(await run(outcome(cache.get('k'))))
      expect(await run(cache.stats())).toMatchObject({ hits: 1 })
    }
    expect(outcomes[0]).toContain('SERIALIZATION')
    expect(outcomes[0]).toEqual(outcomes[1])
  })
})
