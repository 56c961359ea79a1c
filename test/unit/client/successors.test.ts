/** Tests what happens to unanswered calls when another node replaces their primary. */

import { describe, expect, it } from 'vitest'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import { Opcode } from '../../../src/wire/operations.ts'
import { type Bench, openBench } from '../../support/clients/client-on-loopback.ts'
import type { FakeNode } from '../../support/protocol/fake-node.ts'

const LARGE = 'x'.repeat(200_000)

/**
 * Sets up two nodes with one partition. The first node is the primary and holds back its responses. Calling `succeed`
 * makes the second node the primary.
 */
async function hungPrimary(
  options: ConnectOptions = {},
): Promise<
  Bench & { first: FakeNode; second: FakeNode; succeed(): Promise<void>; answerLate(): Promise<void> }
> {
  const bench = await openBench(options, { nodes: 2, partitions: 1 })
  const { cluster, time } = bench
  const [first, second] = cluster.nodes as [FakeNode, FakeNode]
  await time.advance(5)
  const late: Uint8Array[] = []
  first.tamper = (message) => {
    late.push(message.slice())
    return undefined
  }
  return {
    ...bench,
    first,
    second,
    succeed: async () => {
      cluster.topology = {
        ...cluster.topology,
        epoch: 2 as Epoch,
        partitions: [
          {
            partitionEpoch: 2 as PartitionEpoch,
            primary: 1,
            inSync: [1],
            learners: [],
            unsettled: [],
            recoveredAt: 0,
          },
        ],
      }
      second.push(cluster.topology)
      await time.advance(5)
    },
    answerLate: async () => {
      first.tamper = undefined
      const [stream] = first.streams
      for (const message of late.splice(0)) stream?.send(message)
      await time.advance(5)
    },
  }
}

describe('a call that a hung primary has not answered', () => {
  it('is resent to the new primary at once, and a write keeps its operation id', async () => {
    const { cache, run, first, second, succeed, time } = await hungPrimary()
    const calls = [cache.set('k', 1), cache.get('k'), cache.mset({ a: 1, b: 2 }), cache.clear()]
    await time.advance(500)
    // These calls are queued behind a frame that is never answered.
    const queued = [cache.increment('n'), cache.mget(['a', 'b'])]
    await time.advance(500)
    const before = time.monotonicMs()
    await succeed()
    await run(Promise.all([...calls, ...queued]))
    expect(time.monotonicMs() - before).toBeLessThan(30)
    const idOf = (node: FakeNode): string[] =>
      node.received
        .filter((op) => op.opcode === Opcode.set)
        .map((op) => `${op.key} ${op.session} ${op.counter}`)
    expect(idOf(second).sort()).toEqual(idOf(first).sort())
    expect(first.received.some((op) => op.opcode === Opcode.increment)).toBe(false)
  })

  it('is resent without consulting the retry policy, because the call has not failed', async () => {
    const { cache, run, succeed, time } = await hungPrimary({ retry: () => false })
    const write = cache.set('k', 1)
    await time.advance(100)
    await succeed()
    expect(await run(write)).toMatchObject({ sequence: expect.any(Number) })
  })

  it('gets its result from the new primary, even if the hung node answers later', async () => {
    const { cache, run, second, succeed, answerLate, time } = await hungPrimary()
    const sum = cache.increment('n', 5)
    const read = cache.get('n')
    const values = cache.mget(['n', 'absent'])
    const outcomes = cache.mset({ a: 1 })
    const group = cache.atomic().set('b', 1).execute()
    await time.advance(100)
    second.behave = () => 'hold'
    await succeed()
    await answerLate()
    const settled = await Promise.race([sum, read, values, outcomes, group, time.advance(10)])
    expect(settled).toBeUndefined()
    second.behave = undefined
    // Closes the second node's streams to make the client resend all calls. The fake node would otherwise never answer
    // the calls that it is holding back.
    for (const stream of second.streams) stream.close(true)
    // The fake node does not deduplicate by operation id, so it applies all three attempts.
    expect(await run(sum)).toBe(15)
    expect(await run(read)).toBeTypeOf('number')
    expect((await run(values))[1]).toBeUndefined()
    expect((await run(outcomes)).get('a')).toMatchObject({ sequence: expect.any(Number) })
    expect(await run(group)).toMatchObject({ ok: true })
    expect(await run(cache.get('n'))).toBe(15)
  })

  it('is also resent if it has a large value', async () => {
    const { cache, run, first, second, succeed, answerLate, time } = await hungPrimary()
    const write = cache.set('large', LARGE)
    await time.advance(100)
    expect(first.received.map(({ key }) => key)).toEqual(['large'])
    await succeed()
    await run(write)
    await answerLate()
    expect(second.received.map(({ key }) => key)).toEqual(['large'])
    expect(await run(cache.get('large'))).toBe(LARGE)
  })

  it('counts only once towards `maxPending` when it is resent', async () => {
    const { cache, run, succeed, time } = await hungPrimary({ maxPending: 3 })
    const calls = [cache.get('a'), cache.get('b'), cache.get('c')]
    await time.advance(100)
    await succeed()
    expect(await run(Promise.all(calls))).toEqual([undefined, undefined, undefined])
    expect(await run(Promise.all([cache.get('a'), cache.get('b'), cache.get('c')]))).toHaveLength(3)
  })
})
