/** Tests how the gRPC streams of Subscribe share the subscriptions of a node's internal client. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { RegionCalls } from '../../../src/client/calls/region-calls.ts'
import { SharedSubscription } from '../../../src/client/messages/shared-subscription.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { SharedChanges } from '../../../src/node/gateway/shared-changes.ts'
import { FEEDS, type FeedPorts } from '../../../src/node/gateway/stream-feeds.ts'
import { createTestCluster } from '../../../src/testing/index.ts'
import { Codec } from '../../../src/wire/operations.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

/** An ordinary client decodes this message to the fields of a `RawValue`, which the internal client would deliver. */
const MESSAGE = { codec: Codec.bytes, bytes: Buffer.alloc(60_000) }

async function start() {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: '1s' })
  const allocated: number[] = []
  function open(name: { channel: string } | { pattern: string }, timeout?: number) {
    const replies: string[] = []
    const controller = new AbortController()
    const { signal } = controller
    const outbox = new Outbox(
      (reply, sent) => {
        replies.push(Object.keys(reply).join())
        sent()
      },
      budgetOf().open('client'),
      () => {},
    )
    const result = FEEDS.subscribe(
      { region: '', acceptLz4: false, ...name },
      {
        client: cache as unknown as FeedPorts['client'],
        outbox,
        options: timeout === undefined ? { signal } : { signal, timeout },
        ended: new Promise((resolve) => signal.addEventListener('abort', () => resolve())),
        fail: () => {},
        watch: () => expect.unreachable(),
        scheduler: cluster.time,
        valueBytesMax: 100_000,
        sharedChanges: new SharedChanges(),
        noteAllocated: (bytes) => allocated.push(bytes),
      },
    ).catch(({ code }) => code)
    return { replies, result, cancel: () => controller.abort() }
  }
  async function publish(channel: string): Promise<number> {
    await cluster.time.advance(100)
    const receivers = await cluster.run(cache.publish(channel, MESSAGE))
    await cluster.time.advance(100)
    return receivers
  }
  function silenceNode(): void {
    const silent = cluster.nodes[1]?.nodeId as string
    cluster.network.cut('app', silent)
    cluster.network.cut(silent, 'app')
    cluster.network.hold(({ lane }) => lane === 'relay')
  }
  return { cluster, cache, allocated, open, publish, silenceNode }
}

it('streams with the same channel or pattern share one copy of a message, and each counts as a receiver', async () => {
  const { allocated, open, publish } = await start()
  const streams = Array.from({ length: 24 }, (_, i) =>
    open(i < 20 ? { channel: 'news' } : { pattern: 'news' }),
  )
  const other = open({ channel: 'sports' })
  expect(await publish('news')).toBe(24)
  expect(allocated).toEqual([60_000, 60_000])
  expect(streams.map(({ replies }) => replies)).toEqual(streams.map(() => ['started', 'message']))
  expect(other.replies).toEqual(['started'])
})

it('a shared subscription outlasts the stream that opened it, and ends with the last one', async () => {
  const { open, publish } = await start()
  const first = open({ channel: 'news' })
  expect(await publish('news')).toBe(1)
  const second = open({ channel: 'news' })
  first.cancel()
  expect(await publish('news')).toBe(1)
  second.cancel()
  open({ channel: 'news' }).cancel()
  expect(await publish('news')).toBe(0)
  const third = open({ channel: 'news' })
  expect(await publish('news')).toBe(1)
  for (const { replies } of [first, second, third]) expect(replies).toEqual(['started', 'message'])
})

it('all streams of a subscription report its gap', async () => {
  const { cluster, open, publish } = await start()
  const streams = [open({ channel: 'news' }), open({ channel: 'news' })]
  await publish('news')
  for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
  await cluster.time.advance(2000)
  expect(await publish('news')).toBe(2)
  for (const { replies } of streams) expect(replies).toEqual(['started', 'message', 'gap', 'message'])
})

it('a stream waits for a silent node as long as its caller allows', async () => {
  const { cluster, open, publish, silenceNode } = await start()
  silenceNode()
  const [hasty, patient] = [open({ pattern: 'h*' }), open({ pattern: 'n*' }, 30_000)]
  expect(await cluster.run(hasty.result)).toMatch(/TIMEOUT|UNAVAILABLE/)
  await cluster.time.advance(1500)
  cluster.network.healAll()
  await cluster.time.advance(10_000)
  expect(await publish('news')).toBe(1)
  expect(patient.replies).toEqual(['started', 'message'])
})

it('a stream does not wait for a silent node as long as a more patient stream of its subscription', async () => {
  const { cluster, open, silenceNode } = await start()
  silenceNode()
  open({ pattern: 'n*' }, 30_000)
  await cluster.time.advance(100)
  const results: unknown[] = []
  void open({ pattern: 'n*' }).result.then((code) => results.push(code))
  await cluster.time.advance(2100)
  expect(results).toEqual(['TIMEOUT'])
})

it.for([false, true])(
  'a cancelled stream leaves at once while a node is silent (shared: %s)',
  async (isShared) => {
    const { cluster, cache, open, publish, silenceNode } = await start()
    const streams = isShared ? [open({ pattern: 'n*' })] : []
    await publish('news')
    silenceNode()
    streams.push(open({ pattern: 'n*' }, 30_000))
    await cluster.time.advance(100)
    for (const { cancel } of streams) cancel()
    await cluster.time.advance(100)
    const published = Array.from({ length: 12 }, (_, i) =>
      cache.publish(`n${i}`, MESSAGE).catch(() => 'unreachable'),
    )
    expect(new Set(await cluster.run(Promise.all(published)))).toEqual(new Set([0, 'unreachable']))
  },
)

it('the update after the last subscriber resolves only once the nodes know of it', async () => {
  const { cluster, cache, silenceNode } = await start()
  const { core, handle } = cache as unknown as FeedPorts['client']
  const shared = new SharedSubscription(new RegionCalls(core, handle), { pattern: 'n*' }, () => {})
  shared.subscribers.add({ interrupted() {} })
  await cluster.run(shared.update())
  silenceNode()
  shared.subscribers.clear()
  const resolved = vi.fn()
  const update = shared.update().then(resolved)
  await cluster.time.advance(100)
  expect(resolved).not.toHaveBeenCalled()
  await cluster.run(update)
})
