/** Tests how the gRPC streams of Watch share the memory of a full node. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { partitionOf } from '../../../src/kernel/key.ts'
import { ConnectionBudget } from '../../../src/kernel/memory/connection-budget.ts'
import { OpenStreams, type OpenStreamsPorts } from '../../../src/node/gateway/open-streams.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { Outcome } from '../../../src/replication/state/clients/outcome.ts'
import { createTestCluster } from '../../../src/testing/index.ts'
import { Codec } from '../../../src/wire/operations.ts'
import type { WatchReply } from '../../../src/wire/services/cache-streams.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

async function start(options?: Parameters<typeof createTestCluster>[0]) {
  const cluster = await createTestCluster(options)
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ compression: false })
  const connections = budgetOf(cluster.time, { limitBytes: 256 * 2 ** 20, isReserveLow: () => true })
  const streams = new OpenStreams({
    gateways: { use: (_: unknown, work: (clients: unknown) => unknown) => work(() => cache) },
    callers: { refusal: () => undefined },
    table: () => undefined,
    connections,
    scheduler: cluster.time,
    valueBytesMax: 100_000,
    noteAllocated: () => {},
  } as unknown as OpenStreamsPorts)
  onTestFinished(() => streams.stop())

  /** @param take stands for the connection, and calls `onSent` once that has taken a reply */
  function open(pattern: string, take: (onSent: () => void) => void = queueMicrotask): string[] {
    const keys: string[] = []
    const send = (reply: WatchReply, onSent: () => void): void => {
      if (!('started' in reply)) keys.push('change' in reply ? reply.change.key : 'gap')
      take(onSent)
    }
    const request = { region: '', pattern, cursor: '', acceptLz4: false }
    const call = { signal: new AbortController().signal, send }
    streams.serve('watch', request, call as never, { address: 'caller' } as never).catch(() => {})
    return keys
  }

  async function write(keys: string[], valueBytes: number): Promise<void> {
    // An ordinary client decodes this value to the fields of a `RawValue`, which the internal client would deliver.
    const value = { codec: Codec.bytes, bytes: Buffer.alloc(valueBytes) }
    await cluster.time.advance(100)
    await cluster.run(cache.mset(keys.map((key) => [key, value] as const)))
    await cluster.time.advance(1500)
  }
  return { cluster, cache, connections, streams, open, write }
}

function pausedConnection() {
  let waiting: (() => void)[] | undefined = []
  return {
    take: (onSent: () => void): unknown => waiting?.push(onSent) ?? queueMicrotask(onSent),
    resume(): void {
      const callbacks = waiting ?? []
      waiting = undefined
      for (const onSent of callbacks) onSent()
    },
  }
}

const keysOf = (prefix: string, length: number) => Array.from({ length }, (_, at) => `${prefix}${at}`)

it.each([
  { streamCount: 40, valueBytes: 10, keyCount: 1000 },
  { streamCount: 300, valueBytes: 16_000, keyCount: 10 },
])(
  'paused watches of $valueBytes bytes stay near the budget, and lose nothing',
  async ({ streamCount, valueBytes, keyCount }) => {
    const { cluster, connections, open, write } = await start()
    const { take, resume } = pausedConnection()
    const received = Array.from({ length: streamCount }, () => open('{a}:*', take))
    const keys = keysOf('{a}:', keyCount)
    await write(keys, valueBytes)
    // Once the budget is spent, each stream may fill its guaranteed 32 KiB, and take one more answer.
    const excessBytes = streamCount * 32 * 1024 + connections.messageBytesMax
    expect(connections.messageBytes).toBeGreaterThan(0)
    expect(connections.messageBytes).toBeLessThan(connections.messageBytesMax + excessBytes)

    resume()
    await cluster.time.advance(10_000)
    expect(received).toEqual(received.map(() => keys))
  },
)

it('ten paused watches each queue 3,000 small changes, and leave room for the messages of subscribers', async () => {
  const { connections, open, write } = await start({ nodes: 1 })
  const { take } = pausedConnection()
  for (let left = 10; left > 0; left--) open('{a}:*', take)
  const queue = vi.spyOn(Outbox.prototype, 'queue')
  onTestFinished(() => queue.mockRestore())
  await write(keysOf('{a}:', 3000), 50)
  expect(queue).toHaveBeenCalledTimes(30_000)
  expect(connections.messageBytes).toBeLessThan(0.6 * connections.replyBytesMax)
})

it('paused watches that have spent the budget for messages leave a subscriber its whole queue', async () => {
  const { connections, open, write } = await start({ nodes: 1 })
  const { take } = pausedConnection()
  for (let left = 40; left > 0; left--) open('{a}:*', take)
  await write(keysOf('{a}:', 200), 10_000)
  expect(connections.messageBytes).toBeGreaterThan(connections.messageBytesMax)
  const subscriber = new Outbox(vi.fn(), connections.open('subscriber'), vi.fn())
  let queuedCount = 0
  for (; !subscriber.isFull; queuedCount++) subscriber.add(() => ({ gap: {} }), 1024 - 256)
  expect(queuedCount).toBe(1024)
})

it('a change that has waited keeps its bytes, and its cursor resumes right after it', async () => {
  const { cluster, cache, streams } = await start()
  const { take, resume } = pausedConnection()
  const replies: WatchReply[] = []
  const send = (reply: WatchReply, onSent: () => void) => replies.push(reply) && take(onSent)
  const request = { region: '', pattern: '{a}:*', cursor: '', acceptLz4: false }
  const call = { signal: new AbortController().signal, send }
  streams.serve('watch', request, call as never, { address: 'caller' } as never).catch(() => {})
  await cluster.time.advance(100)
  const values = [0, 1, 256, 2048, 2049, 16_000, 17_000].map((length) =>
    Uint8Array.from({ length }, (_, at) => at),
  )
  await cluster.run(
    cache.mset(values.map((bytes, at) => [`{a}:${at}`, { codec: Codec.bytes, bytes }] as const)),
  )
  await cluster.run(cache.delete('{a}:0'))
  await cluster.time.advance(100)
  resume()
  await cluster.time.advance(100)

  const changes = replies.flatMap((reply) => ('change' in reply ? reply.change : []))
  expect(changes.map(({ value }) => value && Uint8Array.from(value.data))).toEqual([...values, undefined])
  for (const [at, { key }] of changes.entries()) {
    const resumed = await cluster.run(
      cache.watch({ pattern: '{a}:*' }, { from: replies[at]?.cursor as string }),
    )
    expect((await cluster.run(resumed[Symbol.asyncIterator]().next())).value).toMatchObject({ key })
    await resumed.close()
  }
})

it('the cursor of a change that has waited skips the records of other keys, and no later change', async () => {
  const { cluster, cache, streams, write } = await start({ nodes: 1, node: { partitionCount: 1024 } })
  const { take, resume } = pausedConnection()
  const cursors: string[] = []
  const send = (reply: WatchReply, onSent: () => void) => cursors.push(reply.cursor as string) && take(onSent)
  const request = { region: '', pattern: 'a:*', cursor: '', acceptLz4: false }
  const call = { signal: new AbortController().signal, send }
  streams.serve('watch', request, call as never, { address: 'caller' } as never).catch(() => {})
  const keys = keysOf('a:', 5)
  for (const key of keys) await write([key, ...keysOf('other:', 100)], 10)
  resume()
  await cluster.time.advance(100)

  async function keysAfter(pattern: string, from: string): Promise<string[]> {
    const changes = await cluster.run(cache.watch({ pattern }, { from }))
    const found: string[] = []
    void (async () => {
      for await (const change of changes) found.push(change.type === 'missed' ? 'gap' : change.key)
    })()
    await cluster.time.advance(100)
    await changes.close()
    return found.sort()
  }
  for (const [at, cursor] of cursors.entries()) expect(await keysAfter('a:*', cursor)).toEqual(keys.slice(at))
  // Positions from the time of the first change would precede four more writes of each other key.
  expect((await keysAfter('other:*', cursors[1] as string)).length).toBeLessThan(100)
})

it('idle streams do not shrink the answers of a busy watch', async () => {
  const { connections, open, write } = await start()
  for (let left = 50; left > 0; left--) open('other:*')
  const received = open('{a}:*')
  const share = vi.spyOn(connections, 'messageBytesForEachOf')
  await write(keysOf('{a}:', 1000), 10)
  expect(received).toHaveLength(1000)
  expect(share).toHaveBeenCalledWith(3)
})

it('streams with a few changes leave most of the memory to a busy watch', async () => {
  const { connections, open, write } = await start()
  for (let left = 50; left > 0; left--) open('other:*')
  const received = open('{a}:*')
  await write(['other:1'], 10)
  const share = vi.spyOn(connections, 'messageBytesForEachOf')
  await write(['other:2', ...keysOf('{a}:', 1000)], 10)
  expect(received).toHaveLength(1000)
  // Each of the three nodes may answer at once, so a divisor below 6 gives the watch more than half of the memory.
  expect(share.mock.calls.filter(([count]) => count < 6).length).toBeGreaterThan(0)
})

it('a busy partition does not hold back the others in small answers', async () => {
  const partitionCount = 256
  const { cluster, connections, open, write } = await start({ nodes: 1, node: { partitionCount } })
  vi.spyOn(connections, 'messageBytesForEachOf').mockReturnValue(0)
  const connection = pausedConnection()
  const received = open('*', connection.take)
  const partitionOfKey = (key: string) => partitionOf(Buffer.from(key), 0, key.length, 0, partitionCount)
  const keyByPartition = new Map(keysOf('quiet:', 3000).map((key) => [partitionOfKey(key), key]))
  const quiet = [-1, 1].map((distance) => keyByPartition.get(partitionOfKey('{a}') + distance) as string)
  await write(keysOf('{a}:', 5000), 10)
  await write(quiet, 10)
  connection.resume()
  await cluster.time.advance(20_000)
  expect(received).toHaveLength(5002)
  const [before = 0, after = 0] = quiet.map((key) => received.indexOf(key))
  expect(before).toBeLessThan(4000)
  expect(Math.abs(after - before)).toBeLessThan(50)
})

/** Starts a node whose watch gets small answers, and whose backlog holds about 200 of the test's changes. */
async function startWithSmallBacklog() {
  const node = await start({ nodes: 1, node: { partitionCount: 64, backlogBytes: 1_000_000 } })
  vi.spyOn(node.connections, 'messageBytesForEachOf').mockReturnValue(0)
  vi.spyOn(Outbox.prototype, 'isFull', 'get').mockReturnValue(true)
  onTestFinished(() => void vi.restoreAllMocks())
  const received = node.open('*', (onSent) => node.cluster.time.after(10, onSent))
  await node.cluster.time.advance(100)
  const value = { codec: Codec.bytes, bytes: Buffer.alloc(5000) }
  const set = (keys: string[]) => node.cluster.run(node.cache.mset(keys.map((key) => [key, value] as const)))
  return { time: node.cluster.time, received, set }
}

it('a slow watcher gets few gaps while the backlog overruns its partitions one after the other', async () => {
  const { time, received, set } = await startWithSmallBacklog()
  for (let round = 0; round < 40; round++) {
    await set(keysOf(`${round}:`, 10))
    await time.advance(20)
  }
  await time.advance(10_000)
  expect(received.filter((key) => key === 'gap').length).toBeOneOf([1, 2, 3])
})

it('a busy partition that fills every small answer does not hide the gap of another', async () => {
  const { time, received, set } = await startWithSmallBacklog()
  await set(keysOf('{a}:', 20))
  await set(keysOf('{b}:', 150))
  for (let round = 0; round < 400 && !received.includes('gap'); round++) {
    await set(keysOf('{a}:', 2))
    await time.advance(15)
  }
  expect(received).toContain('gap')
})

it('a node sizes its answers by the connections that watch, and by the watches that wait', async () => {
  const { cluster, cache, connections, open, write } = await start({ nodes: 1 })
  await cluster.run((await cluster.connect()).get('idle'))
  for (let left = 20; left > 0; left--) await cluster.run(cache.watch({ pattern: '{a}:*' }))
  open('{a}:*')
  const portion = vi.spyOn(ConnectionBudget.prototype, 'portionBytes')
  onTestFinished(() => portion.mockRestore())
  await write(['{a}:1'], 10)
  expect(portion).toHaveBeenCalledWith(21)
  // The test's gRPC streams have a budget of their own.
  expect([(portion.mock.contexts[0] as ConnectionBudget).watcherCount, connections.watcherCount]).toEqual([
    1, 1,
  ])
})

it.for([0, 190])(
  'a client gets the answers of 200 watches in portions without a pause (%i are closed)',
  async (closedCount) => {
    const { cluster, cache, write } = await start({ nodes: 1 })
    const watches = await cluster.run(Promise.all(Array.from({ length: 200 }, () => cache.watch('k'))))
    await cluster.time.advance(100)
    for (const watch of watches.splice(0, closedCount)) await watch.close()
    const changes = watches.map((watch) => watch[Symbol.asyncIterator]().next())
    const sentAt: number[] = []
    const { complete } = Outcome.prototype
    const spy = vi.spyOn(Outcome.prototype, 'complete').mockImplementation(function (this: Outcome) {
      if ((this.payload?.length ?? 0) > 60_000) sentAt.push(cluster.time.monotonicMs())
      complete.call(this)
    })
    onTestFinished(() => spy.mockRestore())
    await write(['k'], 60_000)
    expect((await Promise.all(changes)).filter(({ value }) => value?.type === 'set')).toHaveLength(
      watches.length,
    )
    const counts = [...new Set(sentAt)].map((ms) => sentAt.filter((one) => one === ms).length)
    expect(counts).toEqual([...Array(11).fill(18), 2])
  },
)
