/**
 * Tests that one client's calls on one key take effect in the order in which they were made, whether or not they are
 * awaited.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import { WaitGraph } from '../../../src/client/deadlocks/wait-graph.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { clearUnder } from '../../../src/integrations/key-range.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const LARGE = randomBytes(1_100_000)
const MEDIUM = LARGE.subarray(0, 100_000)

async function start(options: ConnectOptions = {}, partitionCount = 1) {
  const cluster = await ScriptedCluster.start({
    node: { partitionCount },
    network: { slowShare: 0, latencyMinMs: 1, latencyMaxMs: 1, bufferBytes: 4e6, receiveBytes: 4e6 },
    regions: [{}, { name: 'behind', write: 'behind' }, { name: 'through', write: 'through' }],
  })
  const cache = await cluster.connect({ timeout: '30s', compression: false, ...options }, 'client')
  await cluster.run(cache.has('k'))
  const all = (...calls: Promise<unknown>[]) => cluster.run(Promise.all(calls))
  /** Makes the primary refuse its next write with OVERLOADED, as it does when it is short of resources. */
  const refuseOnce = () => {
    const { dispatcher } = cluster.plane(cluster.replicas()[0])
    const { write } = dispatcher
    dispatcher.write = () => {
      dispatcher.write = write
      throw new CacheError('OVERLOADED', 'not now')
    }
  }
  /** Drops all responses to the client for the next 100 ms, while the nodes still execute its requests. */
  const loseAnswers = () => {
    const release = cluster.network.hold(({ to }) => to === 'client')
    cluster.time.after(100, () => {
      for (const { nodeId } of cluster.nodes) cluster.network.reset('client', nodeId)
      release()
    })
  }
  const requests = { count: 0, bytes: 0 }
  cluster.network.onDelivery = (from, _, body) => {
    if (from !== 'client' || body[0] !== FrameType.request) return
    requests.count++
    requests.bytes += body.length
  }
  const stallBulk = () => cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
  return {
    cluster,
    cache,
    all,
    refuseOnce,
    loseAnswers,
    stallBulk,
    requests,
    read: (key = 'k') => cluster.run(cache.get(key)),
  }
}

/**
 * Returns a client that has not connected yet. Like an application's client, it tracks the asynchronous context of its
 * callers.
 */
function lazyClient(cluster: ScriptedCluster): Cache {
  const host = cluster.clientHost('lazy')
  const ports = {
    clock: host,
    scheduler: host,
    random: new SeededRandom(1),
    dialer: cluster.network.dialer(host),
  }
  const settings = resolveSettings({ nodes: cluster.nodes.map(({ address }) => address) })
  return openLazyClient({ ...ports, waitGraph: new WaitGraph(new AsyncLocalStorage()) }, settings)
}

const codeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'success',
    ({ code }) => code,
  )

describe.each([
  ['medium', MEDIUM],
  ['large', LARGE],
])('call order with a %s value', (_, value) => {
  it('a set takes effect before a later read or delete, even if the set is not awaited', async () => {
    const { cache, all } = await start()
    const [, has, deleted, found] = await all(
      cache.set('k', value),
      cache.has('k'),
      cache.delete('k'),
      cache.get('k'),
    )
    expect([has, deleted, found]).toEqual([true, true, undefined])
  })

  it('getAndDelete takes effect before a later set-if-absent', async () => {
    const { cache, all, read } = await start()
    await all(cache.set('k', value))
    const [, added] = await all(cache.getAndDelete('k'), cache.set('k', 'later', { when: 'absent' }))
    expect([(added as { ok: boolean }).ok, await read()]).toEqual([true, 'later'])
  })

  it('get, getAndDelete and getOrSet do not see a later write', async () => {
    const { cache, all, read } = await start()
    for (const first of [
      () => cache.get('k'),
      () => cache.getAndDelete('k'),
      () => cache.getOrSet('k', () => 'loaded'),
    ]) {
      await all(cache.set('k', value))
      const [found] = await all(first(), cache.set('k', 'later'))
      expect([(found as Buffer).length, await read()]).toEqual([value.length, 'later'])
    }
  })

  it('writes keep their order in batches, msets and atomic groups', async () => {
    const { cache, all, read } = await start()
    await all(cache.batch().set('a', value).delete('a').execute())
    await all(
      cache.mset([
        ['b', 1],
        ['b', value],
        ['c', value],
        ['c', 2],
      ]),
    )
    await all(cache.set('d', value), cache.atomic().set('e', 3).set('d', 3).execute(), cache.set('e', 4))
    expect([await read('a'), await read('c'), await read('d'), await read('e')]).toEqual([undefined, 2, 3, 4])
    expect(await read('b')).toHaveLength(value.length)
  })

  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('t')],
    ['clear', (cache) => cache.clear()],
    ['invalidate with a key pattern', (cache) => cache.invalidate('pattern', 'k*')],
  ])('a later invalidation removes the value of a pending set (%s)', async (_, remove) => {
    const { cache, all, read } = await start({}, 20)
    await all(cache.set('k', value, { tags: 't' }), remove(cache))
    expect(await read()).toBeUndefined()
  })
})

describe('call order with retries', () => {
  it('a retried write takes effect before later calls on its key', async () => {
    const { cache, all, refuseOnce, read } = await start()
    refuseOnce()
    const [, found] = await all(cache.set('k', 1), cache.get('k'), cache.set('k', 2))
    expect([found, await read()]).toEqual([1, 2])
    refuseOnce()
    expect(await all(...keysOf(5).map(() => cache.increment('n')))).toEqual([1, 2, 3, 4, 5])
  })

  it('a later invalidation removes the entry of a retried write', async () => {
    const { cache, all, refuseOnce, read } = await start()
    refuseOnce()
    await all(cache.set('k', 1, { tags: 't' }), cache.invalidateTags('t'))
    expect(await read()).toBeUndefined()
  })

  it('a retried read does not return the value of a later write', async () => {
    const { cache, all, loseAnswers } = await start()
    await all(cache.set('a', 'old'))
    loseAnswers()
    const [a, , , b, , , n] = await all(
      ...[cache.get('a'), cache.set('a', 'new')],
      ...[cache.set('b', { n: 1 }), cache.get('b'), cache.set('b', { n: 2 })],
      ...[cache.increment('n', 5), cache.get('n'), cache.increment('n')],
    )
    expect([a, b, n]).toEqual(['old', { n: 1 }, 5])
  })

  it('a retried getOrSet does not undo a later delete', async () => {
    const { cache, all, loseAnswers, read } = await start()
    loseAnswers()
    const [loaded] = await all(
      cache.getOrSet('k', () => 'loaded'),
      cache.delete('k'),
    )
    expect([loaded, await read()]).toEqual(['loaded', undefined])
  })

  it.each(['killNode', 'stopNode'] as const)(
    'calls keep their order when they are retried after %s',
    async (end) => {
      const { cluster, cache, all } = await start()
      const calls: Promise<unknown>[] = []
      for (let i = 0; i < 200; i++) {
        if (i === 20) void cluster[end](cluster.replicas()[0])
        calls.push(cache.increment('n'))
        await cluster.time.advance(0.5)
      }
      expect(await all(...calls)).toEqual(calls.map((_, i) => i + 1))
    },
  )
})

describe('a write that has timed out or was aborted', () => {
  it.each(['timeout', 'abort', 'invalidation'])(
    'does not bring its entry back after the entry was removed (case: %s)',
    async (how) => {
      const { cluster, cache, all, stallBulk, read } = await start()
      await all(cache.set('opens the stream', LARGE))
      cluster.time.after(200, stallBulk())
      // Fill the client's normal stream with other writes, so that the write of `k` must use the stalled stream for bulk
      // data.
      //
      // The other writes have a second purpose. While they are pending, the node does not treat the operation id of the
      // delayed write as outdated, and so does not reject that write.
      const others = keysOf(22).map((key) => cache.set(key, MEDIUM))
      const controller = new AbortController()
      if (how === 'abort') cluster.time.after(50, () => controller.abort())
      const options = how === 'abort' ? { signal: controller.signal } : { timeout: 50 }
      expect(await all(codeOf(cache.set('k', MEDIUM, { ...options, tags: 't' })))).toEqual([
        'OUTCOME_UNKNOWN',
      ])
      await all(how === 'invalidation' ? cache.invalidateTags('t') : cache.delete('k'))
      await all(...others)
      await cluster.time.advance(500)
      expect(await read()).toBeUndefined()
    },
  )

  it('holds back later writes of its key until the primary changes, but never holds back reads', async () => {
    const { cluster, cache, all, stallBulk, read } = await start()
    await all(cache.set('k', LARGE), cache.set('k', 'old'))
    const release = stallBulk()
    await all(codeOf(cache.set('k', LARGE, { timeout: 50 })))
    expect(await read()).toBe('old')
    expect(await all(codeOf(cache.set('k', 'new', { timeout: 50 })))).toEqual(['TIMEOUT'])
    await cluster.move(cluster.replicas()[1])
    await all(cache.set('k', 'new', { timeout: 500 }))
    release()
    await cluster.time.advance(500)
    expect(await read()).toBe('new')
  })
})

describe('a call that follows a pending call on the same key', () => {
  it('still obeys its timeout, its abort signal, maxPending and close() while it is queued', async () => {
    const { cache, all, stallBulk } = await start({ maxPending: 6 })
    stallBulk()
    const first = codeOf(cache.set('k', LARGE))
    const controller = new AbortController()
    const waiting = [
      codeOf(cache.get('k', { timeout: 20 })),
      codeOf(cache.delete('k', { signal: controller.signal })),
    ]
    controller.abort()
    expect(await all(...waiting)).toEqual(['TIMEOUT', 'ABORTED'])
    const rest = keysOf(6).map(() => codeOf(cache.set('k', 1)))
    await all(cache.close())
    expect(await all(first, ...rest)).toEqual([...keysOf(6).map(() => 'CLOSED'), 'OVERLOADED'])
  })

  it('does not delay calls on other keys', async () => {
    const { cache, all, stallBulk } = await start()
    stallBulk()
    for (const call of [cache.set('k', LARGE), cache.delete('k')]) void codeOf(call)
    expect((await all(cache.set('j', 1), cache.get('j')))[1]).toBe(1)
  })

  it('does not wait for a running loader, and is not overwritten by the loaded value', async () => {
    const { cluster, cache, all, read } = await start()
    let finish = (_: string): void => {}
    const load = () => new Promise<string>((resolve) => (finish = resolve))
    const loads = [cache.getOrSet('k', load), cache.getOrSet('k', load)]
    await cluster.time.advance(10)
    await all(cache.set('k', 'written', { timeout: 20 }))
    finish('loaded')
    expect([await all(...loads), await read()]).toEqual([['loaded', 'written'], 'written'])
  })

  it.each([false, true])(
    'is not undone by an earlier getOrSet whose loader has not started yet (fresh: %s)',
    async (fresh) => {
      const { cache, all, read } = await start()
      let loads = 0
      const calls = keysOf(5).map(() => cache.getOrSet('k', () => `load ${++loads}`, { fresh }))
      await all(...calls, fresh ? cache.set('k', 'later') : cache.delete('k'))
      expect(await read()).toBe(fresh ? 'later' : undefined)
      expect(loads).toBeLessThan(3)
    },
  )

  it('sees the pending write, and not the old value in the near cache', async () => {
    const { cache, all } = await start({ nearCache: true })
    const keys = keysOf(3000)
    const last = keys.at(-1) as string
    await all(cache.set(last, 'old'))
    await all(cache.get(last))
    expect((await all(cache.mset(keys.map((key) => [key, 'new'] as const)), cache.get(last)))[1]).toBe('new')
  })
})

describe('a call with a long list of keys', () => {
  it.each([3000, 20_000])('takes effect before later calls on any of its %d keys', async (count) => {
    const { cache, all, read } = await start()
    const keys = keysOf(count)
    const [last, other] = [keys.at(-1), keys.at(-2)] as [string, string]
    const [, , found] = await all(
      cache.mset(new Map(keys.map((key) => [key, 1] as const))),
      cache.set(last, 2),
      cache.get(other),
    )
    expect([found, await read(last)]).toEqual([1, 2])
    const [values] = await all(cache.mget(keys), cache.mdelete(keys), cache.set(last, 3))
    expect([(values as number[]).slice(-2), await read(last), await read(other)]).toEqual([
      [1, 2],
      3,
      undefined,
    ])
  })

  it('does not delay calls on other keys, and takes effect before a later clear', async () => {
    const { cluster, cache, all } = await start()
    let isDone = false
    const writing = cache.mset(keysOf(12_000).map((key) => [key, 1] as const)).then(() => (isDone = true))
    await all(cache.set('other', 1))
    expect(isDone).toBe(false)
    await all(writing, cache.clear())
    expect(await cluster.run(cache.keys())).toEqual([])
  })
})

describe.each(['behind', 'through'])('a write-%s region', (name) => {
  it('stores the last value written, and lets a read see the writes that were made before it', async () => {
    const { cache, all } = await start()
    const store = memoryStore()
    const rows = cache.region(name, { store })
    const [, , found] = await all(rows.set('k', LARGE), rows.set('k', 'later'), rows.get('k'))
    await all(rows.flush())
    expect([found, store.rows.get('k')]).toEqual(['later', 'later'])
  })

  it('applies a long mset before later calls on its keys', async () => {
    const { cache, all } = await start()
    const store = memoryStore()
    const rows = cache.region(name, { store })
    await all(
      rows.mset(keysOf(1100).map((key) => [key, 1] as const)),
      rows.delete('key:1099'),
      rows.set('key:1098', 2),
    )
    await all(rows.flush())
    expect([store.rows.size, store.rows.get('key:1098')]).toEqual([1099, 2])
  })

  it('keeps the order of calls that are made before the client has connected', async () => {
    const { cluster, all } = await start()
    const store = memoryStore()
    const rows = lazyClient(cluster).region(name, { store })
    await all(...keysOf(20).map((_, i) => rows.set('k', i)))
    await all(rows.flush())
    expect(store.rows.get('k')).toBe(19)
  })
})

describe('a write-through', () => {
  it.each(['an application', 'a test cluster'])(
    "does not deadlock if the store's write function calls the cache (client of %s)",
    async (whose) => {
      const { cluster, cache: ofTest, all } = await start()
      const cache = whose === 'a test cluster' ? ofTest : lazyClient(cluster)
      const store = memoryStore()
      const seen: unknown[] = []
      const write: typeof store.write = async (...given) => {
        if (cache !== ofTest) seen.push(await rows.get('k'))
        await rows.invalidateTags('list')
        return store.write(...given)
      }
      const rows: Cache = cache.region('through', { store: { ...store, write } })
      await all(rows.set('k', 1), rows.set('k', 2))
      expect([seen, store.rows.get('k')]).toEqual([cache === ofTest ? [] : [undefined, 1], 2])
    },
  )

  it('leaves no cached copy if its tag is invalidated while the write is still pending', async () => {
    const { cache, all } = await start()
    const rows = cache.region('through', { store: memoryStore() })
    await all(rows.set('k', 1, { tags: 't' }), rows.invalidateTags('t'))
    expect(await all(cache.region('through').has('k'))).toEqual([false])
  })
})

describe('on a healthy cluster', () => {
  it.each<[string, (cache: Cache, i: number) => Promise<unknown>]>([
    ['increments', (cache) => cache.increment('k')],
    ['sets and gets', (cache, i) => (i % 2 === 0 ? cache.set('k', i) : cache.get('k'))],
    ['deletes of a missing entry', (cache) => cache.delete('k')],
    ['conditional sets, of which one succeeds,', (cache, i) => cache.set('k', i, { when: 'absent' })],
    ['rate limits', (cache) => cache.rateLimit('k', { limit: 500, window: '1m' })],
    ['atomic groups', (cache) => cache.atomic().increment('k').increment('j').execute()],
  ])('a thousand %s on one key are sent in fewer than five frames', async (_, call) => {
    const { cache, all, requests } = await start()
    await all(...keysOf(1000).map((_, i) => call(cache, i)))
    expect(requests.count).toBeLessThan(5)
  })

  it('a burst of sets and deletes on one key resends each write at most a few times', async () => {
    const { cache, all, requests } = await start()
    await all(...keysOf(600).map((_, i) => (i % 3 === 0 ? cache.set('k', i) : cache.delete('k'))))
    expect(requests.bytes).toBeLessThan(600 * 4 * 20)
  })
})

describe('the values of pending writes', () => {
  it('count towards a limit on total bytes until the write succeeds or fails', async () => {
    const { cluster, cache, all, stallBulk } = await start()
    const { pending } = (cache as unknown as { core: { pending: { bytes: number } } }).core
    stallBulk()
    const room = 3 * LARGE.length
    pending.bytes += 2 ** 30 - room
    const calls = keysOf(4).map((key) => codeOf(cache.set(key, LARGE, { timeout: 50 })))
    expect(await all(...calls)).toEqual(['TIMEOUT', 'TIMEOUT', 'TIMEOUT', 'OVERLOADED'])
    cluster.network.release()
    const rows = cache.region('through', { store: memoryStore() })
    await all(rows.set('k', MEDIUM), cache.mset({ a: MEDIUM, b: 1 }), codeOf(cache.set('', 1)))
    expect(pending.bytes).toBe(2 ** 30 - room)
  })
})

describe('clearUnder, which removes all keys with a prefix', () => {
  it('also removes a large value whose write is still pending', async () => {
    const { cache, all, read } = await start()
    await all(cache.set('app:k', LARGE), clearUnder(cache, 'app:'))
    expect(await read('app:k')).toBeUndefined()
  })
})

describe('tags in getOrSet', () => {
  it.each(['of the call', 'first', 'second'])(
    'an entry gets the tags of both the call and its loader (invalidated tag: "%s")',
    async (tag) => {
      const { cache, all, read } = await start()
      const options = { tags: 'of the call' }
      await all(
        cache.getOrSet(
          'k',
          ({ set }) => {
            set({ tags: ['first'] })
            set({ tags: 'second' })
            return 1
          },
          options,
        ),
      )
      expect(await read()).toBe(1)
      await all(cache.invalidateTags(tag))
      expect(await read()).toBeUndefined()
    },
  )
})
