/** Tests how the streams of Subscribe and Watch send their replies in pieces while they lack room in the budget. */

import * as fc from 'fast-check'
import { expect, it, onTestFinished, vi } from 'vitest'
import { frameOf } from '../../../src/adapters/grpc/server/reply-frame.ts'
import { compress } from '../../../src/client/codecs/compression.ts'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { ALLOWANCE_BYTES, FLOOR_BYTES } from '../../../src/kernel/memory/connection-budget.ts'
import { LENT_BYTES } from '../../../src/kernel/memory/reply-leases.ts'
import type { Http2Connection } from '../../../src/kernel/memory/sibling-streams.ts'
import { Lz4Reader } from '../../../src/node/gateway/lz4-reader.ts'
import { type Content, Outbox } from '../../../src/node/gateway/outbox.ts'
import { valueMessage } from '../../../src/node/gateway/value-message.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { Codec } from '../../../src/wire/operations.ts'
import { dataOf, type StreamReply } from '../../../src/wire/services/cache-streams.ts'
import { encodeReply } from '../../support/protocol/grpc-stub.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

/** The first value is decompressed whole, and the second piece by piece. */
const SIZES = [200_000, 600_000]
const FULL_CONNECTION: Http2Connection = { isFull: () => true, sentBytes: () => 0 }
const frame = (reply: StreamReply, expandedBytes?: number) =>
  frameOf(reply, (one) => encodeReply('Subscribe', one), expandedBytes)

function partsOf(reply: StreamReply): Uint8Array[] {
  const { head, tail } = frame(reply)
  return [head, dataOf(reply), tail]
}

function replyWith(bytes: number, fill: string): StreamReply {
  return {
    message: { channel: 'c', value: { data: Buffer.alloc(bytes, fill), encoding: 'BYTES', lz4: false } },
  }
}

/** Returns the arguments of `Outbox.add` for a compressed value whose reply is `replyWith(bytes, fill)`. */
function compressed(bytes: number, fill: string) {
  const raw = new RawValue(Codec.bytes | Codec.lz4, compress(Buffer.alloc(bytes, fill)) as Uint8Array)
  const make = (keepsLz4 = false) => ({
    message: { channel: 'c', value: valueMessage(raw, keepsLz4, bytes) },
  })
  return [make, raw.bytes.length, bytes - raw.bytes.length] as const
}

/** Returns a function that tells how many bytes have been decompressed in pieces. */
function countDecompressedBytes() {
  const read = vi.spyOn(Lz4Reader.prototype, 'read')
  onTestFinished(() => read.mockRestore())
  return () => read.mock.calls.reduce((sum, [count]) => sum + count, 0)
}

function fullNode() {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })

  /** Opens a stream whose caller takes `windowBytes`, with `delayMs` for each write, and then pauses. */
  function open(
    windowBytes = Number.POSITIVE_INFINITY,
    delayMs: number | ((bytes: number) => number) = 1,
    connection?: Http2Connection,
  ) {
    const seen = { parts: [] as Uint8Array[], bytes: 0, isReset: false, isCancelled: false }
    function write(parts: readonly Uint8Array[], sent: () => void): void {
      const bytes = parts.reduce((sum, { length }) => sum + length, 0)
      seen.bytes += bytes
      const first = seen.parts.push(...parts) - parts.length
      if (seen.bytes > windowBytes) return
      // A connection may read the parts until the moment at which it reports them as sent.
      const take = (): void => {
        for (const [at, part] of parts.entries()) seen.parts[first + at] = Buffer.from(part)
        sent()
      }
      if (delayMs === 0) time.nextTurn(take)
      else time.after(typeof delayMs === 'number' ? delayMs : delayMs(bytes), take)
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
  const property = fc.property(
    messages,
    fc.constantFrom(1, 400),
    fc.nat(70_000),
    async (list, delayMs, windowBytes) => {
      const { time, budget, open, pause } = fullNode()
      const crowd = pause(60, windowBytes)
      const readers = Array.from({ length: 30 }, () => open(undefined, delayMs))
      for (const [at, { bytes, isExpanded, isShared }] of list.entries()) {
        const [make, storedBytes, growthBytes] =
          isExpanded && bytes > 10
            ? compressed(bytes, `reply ${at}`)
            : [() => replyWith(bytes, `reply ${at}`), bytes, 0]
        const content: Content = { bytes: storedBytes, queueCount: 0 }
        for (const { outbox } of readers) outbox.add(make, isShared ? content : storedBytes, growthBytes)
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

it.for(SIZES)(
  'a paused stream holds one piece of a value of %i bytes, and is reset if it never reads the rest',
  async (bytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const streams = Array.from({ length: 100 }, () => open(0))
    for (const { outbox } of streams) outbox.add(...compressed(bytes, 'x'))
    await time.advance(100)
    expect(budget.leases.lentBytes).toBeLessThan(LENT_BYTES + bytes + 256)
    for (const { outbox, seen } of streams) {
      expect(seen.parts.slice(1).map(({ buffer }) => buffer.byteLength)).toEqual([ALLOWANCE_BYTES])
      outbox.close()
      await outbox.finishReply(Promise.resolve())
      expect(seen.isReset).toBe(true)
    }
    expect(budget.leases.lentBytes).toBe(0)
    budget.close()
  },
)

it('a stream that ends at any moment leaves its reader with a whole reply or none', async () => {
  const property = fc.property(fc.nat(50), fc.constantFrom(...SIZES), async (endMs, bytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const { outbox, seen } = open()
    outbox.add(...compressed(bytes, 'xyz'))
    await time.advance(endMs)
    outbox.close()
    const finished = outbox.finishReply(new Promise(() => {}))
    await time.advance(100)
    await finished
    const whole = Buffer.concat(partsOf(replyWith(bytes, 'xyz')))
    expect(seen.bytes === 0 || whole.equals(Buffer.concat(seen.parts))).toBe(true)
    expect([seen.isReset, budget.leases.lentBytes]).toEqual([false, 0])
    budget.close()
  })
  await fc.assert(property, { numRuns: 20 })
})

it.for([0, 65_535, 500_000])(
  'a value is decompressed once for a fast reader, and only in part for a caller that pauses after %i bytes',
  async (windowBytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const decompressedBytes = countDecompressedBytes()
    const streams = Array.from({ length: 100 }, (_, at) => open(at % 2 === 0 ? windowBytes : undefined, 0))
    const reply = compressed(900_000, 'x')
    for (const { outbox } of streams) outbox.add(...reply)
    await time.advance(1000)
    expect(streams.filter(({ seen }) => seen.bytes > 900_000).length).toBe(50)
    expect(decompressedBytes()).toBeLessThanOrEqual(50 * (900_000 + windowBytes + ALLOWANCE_BYTES))
    budget.close()
  },
)

it('a near reader does not wait for the network of distant ones', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  const distant = Array.from({ length: 100 }, () => open(undefined, 50))
  for (const { outbox } of distant) outbox.add(...compressed(300_000, 'far'))
  await time.advance(200)
  const near = open(undefined, 0)
  near.outbox.add(...compressed(200_000, 'near'))
  await time.advance(1)
  expect(near.seen.bytes).toBeGreaterThan(200_000)
  await time.advance(10_000)
  const whole = Buffer.concat(partsOf(replyWith(300_000, 'far')))
  expect(distant.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
  budget.close()
})

it.for([
  [4, 12_000_000, 1],
  [100, 600_000, 1],
  [100, 600_000, 50],
  [100, 600_000, 400],
] as const)(
  '%i readers of %i bytes, who take %i ms for a piece, cause little repeated decompression',
  async ([count, bytes, delayMs]) => {
    const { time, budget, open } = fullNode()
    // These streams keep the budget spent, because a slow link is not cancelled for 45 s.
    for (let i = 0; i < 9; i++)
      open(0, 1, FULL_CONNECTION).outbox.add(() => replyWith(1_000_000, 'x'), 1_000_000)
    const decompressedBytes = countDecompressedBytes()
    const readers = Array.from({ length: count }, () => open(undefined, delayMs))
    const reply = compressed(bytes, 'abcde')
    for (const { outbox } of readers) outbox.add(...reply)
    await time.advance(44_000)
    expect(decompressedBytes()).toBeLessThan(1.3 * count * bytes)
    const whole = Buffer.concat(partsOf(replyWith(bytes, 'abcde')))
    expect(readers.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
    budget.close()
  },
)

it.for(SIZES)('a reader that gets room in the middle of a value of %i bytes gets the rest', async (bytes) => {
  const property = fc.property(fc.nat(400), async (roomAtMs) => {
    const { time, budget, open, pause } = fullNode()
    const crowd = pause(50)
    const readers = Array.from({ length: 50 }, () => open(undefined, 30))
    const reply = compressed(bytes, 'abcdefg')
    for (const { outbox } of readers) outbox.add(...reply)
    await time.advance(roomAtMs)
    for (const { outbox } of crowd) outbox.close()
    await time.advance(1000)
    const whole = Buffer.concat(partsOf(replyWith(bytes, 'abcdefg')))
    expect(readers.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
    expect([budget.heldBytes, budget.messageBytes, budget.leases.lentBytes]).toEqual([0, 0, 0])
    budget.close()
  })
  await fc.assert(property, { numRuns: 4 })
})

it('callers that pause after they have shown progress do not keep a distant reader waiting', async () => {
  const { time, budget, open, pause } = fullNode()
  pause(50)
  const reply = compressed(600_000, 'x')
  for (let i = 0; i < 500; i++) open(20_000).outbox.add(...reply)
  const reader = open(undefined, 2)
  reader.outbox.add(...reply)
  for (let i = 0; i < 500; i++) open(20_000).outbox.add(...reply)
  await time.advance(1500)
  expect(reader.seen.bytes).toBeGreaterThan(600_000)
  budget.close()
})

it.for(SIZES)(
  'a reader gets a gap, and no part of the reply, for a damaged value of %i bytes',
  async (bytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const [make, ...sizes] = compressed(bytes, 'abc')
    const { value } = make(true).message
    const damaged = { message: { channel: 'c', value: { ...value, data: value.data.subarray(0, -3) } } }
    const { outbox, seen } = open()
    outbox.add((keepsLz4) => (keepsLz4 ? damaged : { gap: {} }), ...sizes)
    await time.advance(10)
    expect(Buffer.concat(seen.parts)).toEqual(Buffer.concat(partsOf({ gap: {} })))
    expect(budget.leases.lentBytes).toBe(0)
    budget.close()
  },
)

it.for([100_000, 300_000, 740_000])(
  'readers of %i bytes a second are not cancelled in the middle of a large reply',
  async (rate) => {
    const { time, budget, open } = fullNode()
    const readers = Array.from({ length: 12 }, () => open(undefined, (bytes) => (1000 * bytes) / rate))
    for (const { outbox } of readers) outbox.add(...compressed(2_000_000, 'xyz'))
    await time.advance(25_000)
    const whole = Buffer.concat(partsOf(replyWith(2_000_000, 'xyz')))
    expect(
      readers.filter(({ seen }) => seen.isCancelled || !whole.equals(Buffer.concat(seen.parts))).length,
    ).toBe(0)
    budget.close()
  },
)

it.for([false, true])(
  'a shared value stays until its last reader has it (one stream ends early: %s)',
  async (endsEarly) => {
    const { time, budget, open } = fullNode()
    const [make, bytes, growthBytes] = compressed(500_000, 'xyz')
    const made = vi.fn(make)
    const content: Content = { bytes, queueCount: 0 }
    const streams = [30, 1, 10].map((delayMs) => open(undefined, delayMs))
    for (const { outbox } of streams) outbox.add(made, content, growthBytes)
    if (endsEarly) streams[0]?.outbox.close()
    await time.advance(1000)
    const whole = Buffer.concat(partsOf(replyWith(500_000, 'xyz')))
    expect(streams.filter(({ seen }) => !whole.equals(Buffer.concat(seen.parts))).length).toBe(0)
    const isFreed = !endsEarly && 'transfer' in ArrayBuffer.prototype
    expect(made.mock.results.map(({ value }) => dataOf(value).length)).toEqual([isFreed ? 0 : 500_000])
    budget.close()
  },
)

it('the gap for a damaged value does not harm the next gap', async () => {
  const { time, budget, open, pause } = fullNode()
  const { outbox, seen } = open()
  for (const pausedCount of [0, 50]) {
    pause(pausedCount)
    outbox.add(() => ({ gap: {} }), 1000, 200_000)
    await time.advance(10)
  }
  expect(Buffer.concat(seen.parts)).toEqual(Buffer.concat([...partsOf({ gap: {} }), ...partsOf({ gap: {} })]))
  budget.close()
})

it('a stream has only a small part of a large shared reply in its connection, which may copy it', async () => {
  const { time, budget, open } = fullNode()
  const reply = replyWith(2_000_000, 'x')
  const content: Content = { bytes: 2_000_000, queueCount: 0 }
  const streams = Array.from({ length: 20 }, () => open(100_000))
  for (const { outbox } of streams) outbox.add(() => reply, content)
  await time.advance(100)
  expect(Math.max(...streams.map(({ seen }) => seen.bytes))).toBeLessThan(100_000 + 64 * 1024)
  budget.close()
})

it.for([100_000, 500_000, 600_000])(
  '40 distant readers of %i bytes all proceed at the same time',
  async (bytes) => {
    const { time, budget, open, pause } = fullNode()
    pause(50)
    const readers = Array.from({ length: 40 }, () => open(undefined, 20))
    const reply = compressed(bytes, 'x')
    for (const { outbox } of readers) outbox.add(...reply)
    await time.advance(20 * Math.ceil(bytes / ALLOWANCE_BYTES) + 20)
    expect(readers.filter(({ seen }) => seen.bytes > bytes).length).toBe(40)
    budget.close()
  },
)

it('a slow link is not cancelled early for streams that send their replies without room', async () => {
  const { time, budget, open } = fullNode()
  const slow = Array.from({ length: 9 }, () => open(undefined, 5000, FULL_CONNECTION))
  for (const { outbox } of slow) outbox.add(...compressed(1_000_000, 'x'))
  open(undefined, 1000).outbox.add(...compressed(200_000, 'x'))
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
