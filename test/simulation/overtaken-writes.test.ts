/** What happens to the writes that an invalidation of their own client overtakes (R158), beside other clients and access rules. */

import { randomBytes } from 'node:crypto'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../src/client/cache.ts'
import { GuardedCluster } from '../support/guarded-cluster.ts'
import { keysOf } from './harness/scripted-cluster.ts'
import { timedCluster } from './harness/timed-calls.ts'

const KEYS = keysOf(9000)
const LAST = KEYS.at(-1) as string
const found = (values: unknown[]) => values.filter((value) => value !== undefined).length
const ones = (keys: string[]) => keys.map((key) => [key, 1] as const)

async function start(client: object = {}) {
  const started = await timedCluster({}, { maxPending: 2100, ...client })
  const { cluster, connect } = started
  return { ...started, other: await connect('other'), run: <T>(call: Promise<T>) => cluster.run(call) }
}

describe('an overtaken write', () => {
  it('spares later writes of others when the nodes give the tag different marks', async () => {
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
    expect(new Set(cluster.nodes.map((node) => cluster.plane(node).engine.marks.highest)).size).toBe(2)
    const later = other.mset(ones(tagged))
    await cluster.time.advance(8)
    releaseFar()
    await run(Promise.all([later, writing]))
    expect(found(await run(other.mget(tagged)))).toBe(tagged.length)
  })

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('t')],
    ['clear', (cache) => cache.clear()],
  ])('replaces an earlier write of its client that arrives after %s', async (_, invalidate) => {
    const { cluster, cache, run } = await start()
    await run(cache.set('k', randomBytes(1_100_000)))
    const release = cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
    cluster.time.after(200, release)
    const earlier = cache.set('k', randomBytes(1_100_000))
    await cluster.time.advance(1)
    const calls = [earlier, cache.set('k', 'last', { tags: 't' }), cache.has('k'), invalidate(cache)]
    expect([(await run(Promise.all(calls)))[2], await run(cache.has('k'))]).toEqual([false, false])
  })

  it('is older than that invalidation, and newer than those before it', async () => {
    const { cache, other, run } = await start()
    await run(other.invalidateTags('older'))
    await run(Promise.all([cache.mset(ones(KEYS)), cache.invalidateTags('t')]))
    expect(found(await run(other.mget(KEYS, { tags: 'older' })))).toBe(KEYS.length)
    expect(found(await run(other.mget(KEYS, { tags: 't' })))).toBe(0)
  })

  it('stays as it is when the invalidation is aborted', async () => {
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

  it('is removed if it is a counter, unless another client has replaced it', async () => {
    const { cache, other, run } = await start({ maxPending: 12_000 })
    const batch = cache.batch()
    for (const key of KEYS) batch.increment(key)
    const [counting, clearing] = [batch.execute(), cache.clear()]
    await run(counting)
    await run(other.set(LAST, 'later'))
    await run(clearing)
    expect(await run(other.keys())).toEqual([LAST])
  })

  it('is removed if it is conditional and comes from an iterator', async () => {
    const { cluster, cache, other, run } = await start({ maxPending: 12_000 })
    const entries = KEYS.map((key) => [key, 1, { when: 'absent', tags: 't' }] as const)
    await run(Promise.all([cache.mset(entries.values()), cache.invalidateTags('t')]))
    await cluster.time.advance(1000)
    expect(await run(other.keys())).toEqual([])
  })
})

describe('with access rules', () => {
  async function guarded(...rules: { pattern: string; permissions: string[] }[]) {
    const cluster = await GuardedCluster.open()
    onTestFinished(() => cluster.cluster.close())
    const own = rules.map((rule) => ({ ...rule, roles: ['own'] }) as never)
    await cluster.allow(...own, { pattern: '*', permissions: ['read'], roles: ['reader'] })
    const [cache, reader] = [
      await cluster.connect('own', { maxPending: 2100 }),
      await cluster.connect('reader'),
    ]
    return { cache, reader, run: <T>(call: Promise<T>) => cluster.cluster.run(call) }
  }

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('t')],
    ['clear', (cache) => cache.clear()],
  ])('%s removes an overtaken upload and needs no permission to read', async (_, invalidate) => {
    const { cache, reader, run } = await guarded({ pattern: '*', permissions: ['write', 'delete'] })
    await run(cache.set('first', 1))
    await run(Promise.all([cache.set('large', randomBytes(200_000), { tags: 't' }), invalidate(cache)]))
    expect(await run(reader.has('large'))).toBe(false)
  })

  it('a dropped set needs no permission to delete its key', async () => {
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
