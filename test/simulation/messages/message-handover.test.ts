/** Tests messages while their channel moves in order (R171), and large messages. */

import { describe, expect, it } from 'vitest'
import { every } from '../../../src/kernel/scheduler.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { MESSAGE_BYTES_MAX } from '../../../src/wire/messages.ts'
import { ScriptedCluster } from '../harness/scripted-cluster.ts'

async function start(node = {}) {
  const cluster = await ScriptedCluster.start({ node: { partitionCount: 1, ...node } })
  /** A large message is noted by its first byte, its last byte and its length. */
  const subscribe = async (host: string, name: string | { pattern: string } = 'news') => {
    const seen: unknown[] = []
    const note = (message: unknown) =>
      seen.push(message instanceof Uint8Array ? [message[0], message.at(-1), message.length] : message)
    const cache = await cluster.connect({}, host)
    await cluster.run(cache.subscribe(name, note, { onMissed: () => seen.push('missed') }))
    return seen
  }
  const publish = (...messages: unknown[]) =>
    cluster.run(Promise.all(messages.map((one) => cluster.cache.publish('news', one))))
  return { cluster, subscribe, publish }
}

const MOVES: Record<string, (cluster: ScriptedCluster) => Promise<unknown>> = {
  'a handover': (cluster) => cluster.move(cluster.replicas()[1]),
  'an orderly stop': (cluster) => cluster.run(cluster.stopNode(cluster.replicas()[0])),
  'three handovers in a row': async (cluster) => {
    const [first, second, third] = cluster.replicas()
    for (const node of [second, third, first]) await cluster.move(node)
  },
}

it.for(Object.entries(MOVES))(
  'in %s, distant clients lose no message, and all subscribers are counted',
  async ([, move]) => {
    const { cluster, subscribe } = await start()
    const inboxes = [
      await subscribe('near'),
      await subscribe('far'),
      await subscribe('far', { pattern: 'n*' }),
    ]
    for (const { nodeId } of cluster.nodes) {
      cluster.network.delay('app', nodeId, 30)
      cluster.network.delay(nodeId, 'far', 80)
    }
    const counts: Promise<unknown>[] = []
    const publishing = every(
      cluster.time,
      2,
      () => void counts.push(cluster.cache.publish('news', counts.length).catch(String)),
    )
    await cluster.time.advance(100)
    await move(cluster)
    await cluster.time.advance(1000)
    publishing.cancel()
    expect(new Set(await cluster.run(Promise.all(counts)))).toEqual(new Set([3]))
    await cluster.time.advance(500)
    for (const seen of inboxes) expect(seen).toEqual([...counts.keys()])
    const held = cluster.nodes.map(({ core }) => core?.dataPlane?.features.messages.subscriptions ?? 0)
    expect(held.reduce((sum, count) => sum + count)).toBeLessThanOrEqual(5)
  },
)

it('a frozen subscriber fails no publish in a handover, and only that subscriber has a gap', async () => {
  const { cluster, subscribe } = await start()
  const [quick, frozen] = [await subscribe('quick'), await subscribe('frozen')]
  cluster.clientHost('frozen').pause()
  await cluster.move(cluster.replicas()[1])
  const hurried = await cluster.connect()
  void cluster.cache.publish('news', 0)
  await cluster.time.advance(10)
  expect(await cluster.run(hurried.publish('news', 1, { timeout: 200 }))).toBe(1)
  cluster.clientHost('frozen').resume()
  await cluster.time.advance(500)
  expect([quick, frozen]).toEqual([[0, 1], ['missed']])
})

it('a subscriber whose connection breaks before the end of the term arrives has a gap', async () => {
  const { cluster, subscribe } = await start()
  const seen = await subscribe('reader')
  void cluster.cache.publish('news', 1)
  const message = await cluster.holdNext(FrameType.message)
  await cluster.move(cluster.replicas()[1])
  await cluster.time.advance(100)
  message.lose()
  await cluster.time.advance(500)
  expect(seen).toEqual(['missed'])
})

describe('large messages', () => {
  const large = (byte: number, length = MESSAGE_BYTES_MAX) => Buffer.alloc(length, byte)

  it('keep their place among small ones, also in a burst of three', async () => {
    const { cluster, subscribe, publish } = await start()
    const seen = await subscribe('reader')
    cluster.clientHost('reader').pause()
    await publish('a', large(1), large(2), 'b', large(3), large(4, 65_537), 'c')
    cluster.clientHost('reader').resume()
    await cluster.waitFor(() => seen.includes('c'))
    const whole = (byte: number) => [byte, byte, MESSAGE_BYTES_MAX]
    expect(seen).toEqual(['a', whole(1), whole(2), 'b', whole(3), [4, 4, 65_537], 'c'])
    await expect(publish(large(0, MESSAGE_BYTES_MAX + 1))).rejects.toMatchObject({ code: 'VALUE_TOO_LARGE' })
  })

  it('are held once and within a budget for stalled subscribers, who alone lose some', async () => {
    const { cluster, subscribe, publish } = await start({ memoryLimitBytes: 128 * 2 ** 20 })
    const [reader, stalled] = [
      await subscribe('reader'),
      await subscribe('stalled'),
      await subscribe('stalled'),
    ]
    const { memory } = cluster.plane(cluster.replicas()[0])
    cluster.clientHost('stalled').pause()
    for (let i = 0; i < 8; i++) await publish(large(i))
    await cluster.waitFor(() => reader.length === 8)
    expect(reader).not.toContain('missed')
    expect(memory.incomingBytes).toBe(4 * MESSAGE_BYTES_MAX)
    cluster.clientHost('stalled').resume()
    await cluster.time.advance(2000)
    expect(stalled.slice(-5)).toEqual(['missed', ...reader.slice(-4)])
    expect(memory.incomingBytes).toBe(0)
  })
})
