/** Tests `update` against a cluster on virtual time. */

import { describe, expect, expectTypeOf, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { primaryOf } from '../../harness/primary-of.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'

async function open(options: ConnectOptions = {}) {
  const cluster = await createTestCluster({ network: { latencyMinMs: 0.1, latencyMaxMs: 0.1, slowShare: 0 } })
  onTestFinished(() => cluster.close())
  const [cache, other] = [await cluster.connect(options), await cluster.connect(options, 'other')]
  await cluster.run(Promise.all([cache.keys(), other.keys()]))
  const now = () => cluster.time.monotonicMs()
  return { cluster, cache, other, now, run: <T>(promise: Promise<T>) => cluster.run(promise) }
}

const add = (cache: Cache, item: unknown, options = {}) =>
  cache.update<unknown[]>('k', (items = []) => [...items, item], options)
/** Lets a function of `update` have a side effect before it returns `result`. */
const withEffect = <T>(_effect: unknown, result: T) => result
const times = <T>(count: number, make: (at: number) => T) =>
  Array.from({ length: count }, (_, at) => make(at))

describe('what an entry keeps', () => {
  it('keeps its exact expiry, its tags and its grace period', async () => {
    const { cluster, cache, run } = await open()
    await run(cache.set('k', [1], { ttl: '1m', grace: '1h', tags: ['a', 'b'] }))
    const before = await run(cache.getEntry('k'))
    await cluster.time.advance(10_000)
    expect(await run(add(cache, 2))).toEqual([1, 2])
    expect(await run(cache.getEntry('k'))).toMatchObject({ expiresAt: before?.expiresAt, tags: ['a', 'b'] })
    await cluster.time.advance(3_600_000)
    expect(await run(cache.getEntry('k', { allowStale: true }))).toMatchObject({ value: [1, 2], stale: true })
  })

  it('takes what the call gives, and keeps the rest', async () => {
    const { cluster, cache, run } = await open()
    await run(cache.set('k', [], { ttl: 'never', grace: '1h', tags: 'a' }))
    await run(add(cache, 1))
    expect(await run(cache.ttl('k'))).toBe(Number.POSITIVE_INFINITY)
    await run(Promise.all([add(cache, 2, { ttl: '1s' }), add(cache, 3, { tags: 'b' })]))
    await cluster.time.advance(60_000)
    const entry = await run(cache.getEntry('k', { allowStale: true }))
    expect(entry).toMatchObject({ value: [1, 2, 3], tags: ['b'], stale: true })
  })

  it('keeps an expiry that another client has changed between the read and the write', async () => {
    const { cluster, cache, other, run } = await open()
    cluster.network.setRoundTrip('other', 20)
    await run(cache.set('k', [], { ttl: '1m' }))
    await run(other.update('k', () => withEffect(cache.expire('k', '1h'), [1])))
    expect(await run(cache.ttl('k'))).toBeGreaterThan(3_500_000)
  })

  it('gives a new entry the default time to live, also after a deletion in the same group', async () => {
    const { cache, run } = await open({ ttl: '1m' })
    await run(cache.set('k', [0], { ttl: '1h', tags: 'a' }))
    await run(Promise.all([cache.update('k', (_, context) => context.delete()), add(cache, 1)]))
    expect(await run(cache.getEntry('k'))).toMatchObject({ value: [1], tags: [] })
    expect(await run(cache.ttl('k'))).toBeLessThanOrEqual(60_000)
  })

  it.each([
    ['deleted', (cache: Cache) => cache.delete('k')],
    ['invalidated', (cache: Cache) => cache.invalidateTags('a')],
    ['marked as stale', (cache: Cache) => cache.invalidateTags('a', { mode: 'stale' })],
    ['cleared', (cache: Cache) => cache.clear()],
  ])('does not bring back a value that was %s after the read', async (_, remove) => {
    const { cluster, cache, other, run } = await open()
    cluster.network.setRoundTrip('other', 50)
    await run(cache.set('k', ['old'], { tags: 'a', grace: '1h' }))
    const change = (items: string[] = []) => withEffect(items.length > 0 && remove(cache), [...items, 'new'])
    expect(await run(other.update<string[]>('k', change))).toEqual(['new'])
  })

  it('counts as written anew if it never expires, so that a cleanup job spares it', async () => {
    const { cluster, cache, run } = await open()
    await run(cache.set('k', [1]))
    const { createdAt = 0 } = (await run(cache.getEntry('k'))) ?? {}
    await cluster.time.advance(5000)
    await run(add(cache, 2))
    expect((await run(cache.getEntry('k')))?.createdAt).toBeGreaterThan(createdAt + 4000)
  })

  it('stays invalid for reads that name a tag which was invalidated before', async () => {
    const { cache, run } = await open()
    await run(cache.set('k', ['old']).then(() => cache.invalidateTags('a')))
    await run(add(cache, 'new'))
    expect(await run(cache.get('k', { tags: 'a' }))).toBeUndefined()
  })
})

describe('the function', () => {
  it('can leave the entry alone, or delete it', async () => {
    const { cache, run } = await open()
    const version = await run(cache.set('k', [1]))
    expect(
      await run(cache.update<number[]>('k', (items, context) => withEffect(items?.pop(), context.skip()))),
    ).toEqual([1])
    expect((await run(cache.getEntry('k')))?.version).toEqual(version)
    expect(await run(cache.update('k', (_, context) => context.delete()))).toBeUndefined()
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('fails only its own call, and leaves no trace', async () => {
    const { cache, run } = await open()
    const mistake = new Error('no')
    const spoil = (end: () => unknown) =>
      cache.update('k', (items) => withEffect((items as unknown[]).push('x'), end()))
    const results = await run(
      Promise.allSettled([
        add(cache, 1),
        spoil(() => {
          throw mistake
        }),
        spoil(() => undefined),
        spoil(() => Promise.reject(mistake)),
        spoil(() => () => {}),
        add(cache, 'y', { ttl: 'soon' }),
        add(cache, 2),
      ]),
    )
    expect(results.map((result) => ('value' in result ? result.value : result.reason))).toMatchObject([
      [1],
      mistake,
      {
        code: 'INVALID_ARGUMENT',
        operation: 'update',
        message: expect.stringContaining('return the new value'),
      },
      { code: 'INVALID_ARGUMENT', message: expect.stringContaining('must be synchronous') },
      { code: 'SERIALIZATION' },
      { code: 'INVALID_ARGUMENT' },
      [1, 2],
    ])
    expect(await run(cache.get('k'))).toEqual([1, 2])
  })

  it('has the type of the value', async () => {
    const { cache, run } = await open()
    const counts = cache.region<number>('default')
    expectTypeOf(await run(counts.update('k', (count = 0) => count + 1))).toEqualTypeOf<number>()
    expectTypeOf(await run(counts.update('k', (_, context) => context.skip()))).toEqualTypeOf<
      number | undefined
    >()
    expect(await run(counts.get('k'))).toBe(1)
  })

  it.each<[string, ConnectOptions, number]>([
    ['JSON', { serializer: 'json' }, 10],
    ['encryption', { encryption: { keys: keysText('a') } }, 10],
    ['a near cache', { nearCache: true }, 10],
    ['large values', { compression: false }, 300_000],
  ])('works with %s, also when two clients compete', async (_, options, bytes) => {
    const { cache, other, run } = await open(options)
    await run(cache.get('k'))
    await run(Promise.all([cache, other, cache, other].map((client) => add(client, 'x'.repeat(bytes)))))
    await run(add(cache, 'last'))
    expect(await run(cache.get('k'))).toHaveLength(5)
  })
})

describe('the order of calls', () => {
  it('holds for calls that nobody awaits', async () => {
    const { cache, run } = await open()
    const round = () => [
      cache.set('k', [0]).then(() => 0),
      add(cache, 1),
      cache.get('k'),
      add(cache, 2),
      add(cache, 3),
      cache.delete('k'),
      add(cache, 4),
    ]
    const results = await run(Promise.all(times(10, () => Promise.all(round()))))
    expect(results).toEqual(times(10, () => [0, [0, 1], [0, 1], [0, 1, 2], [0, 1, 2, 3], true, [4]]))
  })

  it('lets an invalidation remove what an earlier update creates', async () => {
    const { cache, run } = await open()
    await run(Promise.all([add(cache, 1, { tags: 'a' }), cache.invalidateTags('a')]))
    expect(await run(cache.has('k'))).toBe(false)
    await run(Promise.all([add(cache, 1), cache.clear()]))
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('comes before an invalidation of a tag that it merely keeps', async () => {
    const { cache, run } = await open()
    await run(cache.set('k', [1], { tags: 'a' }))
    const [items] = await run(Promise.all([add(cache, 2), cache.invalidateTags('a')]))
    expect([items, await run(cache.get('k'))]).toEqual([[1, 2], undefined])
  })

  it('joins the calls of different handles of a region', async () => {
    const { cache, run } = await open()
    const before = await run(cache.set('k', []))
    await run(Promise.all(times(100, (at) => add(cache.region('default'), at))))
    expect((await run(cache.getEntry('k')))?.version.sequence).toBe(before.sequence + 1)
  })

  it('applies the options of each call as they were, and a refused one fails alone', async () => {
    const { cache, run } = await open()
    const options = { tags: ['a'] }
    const calls = [add(cache, 1, options), add(cache, 2, { accessControl: { roles: ['x'] } }), add(cache, 3)]
    options.tags[0] = 'b'
    await run(Promise.allSettled(calls))
    expect(await run(cache.getEntry('k'))).toMatchObject({ value: [1, 3], tags: ['a'] })
  })

  it('takes an aborted call out of its group, or says that its outcome is unknown', async () => {
    const { cache, run } = await open()
    const [early, late] = [new AbortController(), new AbortController()]
    const calls = [
      add(cache, 1, { signal: early.signal }),
      cache.update<unknown[]>('k', (items = []) => withEffect(late.abort(), [...items, 2]), {
        signal: late.signal,
      }),
      add(cache, 3),
    ].map((call) => call.catch(({ code }) => code))
    early.abort()
    expect(await run(Promise.all(calls))).toEqual(['ABORTED', 'OUTCOME_UNKNOWN', [2, 3]])
  })
})

describe('a busy key', () => {
  it('takes two round trips, for one update as for a hundred', async () => {
    const { cluster, other, run, now } = await open()
    cluster.network.setRoundTrip('other', 20)
    for (const count of [1, 100]) {
      const beganMs = now()
      await run(Promise.all(times(count, (at) => add(other, at))))
      expect(Math.round((now() - beganMs) / 20)).toBe(2)
    }
  })

  it('gives a distant process its turn beside busy ones', async () => {
    const { cluster, other, run, now } = await open()
    cluster.network.setRoundTrip('other', 20)
    const clients = [other]
    for (const host of times(4, (at) => `near${at}`)) clients.push(await cluster.connect({}, host))
    const endMs = now() + 500
    const count = async (client: Cache) => {
      let done = 0
      for (; now() < endMs; done++) await client.update<number>('k', (sum = 0) => sum + 1)
      return done
    }
    const counts = await run(Promise.all(clients.map(count)))
    expect(counts[0]).toBeGreaterThanOrEqual(4)
    expect(await run(other.get('k'))).toBe(counts.reduce((sum, done) => sum + done))
  })

  it('does not wait long for a turn that is never used, and plain calls do not wait at all', async () => {
    const { cluster, cache, other, run, now } = await open()
    cluster.network.setRoundTrip('other', 20)
    let runs = 0
    const lose = () => {
      if (++runs === 1) void cache.set('k', [])
      else for (const { nodeId } of cluster.nodes) cluster.network.cut('other', nodeId)
      return ['lost']
    }
    other.update('k', lose).catch(() => {})
    await cluster.waitFor(() => runs === 2, 1000)
    const beganMs = now()
    await run(cache.set('k', [1]).then(() => cache.get('k')))
    expect(now() - beganMs).toBeLessThan(2)
    expect(await run(add(cache, 2))).toEqual([1, 2])
    expect(now() - beganMs).toBeGreaterThan(20)
    expect(now() - beganMs).toBeLessThan(110)
  })

  it('says why it times out if plain writes keep coming between', async () => {
    const { cluster, cache, other, run } = await open()
    cluster.network.setRoundTrip('other', 20)
    const update = other.update('k', () => withEffect(cache.set('k', 0), 1))
    await expect(run(update)).rejects.toMatchObject({
      code: 'TIMEOUT',
      message: expect.stringContaining('kept changing'),
    })
  })
})

it('takes effect once when answers are lost and the primary dies', async () => {
  for (let killMs = 0; killMs < 1; killMs += 0.1) {
    const { cluster, cache, other, run } = await open({ timeout: '30s' })
    const victim = cluster.nodes.find(({ nodeId }) => nodeId === primaryOf(cache, 'k'))
    cluster.time.after(killMs, () => cluster.killNode(victim as TestNode, { what: 'power' }))
    await run(Promise.all([add(cache, 1), add(cache, 2), add(other, 3)]))
    expect((await run(cache.get<number[]>('k')))?.toSorted()).toEqual([1, 2, 3])
  }
})
