/** Tests how changes and crashes affect entries that are being loaded or are stale. */

import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { partitionOfKey } from '../../support/clusters/cluster-bench.ts'

let cluster: TestCluster
let cache: Cache
beforeEach(async () => {
  cluster = await createTestCluster({ nodes: 3, seed: 21 })
  cache = await cluster.connect({ timeout: 2000 })
})
afterEach(() => cluster.close())

const CHANGES: Readonly<Record<string, () => Promise<unknown>>> = {
  delete: () => cache.delete('k'),
  'delete as stale': () => cache.delete('k', { mode: 'stale' }),
  mdelete: () => cache.mdelete(['k', 'other']),
  'atomic delete': () => cache.atomic().delete('k').execute(),
  clear: () => cache.clear(),
  pattern: () => cache.invalidate('pattern', 'k*'),
  invalidateTags: () => cache.invalidateTags('t'),
  'invalidateTags as stale': () => cache.invalidateTags('t', { mode: 'stale' }),
}

it.each(Object.keys(CHANGES))(
  '%s on a missing key prevents a running load from storing its value',
  async (name) => {
    let finish = (_value: string): void => {}
    const loaded = new Promise<string>((resolve) => {
      finish = resolve
    })
    const caller = cache.getOrSet('k', () => loaded, { tags: 't', grace: '1m' })
    await cluster.time.advance(20)
    await cluster.run(CHANGES[name]?.() ?? Promise.reject(new Error(name)))
    // A call that starts after the change must not get the old value. The call may still have to wait for the old load,
    // because a load's tags are not known until it ends.
    const later = cache.getOrSet('k', () => 'new', { tags: 't' })
    await cluster.time.advance(20)
    finish('old')
    expect(await cluster.run(later)).toBe('new')
    expect(await cluster.run(caller)).toBe('old')
    expect(await cluster.run(cache.get('k', { allowStale: true }))).toBe('new')
  },
)

it('an atomic group deletes a stale entry, too', async () => {
  await cluster.run(cache.set('k', 'old', { ttl: 50, grace: '1m' }))
  await cluster.time.advance(100)
  expect(await cluster.run(cache.get('k', { allowStale: true }))).toBe('old')
  await cluster.run(cache.atomic().delete('k').execute())
  expect(await cluster.run(cache.get('k', { allowStale: true }))).toBeUndefined()
})

const after = <T>(ms: number, value: T) =>
  new Promise<T>((resolve) => cluster.clientHost('app').after(ms, () => resolve(value)))
const down = () => Promise.reject(new Error('the database is down'))

it.each([
  ['pattern', 'k:*'],
  ['cascade', 'k'],
])('invalidate by %s deletes stale entries', async (strategy, target) => {
  await cluster.run(cache.set('k:1', 'old', { ttl: 50, grace: '1m' }))
  await cluster.time.advance(100)
  await cluster.run(cache.invalidate(strategy, target))
  expect(await cluster.run(cache.get('k:1', { allowStale: true }))).toBeUndefined()
})

it('concurrent callers each get their own copy of a loaded value that cannot be stored', async () => {
  cache.on('loaderError', () => {})
  const value = { method: () => 1 }
  const load = vi.fn(() => after(200, value))
  const values = await cluster.run(Promise.all(Array.from({ length: 50 }, () => cache.getOrSet('k', load))))
  expect(values).toEqual(Array(50).fill(value))
  expect(new Set(values).size).toBe(50)
  expect(load).toHaveBeenCalledOnce()
})

it.each([
  ['t', 'new'],
  ['other', undefined],
])(
  "a caller reuses the empty result of a running load only if the load's tag is still valid (invalidated tag: %s)",
  async (tag, expected) => {
    void cache.getOrSet('k', () => after(400, undefined), { tags: 't' })
    await cluster.time.advance(100)
    await cluster.run(cache.invalidateTags(tag))
    expect(await cluster.run(cache.getOrSet('k', () => 'new', { tags: 't' }))).toBe(expected)
  },
)

it('a slow load is not cut off or repeated before its hardTimeout', async () => {
  const load = vi.fn(() => after(35_000, 1))
  expect(
    await cluster.run(Promise.all([1, 2].map(() => cache.getOrSet('k', load, { hardTimeout: '2m' })))),
  ).toEqual([1, 1])
  expect(load).toHaveBeenCalledOnce()
})

it('a short cacheTimeout does not cut off a slow load, even if one renewal of its lease is late', async () => {
  cluster.close()
  cluster = await createTestCluster({ network: { slowShare: 0 } })
  cache = await cluster.connect()
  const load = vi.fn(() => after(5000, 1))
  await cluster.run(Promise.all([1, 2].map(() => cache.getOrSet('j', load, { cacheTimeout: 50 }))))
  expect(load).toHaveBeenCalledOnce()
  const loading = cache.getOrSet('k', load, { cacheTimeout: 50 })
  await cluster.time.advance(300)
  for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'app', 150)
  await cluster.time.advance(400)
  cluster.network.healAll()
  await cluster.run(loading)
  expect(await cluster.run(cache.get('k'))).toBe(1)
})

it('an entry without expiry stays readable for its grace period after it is marked stale', async () => {
  await cluster.run(cache.set('k', 'old', { ttl: 'never', grace: '2s' }))
  await cluster.run(cache.delete('k', { mode: 'stale' }))
  expect(await cluster.run(cache.getEntry('k', { allowStale: true }))).toMatchObject({ stale: true })
  await cluster.time.advance(2100)
  expect(await cluster.run(cache.get('k', { allowStale: true }))).toBeUndefined()
})

it('a read that passes a stale tag gets a stale entry until expireAfter has elapsed, and then gets nothing', async () => {
  const read = () => cluster.run(cache.getEntry('k', { tags: 't', allowStale: true }))
  await cluster.run(cache.set('k', 'old'))
  await cluster.run(cache.invalidateTags('t', { mode: 'stale', expireAfter: '2s' }))
  expect(await read()).toMatchObject({ value: 'old', stale: true })
  expect(await cluster.run(cache.getEntry('k'))).toMatchObject({ stale: false })
  await cluster.time.advance(2000)
  expect(await read()).toBeUndefined()
  await cluster.run(cache.invalidateTags('t', { mode: 'stale' }))
  expect(await read()).toBeUndefined()
})

it('the circuit breaker counts a failed load of many keys as one failure', async () => {
  const guarded = await cluster.connect({ circuitBreaker: { failures: 2, retryAfter: '1s' } })
  const keys = ['a', 'b', 'c']
  for (const message of ['is down', 'is down', 'last 2 loads']) {
    await expect(cluster.run(guarded.getOrSetMany(keys, down))).rejects.toThrow(message)
    await cluster.time.advance(200)
  }
  await cluster.time.advance(1000)
  expect(await cluster.run(guarded.getOrSetMany(keys, (missing) => missing))).toEqual(keys)
})

it('a failed refresh is not retried before graceBackoff, and an aborted call runs no loader', async () => {
  cache.on('loaderError', () => {})
  await cluster.run(cache.set('k', 1, { ttl: '10s' }))
  const load = vi.fn(down)
  await expect(cluster.run(cache.getOrSet('j', load, { signal: AbortSignal.abort() }))).rejects.toMatchObject(
    { code: 'ABORTED' },
  )
  for (let i = 0; i < 10; i++) {
    await cluster.time.advance(300)
    await cluster.run(cache.getOrSet('k', load, { refreshAhead: 1 }))
  }
  expect(load).toHaveBeenCalledOnce()
})

it('a near cache serves its stale value for up to maxStaleness while cluster and database are down', async () => {
  const near = await cluster.connect({ nearCache: { maxStaleness: '10s' } })
  near.on('loaderError', () => {})
  await cluster.run(cache.set('k', 'old', { ttl: '1s', grace: '1h' }))
  await cluster.run(near.get('k'))
  for (const node of cluster.nodes) cluster.killNode(node)
  await cluster.time.advance(1200)
  expect(near.peek('k')).toBeUndefined()
  await expect(cluster.run(near.getOrSet('k', down))).rejects.toThrow('is down')
  expect(await cluster.run(near.getOrSet('k', down, { grace: '1h' }))).toBe('old')
  await cluster.time.advance(9000)
  await expect(cluster.run(near.getOrSet('k', down, { grace: '1h' }))).rejects.toThrow('is down')
})

it('getOrSet does not fill the near cache in a region with linearizable reads', async () => {
  cluster.close()
  cluster = await createTestCluster({ regions: [{ read: 'linearizable' }] })
  const near = await cluster.connect({ nearCache: true })
  for (let i = 0; i < 3; i++) await cluster.run(near.getOrSet('k', () => 1))
  expect(near.peek('k')).toBeUndefined()
})

it('an atomic group refuses the grace option, and a concurrent call succeeds', async () => {
  const options = { ttl: '1m', grace: '1h' } as const
  const group = Promise.try(() => cache.atomic().set('{a}1', 1, options).execute())
  const [outcome] = await cluster.run(Promise.allSettled([group, cache.set('{a}2', 2)]))
  expect(outcome).toMatchObject({ status: 'rejected', reason: { code: 'INVALID_ARGUMENT' } })
  expect(await cluster.run(cache.mget(['{a}1', '{a}2']))).toEqual([undefined, 2])
})

const TIMEOUT_MS = 10_000
const HARD_TIMEOUT_MS = 5_000

describe('concurrent getOrSet calls from 4 processes for one missing key', () => {
  const NAMES = ['app1', 'app2', 'app3', 'app4']

  /**
   * Requests the key from all processes. Returns the name of the process that ran each load so far, and for each
   * process the distinct values that its callers get.
   */
  async function askAll(): Promise<{ loaders: string[]; answers: Map<string, Promise<unknown[]>> }> {
    const clients = new Map<string, Cache>()
    for (const name of NAMES) clients.set(name, await cluster.connect({ timeout: TIMEOUT_MS }, name))
    const loaders: string[] = []
    const answers = new Map<string, Promise<unknown[]>>()
    const options = { hardTimeout: HARD_TIMEOUT_MS, cacheTimeout: TIMEOUT_MS }
    for (const [name, client] of clients) {
      const load = async (): Promise<string> => {
        const number = loaders.push(name)
        await sleep(cluster.clientHost(name), 200)
        return `answer ${number}`
      }
      const calls = Array.from({ length: 25 }, () => client.getOrSet('report', load, options))
      answers.set(
        name,
        Promise.all(calls).then((values) => [...new Set(values)]),
      )
    }
    await cluster.waitFor(() => loaders.length === 1)
    return { loaders, answers }
  }

  function killApplication(name: string, answers: Map<string, unknown>): void {
    const host = cluster.clientHost(name)
    host.crash()
    cluster.network.crash(host)
    answers.delete(name)
  }

  it('all callers share a single load', async () => {
    const { loaders, answers } = await askAll()
    expect(await cluster.run(Promise.all(answers.values()))).toEqual(NAMES.map(() => ['answer 1']))
    expect(loaders).toHaveLength(1)
  })

  it('a second load answers the callers if the loading process is killed', async () => {
    const { loaders, answers } = await askAll()
    killApplication(loaders[0] as string, answers)
    expect(await cluster.run(Promise.all(answers.values()))).toEqual(NAMES.slice(1).map(() => ['answer 2']))
    expect(loaders).toHaveLength(2)
  })

  it('the callers get a value within three loads if the loading process and the primary are both killed', async () => {
    const startMs = cluster.time.monotonicMs()
    const { loaders, answers } = await askAll()
    killApplication(loaders[0] as string, answers)
    await cluster.waitFor(() => loaders.length === 2)
    const topology = cluster.nodes[0]?.core?.control.topology
    const primary = topology?.nodes[topology.partitions[partitionOfKey('report', 8)]?.primary ?? -1]
    const victim = cluster.nodes.find(({ nodeId }) => nodeId === primary?.nodeId)
    if (victim === undefined) throw new Error('the key has no primary')
    cluster.killNode(victim)
    const ends = await cluster.run(Promise.all(answers.values()))
    expect(ends).toHaveLength(NAMES.length - 1)
    for (const end of ends.flat()) expect(end).toMatch(/^answer [23]$/)
    expect(loaders.length).toBeLessThanOrEqual(3)
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(HARD_TIMEOUT_MS + TIMEOUT_MS)
  })
})

it('an application answers in time while all nodes are dead, and gets cache hits again once they restart', async () => {
  const keys = 10
  const client = await cluster.connect({ timeout: TIMEOUT_MS })
  const load = vi.fn(() => after(20, 'page'))
  const request = async (key: string): Promise<void> => {
    const startMs = cluster.time.monotonicMs()
    expect(await client.getOrSet(key, load, { ttl: '10m', hardTimeout: HARD_TIMEOUT_MS })).toBe('page')
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(HARD_TIMEOUT_MS + TIMEOUT_MS)
  }
  /** Makes 50 requests a second, and returns the number of loads that they cause. */
  const loadsIn = async (ms: number): Promise<number> => {
    load.mockClear()
    const requests = Array.from({ length: ms / 20 }, (_, i) =>
      after(20 * i, `page:${i % keys}`).then(request),
    )
    await cluster.run(Promise.all(requests))
    return load.mock.calls.length
  }
  expect(await loadsIn(1000)).toBe(keys)
  for (const node of cluster.nodes) cluster.killNode(node)
  expect(await loadsIn(HARD_TIMEOUT_MS + TIMEOUT_MS)).toBeGreaterThan(10 * keys)
  for (const node of cluster.nodes) cluster.startNode(node)
  await loadsIn(8000)
  expect(await loadsIn(1000)).toBe(0)
})
