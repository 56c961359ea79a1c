/**
 * Tests the client's memory use. Wherever the client holds values or errors of the application, it must limit their
 * total size and release them for garbage collection.
 */

import { randomBytes } from 'node:crypto'
import { EventEmitter } from 'node:events'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { RegionHandle } from '../../../src/client/calls/target.ts'
import { MsgpackCodec } from '../../../src/client/codecs/msgpack.ts'
import { RawValue, RawValueCodec } from '../../../src/client/codecs/raw-value.ts'
import { ValueCodec } from '../../../src/client/codecs/value-codec.ts'
import { Reachability, type ReachabilityOptions } from '../../../src/client/connection/reachability.ts'
import { Breaker } from '../../../src/client/loading/breaker.ts'
import { KeyMap } from '../../../src/client/loading/load-tables.ts'
import { Publisher, type PublisherServices } from '../../../src/client/messages/publisher.ts'
import { BUFFERED_MAX, Inbox } from '../../../src/client/messages/subscription.ts'
import { NearCache } from '../../../src/client/near-caches/near-cache.ts'
import { ringcacheBus } from '../../../src/integrations/bentocache.ts'
import type { NextPorts } from '../../../src/integrations/next/ports.ts'
import type { Results } from '../../../src/integrations/next/results.ts'
import { createUseCacheHandler } from '../../../src/integrations/next/use-cache.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { Warmer } from '../../../src/warming/index.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { codecWith, FORM, keyNamed } from '../../support/clients/encryption-keys.ts'
import { Garbage } from './garbage.ts'
import { openStored } from './stores/stored-cluster.ts'

const MIB = 1024 * 1024
const SINGLE_NODE = { nodes: 1 }
const REGION = {
  name: 'r',
  prefix: '',
  prefixBytes: new Uint8Array(0),
  formatId: 0,
} as unknown as RegionHandle
/** A value of 1 MiB that compresses to a few KiB. */
const PAGE = 'x'.repeat(MIB)

let garbage: Garbage
beforeEach(() => {
  garbage = new Garbage()
})

describe('a value codec', () => {
  it('keeps no reference to a value that was rejected as too large', async () => {
    const { cache, run } = await openOwnCluster({ compression: false }, SINGLE_NODE)
    const refused = cache.publish('c', garbage.watch(Buffer.alloc(5 * MIB))).catch(({ code }) => code)
    expect(await run(refused)).toBe('VALUE_TOO_LARGE')
    expect(await garbage.kept()).toEqual([false])
  })

  it('keeps no reference to a large raw value after encoding it', async () => {
    const values = new RawValueCodec()
    values.encode(new RawValue(0, garbage.watch(Buffer.alloc(MIB))))
    expect(await garbage.kept()).toEqual([false])
    expect(values.end).toBe(0)
  })

  it.for([
    ['compressed', () => randomBytes(100_000).toString('hex').repeat(2) + PAGE],
    ['read by msgpackr', () => new Map([[1, randomBytes(200_000)]])],
  ] as const)('keeps no reference to the bytes of a large value that was %s', async ([, make]) => {
    const [writer, reader] = [new ValueCodec(FORM), new ValueCodec(FORM)]
    const read = (): void => {
      writer.encode(make())
      const bytes = Buffer.from(writer.bytes.subarray(writer.start, writer.end))
      garbage.watch(bytes.buffer)
      reader.decode(writer.codec, bytes, 0, bytes.length)
    }
    read()
    expect(await garbage.kept()).toEqual([false])
    reader.encode(1)
  })

  it('keeps no reference to a large value after decrypting it', async () => {
    const values = await codecWith(['k'])
    values.encodeFor(REGION, 'k', randomBytes(MIB))
    const read = (): void => {
      const { codec, bytes, start, end } = values
      values.decode(codec, bytes, start, end, false, REGION, 'k')
      garbage.watch(values.plainOf(codec, bytes, start, end).bytes)
    }
    read()
    expect(await garbage.kept()).toEqual([false])
    values.encode(1)
  })

  it.for([
    [5, true],
    [24, false],
  ] as const)(
    'frees the msgpackr buffer only if that buffer has grown very large (value of %i MiB)',
    async ([mib, isKept]) => {
      const write = (): void => {
        const range = { bytes: new Uint8Array(0), start: 0, end: 0 }
        new MsgpackCodec().encode([Buffer.alloc(mib * MIB)], range)
        garbage.watch(range.bytes.buffer)
      }
      write()
      expect(await garbage.kept()).toEqual([isKept])
    },
  )
})

describe('published messages', () => {
  it('are rejected with OVERLOADED while the pending messages fill the byte limit of the publisher', async () => {
    const time = new VirtualTime()
    const services = {
      clock: { nowMs: () => time.monotonicMs() },
      scheduler: time,
      values: new ValueCodec(FORM),
      pending: { count: 0, max: 100 },
      router: { submit() {} },
    } as unknown as PublisherServices
    const publisher = new Publisher(services, 2500)
    const publish = (deadlineMs: number): Promise<unknown> =>
      publisher.publish(REGION, 'c', Buffer.alloc(1000), { deadlineMs, timeoutMs: 0 }).catch(() => {})
    void publish(1000)
    void publish(10)
    expect(() => publish(1000)).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
    expect(services.pending.count).toBe(2)
    await time.advance(50)
    expect(() => publish(1000)).not.toThrow()
  })

  it('are freed if the publish call is aborted while it waits behind a hanging request', async () => {
    const { cache, cluster, time } = await openOwnCluster({}, SINGLE_NODE)
    for (const { host } of cluster.nodes) cluster.network.cut('app', host.name)
    cache.publish('c', 1).catch(() => {})
    await time.advance(1)
    const publish = (): void => {
      const stop = new AbortController()
      cache.publish('c', 2, { signal: stop.signal }).catch(() => {})
      stop.abort(garbage.watch({}))
    }
    publish()
    await time.advance(1)
    expect(await garbage.kept()).toEqual([false])
  })

  it('count towards the buffer limit of a subscription with their uncompressed size', async () => {
    const { cache, run } = await openOwnCluster({}, SINGLE_NODE)
    const subscription = await run(cache.subscribe('c'))
    for (let i = 0; i < 20; i++) await run(cache.publish('c', PAGE))
    expect(subscription.dropped).toBe(5)
  })

  it('are freed once they are read', async () => {
    const scheduler = new VirtualTime()
    const inbox = new Inbox({ handler: undefined, onMissed: undefined, scheduler, close: async () => {} })
    for (let i = 0; i < 3; i++) inbox.deliver(garbage.watch({}), 'c', 1)
    await inbox[Symbol.asyncIterator]()
      .next()
      .then(() => {})
    expect(await garbage.kept()).toEqual([false, true, true])
    inbox.end(false)
  })

  it.for([
    ['count', 0, BUFFERED_MAX + 5, BUFFERED_MAX],
    ['bytes', PAGE, 20, 16],
  ] as const)(
    'are buffered in order up to a limit (%s) while the subscriber fetches a decryption key',
    async ([, message, sent, kept]) => {
      let keys = Promise.resolve([keyNamed('old')])
      const { cache, connect, run, time } = await openOwnCluster(
        { encryption: { keys: () => keys } },
        SINGLE_NODE,
      )
      const other = await connect({ encryption: { keys: [keyNamed('new')] } })
      const events: string[] = []
      const onMissed = (): void => void events.push('missed')
      const subscription = await run(cache.subscribe('c', () => events.push('message'), { onMissed }))
      keys = sleep(time, 500).then(() => [keyNamed('old'), keyNamed('new')])
      const first = other.publish('c', 0)
      const rest = Array.from({ length: sent - 1 }, () => other.publish('c', message, { encryption: false }))
      await run(Promise.all([first, ...rest]))
      expect(events).toEqual([])
      await time.advance(2000)
      expect([events.indexOf('missed'), events.length, subscription.dropped]).toEqual([
        kept,
        kept + 1,
        sent - kept,
      ])
    },
  )
})

describe('a watch', () => {
  /** A serializer that decodes each value to an object whose garbage collection is tracked. */
  const serializer = { encode: () => Buffer.from(PAGE), decode: () => garbage.watch({}) }

  it('stops fetching changes while 16 MiB are unread, and loses no change', async () => {
    const { cache, run, time } = await openOwnCluster({ serializer }, SINGLE_NODE)
    const watch = await run(cache.watch('k'))
    for (let i = 0; i < 20; i++) {
      await run(cache.set('k', i))
      await time.advance(50)
    }
    expect(await garbage.kept()).toHaveLength(16)
    const changes = watch[Symbol.asyncIterator]()
    for (let i = 0; i < 20; i++) expect((await run(changes.next())).value).toMatchObject({ type: 'set' })
  })

  it('frees its unread changes when it is closed, without advancing its cursor past them', async () => {
    const { cache, run, time } = await openOwnCluster({ serializer }, SINGLE_NODE)
    const watch = await run(cache.watch('k'))
    await run(cache.set('k', 1))
    await time.advance(50)
    const { cursor } = watch
    await watch.close()
    await time.advance(5000)
    expect(await garbage.kept()).toEqual([false])
    expect(watch.cursor).toBe(cursor)
  })
})

describe('a near cache', () => {
  it('frees an entry that was read and then dropped', async () => {
    const { cache, run } = await openOwnCluster({ nearCache: { values: 'shared' } }, SINGLE_NODE)
    await run(cache.set('k', {}))
    await run(cache.get('k'))
    garbage.watch(cache.peek('k') as object)
    await run(cache.delete('k'))
    expect(await garbage.kept()).toEqual([false])
  })

  it('counts the tags of an entry towards maxBytes', async () => {
    const { cache, run } = await openOwnCluster({ nearCache: { maxBytes: 10_000 } }, SINGLE_NODE)
    await run(cache.set('tagged', 1, { tags: Array.from({ length: 60 }, (_, i) => `${i}`.padEnd(200, 't')) }))
    await run(cache.set('plain', 1))
    await run(cache.mget(['tagged', 'plain']))
    expect([cache.peek('tagged'), cache.peek('plain')]).toEqual([undefined, 1])
  })

  it('stores a small value in its own buffer, outside the shared Buffer pool', async () => {
    const { cache, run } = await openOwnCluster({ nearCache: true }, SINGLE_NODE)
    await run(cache.set('k', { n: 1 }))
    const keep = vi.spyOn(NearCache.prototype, 'store')
    await run(cache.get('k'))
    const bytes = keep.mock.calls[0]?.[0].bytes
    keep.mockRestore()
    expect(bytes?.buffer.byteLength).toBe(4)
  })
})

describe('the code that runs loaders', () => {
  it('frees the error of a failed load once all waiting callers have received it', async () => {
    const { cache, run, time } = await openOwnCluster({}, SINGLE_NODE)
    const slow = cache.getOrSet('slow', () => sleep(time, 10_000))
    const load = async (): Promise<never> => {
      await sleep(time, 100)
      throw garbage.watch(new Error('502'))
    }
    const ask = (): Promise<string> => cache.getOrSet('k', load).catch((error: Error) => error.message)
    expect(await run(Promise.all([ask(), ask(), ask()]))).toEqual(['502', '502', '502'])
    // The three callers shared one load, so there is only one error object. That error must have been freed, although
    // the load of another key is still running.
    expect(await garbage.kept()).toEqual([false])
    await run(slow)
  })

  it('keeps the error of a loader only while the circuit breaker is open', async () => {
    const breaker = new Breaker(new VirtualTime(), { failures: 2, retryAfterMs: 1 })
    breaker.recordFailure(garbage.watch({}))
    expect(await garbage.kept()).toEqual([false])
    breaker.recordFailure(garbage.watch({}))
    expect(await garbage.kept()).toEqual([false, true])
    breaker.recordSuccess()
    expect(await garbage.kept()).toEqual([false, false])
    breaker.admit()
  })

  it('does not retain the "this" value or the arguments of the first call to a wrapped function', async () => {
    const { cache, run } = await openOwnCluster({}, SINGLE_NODE)
    const wrapped = cache.wrap((_: object) => 1, { key: () => 'k' })
    await run(wrapped.call(garbage.watch({}), garbage.watch({})))
    expect(await garbage.kept()).toEqual([false, false])
    expect(wrapped).toBeDefined()
  })

  it('tracks long keys in a KeyMap without retaining the full strings', async () => {
    const map = new KeyMap<number>()
    await garbage.kept()
    const before = process.memoryUsage().heapUsed
    const keyOf = (i: number): string => Buffer.alloc(50_000, 'k').toString() + i
    for (let i = 0; i < 200; i++) map.set(REGION, keyOf(i), i)
    await garbage.kept()
    expect(process.memoryUsage().heapUsed - before).toBeLessThan(2 * MIB)
    expect(map.get(REGION, keyOf(7))).toBe(7)
  })
})

it('a stopped warming job frees its queued events', async () => {
  const { cache, cluster, run } = await openOwnCluster({}, SINGLE_NODE)
  const emitter = new EventEmitter()
  const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
  const job = warmer.onEvent(emitter, 'e', { source: () => ['k'], load: (keys) => keys })
  emitter.emit('e', garbage.watch({}))
  await run(job.stop())
  expect(await garbage.kept()).toEqual([false])
  expect(job.dropped).toBe(0)
})

it('the client frees its cached "cluster unreachable" error once a node answers again', async () => {
  const time = new VirtualTime()
  const options = {
    clock: { nowMs: () => 0 },
    scheduler: time,
    wallMs: () => 0,
    timeoutMs: 1000,
    nodes: () => [],
    onWatch() {},
  }
  const reachability = new Reachability(options as unknown as ReachabilityOptions)
  garbage.watch(reachability.error)
  reachability.onNodeAnswer()
  expect(await garbage.kept()).toEqual([false])
  reachability.onConnectionLost()
})

it('the client frees the error of a failed background flush to the database', async () => {
  const { users, store, errors, run, time } = await openStored({ region: { write: 'behind' } })
  let isAsked = false
  store.write = async () => {
    isAsked = true
    throw garbage.watch(new Error('down'))
  }
  await run(users.set('k', 1))
  while (!isAsked) await time.advance(10)
  await time.advance(10)
  Object.assign(errors, { length: 0 })
  const kept = await garbage.kept()
  store.write = async () => {}
  expect(kept).not.toContain(true)
})

it('the BentoCache bus limits its memory by forgetting the least recently changed namespaces', async () => {
  const namespaceOf = (i: number): string => `${i}`.padEnd(10_000, 'n')
  const subscribe = async (_: string, handler: (message: unknown) => void, options: { onMissed(): void }) => {
    for (let i = 0; i < 1000; i++)
      handler({ busId: 'other', payload: { type: 'set', keys: [], namespace: namespaceOf(i) } })
    options.onMissed()
    return { close: async () => {} }
  }
  const cache = { getEntry() {}, publish() {}, on: () => () => {}, subscribe } as unknown as Cache
  const emptied: number[] = []
  await ringcacheBus({ cache })
    .factory({})
    .subscribe('c', ({ type, namespace }) => type === 'clear' && emptied.push(Number.parseInt(namespace, 10)))
  expect([emptied.includes(0), emptied.includes(300), emptied.includes(999)]).toEqual([false, true, true])
})

it("the Next.js 'use cache' handler drops its oldest records of reads when their tags take too much memory", async () => {
  const results = { read: async () => {}, begin: async () => {} } as unknown as Results
  const handler = createUseCacheHandler(results, { clock: new VirtualTime() } as unknown as NextPorts)
  await handler.get('first', garbage.watch(['t']))
  for (let i = 0; i < 20; i++) await handler.get(`k${i}`, [PAGE])
  expect(await garbage.kept()).toEqual([false])
  await handler.get('last', [])
})
