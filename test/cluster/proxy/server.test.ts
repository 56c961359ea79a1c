/** Tests the proxy's logs, metrics and status, and how the proxy serves subscribers. The tests run on virtual time. */

import { randomBytes } from 'node:crypto'
import { Duplex } from 'node:stream'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { REFUSAL_REASONS_MAX, REFUSED_NAMES_MAX } from '../../../src/proxy/limits.ts'
import { inlineWords } from '../../../src/proxy/resp/inline-words.ts'
import { Output, offHeapIfLong } from '../../../src/proxy/server/output.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { type SimulatedProxy, simulatedProxy } from '../../support/redis/simulated-proxy.ts'

const matching = (pattern: RegExp) => expect.stringMatching(pattern)
const refusals = ({ core }: SimulatedProxy) =>
  core.metrics().find(({ name }) => name.endsWith('refusals_total'))?.samples

async function start() {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  const [proxy, other] = [await simulatedProxy(cluster), await simulatedProxy(cluster, 'other')]
  const redis = proxy.connect()
  const subscribers = async (count: number, line: string, at = other) => {
    const all = Array.from({ length: count }, () => at.connect())
    await cluster.run(Promise.all(all.map((one) => one.all(line))))
    return all
  }
  return {
    cluster,
    proxy,
    other,
    redis,
    subscribers,
    ask: (...lines: string[]) => cluster.run(redis.all(...lines)),
  }
}

describe('refused commands', () => {
  it("are logged once with the client's name, and counted each time", async () => {
    const { proxy, ask } = await start()
    await ask('CLIENT SETNAME shop', 'ZADD a 1 b', 'zadd c 1 d', 'GET', 'MULTI', 'CONFIG SET a b', 'EXEC')
    expect(proxy.warnings).toEqual([
      matching(/^ZADD from 'shop' at application:1 .*no sorted sets/),
      matching(/^CONFIG .*region alter/),
    ])
    expect(refusals(proxy)).toEqual([
      { labels: { command: 'zadd' }, value: 2 },
      { labels: { command: 'config' }, value: 1 },
    ])
  })

  it('are not logged in the case of CLIENT MAINT_NOTIFICATIONS, which clients send whenever they connect', async () => {
    const { proxy, ask } = await start()
    expect(await ask('CLIENT MAINT_NOTIFICATIONS ON')).toEqual([matching(/^-ERR unknown subcommand/)])
    expect(proxy.warnings).toEqual([])
  })

  it('are logged separately for different scripts', async () => {
    const { proxy, ask } = await start()
    await ask(...['zadd', 'sadd', 'zadd'].map((name) => `EVAL redis.call('${name}') 0`))
    expect(proxy.warnings).toEqual([matching(/zadd/), matching(/sadd/)])
  })

  it('create a bounded number of metrics and warnings, and are logged as printable text', async () => {
    const { proxy, ask } = await start()
    await ask('a\n\x1b"\x9b', ...Array.from({ length: 500 }, (_, i) => `unknown${i}`), 'CONFIG SET a b')
    expect(refusals(proxy)).toHaveLength(REFUSED_NAMES_MAX + 1)
    expect(proxy.warnings).toHaveLength(REFUSED_NAMES_MAX + REFUSAL_REASONS_MAX)
    expect(proxy.warnings.join()).toMatch(/^[ -~]+CONFIG[ -~]+$/)
  })
})

describe('subscribers', () => {
  const burst = (count: number) =>
    Array<string>(count).fill(`PUBLISH news ${randomBytes(3000).toString('base64')}`)

  it.each(['SUBSCRIBE', 'PSUBSCRIBE'])(
    'are disconnected if they send %s during an outage',
    async (command) => {
      const { cluster, proxy, ask } = await start()
      await ask(`${command} news`)
      for (const node of cluster.nodes.slice(1)) cluster.killNode(node)
      await cluster.time.advance(8000)
      for (let attempt = 0; attempt < 3; attempt++)
        expect(await cluster.run(proxy.connect().send(command, 'news'))).toBe('closed')
    },
  )

  it('each receive a whole burst of messages, without causing a listener leak warning', async () => {
    using warning = vi.spyOn(process, 'emitWarning')
    const { cluster, subscribers, ask } = await start()
    const all = await subscribers(120, 'SUBSCRIBE news')
    expect(await ask(...burst(40))).toEqual(Array(40).fill(':120'))
    await cluster.time.advance(1000)
    expect(all.map(({ messages }) => messages.length)).toEqual(Array(120).fill(40))
    expect(warning).not.toHaveBeenCalled()
  })

  it('are counted across all proxies as they subscribe, unsubscribe and disconnect', async () => {
    const { cluster, proxy, subscribers, ask } = await start()
    const [first, second] = await subscribers(3, 'SUBSCRIBE news')
    await subscribers(1, 'SUBSCRIBE news')
    await subscribers(2, 'SUBSCRIBE news', proxy)
    await subscribers(2, 'PSUBSCRIBE n*')
    expect(await ask('PUBSUB NUMSUB news none', 'PUBSUB NUMSUB')).toEqual([
      ['*', '$news', ':6', '$none', ':0'],
      ['*'],
    ])
    await cluster.run(Promise.resolve(first?.send('UNSUBSCRIBE')))
    expect(await ask('PUBLISH news a')).toEqual([':7'])
    second?.socket.destroy()
    await cluster.time.advance(1000)
    expect(await ask('PUBLISH news b')).toEqual([':6'])
    expect(first?.messages).toEqual([])
  })

  it('are disconnected when a node has dropped messages', async () => {
    const { cluster, other, subscribers, ask } = await start()
    const all = await subscribers(2, 'SUBSCRIBE news')
    cluster.clientHost('other').pause()
    await ask(...burst(1500))
    cluster.clientHost('other').resume()
    await cluster.run(Promise.all(all.map(({ closed }) => closed)))
    expect(other.warnings).toEqual([matching(/messages for it may have been lost/)])
  })

  it('are disconnected after a failover, and can subscribe again', async () => {
    const { cluster, subscribers, ask } = await start()
    const all = await subscribers(2, 'PSUBSCRIBE *')
    for (const node of cluster.nodes.slice(0, 1)) cluster.killNode(node)
    await cluster.run(Promise.all(all.map(({ closed }) => closed)))
    await subscribers(3, 'PSUBSCRIBE *')
    expect(await ask('PUBLISH news a')).toEqual([':3'])
  })

  it('cause a warning if they seem to wait for keyspace notifications', async () => {
    const { proxy, ask } = await start()
    const suspects = [
      '__key*__:*',
      '__keyevent*',
      '__key?????@3__:a',
      '*keyspace*:a',
      '*:expired',
      '\\__k[e]y*',
    ]
    await ask(...[...suspects, '*', '*:*', 'news*', '*:news', '__own*'].map((name) => `PSUBSCRIBE ${name}`))
    expect(proxy.warnings.map((text) => text.split("'")[1])).toEqual(suspects)
  })
})

it('INFO shows memory, hits and keys, and still answers without a cluster', async () => {
  const { cluster, ask } = await start()
  expect((await ask('SET a 1', 'GET a', 'GET a', 'GET b', 'INFO')).at(-1)).toMatch(
    /used_memory:[1-9].*keyspace_hits:2\r\nkeyspace_misses:1\r.*db0:keys=1,/s,
  )
  expect(await ask('DEL a', 'INFO keyspace')).toEqual([':1', '$# Keyspace\r\n'])
  for (const node of cluster.nodes) cluster.killNode(node)
  expect(await ask('INFO all')).toEqual([matching(/# Memory\r\nmaxmemory:.*loading:0/s)])
})

it('a proxy is not ready while the cluster lacks a majority, whether or not the proxy requires passwords', async () => {
  const { cluster, proxy } = await start()
  const guarded = await simulatedProxy(cluster, 'guarded', {
    connect: (token) =>
      token === 'right' ? proxy.openClient() : Promise.reject(new CacheError('UNAUTHENTICATED', 'no')),
  })
  expect(await cluster.run(guarded.connect().send('AUTH', 'right'))).toBe('+OK')
  const areReady = () => cluster.run(Promise.all([proxy.core.isReady(), guarded.core.isReady()]))
  expect(await areReady()).toEqual([true, true])
  for (const node of cluster.nodes.slice(1)) cluster.killNode(node)
  await cluster.time.advance(8000)
  expect(await areReady()).toEqual([false, false])
})

it.each([
  [' SET k "two words" \r', ['SET', 'k', 'two words']],
  [String.raw`"" a"\x41\n\"\\\xz" 'b\'\n"'`, ['', 'aA\n"\\xz', 'b\'\\n"']],
  ['a "b', undefined],
  ['a "b"c', undefined],
  [String.raw`'b\'`, undefined],
])('the inline command %j is split into %j', (line, words) => {
  expect(inlineWords(line)).toEqual(words)
})

it('the proxy merges short replies into a few buffers, in order, while the socket is full', () => {
  const writes: string[] = []
  const waiting: (() => void)[] = []
  const socket = new Duplex({
    write(chunk: Buffer, _encoding, done) {
      writes.push(chunk.toString('latin1'))
      waiting.push(done)
    },
  })
  const output = new Output(socket, () => {})
  const texts = Array.from({ length: 10_000 }, (_, i) => `${i}\xff`.repeat(i % 3000 === 5 ? 20_000 : 1))
  for (const text of texts) {
    output.add(offHeapIfLong(text))
    output.flush()
  }
  expect(output.unreadBytes).toBe(texts.join('').length)
  output.end(() => {})
  for (const done of waiting) done()
  expect(writes.join('')).toBe(texts.join(''))
  expect(writes.length).toBeLessThan(20)
})

it('watched keys, subscriptions and unfinished replies count as buffered bytes until they are released', async () => {
  const { cluster, proxy, redis, ask } = await start()
  const held = () =>
    proxy.core.metrics().find(({ name }) => name.endsWith('buffered_bytes'))?.samples[0]?.value
  for (const name of ['WATCH', 'SUBSCRIBE']) {
    await ask(`${name} ${'k'.repeat(50_000)}`)
    expect(held()).toBeGreaterThan(50_000)
    await ask(`UN${name}`)
    expect(held()).toBe(0)
  }
  const keys = Array.from({ length: 60 }, (_, i) => i)
  await ask(...keys.map((key) => `SET ${key} ${'v'.repeat(50_000)}`))
  for (const node of cluster.nodes.slice(0, 1)) cluster.killNode(node)
  const reply = redis.send('MGET', ...keys)
  await cluster.time.advance(10)
  expect(held()).toBeGreaterThan(1_000_000)
  await cluster.run(reply)
  await ask('KEYS *')
  expect(held()).toBe(0)
})

it.each([
  ['SELECT 1', ['SET k v'], /database 1/],
  ['WATCH k', ['MULTI', 'SET k v', 'EXEC'], /WATCH has failed/],
])(
  'the proxy refuses writes if a preceding %s failed for lack of a cluster connection',
  async (guard, writes, refusal) => {
    const { cluster, proxy, ask } = await start()
    const connect = vi
      .fn(proxy.openClient)
      .mockRejectedValueOnce(new CacheError('UNAVAILABLE', 'no node answers'))
    const redis = (await simulatedProxy(cluster, 'lazy', { isLazy: true, connect })).connect()
    expect(await cluster.run(redis.all(guard))).toEqual([matching(/no node answers/)])
    expect((await cluster.run(redis.all(...writes))).at(-1)).toEqual(matching(refusal))
    expect(await ask('EXISTS k')).toEqual([':0'])
  },
)
