/**
 * Tests `getOrSet` on a key that keeps changing, so that each running load is outdated (superseded) before it ends. A
 * caller must wait for only a bounded number of loads, and must not get an outdated value.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { GetOrSetOptions, Loader } from '../../../src/client/loading/load-options.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { ROUND_TRIP_MS, timedCluster } from '../harness/timed-calls.ts'

const LOAD_MS = 300

interface Traffic {
  /**
   * A change that makes the result of the running load outdated. The change is made every 100 ms, by the first client
   * (`own`) or by another client (`other`).
   */
  readonly supersede?: (own: Cache, other: Cache) => Promise<unknown>
  readonly options?: GetOrSetOptions
  readonly padding?: number
}

async function run(processes: number, { supersede, options, padding = 0 }: Traffic) {
  const { cluster, cache, connect, steadily } = await timedCluster()
  const other = await connect('other')
  const clients = [cache]
  while (clients.length < processes) clients.push(await connect(`client-${clients.length}`))
  const now = () => cluster.time.monotonicMs()
  let loads = 0
  const load = async () => {
    const value = { begunMs: now(), padding: Buffer.alloc(padding) }
    loads++
    await new Promise<void>((resolve) => cluster.time.after(LOAD_MS, resolve))
    return value
  }
  /** The start time of the last acknowledged change. A load that began before this time is outdated. */
  let changedMs = 0
  const values = new Set<unknown>()
  const { errors, slowestMs, ends } = await steadily(300, 10, async (i) => {
    const startMs = now()
    if (i % 10 === 0) void supersede?.(cache, other).then(() => (changedMs = startMs))
    const oldestMs = options?.fresh === true ? startMs : changedMs
    const value = await (clients[i % processes] as Cache).getOrSet('k', load, {
      tags: 't',
      ...options,
    } as object)
    expect((value as { begunMs: number }).begunMs).toBeGreaterThanOrEqual(oldestMs)
    values.add(value)
  })
  expect(errors).toEqual([])
  // No two callers get the same object.
  expect(values.size).toBe(ends.length)
  return { slowestMs, loads }
}

describe.each<[string, Traffic]>([
  ['its tag is invalidated', { supersede: (_, other) => other.invalidateTags('t') }],
  ['another client deletes it', { supersede: (_, other) => other.delete('k') }],
  ['the client itself deletes it', { supersede: (own) => own.delete('k') }],
  ['the region is cleared', { supersede: (_, other) => other.clear() }],
  ['every call asks for a fresh value', { options: { fresh: true } }],
  [
    'its callers return early',
    { supersede: (_, other) => other.invalidateTags('t'), options: { returnEarly: true } },
  ],
  ['its value has 100 kB', { supersede: (_, other) => other.invalidateTags('t'), padding: 100_000 }],
])('continuous getOrSet calls for one key (%s)', (_, traffic) => {
  it.each([
    [1, 2],
    [6, 3],
  ])('callers in %d processes wait for at most %d loads', async (processes, loadsMax) => {
    const { slowestMs, loads } = await run(processes, traffic)
    expect(slowestMs).toBeLessThan(loadsMax * (LOAD_MS + 5 * ROUND_TRIP_MS))
    // Allow one load for each of the 30 changes, plus a few for the callers that are still waiting at the end.
    expect(loads).toBeLessThanOrEqual(33)
  })
})

it('an ordinary miss causes a single load across all processes', async () => {
  expect((await run(6, {})).loads).toBe(1)
})

it('callers get the error of a failing loader within two loads, even if the key keeps being deleted', async () => {
  const { cluster, cache, connect, steadily } = await timedCluster()
  const other = await connect('other')
  const load = () => new Promise((_, reject) => cluster.time.after(LOAD_MS, () => reject(new Error('down'))))
  const { errors, slowestMs } = await steadily(200, 10, (i) => {
    if (i % 10 === 0) void other.delete('k')
    return cache.getOrSet('k', load)
  })
  expect(new Set(errors.map(({ message }) => message))).toEqual(new Set(['down']))
  expect(slowestMs).toBeLessThan(2 * (LOAD_MS + 5 * ROUND_TRIP_MS))
})

it('a caller runs its own loader if it cannot decode the value that another client has loaded', async () => {
  const { cluster, cache, connect, steadily } = await timedCluster()
  const other = await connect('other')
  const regions = [cache.region('default', { version: 'v1' }), other.region('default', { version: 'v2' })]
  const { ends } = await steadily(60, 10, (i) => {
    if (i % 5 === 0) void cache.invalidateTags('t')
    const load = () => new Promise((resolve) => cluster.time.after(50, () => resolve(i % 2)))
    return (regions[i % 2] as Cache).getOrSet('k', load, { tags: 't' })
  })
  expect(ends.map(({ value }) => value)).toEqual(ends.map((_, i) => i % 2))
})

describe('a loader that finds nothing', () => {
  async function slowestOf(load: (context: { skip(): undefined }) => undefined) {
    const { cluster, connect, steadily } = await timedCluster()
    const clients: Cache[] = []
    while (clients.length < 6) clients.push(await connect(`client-${clients.length}`))
    const { ends, errors, slowestMs } = await steadily(300, 10, (i) =>
      (clients[i % 6] as Cache).getOrSet('k', async (context) => {
        await new Promise<void>((resolve) => cluster.time.after(LOAD_MS, resolve))
        return load(context)
      }),
    )
    expect([errors, ends.filter(({ value }) => value !== undefined)]).toEqual([[], []])
    return slowestMs
  }

  it('shares its empty result with the waiting callers of other processes', async () => {
    expect(await slowestOf(() => undefined)).toBeLessThan(3 * (LOAD_MS + 3 * ROUND_TRIP_MS))
  })

  it('lets other processes wait for three loads at most if it calls skip', async () => {
    expect(await slowestOf(({ skip }) => skip())).toBeLessThan(3 * (LOAD_MS + 5 * ROUND_TRIP_MS))
  })
})

describe.each<[string, Loader<unknown>]>([
  ['finds nothing', () => undefined],
  ['skips the cache', ({ skip }) => [skip(), 'old'][1]],
  ['throws', () => Promise.reject(new Error('old'))],
  ['returns a value that cannot be stored', () => ({ old() {} })],
])('a load that %s', (_, finish) => {
  async function startLoad() {
    const { cluster, cache, connect } = await timedCluster({ node: { partitionCount: 4 } })
    const other = await connect('other')
    const slowly =
      (load: Loader<unknown>): Loader<unknown> =>
      (context) =>
        sleep(cluster.time, LOAD_MS).then(() => load(context))
    cache.on('loaderError', () => {})
    cache.getOrSet('k', slowly(finish), { tags: 't' }).catch(() => {})
    await cluster.time.advance(ROUND_TRIP_MS)
    return { cluster, cache, other, loadNew: slowly(() => 'new') }
  }

  it("is not shared with a call that began after a delete, even if the node's replies are delayed", async () => {
    const { cluster, cache, other, loadNew } = await startLoad()
    for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'client', 4 * ROUND_TRIP_MS)
    await cluster.time.advance(LOAD_MS)
    await cluster.run(other.delete('k'))
    void other.getOrSet('k', loadNew)
    await cluster.time.advance(1)
    expect(await cluster.run(cache.getOrSet('k', loadNew))).toBe('new')
  })

  it("is not shared with a call that began after the load's tag was invalidated", async () => {
    const { cluster, cache, other, loadNew } = await startLoad()
    await cluster.run(other.invalidateTags('t'))
    expect(await cluster.run(cache.getOrSet('k', loadNew))).toBe('new')
  })

  it('is not shared with a later call that asks for a fresh value', async () => {
    const { cluster, cache, loadNew } = await startLoad()
    expect(await cluster.run(cache.getOrSet('k', loadNew, { fresh: true }))).toBe('new')
  })

  it('is shared with a later call if nothing has changed', async () => {
    const { cluster, cache, loadNew } = await startLoad()
    expect(await cluster.run(cache.getOrSet('k', loadNew).catch(String))).not.toBe('new')
  })
})

it.each([
  ['returns a value', 'old'],
  ['finds nothing and removes the entry', undefined],
])(
  'a call does not reuse an invalidated load that exceeds the tag limit (the loader %s)',
  async (_, value) => {
    const { cluster, cache, connect } = await timedCluster({ node: { partitionCount: 4 } })
    const other = await connect('other')
    cache.on('loaderError', () => {})
    if (value === undefined) await cluster.run(cache.set('k', 'expired', { ttl: 1, grace: '1h' }))
    await cluster.time.advance(ROUND_TRIP_MS)
    const load: Loader<unknown> = ({ set }) => {
      set({ tags: Array.from({ length: 65 }, (_, i) => `t${i}`) })
      return sleep(cluster.time, LOAD_MS).then(() => value)
    }
    void cache.getOrSet('k', load, { grace: '1h' })
    await cluster.time.advance(2 * ROUND_TRIP_MS)
    await cluster.run(other.invalidateTags('t0'))
    expect(await cluster.run(cache.getOrSet('k', () => 'new'))).toBe('new')
  },
)
