/**
 * Tests what happens when a client writes and then invalidates, but the invalidation reaches the node before the write
 * (R158). These tests add other clients and access rules to that situation.
 */

import { randomBytes } from 'node:crypto'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { DescribedCall } from '../../../src/client/calls/described-call.ts'
import { PORTION_MAX } from '../../../src/client/calls/portions.ts'
import { PendingWrite } from '../../../src/client/order/pending-writes.ts'
import { Glob } from '../../../src/kernel/glob/glob.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { keysOf } from '../harness/scripted-cluster.ts'
import { timedCluster } from '../harness/timed-calls.ts'

const KEYS = keysOf(9000)
const LAST = KEYS.at(-1) as string
const LARGE = randomBytes(1_100_000)
const found = (values: unknown[]) => values.filter((value) => value !== undefined).length
const ones = (keys: string[]) => keys.map((key) => [key, 1] as const)

async function start(client: object = {}, options: object = {}) {
  const started = await timedCluster(options, { maxPending: 2100, ...client })
  const { cluster, connect } = started
  return { ...started, other: await connect('other'), run: <T>(call: Promise<T>) => cluster.run(call) }
}

describe('when an invalidation overtakes an earlier write of the same client', () => {
  it('later writes of other clients survive, even if nodes give the invalidation different timestamps', async () => {
    const { cluster, cache, other, run } = await start()
    const keys = keysOf(20_000)
    const tagged = keys.slice(-40)
    const [late, far] = [cluster.node(0).nodeId, cluster.node(2).nodeId]
    const releaseLate = cluster.network.hold(({ from, to }) => from === 'client' && to === late)
    const writing = cache.mset(keys.map((key, i) => [key, 1, i >= 19_960 ? { tags: 't' } : {}] as const))
    const invalidating = cache.invalidateTags('t')
    await cluster.time.advance(30)
    const releaseFar = cluster.network.hold(({ from, to }) => to === far && from.startsWith('node'))
    releaseLate()
    await run(invalidating)
    expect(
      new Set(cluster.nodes.map((node) => cluster.plane(node).engine.invalidationStamps.highest)).size,
    ).toBe(2)
    const later = other.mset(ones(tagged))
    await cluster.time.advance(8)
    releaseFar()
    await run(Promise.all([later, writing]))
    expect(found(await run(other.mget(tagged)))).toBe(tagged.length)
  })

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('t')],
    ['clear', (cache) => cache.clear()],
  ])('the key ends up absent if %s overtakes two writes of that key', async (_, invalidate) => {
    const { cluster, cache, run } = await start()
    await run(cache.set('k', LARGE))
    const release = cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
    cluster.time.after(200, release)
    const earlier = cache.set('k', LARGE)
    await cluster.time.advance(1)
    const calls = [earlier, cache.set('k', 'last', { tags: 't' }), cache.has('k'), invalidate(cache)]
    expect([(await run(Promise.all(calls)))[2], await run(cache.has('k'))]).toEqual([false, false])
  })

  it('the write is ordered before that invalidation, but after all earlier invalidations', async () => {
    const { cache, other, run } = await start()
    await run(other.invalidateTags('older'))
    await run(Promise.all([cache.mset(ones(KEYS)), cache.invalidateTags('t')]))
    expect(found(await run(other.mget(KEYS, { tags: 'older' })))).toBe(KEYS.length)
    expect(found(await run(other.mget(KEYS, { tags: 't' })))).toBe(0)
  })

  it('aborting the invalidation leaves the write intact', async () => {
    const { cache, other, run } = await start()
    await run(other.invalidateTags('t').then(() => other.invalidateTags('older')))
    const writing = cache.mset(ones(KEYS))
    const abort = new AbortController()
    const invalidating = cache.invalidateTags('t', { signal: abort.signal })
    abort.abort()
    await expect(run(invalidating)).rejects.toThrow()
    await run(writing)
    expect(found(await run(other.mget(KEYS, { tags: 'older' })))).toBe(KEYS.length)
  })

  it('aborting the invalidation just as it completes causes no unhandled rejection', async () => {
    const { cache, run } = await start({}, { nodes: 1 })
    const abort = new AbortController()
    const { result } = DescribedCall.prototype
    const answered = vi.spyOn(DescribedCall.prototype, 'result').mockImplementation(function (
      this: DescribedCall<unknown>,
      ...parts
    ) {
      result.apply(this, parts)
      abort.abort()
    })
    const unhandled = vi.fn()
    process.on('unhandledRejection', unhandled)
    onTestFinished(() => {
      answered.mockRestore()
      process.off('unhandledRejection', unhandled)
    })
    const writing = cache.set('k', LARGE, { tags: 't', when: 'absent' })
    await expect(run(cache.invalidateTags('t', { signal: abort.signal }))).rejects.toThrow('aborted')
    await run(writing.then(() => cache.has('k')))
    await new Promise((resolve) => setImmediate(resolve))
    expect(unhandled).not.toHaveBeenCalled()
  })

  it.each([
    ['with no mset running', 0],
    ['during a long mset', 3000],
  ])('the client avoids comparing every pending write with every invalidation (%s)', async (_, listed) => {
    const { cache, run } = await start()
    const observe = vi.spyOn(PendingWrite.prototype, 'observe')
    onTestFinished(() => observe.mockRestore())
    const writing = cache.mset(ones(keysOf(listed)))
    const calls = keysOf(100).flatMap((key) => [cache.set(`own:${key}`, 1), cache.invalidateTags(key)])
    await run(Promise.all([writing, ...calls]))
    expect(observe.mock.calls.length).toBeLessThanOrEqual(2 * (100 + listed))
  })

  it('the invalidation also removes conditional entries that an mset reads from an iterator', async () => {
    const { cluster, cache, other, run } = await start({ maxPending: 12_000 })
    const entries = KEYS.map((key) => [key, 1, { when: 'absent', tags: 't' }] as const)
    await run(Promise.all([cache.mset(entries.values()), cache.invalidateTags('t')]))
    await cluster.time.advance(1000)
    expect(await run(other.keys())).toEqual([])
  })
})

describe.each<
  [string, (cache: Pick<Cache | ReturnType<Cache['batch']>, 'rateLimit' | 'increment'>) => unknown]
>([
  ['a rate limit', (cache) => cache.rateLimit('k', { limit: 5, window: '1h' })],
  ['an increment', (cache) => cache.increment('k')],
])('when clear() overtakes %s', (_, count) => {
  it.each(['alone', 'in a long batch'])(
    'the client does not clear the key a second time (%s)',
    async (how) => {
      const { cluster, cache, other, run } = await start({}, { node: { partitionCount: 1 } })
      const batch = cache.batch()
      for (const key of KEYS) batch.has(key)
      count(batch)
      // The write has to wait for the preceding read, so the clear reaches the node before the write.
      const counting = how === 'alone' ? [cache.has('k'), count(cache)] : [batch.execute()]
      const clearing = cache.clear()
      let isStored = false
      for (let ms = 0; ms < 1000 && !isStored; ms++) {
        void other.has('k').then(
          (has) => (isStored ||= has),
          () => {},
        )
        await cluster.time.advance(1)
      }
      expect(isStored).toBe(true)
      const release = cluster.network.hold(({ from }) => from === 'client')
      await cluster.time.advance(100)
      await run(other.delete('k').then(() => count(other)))
      await run(other.set('witness', 1))
      release()
      await run(Promise.all([...counting, clearing]))
      // Both keys were written at the same time, so the clear must have removed either both or neither.
      expect(await run(other.has('k'))).toBe(await run(other.has('witness')))
    },
  )
})

describe.each<[string, (cache: Cache) => Promise<unknown>]>([
  ['invalidateTags', (cache) => cache.invalidateTags('t')],
  ['clear', (cache) => cache.clear()],
])('when %s overtakes the upload of a large value', (_, invalidate) => {
  /**
   * Lets the invalidation overtake an upload, and returns once the node has stored the uploaded value. The client
   * receives the upload's response only after `release` is called.
   */
  async function overtake(write: (cache: Cache) => Promise<unknown>) {
    const started = await start({ timeout: '5s' })
    const { cluster, cache, other, run, timed } = started
    await run(cache.set('k', LARGE).then(() => cache.delete('k')))
    const deliver = cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
    const writing = timed(write(cache))
    await cluster.time.advance(1)
    const invalidating = timed(invalidate(cache))
    await cluster.time.advance(200)
    const release = cluster.network.hold(({ to, lane }) => to === 'client' && lane === 'bulk')
    deliver()
    await cluster.time.advance(300)
    expect(await run(other.has('k'))).toBe(true)
    const codes = async () =>
      (await run(Promise.all([writing, invalidating]))).map(({ error }) => error?.code)
    return { ...started, release, codes }
  }
  const timesOut = (cache: Cache) => cache.set('k', LARGE, { tags: 't', timeout: 400 })

  it.each([undefined, 'later'])(
    'the value is removed even if its upload timed out, and later writes survive (final value: %s)',
    async (later) => {
      const { other, run, release, codes } = await overtake(timesOut)
      if (later !== undefined) await run(other.set('k', later, { tags: 't' }))
      release()
      expect(await codes()).toEqual(['OUTCOME_UNKNOWN', undefined])
      expect(await run(other.get('k'))).toBe(later)
    },
  )

  it("the invalidation fails with OUTCOME_UNKNOWN if the upload's response is lost", async () => {
    const { cluster, cache, other, run, release, codes } = await overtake(timesOut)
    await run(other.set('k', 'later', { tags: 't' }))
    for (const { nodeId } of cluster.nodes) cluster.network.reset('client', nodeId, 'bulk')
    release()
    expect(await codes()).toEqual(['OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN'])
    expect(await run(other.get('k'))).toBe('later')
    await run(invalidate(cache))
    expect(await run(other.has('k'))).toBe(false)
  })

  it.each<[string, string[]]>([
    ['set', ['k']],
    ['entry of a long mset', [...KEYS, 'k']],
  ])(
    "the %s that waits behind the upload does not overwrite another client's later write",
    async (_, keys) => {
      const { other, run, release, codes } = await overtake((cache) =>
        Promise.all([cache.set('k', LARGE), cache.mset(ones(keys), { tags: 't' })]),
      )
      await run(other.set('k', 'later', { tags: 't' }))
      release()
      expect(await codes()).toEqual([undefined, undefined])
      expect(await run(other.get('k'))).toBe('later')
    },
  )
})

describe('an mset from an iterator', () => {
  /** Starts an `mset` whose iterator yields untagged entries until `proceed` is called, and then one tagged entry. */
  async function waiting() {
    const started = await start()
    let isEndless = true
    const proceed = () => {
      isEndless = false
    }
    onTestFinished(proceed)
    function* entries() {
      for (let i = 0; isEndless; i++) yield [`other:${i}`, 1] as const
      yield ['k', 1, { when: 'absent', tags: 't' }] as const
    }
    return { ...started, proceed, writing: started.timed(started.cache.mset(entries())) }
  }

  it.each([
    ['continues while the same tags are invalidated repeatedly', () => 'same', undefined],
    ['fails once too many different tags were invalidated', String, 'OVERLOADED'],
  ])('%s', async (_, prefixOf, code) => {
    const { cache, run, proceed, writing } = await waiting()
    for (let i = 0; i < 3; i++) await run(cache.invalidateTags(keysOf(6000, prefixOf(i))))
    proceed()
    expect([(await run(writing)).error?.code, await run(cache.has('k'))]).toEqual([code, code === undefined])
  })

  it('warns if an invalidation may have missed one of its entries', async () => {
    const { cluster, cache, run, proceed, writing } = await waiting()
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    await run(cache.invalidateTags('t'))
    proceed()
    await run(writing.then(() => cluster.network.hold(({ to }) => to === 'client')))
    await cluster.time.advance(11_000)
    expect(warn.mock.calls.map(([text]) => text)).toContainEqual(
      expect.stringMatching(/"k".*repeat the invalidation/),
    )
  })
})

describe('with access rules', () => {
  async function guarded(...rules: { pattern: string; permissions: string[] }[]) {
    const cluster = await GuardedCluster.open()
    onTestFinished(() => cluster.cluster.close())
    const own = rules.map((rule) => ({ ...rule, roles: ['own', 'other'] }) as never)
    await cluster.allow(...own, { pattern: '*', permissions: ['read'], roles: ['reader'] })
    const [cache, reader] = [
      await cluster.connect('own', { maxPending: 2100 }),
      await cluster.connect('reader'),
    ]
    const other = await cluster.connect('other')
    return {
      cluster: cluster.cluster,
      cache,
      other,
      reader,
      run: <T>(call: Promise<T>) => cluster.cluster.run(call),
    }
  }

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('t')],
    ['clear', (cache) => cache.clear()],
  ])('%s needs no read permission to remove an earlier upload that arrives late', async (_, invalidate) => {
    const { cache, reader, run } = await guarded({ pattern: '*', permissions: ['write', 'delete'] })
    await run(cache.set('first', 1))
    await run(Promise.all([cache.set('large', randomBytes(200_000), { tags: 't' }), invalidate(cache)]))
    expect(await run(reader.has('large'))).toBe(false)
  })

  it.each([
    ['removes the value of an earlier, unfinished upload', undefined],
    ['keeps a later write from another client', 'later'],
  ])('an invalidation during a reconnect %s, even without read permission', async (_, later) => {
    const { cluster, cache, other, reader, run } = await guarded({
      pattern: '*',
      permissions: ['write', 'delete'],
    })
    const { network, time } = cluster
    await run(Promise.all([cache.set('k', LARGE), other.set('k', 1)]))
    const releaseUpload = network.hold(({ from, lane }) => from === 'own' && lane === 'bulk')
    const writing = cache.set('k', LARGE, { tags: 't' })
    await time.advance(1)
    const invalidating = cache.invalidateTags('t')
    await time.advance(100)
    const reconnect = network.hold(({ from, lane }) => from === 'own' && lane === 'operations')
    for (const { nodeId } of cluster.nodes) network.reset('own', nodeId, 'operations')
    await time.advance(300)
    releaseUpload()
    await run(writing)
    if (later !== undefined) await run(other.set('k', later))
    await time.advance(50)
    reconnect()
    await run(invalidating)
    expect(await run(reader.has('k'))).toBe(later !== undefined)
  })

  it('a client needs no delete permission to discard its own pending set when it invalidates the tag', async () => {
    const { cache, run } = await guarded(
      { pattern: '*', permissions: ['read', 'write'] },
      { pattern: 'own:*', permissions: ['delete'] },
    )
    await run(cache.keys())
    const writing = cache.mset(KEYS.map((key) => [key, 1, key === LAST ? { tags: 't' } : {}] as const))
    const [outcomes] = await run(Promise.all([writing, cache.invalidateTags('t')]))
    expect([...outcomes.values()].filter((outcome) => outcome instanceof Error)).toEqual([])
    expect(await run(cache.has(LAST))).toBe(false)
  })
})

it.each([{}, { when: 'absent' } as const])(
  'the client does not match each entry of a long mset against every invalidated pattern (%o)',
  async (options) => {
    const cluster = await createTestCluster({ nodes: 1, node: { partitionCount: 1 } })
    const cache = await cluster.connect({ timeout: '30s' })
    const importing = cache.mset(
      Array.from({ length: 8000 }, (_, i) => [`product:${i}`, i, options] as const),
    )
    const invalidating = Array.from({ length: 10 }, (_, i) => cache.invalidate('pattern', `user:${i}:*`))
    const { matches } = Glob.prototype
    let clientMatchCount = 0
    // Count only the client's calls of `matches`, which pass a key that starts at offset 0 of its buffer. A spy would
    // count the node's calls too.
    Glob.prototype.matches = function (key, start, end) {
      if (start === 0) clientMatchCount++
      return matches.call(this, key, start, end)
    }
    await cluster
      .run(Promise.all([importing, ...invalidating]))
      .finally(() => (Glob.prototype.matches = matches))
    expect(await cluster.run(cache.get('product:7999'))).toBe(7999)
    // Each invalidation should match its pattern only against the `mset` entries that are in flight when the invalidation
    // begins.
    expect(clientMatchCount).toBeLessThanOrEqual(invalidating.length * PORTION_MAX)
    cluster.close()
  },
)
