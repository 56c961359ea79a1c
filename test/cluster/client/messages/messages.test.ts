/**
 * Tests the client's guarantees for publish and subscribe, on virtual time. Node failures are tested in
 * test/simulation/messages/messages.test.ts.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import { openLazyClient } from '../../../../src/client/cache-client.ts'
import { BUFFERED_MAX, Inbox } from '../../../../src/client/messages/subscription.ts'
import { resolveSettings } from '../../../../src/client/options/client-options.ts'
import type { CacheError } from '../../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../../src/wire/frames.ts'
import { cacheErrorOf } from '../../../support/clients/failures.ts'

let cluster: TestCluster
let cache: Cache
beforeEach(async () => {
  cluster = await createTestCluster({ nodes: 1, regions: [{}, { name: 'other' }] })
  cache = await cluster.connect()
})
afterEach(() => cluster.close())

/** Returns random bytes, which cannot be compressed. */
function noise(bytes: number): Buffer {
  const random = new SeededRandom(1)
  return Buffer.from(Array.from({ length: bytes }, () => random.uint32()))
}

/** Reads and returns the next `count` messages. */
async function read<T>(messages: AsyncIterable<T>, count: number): Promise<T[]> {
  const iterator = messages[Symbol.asyncIterator]()
  const found: T[] = []
  while (found.length < count) found.push((await cluster.run(iterator.next())).value as T)
  return found
}

function failure(promise: Promise<unknown>): Promise<CacheError> {
  return cluster.run(cacheErrorOf(promise))
}

describe('a subscription', () => {
  it('receives a message from its own client before the publish call is answered', async () => {
    const subscription = await cluster.run(cache.subscribe('news', () => {}))
    const frames: number[] = []
    cluster.network.onDelivery = (_, to, body) => to === 'app' && frames.push(body[0] as number)
    await cluster.run(cache.publish('news', 1))
    expect(frames).toEqual([FrameType.message, FrameType.response])
    await cluster.run(subscription.close())
  })

  it('receives the messages of its channel unchanged, and none from other channels or regions', async () => {
    const values = ['text', 7, null, { at: new Date(5), big: 7n }, new Map([[1, 'a']]), Buffer.from('bytes')]
    const subscription = await cluster.run(cache.subscribe('news'))
    for (const value of values) expect(await cluster.run(cache.publish('news', value))).toBe(1)
    expect(await cluster.run(cache.publish('news:1', 'x'))).toBe(0)
    expect(await cluster.run(cache.region('other').publish('news', 'x'))).toBe(0)
    expect(await read(subscription, values.length)).toEqual(
      values.map((message) => ({ channel: 'news', message })),
    )
    await cluster.run(subscription.close())
    expect(await cluster.run(cache.publish('news', 'late'))).toBe(0)
  })

  it('receives all channels that match its pattern, but only under the keyPrefix of its client', async () => {
    const own = await cluster.connect({ keyPrefix: 'a*:' }, 'own')
    const seen: unknown[] = []
    await cluster.run(
      own.subscribe({ pattern: 'order:?:*' }, (message, channel) => seen.push([channel, message])),
    )
    for (const [i, name] of ['order:1:paid', 'order:12:paid', 'order:2:é'].entries())
      await cluster.run(own.publish(name, i))
    await cluster.run(cache.publish('order:1:paid', 'of another prefix'))
    await cluster.run(cache.publish('ab:order:1:paid', 'of another prefix'))
    await cluster.time.advance(50)
    expect(seen).toEqual([
      ['order:1:paid', 0],
      ['order:2:é', 2],
    ])
  })

  it('receives the messages of one client in call order, even if the publish calls are not awaited', async () => {
    const seen: unknown[] = []
    await cluster.run(cache.subscribe('n', (n) => seen.push(n)))
    const numbers = Array.from({ length: 3000 }, (_, i) => i)
    const big = Buffer.alloc(50_000)
    const sent = numbers.map((n) => cache.publish('n', n % 500 === 0 ? [n, big] : n))
    expect(new Set(await cluster.run(Promise.all(sent)))).toEqual(new Set([1]))
    await cluster.time.advance(50)
    expect(seen.map((one) => (Array.isArray(one) ? one[0] : one))).toEqual(numbers)
  })

  it('ends when its for await loop exits, its signal is aborted, or its client closes', async () => {
    const end = new AbortController()
    const own = await cluster.connect({}, 'own')
    const aborted = await cluster.run(own.subscribe('a', undefined, { signal: end.signal }))
    const left = await cluster.run(own.subscribe('a'))
    const closed = await cluster.run(own.subscribe('a'))
    const ends = [aborted, closed].map((one) => one[Symbol.asyncIterator]().next())
    await cluster.run(cache.publish('a', 1))
    await cluster.run(
      (async () => {
        for await (const { message } of left) if (message === 1) break
      })(),
    )
    expect(left.closed).toBe(true)
    expect(await cluster.run(cache.publish('a', 2))).toBe(2)
    end.abort()
    expect(aborted.closed).toBe(true)
    await cluster.time.advance(50)
    expect(await cluster.run(cache.publish('a', 3))).toBe(1)
    expect(await cluster.run(Promise.all(ends))).toEqual([
      { done: false, value: { channel: 'a', message: 1 } },
      { done: false, value: { channel: 'a', message: 1 } },
    ])
    const waiting = closed[Symbol.asyncIterator]()
    await cluster.run(waiting.next())
    await cluster.run(waiting.next())
    const last = waiting.next()
    await cluster.run(own.close())
    expect(await cluster.run(last)).toEqual({ done: true, value: undefined })
    expect(await cluster.run(cache.publish('a', 4))).toBe(0)
    expect(await failure(own.publish('a', 5))).toMatchObject({ code: 'CLOSED' })
    expect(await failure(own.subscribe('a'))).toMatchObject({ code: 'CLOSED' })
  })

  it('buffers a limited number of messages for its iterator, and counts the rest as dropped', async () => {
    let missed = 0
    const subscription = await cluster.run(
      cache.subscribe<number>('n', undefined, {
        onMissed: () => {
          missed++
        },
      }),
    )
    const count = BUFFERED_MAX + 500
    await cluster.run(Promise.all(Array.from({ length: count }, (_, i) => cache.publish('n', i))))
    await cluster.time.advance(50)
    expect(subscription.dropped).toBe(500)
    expect(missed).toBe(1)
    const kept = await read(subscription, BUFFERED_MAX)
    expect(kept.map(({ message }) => message)).toEqual(Array.from({ length: BUFFERED_MAX }, (_, i) => i))
  })

  it('reports a dropped message to onMissed only after the application has read all earlier messages', async () => {
    const copies = new Map<string, number>()
    const store = (id: string, price: number): Promise<number> =>
      cluster.run(cache.publish('prices', [id, price]))
    const updates = await cluster.run(
      cache.subscribe<[string, number]>('prices', undefined, { onMissed: () => copies.clear() }),
    )
    await store('a', 1)
    for (let i = 1; i < BUFFERED_MAX; i++) void cache.publish('prices', ['b', i])
    await cluster.time.advance(100)
    await store('a', 2)
    await cluster.time.advance(10)
    expect(updates.dropped).toBe(1)
    const iterator = updates[Symbol.asyncIterator]()
    for (let i = 0; i < BUFFERED_MAX; i++) {
      const { value } = await iterator.next()
      if (value !== undefined) copies.set(value.message[0], value.message[1])
    }
    const next = iterator.next()
    await store('c', 3)
    const { value } = await cluster.run(next)
    if (value !== undefined) copies.set(value.message[0], value.message[1])
    expect([...copies]).toEqual([['c', 3]])
  })

  it('calls onMissed only once per event-loop turn, however many messages are dropped', () => {
    const ends: (() => void)[] = []
    const scheduler = {
      after: () => ({ cancel() {} }),
      nextTurn() {},
      endOfTurn: (task: () => void) => ends.push(task),
    }
    let missed = 0
    const onMissed = (): void => {
      missed++
    }
    const inbox = new Inbox<unknown>({ handler: () => {}, onMissed, scheduler, close: async () => {} })
    inbox.drop(1)
    inbox.drop(2)
    expect(missed).toBe(1)
    for (const end of ends.splice(0)) end()
    inbox.drop(3)
    expect(missed).toBe(2)
    expect(inbox.dropped).toBe(6)
  })

  describe('before the subscribe call resolves', () => {
    function held(handler: (message: unknown, inbox: Inbox<unknown>) => unknown, onMissed: () => void) {
      const inbox: Inbox<unknown> = new Inbox({
        handler: (message) => handler(message, inbox),
        onMissed,
        scheduler: cluster.time,
        close: async () => inbox.end(false),
      })
      inbox.hold()
      return inbox
    }

    it('messages are buffered up to a limit, and onMissed reports an overflow after the buffered messages', async () => {
      const events: unknown[] = []
      const inbox = held(
        (n) => events.push(n),
        () => events.push('missed'),
      )
      const kept = Array.from({ length: BUFFERED_MAX }, (_, i) => i)
      for (const n of [...kept, -1, -2]) inbox.deliver(n, 'n', 1)
      inbox.release()
      expect(events).toEqual([])
      await cluster.time.advance(1)
      inbox.deliver('next', 'n', 1)
      expect(events).toEqual([...kept, 'missed', 'next'])
      expect(inbox.dropped).toBe(2)
    })

    it('a message is not lost if its decryption finishes just as the call resolves', async () => {
      const events: unknown[] = []
      const inbox = held(
        (n) => events.push(n),
        () => events.push('missed'),
      )
      inbox.release()
      inbox.deliver(1, 'n', 1)
      expect(events).toEqual([])
      await cluster.time.advance(1)
      expect(events).toEqual([1])
    })

    it('buffered events are discarded if the handler closes the subscription', async () => {
      const events: unknown[] = []
      const inbox = held(
        (n, own) => {
          events.push(n)
          return own.close()
        },
        () => events.push('missed'),
      )
      inbox.deliver(1, 'n', 1)
      inbox.drop(1)
      inbox.deliver(3, 'n', 1)
      inbox.release()
      await cluster.time.advance(1)
      expect(events).toEqual([1])
    })
  })

  it('drops messages while its process is paused, without delaying the publisher or other subscribers', async () => {
    const slow = await cluster.connect({}, 'slow')
    const seen = { slow: [] as unknown[], quick: [] as unknown[] }
    const subscription = await cluster.run(slow.subscribe<[number]>('n', ([n]) => seen.slow.push(n)))
    await cluster.run(cache.subscribe<[number]>('n', ([n]) => seen.quick.push(n)))
    cluster.clientHost('slow').pause()
    const filling = noise(60_000)
    for (let n = 0; n < 120; n++) expect(await cluster.run(cache.publish('n', [n, filling]))).toBe(2)
    await cluster.time.advance(50)
    expect(seen.quick).toHaveLength(120)
    cluster.clientHost('slow').resume()
    await cluster.time.advance(500)
    await cluster.run(cache.publish('n', ['last']))
    await cluster.time.advance(50)
    expect(subscription.dropped).toBeGreaterThan(0)
    expect(seen.slow.length + subscription.dropped).toBe(121)
    expect(seen.slow).toEqual([...Array.from({ length: seen.slow.length - 1 }, (_, i) => i), 'last'])
  })
})

describe('an exception in a message handler', () => {
  it('is rethrown asynchronously, and the next message is still delivered', () => {
    const thrown: (() => void)[] = []
    const scheduler = {
      after: () => ({ cancel() {} }),
      nextTurn() {},
      endOfTurn: (task: () => void) => thrown.push(task),
    }
    const seen: unknown[] = []
    const handler = (message: unknown): void => {
      seen.push(message)
      if (message === 1) throw new Error('of the application')
    }
    const inbox = new Inbox<unknown>({ handler, onMissed: undefined, scheduler, close: async () => {} })
    inbox.deliver(1, 'a', 1)
    inbox.deliver(2, 'a', 1)
    expect(seen).toEqual([1, 2])
    expect(thrown).toHaveLength(1)
    expect(thrown[0]).toThrow('of the application')
  })
})

describe('publish and subscribe', () => {
  it('refuse invalid channels and oversized messages, with errors that say what to do', async () => {
    expect(await failure(cache.publish('news:*', 1))).toMatchObject({
      code: 'INVALID_ARGUMENT',
      operation: 'publish',
      message: expect.stringContaining('subscribe({ pattern: "news:*" })'),
    })
    expect(await failure(cache.subscribe('news:*'))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    for (const wrong of ['', undefined, 7, {}, { pattern: '' }] as string[])
      expect(await failure(cache.subscribe(wrong))).toMatchObject({
        code: 'INVALID_ARGUMENT',
        operation: 'subscribe',
      })
    expect(await failure(cache.subscribe('a', 5 as never))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(await failure(cache.publish('k'.repeat(1025), 1))).toMatchObject({ code: 'KEY_TOO_LARGE' })
    const random = noise(4_200_000)
    expect(await failure(cache.publish('a', random))).toMatchObject({
      code: 'VALUE_TOO_LARGE',
      message: expect.stringContaining('publish the key'),
    })
    expect(await failure(cache.region('none').publish('a', 1))).toMatchObject({ code: 'UNKNOWN_REGION' })
    expect(await failure(cache.region('none').subscribe('a'))).toMatchObject({ code: 'UNKNOWN_REGION' })
    expect(await failure(cache.publish('a', 1, { signal: AbortSignal.abort() }))).toMatchObject({
      code: 'ABORTED',
    })
  })
})

describe('publish', () => {
  it('does not resend a message after a lost connection if the message may already have been delivered', async () => {
    const seen: unknown[] = []
    await cluster.run(cache.subscribe('a', (message) => seen.push(message)))
    const own = await cluster.connect({}, 'own')
    cluster.network.cut('node-1', 'own')
    const answer = failure(own.publish('a', 'once'))
    await cluster.time.advance(100)
    cluster.network.heal('node-1', 'own')
    cluster.network.reset('node-1', 'own')
    const error = await answer
    expect(error).toMatchObject({ code: 'OUTCOME_UNKNOWN', operation: 'publish', key: 'a' })
    await cluster.time.advance(3000)
    expect(seen).toEqual(['once'])
  })

  it('fails within the timeout of the call while the cluster is unreachable', async () => {
    const own = await cluster.connect({}, 'own')
    cluster.network.cut('own', 'node-1')
    cluster.network.reset('own', 'node-1')
    const started = cluster.time.monotonicMs()
    const took = async (timeout: number): Promise<number> => {
      const { code } = await own.publish('a', 1, { timeout }).then(
        () => ({ code: 'none' }),
        (error: CacheError) => error,
      )
      expect(['TIMEOUT', 'UNAVAILABLE', 'OUTCOME_UNKNOWN']).toContain(code)
      return cluster.time.monotonicMs() - started
    }
    const all = await cluster.run(Promise.all([took(1500), took(300), took(900)]))
    for (const [i, limit] of [1500, 300, 900].entries()) expect(all[i]).toBeLessThan(limit + 50)
  })

  it('holds a message until a lazy client has connected, and then sends the message', async () => {
    const machine = cluster.clientHost('lazy')
    const ports = {
      clock: machine,
      scheduler: machine,
      random: new SeededRandom(1),
      dialer: cluster.network.dialer(machine),
    }
    const lazy = openLazyClient(ports, resolveSettings({ nodes: cluster.nodes.map((node) => node.address) }))
    const seen: unknown[] = []
    const subscribed = lazy.subscribe({ pattern: '*' }, (message) => seen.push(message))
    const early = lazy.publish('a', 'early')
    await cluster.run(Promise.all([subscribed, early]))
    expect(await cluster.run(lazy.publish('a', 'live'))).toBe(1)
    await cluster.time.advance(50)
    expect(seen.at(-1)).toBe('live')
  })
})
