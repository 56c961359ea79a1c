/**
 * Tests that a client can make more than one call per round trip on the same key. If a key does get more calls than it
 * can handle, the error must name that key as the cause.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import { ROUND_TRIP_MS, timedCluster } from '../harness/timed-calls.ts'

type Call = (cache: Cache, i: number) => Promise<unknown>

describe('many concurrent calls on one key', () => {
  it.each<[string, ...Call[]]>([
    ['get and touch', (cache) => cache.get('k'), (cache) => cache.touch('k')],
    ['ttl and increment', (cache) => cache.ttl('k'), (cache) => cache.increment('k')],
    ['mget and set', (cache) => cache.mget(['k', 'j']), (cache) => cache.set('k', 1)],
    ['get and a delete of a missing key', (cache) => cache.get('k'), (cache) => cache.delete('k')],
    [
      'a linearizable getEntry and a set whose condition fails',
      (cache) => cache.getEntry('k', { read: 'linearizable' }),
      (cache) => cache.set('k', 1, { when: 'absent' }),
    ],
    [
      'a set and two deletes',
      (cache) => cache.set('k', 1),
      (cache) => cache.delete('k'),
      (cache) => cache.getAndDelete('k'),
    ],
    [
      'has and an atomic group whose check fails',
      (cache) => cache.has('k'),
      (cache) => cache.atomic().check('k', 'absent').delete('k').execute(),
    ],
  ])('no call waits more than a few round trips when the calls alternate between %s', async (_, ...calls) => {
    const { cluster, cache, steadily } = await timedCluster()
    await cluster.run(cache.increment('k', 1, { ttl: '1h' }))
    const { errors, slowestMs } = await steadily(600, 1, (i) => (calls[i % calls.length] as Call)(cache, i))
    expect(errors).toEqual([])
    expect(slowestMs).toBeLessThanOrEqual(4 * ROUND_TRIP_MS)
  })

  it("queued calls succeed in order after the client's event loop has stalled", async () => {
    const { cluster, cache } = await timedCluster({}, { timeout: '2s' })
    const host = cluster.clientHost('client')
    // Let this read be sent before any write queues behind it, so that the client has to hold back all later calls.
    const first = cache.get('k')
    await cluster.time.advance(1)
    const calls = Array.from({ length: 400 }, (_, i) => (i % 2 === 0 ? cache.increment('k') : cache.get('k')))
    host.pause()
    await cluster.time.advance(1800)
    host.resume()
    expect(await cluster.run(first)).toBeUndefined()
    expect(await cluster.run(Promise.all(calls))).toEqual(calls.map((_, i) => 1 + Math.floor(i / 2)))
  })
})

describe('the error message for an overloaded key', () => {
  const expectBusy = (errors: readonly Error[], remedy: RegExp) => {
    expect(errors.length).toBeGreaterThan(10)
    for (const { message } of errors) {
      expect(message).toMatch(/"hot"/)
      expect(message).toMatch(remedy)
      expect(message).not.toMatch(/cluster|did not answer/)
    }
  }

  it('names the key if a large value is written too often', async () => {
    const { cache, steadily } = await timedCluster({}, { timeout: 400 })
    const value = Buffer.alloc(40_000)
    const { errors } = await steadily(200, 4, (i) =>
      i % 2 === 0 ? cache.set('hot', value) : cache.get('hot'),
    )
    expectBusy(errors, /make the value smaller/)
  })

  it('names the key if its queued writes exceed maxPending', async () => {
    const { cache, steadily } = await timedCluster({}, { maxPending: 20 })
    const { errors } = await steadily(100, 1, () => cache.set('hot', Buffer.alloc(40_000)))
    expectBusy(errors, /make the value smaller/)
  })

  it('names the key if a very large value is read too often', async () => {
    const { cluster, cache, steadily } = await timedCluster({}, { timeout: 200 })
    await cluster.run(cache.set('hot', Buffer.alloc(1_100_000)))
    const { errors } = await steadily(250, 1, () => cache.get('hot').then(() => {}))
    expectBusy(errors, /smaller/)
  })

  it('names the key if its write-throughs queue up for a slow database', async () => {
    const { cluster, cache, steadily } = await timedCluster({ regions: [{ name: 'rows', write: 'through' }] })
    const store = memoryStore()
    const write: typeof store.write = async (...given) => {
      await new Promise<void>((resolve) => cluster.time.after(200, resolve))
      return store.write(...given)
    }
    const rows = cache.region('rows', { store: { ...store, write }, storeTimeout: 1000 })
    const { errors } = await steadily(60, 10, (i) => rows.set('hot', i, { timeout: 500 }))
    expectBusy(errors, /less often/)
  })

  it('names the key if too many callers compete for its lock', async () => {
    const { cluster, cache, steadily } = await timedCluster()
    const work = () => new Promise<void>((resolve) => cluster.time.after(100, resolve))
    const { errors } = await steadily(40, 10, () => cache.withLock('hot', work, { waitTimeout: 500 }))
    expectBusy(errors, /hold it for a shorter time/)
  })
})
