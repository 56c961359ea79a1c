/**
 * Tests `connect({ lazy: true })`, which returns a client before its cluster answers. The tests run on virtual time.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import type { ConnectionEvent } from '../../../src/client/connection/connection-status.ts'
import type { BatchResult } from '../../../src/client/operations/batch.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { type Bench, makeBench } from '../../support/clients/client-on-loopback.ts'

interface LazyBench extends Omit<Bench, 'cache' | 'connect'> {
  readonly cache: Cache
  /** The client's connection events, in the order in which they happened. */
  readonly events: readonly ConnectionEvent[]
  startCluster(): void
}

/** Creates a lazy client whose cluster is not running yet. */
function openLazyBench(options: ConnectOptions = {}, nodes = 3): LazyBench {
  const bench = makeBench({ nodes })
  const { cluster, time, network } = bench
  cluster.nodes.forEach((_, i) => void cluster.kill(i))
  const ports = { clock: time, scheduler: time, random: new SeededRandom(1), dialer: network.dialer() }
  const cache: Cache = openLazyClient(ports, resolveSettings({ nodes: cluster.addresses, ...options }))
  const events: ConnectionEvent[] = []
  for (const event of ['connected', 'degraded', 'disconnected'] as const)
    cache.on(event, () => events.push(event))
  const startCluster = (): void => cluster.nodes.forEach((_, i) => void cluster.revive(i))
  return { ...bench, cache, events, startCluster }
}

/** Throws `result` if it is an error. Batches return their errors instead of throwing them. */
function throwIfError(result: unknown): unknown {
  if (result instanceof Error) throw result
  return result
}

function unwrapBatchResult(result: BatchResult<unknown> | undefined): unknown {
  return result?.ok === true ? result.value : throwIfError(result?.error)
}

const CALLS: readonly [string, (cache: Cache) => Promise<unknown>, unknown][] = [
  ['get', (cache) => cache.get('k'), undefined],
  ['getEntry', (cache) => cache.getEntry('k'), undefined],
  ['set', (cache) => cache.set('k', 1), expect.objectContaining({ sequence: 1 })],
  ['set of a large value', (cache) => cache.set('k', Buffer.alloc(200_000)), expect.anything()],
  ['increment', (cache) => cache.increment('k'), 1],
  ['mget', (cache) => cache.mget(['a', 'b']), [undefined, undefined]],
  ['mset', (cache) => cache.mset({ a: 1 }), expect.anything()],
  ['batch', async (cache) => unwrapBatchResult((await cache.batch().has('k').execute())[0]), false],
  ['atomic', (cache) => cache.atomic().set('k', 1).execute(), expect.objectContaining({ ok: true })],
  ['keys', (cache) => cache.keys(), []],
  ['scan', async (cache) => (await cache.scan()[Symbol.asyncIterator]().next()).done, true],
  ['clear', (cache) => cache.clear(), 0],
  ['stats', async (cache) => (await cache.stats()).missing, []],
  ['a call to another region', (cache) => cache.region('sessions').clear(), 0],
]

describe('a client that connects in the background', () => {
  it.each(CALLS)('completes %s as soon as the cluster is up', async (_what, call, expected) => {
    const { cache, time, run, startCluster } = openLazyBench()
    expect(cache.status).toBe('connecting')
    const answer = call(cache)
    await time.advance(1_000)
    startCluster()
    expect(await run(answer)).toEqual(expected)
    expect(time.monotonicMs()).toBeLessThan(2_000)
    expect(cache.status).toBe('connected')
  })

  it.each(CALLS)(
    'lets %s time out if no node is reachable, and then fails further calls at once',
    async (_what, call) => {
      const { cache, cluster, time, failure, startCluster, run } = openLazyBench()
      const error = await failure(call(cache))
      expect(error).toMatchObject({ code: 'UNAVAILABLE', retryable: true, outcome: 'none' })
      for (const address of cluster.addresses) expect((error as Error).message).toContain(address)
      expect(time.monotonicMs()).toBeGreaterThan(1_800)
      await time.advance(2_000)
      const startedMs = time.monotonicMs()
      expect(await failure(call(cache))).toMatchObject({ code: 'UNAVAILABLE' })
      expect(time.monotonicMs()).toBe(startedMs)
      startCluster()
      await time.advance(3_000)
      await run(call(cache))
    },
  )

  it('emits one event for each change of its connection status, in order', async () => {
    const { cache, cluster, events, time, startCluster } = openLazyBench()
    await time.advance(10_000)
    expect(events).toEqual(['disconnected'])
    startCluster()
    await time.advance(5_000)
    expect(events).toEqual(['disconnected', 'connected'])
    cluster.kill(0)
    await time.advance(5_000)
    expect(events.slice(2)).toEqual(['degraded'])
    cluster.kill(1)
    cluster.kill(2)
    await time.advance(5_000)
    expect(events.slice(3)).toEqual(['disconnected'])
    startCluster()
    await time.advance(10_000)
    expect(events.at(-1)).toBe('connected')
    expect(cache.status).toBe('connected')
    await cache.close()
    expect(cache.status).toBe('closed')
  })

  it('fails calls with NOT_READY while the cluster is starting and has no topology', async () => {
    const { cache, cluster, failure, startCluster, run, time } = openLazyBench()
    for (const node of cluster.nodes) node.notReady = true
    startCluster()
    expect(await failure(cache.get('k'))).toMatchObject({
      code: 'NOT_READY',
      message: expect.stringContaining('starting'),
    })
    expect(cache.status).not.toBe('connected')
    for (const node of cluster.nodes) {
      node.notReady = false
      node.push(cluster.topology)
    }
    await time.advance(10)
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(cache.status).toBe('connected')
  })

  it('rejects invalid arguments before connecting, and rejects an unknown region after connecting', async () => {
    const { cache, time, failure, startCluster } = openLazyBench({ region: 'none' })
    expect(await failure(cache.set('k', 1, { ttl: -1 }))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(time.monotonicMs()).toBe(0)
    const call = failure(cache.get('k'))
    startCluster()
    expect(await call).toMatchObject({ code: 'UNKNOWN_REGION' })
  })

  it('ends waiting calls when they are aborted or the client is closed', async () => {
    for (const [what, call] of CALLS) {
      const { cache, time } = openLazyBench()
      const ended = call(cache).catch((error: unknown) => error)
      await time.advance(100)
      await cache.close({ timeout: 0 })
      expect(await ended, what).toMatchObject({ code: 'CLOSED' })
    }
    const { cache, time } = openLazyBench()
    const abort = new AbortController()
    const { signal } = abort
    const calls = [cache.get('k', { signal }), cache.keys('*', { signal }), cache.clear({ signal })]
    const ended = calls.map((call) => call.catch((error: unknown) => error))
    await time.advance(100)
    abort.abort()
    for (const error of ended) expect(await error).toMatchObject({ code: 'ABORTED' })
    expect(time.monotonicMs()).toBe(100)
  })
})
