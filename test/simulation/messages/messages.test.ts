/** Tests publishing and subscribing on a cluster whose nodes fail. */

import { afterEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { Subscription } from '../../../src/client/messages/subscription.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { RegionRecord } from '../../../src/topology/topology.ts'
import { FrameType } from '../../../src/wire/frames.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const CHANNELS = Array.from({ length: 16 }, (_, i) => `channel-${i}`)

async function open(seed: number): Promise<[publisher: Cache, subscriber: Cache]> {
  cluster = await createTestCluster({ nodes: 3, seed })
  return [await cluster.connect({ timeout: 5000 }), await cluster.connect({ timeout: 5000 }, 'subscriber')]
}

function firstNode(): TestNode {
  return cluster.nodes[0] as TestNode
}

it('a subscription gets every message once and in order, whichever node serves the channel', async () => {
  const [publisher, subscriber] = await open(1)
  const seen = new Map<string, unknown[]>()
  for (const channel of CHANNELS)
    await cluster.run(
      subscriber.subscribe(channel, (n) => seen.set(channel, [...(seen.get(channel) ?? []), n])),
    )
  const all: unknown[] = []
  await cluster.run(subscriber.subscribe({ pattern: 'channel-*' }, (n, channel) => all.push([channel, n])))
  const numbers = Array.from({ length: 20 }, (_, i) => i)
  const counts = await cluster.run(
    Promise.all(numbers.flatMap((n) => CHANNELS.map((channel) => publisher.publish(channel, n)))),
  )
  expect(new Set(counts)).toEqual(new Set([2]))
  await cluster.time.advance(100)
  for (const channel of CHANNELS) expect(seen.get(channel)).toEqual(numbers)
  expect(all).toHaveLength(numbers.length * CHANNELS.length)
})

it('a subscription continues after a node dies, and reports that messages may have been missed', async () => {
  const [publisher, subscriber] = await open(2)
  let missed = 0
  const seen: unknown[] = []
  const onMissed = (): void => {
    missed++
  }
  const handler = (message: unknown, channel: string): unknown => seen.push(`${channel} ${message}`)
  const subscriptions = await cluster.run(
    Promise.all(CHANNELS.map((channel) => subscriber.subscribe(channel, handler, { onMissed }))),
  )
  cluster.killNode(firstNode())
  await cluster.time.advance(5000)
  const gaps = subscriptions.filter((one) => one.gaps > 0).length
  expect(gaps).toBeGreaterThan(0)
  expect(gaps).toBeLessThan(CHANNELS.length)
  expect(missed).toBe(gaps)
  const counts = await cluster.run(
    Promise.all(CHANNELS.map((channel) => publisher.publish(channel, 'after'))),
  )
  expect(counts).toEqual(CHANNELS.map(() => 1))
  await cluster.time.advance(100)
  expect(seen.sort()).toEqual(CHANNELS.map((channel) => `${channel} after`).sort())
})

/** Keeps a node unreachable for a client that is cut off from it. */
function preventRelays(): void {
  cluster.network.hold(({ type }) => type === FrameType.relay)
}

it('a pattern subscription reports missed messages even while some of its channels stay unreachable', async () => {
  const [publisher, subscriber] = await open(3)
  const [dead, ...others] = cluster.nodes as [TestNode, TestNode, TestNode]
  let missed = 0
  const seen = new Set<string>()
  const all = await cluster.run(
    subscriber.subscribe({ pattern: 'channel-*' }, (_, channel) => seen.add(channel), {
      onMissed: () => missed++,
    }),
  )
  const cutOff = others[1]
  preventRelays()
  cluster.network.cut('subscriber', cutOff.nodeId)
  cluster.network.cut(cutOff.nodeId, 'subscriber')
  cluster.killNode(dead)
  await cluster.time.advance(1000)
  await cluster.run(Promise.all(CHANNELS.map((channel) => publisher.publish(channel, 'lost'))))
  await cluster.time.advance(20_000)
  seen.clear()
  await cluster.run(Promise.all(CHANNELS.map((channel) => publisher.publish(channel, 'after'))))
  await cluster.time.advance(100)
  expect(seen.size).toBeGreaterThan(0)
  expect(seen.size).toBeLessThan(CHANNELS.length)
  expect(missed).toBe(1)
  expect(all.gaps).toBe(1)
  cluster.network.healAll()
  await cluster.time.advance(5000)
  expect(missed).toBe(2)
})

/** Subscribes to all channels. The last node does not get the request until `goLive` is called. */
async function subscribeSlowly(
  subscriber: Pick<Cache, 'subscribe'>,
  events: string[],
): Promise<{ goLive(): Promise<Subscription> }> {
  const slow = cluster.nodes[2] as TestNode
  preventRelays()
  cluster.network.cut('subscriber', slow.nodeId)
  const subscribed = (async () => {
    const subscription = await subscriber.subscribe(
      { pattern: 'channel-*' },
      (message) => events.push(String(message)),
      { onMissed: () => events.push('missed'), timeout: 20_000 },
    )
    events.push('live')
    return subscription
  })()
  await cluster.time.advance(50)
  return {
    goLive: async () => {
      cluster.network.healAll()
      const subscription = await cluster.run(subscribed)
      await cluster.time.advance(50)
      return subscription
    },
  }
}

/** @returns how many of the messages had a subscriber */
async function publishToAll(publisher: Pick<Cache, 'publish'>, message: string): Promise<number> {
  const counts = await cluster.run(
    Promise.all(CHANNELS.map((channel) => publisher.publish(channel, message))),
  )
  await cluster.time.advance(20)
  return counts.reduce((sum, count) => sum + count)
}

it('messages that arrive before subscribe() resolves are buffered and delivered afterwards', async () => {
  const [publisher, subscriber] = await open(5)
  const events: string[] = []
  const { goLive } = await subscribeSlowly(subscriber, events)
  const sent = await publishToAll(publisher, 'first')
  await publishToAll(publisher, 'second')
  expect(sent).toBeGreaterThan(0)
  const { gaps } = await goLive()
  expect(events).toEqual(['live', ...Array(sent).fill('first'), ...Array(sent).fill('second')])
  expect(gaps).toBe(0)
})

it.each([
  ['a connection broke', () => cluster.network.reset('subscriber', firstNode().nodeId)],
  ['a node died', () => cluster.killNode(firstNode())],
])('a subscription reports missed messages if %s while subscribe() is pending', async (_, fault) => {
  const [publisher, subscriber] = await open(6)
  const events: string[] = []
  const { goLive } = await subscribeSlowly(subscriber, events)
  const sent = await publishToAll(publisher, 'old')
  fault()
  await cluster.time.advance(3000)
  await publishToAll(publisher, 'new')
  const { gaps } = await goLive()
  expect(events.slice(0, sent + 1)).toEqual(['live', ...Array(sent).fill('old')])
  expect(events.at(-1)).toBe('missed')
  expect(gaps).toBe(1)
})

it('a subscription reports missed messages if its region is recreated while subscribe() is pending', async () => {
  cluster = await createTestCluster({ nodes: 3, seed: 8, regions: [{}, { name: 'short' }] })
  const publisher = (await cluster.connect()).region('short')
  const subscriber = (await cluster.connect({}, 'subscriber')).region('short')
  const control = firstNode().core?.control
  const regions = (): readonly RegionRecord[] => control?.topology?.regions ?? []
  const { regionId, ...region } = regions().find(({ name }) => name === 'short') as RegionRecord
  const events: string[] = []
  const { goLive } = await subscribeSlowly(subscriber, events)
  const sent = await publishToAll(publisher, 'old')
  // Both changes share a commit. A retry in between would rightly fail with UNKNOWN_REGION.
  control?.propose({ kind: 'RegionDropped', regionId })
  control?.propose({ kind: 'RegionCreated', region })
  await cluster.waitFor(() => regions().some((one) => one.regionId > regionId), 5000)
  await cluster.time.advance(50)
  expect(await publishToAll(publisher, 'new')).toBe(0)
  const { gaps } = await goLive()
  expect(events).toEqual(['live', ...Array(sent).fill('old'), 'missed'])
  expect(gaps).toBe(1)
})

it('a pending subscription reports no missed messages if a node dies before any message has arrived', async () => {
  const [, subscriber] = await open(7)
  const events: string[] = []
  const { goLive } = await subscribeSlowly(subscriber, events)
  cluster.killNode(firstNode())
  await cluster.time.advance(3000)
  await goLive()
  expect(events).toEqual(['live'])
})

it('closing a subscription while the client is disconnected counts as a gap in its messages', async () => {
  const [publisher, subscriber] = await open(4)
  const [whole, broken] = await cluster.run(
    Promise.all(['channel-1', 'channel-1'].map((channel) => subscriber.subscribe(channel))),
  )
  await cluster.run(whole?.close() ?? Promise.resolve())
  for (const { nodeId } of cluster.nodes) {
    cluster.network.cut('subscriber', nodeId)
    cluster.network.cut(nodeId, 'subscriber')
    cluster.network.reset('subscriber', nodeId)
  }
  await cluster.time.advance(100)
  expect(await cluster.run(publisher.publish('channel-1', 'lost'))).toBe(0)
  await cluster.run(broken?.close() ?? Promise.resolve())
  expect([whole?.gaps, broken?.gaps]).toEqual([0, 1])
})
