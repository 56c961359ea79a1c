/** Tests, at the level of frames, how nodes answer clients that publish and subscribe. */

import { afterEach, beforeEach, expect, it } from 'vitest'
import {
  STREAM_PATTERNS_MAX,
  STREAM_SUBSCRIPTIONS_MAX,
} from '../../../../src/features/messages/subscription-table.ts'
import { NameKind } from '../../../../src/wire/operations.ts'
import { Status } from '../../../../src/wire/results.ts'
import { ClusterBench, text } from '../../../support/clusters/cluster-bench.ts'
import type { RawResult } from '../../../support/protocol/raw-client.ts'
import { publish, subscribe, unsubscribe } from '../../../support/protocol/raw-messages.ts'

let bench: ClusterBench
beforeEach(async () => {
  bench = await ClusterBench.start({ nodes: 1 })
})
afterEach(() => bench.cluster.close())

/** Returns the number of subscriptions that a published message was forwarded to, or the error code. */
function receivers({ status, error, reader }: RawResult): number | string | undefined {
  return status === Status.ok ? reader.varint() : error?.code
}

it('a repeated subscription is counted once, and its id can be reused for another channel', async () => {
  const [client, other] = [await bench.client(0), await bench.client(0)]
  const count = async (channel: string): Promise<unknown> =>
    receivers(await bench.run(publish(other, channel, [text('m')])))
  for (const name of ['a', 'a']) await bench.run(subscribe(client, 1, name))
  expect(await count('a')).toBe(1)
  await bench.run(subscribe(client, 1, 'a', NameKind.pattern))
  expect(await count('a')).toBe(1)
  await bench.run(subscribe(client, 1, 'b'))
  expect([await count('a'), await count('b')]).toEqual([0, 1])
  expect((await bench.run(unsubscribe(client, 1))).status).toBe(Status.ok)
  expect((await bench.run(unsubscribe(client, 1))).status).toBe(Status.absent)
  expect(await count('b')).toBe(0)
  await bench.run(subscribe(client, 2, 'b'))
  client.close()
  await bench.cluster.time.advance(10)
  expect(await count('b')).toBe(0)
})

it('a node answers a pattern subscription with the list of all partitions that it serves', async () => {
  const client = await bench.client(0)
  const { reader } = await bench.run(subscribe(client, 1, '*', NameKind.pattern))
  const count = reader.varint()
  const partitions = Array.from({ length: count }, () => [reader.varint(), reader.varint()][0])
  expect(partitions.sort()).toEqual([0, 1, 2, 3, 4, 5, 6, 7])
})

it('a node refuses oversized messages, empty channel names, and invalid or too many subscriptions', async () => {
  const client = await bench.client(0)
  const large = await bench.run(publish(client, 'a', [new Uint8Array(66_000)]))
  expect(receivers(large)).toBe('VALUE_TOO_LARGE')
  expect(receivers(await bench.run(publish(client, '', [text('m')])))).toBe('INVALID_ARGUMENT')
  expect(receivers(await bench.run(publish(client, 'a', [])))).toBe(0)
  expect((await bench.run(subscribe(client, 1, 'a', 7))).error?.code).toBe('INVALID_ARGUMENT')

  const ask = async (from: number, count: number, kind: number): Promise<Set<unknown>> => {
    const all = Array.from({ length: count }, (_, i) => subscribe(client, from + i, 'a', kind))
    return new Set((await bench.run(Promise.all(all))).map(({ error }) => error?.code))
  }
  expect(await ask(0, STREAM_PATTERNS_MAX, NameKind.pattern)).toEqual(new Set([undefined]))
  expect(await ask(STREAM_PATTERNS_MAX, 1, NameKind.pattern)).toEqual(new Set(['OVERLOADED']))
  const rest = STREAM_SUBSCRIPTIONS_MAX - STREAM_PATTERNS_MAX
  expect(await ask(1000, rest, NameKind.channel)).toEqual(new Set([undefined]))
  expect(await ask(50_000, 1, NameKind.channel)).toEqual(new Set(['OVERLOADED']))
  client.close()
  await bench.cluster.time.advance(10)
  expect(bench.node(0).core?.dataPlane?.features.messages.subscriptions).toBe(0)
})
