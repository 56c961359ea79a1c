/** Tests that a caller waits for at most three loads, however these end (R54). */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { ROUND_TRIP_MS, timedCluster } from '../harness/timed-calls.ts'

const LOAD_MS = 300
const PROCESSES = 8

type Query = () => Promise<string>
const failing = (query: Query) => () => query().then((name) => Promise.reject(new Error(name)))

/** Each call must end with the name of its own process. */
const CALLS: Record<string, (cache: Cache, query: Query) => () => Promise<unknown>> = {
  'a loader that fails': (cache, query) => () => cache.getOrSet('k', failing(query)),
  'a loader that skips its value': (cache, query) => () =>
    cache.getOrSet('k', ({ skip }) => query().finally(skip)),
  'a value that cannot be stored': (cache, query) => {
    cache.on('loaderError', () => {})
    return () => cache.getOrSet('k', async () => ({ name: await query(), run() {} })).then(({ name }) => name)
  },
  'a getOrSetMany that fails': (cache, query) => () => cache.getOrSetMany(['k'], failing(query)),
  'a store that fails': (cache, query) => {
    const rows = cache.region('default', { store: { load: failing(query) }, ttl: '1m' })
    return () => rows.get('k')
  },
}

async function start(makeCall: (cache: Cache, query: Query) => () => Promise<unknown>) {
  const timed = await timedCluster()
  const loads: string[] = []
  const calls: (() => Promise<unknown>)[] = []
  for (let i = 0; i < PROCESSES; i++) {
    const query = async () => {
      loads.push(`app-${i}`)
      await sleep(timed.cluster.time, LOAD_MS)
      return `app-${i}`
    }
    calls.push(makeCall(await timed.connect(`app-${i}`), query))
  }
  return { ...timed, loads, calls }
}

describe.for(Object.entries(CALLS))('with %s', ([, makeCall]) => {
  it.for([
    ['at once', 0],
    ['steadily', 25],
  ] as const)('calls that arrive %s wait for three loads at most', async ([, intervalMs]) => {
    const { steadily, loads, calls } = await start(makeCall)
    const { errors, slowestMs } = await steadily(10 * PROCESSES, intervalMs, async (i) => {
      expect(await calls[i % PROCESSES]?.().catch(String)).toContain(`app-${i % PROCESSES}`)
    })
    expect(errors).toEqual([])
    expect(slowestMs).toBeLessThan(3 * LOAD_MS + 15 * ROUND_TRIP_MS)
    if (intervalMs === 0) expect(loads).toHaveLength(PROCESSES)
  })
})

it('after one failure, only one other process loads', async () => {
  let count = 0
  const { cluster, loads, calls } = await start(
    (cache, query) => () => cache.getOrSet('k', () => (count++ === 0 ? failing(query)() : query())),
  )
  await cluster.run(Promise.allSettled(calls.map((call) => call())))
  expect(loads).toHaveLength(2)
})

it.for([
  ['after a time limit count as failures', 4, PROCESSES - 2],
  ['early on do not', 1, 1],
] as const)('loads that end with an AbortError %s', async ([, queries, atOnce]) => {
  let [running, most] = [0, 0]
  const { cluster, calls } = await start(
    (cache, query) => () =>
      cache.getOrSet('k', async () => {
        most = Math.max(most, ++running)
        for (let i = 0; i < queries; i++) await query()
        running--
        throw new DOMException('aborted', 'AbortError')
      }),
  )
  await cluster.run(Promise.allSettled(calls.map((call) => call())))
  expect(most).toBe(atOnce)
})

it('calls that wait for a load without a lease get the value that another process has stored', async () => {
  let count = 0
  const { cluster, calls } = await start(
    (cache, query) => () =>
      cache.getOrSet('k', () =>
        ++count === 4 ? new Promise<string>(() => {}) : count <= 2 ? failing(query)() : query(),
      ),
  )
  let waiting = 0
  for (let round = 0; round < 50; round++) {
    for (const call of calls.slice(0, 4)) {
      waiting++
      void call()
        .catch(String)
        .then(() => waiting--)
    }
    await cluster.time.advance(20)
  }
  await cluster.time.advance(1000)
  expect({ count, waiting }).toEqual({ count: 4, waiting: 1 })
})

it('callers that abort their loads do not count as failures', async () => {
  let count = 0
  const { cluster, loads, calls } = await start((cache, query) => () => {
    const caller = new AbortController()
    const load = async () => {
      const name = await query()
      if (count++ < 2) caller.abort()
      caller.signal.throwIfAborted()
      return name
    }
    return cache.getOrSet('k', load, { signal: caller.signal })
  })
  await cluster.run(Promise.allSettled(calls.map((call) => call())))
  expect(loads).toHaveLength(3)
})

it.for([
  ['staging:', true],
  ['production:', false],
  ['', false],
] as const)(
  'a clear under the prefix "%s" leaves the loads and watches of production alone: %s',
  async ([keyPrefix, isLeftAlone]) => {
    const { cluster } = await timedCluster()
    const [production, other] = [
      await cluster.connect({ keyPrefix: 'production:' }),
      await cluster.connect({ keyPrefix }),
    ]
    await cluster.run(other.mset(Array.from({ length: 100 }, (_, i) => [`k${i}`, i] as const)))
    const watch = await cluster.run(production.watch({ pattern: '*' }))
    await cluster.run(production.getOrSet('report', () => other.clear()))
    expect(await cluster.run(production.has('report'))).toBe(isLeftAlone)
    expect((await cluster.run(watch[Symbol.asyncIterator]().next())).value.type).toBe(
      isLeftAlone ? 'set' : 'missed',
    )
  },
)
