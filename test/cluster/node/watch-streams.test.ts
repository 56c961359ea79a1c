/** Tests how much the gRPC streams of Watch hold in a node while their callers do not read. */

import { expect, it, onTestFinished } from 'vitest'
import { OpenStreams, type OpenStreamsPorts } from '../../../src/node/gateway/open-streams.ts'
import { createTestCluster } from '../../../src/testing/index.ts'
import { Codec } from '../../../src/wire/operations.ts'
import type { WatchReply } from '../../../src/wire/services/cache-streams.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

it.each([
  { streamCount: 40, valueBytes: 10, keyCount: 2000 },
  { streamCount: 300, valueBytes: 16_000, keyCount: 20 },
])(
  'paused watches of $valueBytes bytes stay near the budget, and lose nothing',
  async ({ streamCount, valueBytes, keyCount }) => {
    const cluster = await createTestCluster()
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect({ compression: false })
    const connections = budgetOf()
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
    let paused: (() => void)[] | undefined = []
    const received = Array.from({ length: streamCount }, () => {
      const keys: unknown[] = []
      const send = (reply: WatchReply, onSent: () => void): void => {
        if (!('started' in reply)) keys.push('change' in reply ? reply.change.key : 'gap')
        if (paused === undefined) queueMicrotask(onSent)
        else paused.push(onSent)
      }
      const request = { region: '', pattern: '{a}:*', cursor: '', acceptLz4: false }
      const call = { signal: new AbortController().signal, send }
      streams.serve('watch', request, call as never, { address: 'caller' } as never).catch(() => {})
      return keys
    })
    await cluster.time.advance(100)

    // An ordinary client decodes this value to the fields of a `RawValue`, which the internal client would deliver.
    const value = { codec: Codec.bytes, bytes: Buffer.alloc(valueBytes) }
    const keys = Array.from({ length: keyCount }, (_, at) => `{a}:${at}`)
    await cluster.run(cache.mset(keys.map((key) => [key, value] as const)))
    await cluster.time.advance(3000)
    expect(connections.messageBytes).toBeGreaterThan(0)
    // Once the budget is spent, each stream may fill its guaranteed 32 KiB, and take one more answer.
    const excessBytes = streamCount * 32 * 1024 + connections.messageBytesMax
    expect(connections.messageBytes).toBeLessThan(connections.messageBytesMax + excessBytes)

    const resumptions = paused
    paused = undefined
    for (const resume of resumptions) resume()
    await cluster.time.advance(10_000)
    expect(received).toEqual(received.map(() => keys))
  },
)
