import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { MessageWriter } from '../../../src/adapters/grpc/message-framing.ts'
import { MEDIUM_VALUE_BYTES_MAX } from '../../../src/wire/frames.ts'
import { MessageCollector } from '../../support/clients/message-collector.ts'

const NOTHING = new Uint8Array(0)

function messageOf(length: number, byte: number): Uint8Array {
  return new Uint8Array(length).fill(byte)
}

function read(framed: Uint8Array): Uint8Array | undefined {
  const reader = new MessageCollector(2 ** 24)
  reader.push(framed)
  return reader.messages[0]
}

describe('MessageWriter', () => {
  it('reuses its buffer once messages are written', () => {
    const writer = new MessageWriter()
    const memory = new Set<ArrayBufferLike>()
    for (let n = 0; n < 10_000; n++) {
      memory.add(writer.frame(messageOf(5_000, n)).buffer)
      writer.written()
    }
    expect(memory.size).toBe(1)
  })

  it('does not overwrite messages that are not written yet', () => {
    const writer = new MessageWriter()
    const open: { framed: Uint8Array; message: Uint8Array }[] = []
    for (let n = 0; n < 2_000; n++) {
      const message = messageOf((n * 7919) % 9_000, n & 0xff)
      open.push({ framed: writer.frame(message), message })
      // Alternates between letting messages pile up and completing their writes.
      while (open.length > n % 40) {
        const oldest = open.shift()
        // Compares with `Buffer.equals`, because `toEqual` checks each byte separately and would take seconds.
        const got = oldest === undefined ? undefined : read(oldest.framed)
        expect(got !== undefined && Buffer.from(got).equals(oldest?.message ?? NOTHING)).toBe(true)
        writer.written()
      }
    }
  })

  it('does not keep the buffer of a very large message', () => {
    const writer = new MessageWriter()
    const first = writer.frame(messageOf(1_000_000, 1))
    writer.written()
    const second = writer.frame(messageOf(100, 2))
    writer.written()
    expect(second.buffer).not.toBe(first.buffer)
    expect(second.buffer.byteLength).toBeLessThan(10_000)
  })

  it('counts a separately sent payload in the length prefix of its message', () => {
    const framed = new MessageWriter().frame(messageOf(3, 9), 70_000)
    expect([...framed]).toEqual([0, 0, 1, 0x11, 0x73, 9, 9, 9])
  })
})

it('the buffer for the first message of a stream is less than twice the size of the message', () => {
  expect(new MessageWriter().frame(new Uint8Array(5000)).buffer.byteLength).toBeLessThan(10_000)
})

describe('MessageReader', () => {
  it('reads the same messages wherever the chunks end, and can pause between any two messages', async () => {
    const sizes = fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1 })
    await fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 30 })), sizes, (messages, chunkSizes) => {
        const bytes = Buffer.concat(messages.map((message) => new MessageWriter().frame(message)))
        const reader = new MessageCollector(30)
        for (let at = 0, n = 0; at < bytes.length; n++) {
          const end = Math.min(bytes.length, at + (chunkSizes[n % chunkSizes.length] ?? 1))
          reader.countMax = reader.messages.length + (n % 3)
          at = reader.push(bytes, at, end)
          expect(reader.messages.length).toBeLessThanOrEqual(reader.countMax)
          if (reader.messages.length < reader.countMax) expect(at).toBe(end)
        }
        expect(reader.messages).toEqual(messages)
      }),
    )
  })

  it.each([
    { bytes: 100_000, streams: 8, buffers: 8 },
    { bytes: MEDIUM_VALUE_BYTES_MAX + 100, streams: 3, buffers: 3 },
    { bytes: MEDIUM_VALUE_BYTES_MAX + 200, streams: 5, buffers: 5 + 2 + 2 },
  ])('reuses up to 4 MiB of buffers for $streams streams of $bytes bytes', ({ bytes, streams, buffers }) => {
    const readers = Array.from({ length: streams }, () => new MessageCollector(2 ** 24))
    for (let round = 0; round < 3; round++) {
      const messages = readers.map((_, i) => messageOf(bytes, round * streams + i))
      const framed = messages.map((message) => new MessageWriter().frame(message))
      for (const [i, reader] of readers.entries()) reader.push(framed[i] ?? NOTHING, 0, 1000)
      for (const [i, reader] of readers.entries()) {
        reader.push(framed[i] ?? NOTHING, 1000)
        expect(Buffer.compare(reader.messages[round] ?? NOTHING, messages[i] ?? NOTHING)).toBe(0)
      }
    }
    expect(new Set(readers.flatMap((reader) => [...reader.buffers])).size).toBe(buffers)
  })

  it('assembles a small message in a small buffer, because its receiver may keep that buffer', () => {
    const reader = new MessageCollector(2 ** 24)
    for (const bytes of [MEDIUM_VALUE_BYTES_MAX, 20_000]) {
      reader.buffers.clear()
      const framed = new MessageWriter().frame(messageOf(bytes, 1))
      reader.push(framed, reader.push(framed, 0, 1000))
    }
    expect([...reader.buffers].map(({ byteLength }) => byteLength <= 512 * 1024)).toEqual([true])
  })

  it('returns messages whose `slice` makes a copy, unlike `Buffer.slice`', () => {
    const socketRead = Buffer.from(new MessageWriter().frame(messageOf(3, 7)))
    const kept = read(socketRead)
    socketRead.fill(0)
    expect([...(kept ?? [])]).toEqual([7, 7, 7])
  })
})
