/**
 * Tests that a read takes one round trip and a quorum write takes two, for values and batches of up to 1 MiB,
 * regardless of concurrent calls.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'

const KIB = 1024
const MIB = 1024 * KIB
const ROUND_TRIP_MS = 2

const bytes = (length: number, fill = 1): Buffer => Buffer.alloc(length, fill)
const keysOf = (count: number, prefix = 'k'): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`)

/**
 * Starts a cluster with a fixed round-trip time. The network buffers are large, so that bandwidth never adds to the
 * duration of a call.
 */
async function open(roundTripMs = ROUND_TRIP_MS, more: TestClusterOptions = {}, client: ConnectOptions = {}) {
  const [latencyMs, room] = [roundTripMs / 2, 4 * MIB]
  const network = {
    latencyMinMs: latencyMs,
    latencyMaxMs: latencyMs,
    slowShare: 0,
    bufferBytes: room,
    receiveBytes: room,
  }
  const opened = await openOwnCluster({ compression: false, ...client }, { network, ...more })
  const { cluster, time, cache, run } = opened
  await run(cache.mset(keysOf(30).map((key) => [key, 0] as const)))
  await run(cache.mget(keysOf(30)))
  await time.advance(100)
  const roundTrips = async (call: () => Promise<unknown>): Promise<number> => {
    const begunMs = time.monotonicMs()
    await call()
    return Math.round((100 * (time.monotonicMs() - begunMs)) / roundTripMs) / 100
  }
  /**
   * Starts the calls one after the other, each in its own event-loop turn.
   * @returns the distinct numbers of round trips that the calls took
   */
  const arriving = async (count: number, call: (i: number) => Promise<unknown>): Promise<number[]> => {
    const taken: Promise<number>[] = []
    for (let i = 0; i < count; i++) {
      taken.push(roundTrips(() => call(i)))
      await time.advance(roundTripMs / 50)
    }
    return [...new Set(await run(Promise.all(taken)))]
  }
  /** Counts the frames of a type from now on. */
  const counting = (type: number): (() => number) => {
    let count = 0
    cluster.network.hold((frame) => {
      if (frame.type === type) count++
      return false
    })
    return () => count
  }
  return { ...opened, arriving, counting, alone: (call: () => Promise<unknown>) => run(roundTrips(call)) }
}

describe('a call without concurrent traffic', () => {
  it.each([10, 64 * KIB, 64 * KIB + 1, 300_000, MIB])(
    'takes one round trip to read and two to write a value of %i bytes',
    async (length) => {
      const { cache, alone, run } = await open()
      const value = bytes(length, 7)
      const reads: (() => Promise<unknown>)[] = [
        () => cache.get('k'),
        async () => (await cache.getEntry('k'))?.value,
        async () => (await cache.mget(['k1', 'k', 'k2']))[1],
        () => cache.get('k', { read: 'majority' }),
        () => cache.getOrSet('k', () => 'loaded'),
      ]
      expect(await alone(() => cache.set('k', value))).toBe(2)
      for (const read of reads) expect(await alone(async () => expect(await read()).toEqual(value))).toBe(1)
      expect(await alone(() => cache.set('k', value, { durability: 'all' }))).toBe(2)
      expect(
        await alone(async () => expect(await cache.get('k', { read: 'linearizable' })).toEqual(value)),
      ).toBe(2)
      expect(await run(cache.get('k', { read: 'replica' }))).toEqual(value)
    },
  )

  it.each([
    [1000, KIB],
    [100, 10 * KIB],
    [10, 100 * KIB],
  ])('takes one round trip to read and two to write %i values of %i bytes', async (count, length) => {
    const { cache, alone } = await open()
    const keys = keysOf(count, '{one node}')
    const values = keys.map((_, i) => bytes(length, i))
    expect(await alone(() => cache.mset(keys.map((key, i) => [key, values[i]] as const)))).toBe(2)
    expect(await alone(async () => expect(await cache.mget(keys)).toEqual(values))).toBe(1)
  })

  it('takes one round trip to get a stale 300 KB value and the lease for reloading it', async () => {
    const { cache, alone, run, time } = await open()
    const options = { ttl: 100, grace: '1m', softTimeout: 1 }
    await run(cache.getOrSet('page', () => bytes(300_000), options))
    await time.advance(200)
    const read = async (): Promise<void> =>
      expect(await cache.getOrSet('page', () => new Promise(() => {}), options)).toEqual(bytes(300_000))
    expect(await alone(read)).toBe(1 + options.softTimeout / ROUND_TRIP_MS)
  })
})

describe.each([0.5, 2, 40])('with a round-trip time of %f ms', (roundTripMs) => {
  it('a new call does not wait for the responses to earlier calls', async () => {
    const { cache, arriving } = await open(roundTripMs + 0.01)
    expect(await arriving(200, (i) => cache.get(`k${i % 30}`))).toEqual([1])
    expect(await arriving(200, (i) => cache.set(`k${i % 30}`, i))).toEqual([2])
  })
})

describe('calls during other traffic', () => {
  const others: Record<string, (cache: Cache) => Promise<unknown>> = {
    'a thousand reads': (cache) => cache.mget(keysOf(1000)),
    'a batch of 1 MB': (cache) => cache.mset(keysOf(100, 'b').map((key) => [key, bytes(10_000)] as const)),
    'more large values than the bulk stream can carry at once': (cache) =>
      Promise.all(keysOf(5, '{k}').map((key) => cache.set(key, bytes(3 * MIB)))),
  }
  it.each(Object.keys(others))('take no extra round trip while the client also sends %s', async (name) => {
    const { cache, arriving, run } = await open()
    await run(cache.set('{k}page', bytes(100_000)))
    const other = others[name]?.(cache) as Promise<unknown>
    const [small, medium] = [
      (i: number) => cache.set(`{k}s${i}`, i),
      (i: number) => cache.set(`{k}m${i}`, bytes(100_000)),
    ]
    expect(await arriving(8, (i) => (i % 2 === 0 ? small(i) : medium(i)))).toEqual([2])
    await run(other)
    const again = others[name]?.(cache) as Promise<unknown>
    expect(await arriving(8, (i) => cache.get(i % 2 === 0 ? '{k}page' : '{k}s0'))).toEqual([1])
    await run(again)
  })
})

describe('the streams for small operations', () => {
  /** Starts counting the bytes sent on the `operations` streams, and returns a function that reads the count. */
  function metered({ cluster }: Awaited<ReturnType<typeof open>>): () => number {
    let sum = 0
    cluster.network.hold(({ lane, body }) => {
      if (lane === 'operations') sum += body.length
      return false
    })
    return () => sum
  }

  it('carry no part of a value larger than 1 MiB', async () => {
    const opened = await open()
    const carried = metered(opened)
    await opened.run(opened.cache.set('k', bytes(MIB + 1)))
    expect(await opened.run(opened.cache.get('k'))).toEqual(bytes(MIB + 1))
    expect(carried()).toBeLessThan(10 * KIB)
  })

  it('carry at most 2 MiB of medium-sized values at a time, and leave the rest to the bulk streams', async () => {
    const opened = await open()
    const { cache, run, time, counting } = opened
    const keys = keysOf(8, '{one node}')
    const values = keys.map((_, i) => bytes(900_000, i))
    const staged = counting(FrameType.staged)
    const writers: Cache[] = []
    for (const key of keys) writers.push(await opened.cluster.connect({ compression: false }, key))
    await time.advance(100)
    await run(Promise.all(writers.map((writer, i) => writer.set(keys[i] as string, values[i]))))
    await time.advance(100)
    // Expect 12 `staged` frames, with which followers confirm a value from a bulk stream. Six of the eight values use
    // the bulk streams, and each goes to two followers.
    expect(staged()).toBe(12)
    const carried = metered(opened)
    expect(await run(cache.mget(keys))).toEqual(values)
    expect(carried()).toBeGreaterThan(MIB)
    expect(carried()).toBeLessThan(2 * MIB)
  })
})

describe('a client on the same machine as its node', () => {
  it('collects new calls into one frame while the node is busy', async () => {
    const { cache, arriving, counting, run } = await open(0.2)
    const frames = counting(FrameType.request)
    const batch = cache.mget(keysOf(100, '{a}'))
    await arriving(20, (i) => cache.get(`{a}${i}`))
    await run(batch)
    expect(frames()).toBe(2)
  })

  it('sends a call at once if only a few other calls are in flight', async () => {
    const { cache, arriving } = await open(0.4)
    expect(await arriving(3, (i) => cache.get(`{a}${i}`))).toEqual([1])
    expect(await arriving(3, (i) => cache.set(`{a}${i}`, i))).toEqual([2])
  })
})

it('a node replicates the writes of several clients in one frame if they arrive in the same event-loop turn', async () => {
  const { cluster, run, time, counting } = await open()
  const clients: Cache[] = []
  for (let i = 0; i < 20; i++) clients.push(await cluster.connect({}, `app${i}`))
  await time.advance(100)
  const frames = counting(FrameType.replicate)
  await run(Promise.all(clients.map((client, i) => client.set(`{a}${i}`, i))))
  expect(frames()).toBe(2)
  await run(Promise.all(clients.map((client) => client.close())))
})

it('a client sends no further writes to a node whose response is overdue', async () => {
  const { cache, cluster, time, failure } = await open()
  cluster.network.hold(({ to, type }) => to === 'app' && type === FrameType.response)
  const first = cache.set('{a}1', 1, { timeout: 300 }).catch((error: CacheError) => error)
  await time.advance(100)
  expect(await failure(cache.set('{a}2', 2, { timeout: 300 }))).toMatchObject({ code: 'TIMEOUT' })
  expect(await first).toMatchObject({ outcome: 'unknown' })
  const other = await cluster.connect({}, 'other')
  expect(await cluster.run(other.mget(['{a}1', '{a}2']))).toEqual([1, undefined])
})

describe('a medium-sized value that is replicated together with its log record', () => {
  it('is sent again after its stream breaks, without leaking memory from the first attempt', async () => {
    const { cache, cluster, run, time } = await open()
    let chunks = 0
    cluster.network.hold(({ from, to, type }) => {
      if (type !== FrameType.recordValue || ++chunks !== 3) return false
      cluster.network.reset(from, to, 'operations')
      return true
    })
    await run(cache.set('k', bytes(MIB, 3), { durability: 'all' }))
    expect(chunks).toBeGreaterThan(8)
    await time.advance(100)
    const planes = cluster.nodes.map(({ core }) => core?.dataPlane)
    expect(planes.map((plane) => plane?.engine.stats.largeBytes)).toEqual([MIB, MIB, MIB])
  })

  it('survives if the primary crashes right after acknowledging the write', async () => {
    const { cache, cluster, run } = await open()
    let primary = ''
    cluster.network.hold(({ from, to, type }) => {
      if (type !== FrameType.recordValue) return false
      primary ||= from
      // Hold the frames to one follower, so that only the other follower receives the value.
      return from === primary && to === cluster.nodes.findLast(({ nodeId }) => nodeId !== primary)?.nodeId
    })
    await run(cache.set('k', bytes(300_000, 5)))
    cluster.killNode(cluster.nodes.find(({ nodeId }) => nodeId === primary) as (typeof cluster.nodes)[number])
    await run(cache.set('{k}other', 1, { timeout: 10_000 }))
    expect(await run(cache.get('k', { read: 'linearizable' }))).toEqual(bytes(300_000, 5))
    expect(await run(cache.get('k', { read: 'replica' }))).toEqual(bytes(300_000, 5))
  })

  it('is not resent in a tight loop while the followers have no memory for it', async () => {
    const { cache, cluster, run, time, counting } = await open()
    let isFull = true
    const release = cluster.network.hold(({ to, type }) => {
      const engine = cluster.nodes.find(({ nodeId }) => nodeId === to)?.core?.dataPlane?.engine
      if (type !== FrameType.recordValue || engine === undefined || Object.hasOwn(engine, 'newLargeValue'))
        return false
      const allocate = engine.newLargeValue.bind(engine)
      engine.newLargeValue = (length) => {
        if (isFull) throw new CacheError('OVERLOADED', 'full')
        return allocate(length)
      }
      return false
    })
    const sent = counting(FrameType.recordValue)
    let isDone = false
    const write = cache.set('k', bytes(100_000)).then(() => (isDone = true))
    await time.advance(400)
    expect(isDone).toBe(false)
    expect(sent()).toBeLessThan(20)
    isFull = false
    await run(write)
    release()
  })
})
