/** Tests how the streams of Subscribe and Watch send their replies in pieces while paused streams hold the budget. */

import fc from 'fast-check'
import { expect, it } from 'vitest'
import { frameOf } from '../../../src/adapters/grpc/server/reply-frame.ts'
import { ALLOWANCE_BYTES, FLOOR_BYTES } from '../../../src/kernel/memory/connection-budget.ts'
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
  function open(windowBytes = Number.POSITIVE_INFINITY, delayMs = 1) {
    const seen = { parts: [] as Uint8Array[], bytes: 0, isReset: false, isCancelled: false }
    function write(parts: readonly Uint8Array[], sent: () => void): void {
      for (const { length } of parts) seen.bytes += length
      seen.parts.push(...parts)
      if (seen.bytes <= windowBytes) time.after(delayMs, sent)
    }
    const outbox = new Outbox(
      (reply, sent) => ('started' in reply ? sent() : write(partsOf(reply), sent)),
      budget.open(`stream:${budget.connectionCount}`),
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
      expect(budget.heldBytes).toBeLessThan(2 * FLOOR_BYTES + 200_000)

      await time.advance(20_000)
      expect(crowd.filter(({ seen }) => !seen.isCancelled).length * 200_000).toBeLessThan(FLOOR_BYTES)
      for (const { outbox } of [...crowd, ...readers]) outbox.close()
      expect(readers.filter(({ seen }) => seen.isReset || seen.isCancelled).length).toBe(0)
      expect([budget.heldBytes, budget.messageBytes, budget.replyBytes]).toEqual([0, 0, 0])
      budget.close()
    },
  )
  await fc.assert(property, { numRuns: 12 })
})

it('a paused stream holds one piece of an expanded value, and is reset if it ends there', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  const { outbox, seen } = open(0)
  outbox.add(() => replyWith(200_000, 'x'), 1000, 199_000)
  pause(50)
  await time.advance(1000)
  expect(seen.parts.map(({ buffer }) => buffer.byteLength)).toEqual([ALLOWANCE_BYTES])
  outbox.close()
  expect(seen.isReset).toBe(true)
  budget.close()
})

it('replies wait for room and leave whole while all callers read', async () => {
  const { time, budget, open } = fullNode()
  const reply = replyWith(200_000, 'x')
  const readers = Array.from({ length: 300 }, () => open(undefined, 50))
  for (const { outbox } of readers) outbox.add(() => reply, 200_000)
  await time.advance(1000)
  expect(new Set(readers.map(({ seen }) => seen.parts[1]))).toEqual(new Set([dataOf(reply)]))
  budget.close()
})
