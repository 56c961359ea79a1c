/** Tests how the streams of Subscribe and Watch send their replies in pieces while they lack room in the budget. */

import fc from 'fast-check'
import { expect, it } from 'vitest'
import { frameOf } from '../../../src/adapters/grpc/server/reply-frame.ts'
import { ALLOWANCE_BYTES, FLOOR_BYTES } from '../../../src/kernel/memory/connection-budget.ts'
import { LENT_BYTES_MAX } from '../../../src/kernel/memory/reply-leases.ts'
import type { Http2Connection } from '../../../src/kernel/memory/sibling-streams.ts'
import { type Content, Outbox } from '../../../src/node/gateway/outbox.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { dataOf, type StreamReply } from '../../../src/wire/services/cache-streams.ts'
import { encodeReply } from '../../support/protocol/grpc-stub.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

const frame = (reply: StreamReply) => frameOf(reply, (one) => encodeReply('Subscribe', one))

function partsOf(reply: StreamReply): Uint8Array[] {
  const { head, tail } = frame(reply)
  return [head, dataOf(reply), tail]
}

function replyWith(bytes: number, fill: string): StreamReply {
  return {
    message: { channel: 'c', value: { data: Buffer.alloc(bytes, fill), encoding: 'BYTES', lz4: false } },
  }
}

function fullNode() {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })

  /** Opens a stream whose caller takes `windowBytes`, with `delayMs` for each write, and then pauses. */
  function open(windowBytes = Number.POSITIVE_INFINITY, delayMs = 1, connection?: Http2Connection) {
    const seen = { parts: [] as Uint8Array[], bytes: 0, isReset: false, isCancelled: false }
    function write(parts: readonly Uint8Array[], sent: () => void): void {
      for (const { length } of parts) seen.bytes += length
      seen.parts.push(...parts)
      if (seen.bytes > windowBytes) return
      if (delayMs === 0) time.nextTurn(sent)
      else time.after(delayMs, sent)
    }
    const share = budget.open(`stream:${budget.connectionCount}`)
    share.connection = connection
    const outbox = new Outbox(
      (reply, sent) => ('started' in reply ? sent() : write(partsOf(reply), sent)),
      share,
      () => {
        seen.isCancelled = true
        outbox.close()
      },
      { frame, write, reset: () => (seen.isReset = true) },
    )
    outbox.start({ started: {} })
    return { outbox, seen }
  }

  function pause(count: number, windowBytes = 0) {
    const reply = replyWith(200_000, 'paused')
    return Array.from({ length: count }, () => {
      const stream = open(windowBytes)
      stream.outbox.add(() => reply, 200_000)
      return stream
    })
  }
  return { time, budget, open, pause }
}

it('readers that begin to wait together with a paused crowd get their replies, whole and in order', async () => {
  const message = fc.record({
    bytes: fc.oneof(fc.constantFrom(10, 16_370, 32_750), fc.integer({ min: 16_300, max: 100_000 })),
    isExpanded: fc.boolean(),
    isShared: fc.boolean(),
  })
  const messages = fc.array(message, { minLength: 1, maxLength: 3 })
  // The slower readers are still in the middle of a reply when the crowd is cancelled and they get room.
  const property = fc.asyncProperty(
    messages,
    fc.constantFrom(1, 400),
    fc.nat(70_000),
    async (list, delayMs, windowBytes) => {
      const { time, budget, open, pause } = fullNode()
      const crowd = pause(60, windowBytes)
      const readers = Array.from({ length: 30 }, () => open(undefined, delayMs))
      for (const [at, { bytes, isExpanded, isShared }] of list.entries()) {
        const storedBytes = isExpanded ? 8 : bytes
        const content: Content = { bytes: storedBytes, queueCount: 0 }
        for (const { outbox } of readers)
          outbox.add(
            () => replyWith(bytes, `reply ${at}`),
            isShared ? content : storedBytes,
            bytes - storedBytes,
          )
      }
      crowd.push(...pause(60, windowBytes))
      await time.advance(delayMs === 1 ? 300 : 10_000)
      const expected = Buffer.concat(
        list.flatMap(({ bytes }, at) => partsOf(replyWith(bytes, `reply ${at}`))),
      )
      expect(readers.filter(({ seen }) => !expected.equals(Buffer.concat(seen.parts))).length).toBe(0)
      expect(budget.heldBytes).toBeLessThan(FLOOR_BYTES + 201_000)

      await time.advance(20_000)
      expect(crowd.filter(({ seen }) => !seen.isCancelled).length * 200_000).toBeLessThan(FLOOR_BYTES)
      for (const { outbox } of [...crowd, ...readers]) outbox.close()
      expect(readers.filter(({ seen }) => seen.isReset || seen.isCancelled).length).toBe(0)
      expect([budget.heldBytes, budget.messageBytes, budget.replyBytes, budget.leases.lentBytes]).toEqual([
        0, 0, 0, 0,
      ])
      budget.close()
    },
  )
  await fc.assert(property, { numRuns: 12 })
})

it('a paused stream holds one piece of a decompressed value, and is reset if it never reads the rest', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  const streams = Array.from({ length: 100 }, () => open(0))
  for (const { outbox } of streams) outbox.add(() => replyWith(200_000, 'x'), 1000, 199_000)
  await time.advance(100)
  expect(budget.leases.lentBytes).toBeLessThan(LENT_BYTES_MAX + 200_256)
  for (const { outbox, seen } of streams) {
    expect(seen.parts.map(({ buffer }) => buffer.byteLength)).toEqual([ALLOWANCE_BYTES])
    outbox.close()
    await outbox.finishReply(Promise.resolve())
    expect(seen.isReset).toBe(true)
  }
  expect(budget.leases.lentBytes).toBe(0)
  budget.close()
})

it('a stream that ends at any moment leaves its reader with a whole reply or none', async () => {
  const property = fc.asyncProperty(fc.nat(30), async (endMs) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const { outbox, seen } = open()
    outbox.add(() => replyWith(300_000, 'xyz'), 1000, 299_000)
    await time.advance(endMs)
    outbox.close()
    const finished = outbox.finishReply(new Promise(() => {}))
    await time.advance(100)
    await finished
    const whole = Buffer.concat(partsOf(replyWith(300_000, 'xyz')))
    expect(seen.bytes === 0 || whole.equals(Buffer.concat(seen.parts))).toBe(true)
    expect([seen.isReset, budget.leases.lentBytes]).toEqual([false, 0])
    budget.close()
  })
  await fc.assert(property, { numRuns: 20 })
})

it.for([0, 65_535, 500_000])(
  'a value is decompressed once for a fast reader, and once for a caller that pauses after %i bytes',
  async (windowBytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    let builtCount = 0
    const streams = Array.from({ length: 40 }, (_, at) => open(at % 2 === 0 ? windowBytes : undefined, 0))
    const make = () => {
      builtCount++
      return replyWith(900_000, 'x')
    }
    for (const { outbox } of streams) outbox.add(make, 4000, 896_000)
    await time.advance(1000)
    expect([builtCount, streams.filter(({ seen }) => seen.bytes > 900_000).length]).toEqual([40, 20])
    budget.close()
  },
)

it('a near reader does not wait for the network of distant ones', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  const distant = Array.from({ length: 40 }, () => open(undefined, 50))
  for (const { outbox } of distant) outbox.add(() => replyWith(300_000, 'far'), 4000, 296_000)
  await time.advance(200)
  const near = open(undefined, 0)
  near.outbox.add(() => replyWith(200_000, 'near'), 4000, 196_000)
  await time.advance(1)
  expect(near.seen.bytes).toBeGreaterThan(200_000)
  await time.advance(1000)
  const whole = Buffer.concat(partsOf(replyWith(300_000, 'far')))
  expect(distant.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
  budget.close()
})

it('a few distant readers of very large values have them decompressed once for each 256 KiB', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  let builtCount = 0
  const make = () => {
    builtCount++
    return replyWith(2 ** 21, 'abcde')
  }
  const readers = Array.from({ length: 8 }, () => open(undefined, 5))
  for (const { outbox } of readers) outbox.add(make, 9000, 2 ** 21 - 9000)
  await time.advance(1000)
  expect(builtCount).toBeLessThanOrEqual(8 * 9)
  const whole = Buffer.concat(partsOf(make()))
  expect(readers.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
  budget.close()
})

it('a slow link is not cancelled early for streams that send their replies without room', async () => {
  const { time, budget, open } = fullNode()
  const slow = Array.from({ length: 9 }, () =>
    open(undefined, 5000, { isFull: () => true, sentBytes: () => 0 }),
  )
  for (const { outbox } of slow) outbox.add(() => replyWith(1_000_000, 'x'), 4000, 996_000)
  open(undefined, 1000).outbox.add(() => replyWith(200_000, 'x'), 4000, 196_000)
  await time.advance(4000)
  expect(slow.filter(({ seen }) => seen.isCancelled).length).toBe(0)
  budget.close()
})

it('a stored value leaves at once and without a copy, although it has no room', () => {
  const { budget, open, pause } = fullNode()
  pause(50)
  const reply = replyWith(60_000, 'x')
  const { outbox, seen } = open()
  outbox.add(() => reply, 60_000)
  expect(seen.parts[1]?.buffer).toBe(dataOf(reply).buffer)
  budget.close()
})
