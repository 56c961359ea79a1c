/**
 * The codec frees LZ4's buffers explicitly. These tests check that it never frees bytes that a decoded value still
 * uses.
 */

import { deserialize, serialize } from 'node:v8'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { ValueCodec, type ValueCodecOptions } from '../../../../src/client/codecs/value-codec.ts'
import { lz4 } from '../../../../src/client/late-packages.ts'
import { freeBytes } from '../../../../src/kernel/memory/free-buffer.ts'
import { Codec } from '../../../../src/wire/operations.ts'

const CAN_FREE = 'transfer' in ArrayBuffer.prototype

describe.each([2000, 70_000])('a compressed value of about %i bytes', (length) => {
  const text = 'ab€'.repeat(length / 5)
  const arrays = {
    buffer: Buffer.alloc(length, 7),
    floats: new Float64Array(9).fill(0.5),
    bytes: Uint8Array.of(1),
  }

  it.each<[string, ValueCodecOptions['serializer'], unknown, boolean]>([
    ['a string', 'msgpack', text, true],
    ['JSON', 'json', { text }, true],
    ['nested typed arrays', 'msgpack', arrays, true],
    [
      'an object graph',
      'msgpack',
      new Map<unknown, unknown>([
        [text, arrays],
        [1, arrays.floats.buffer],
      ]),
      true,
    ],
    ['a Buffer', 'msgpack', arrays.buffer, false],
    ['the buffer views of a custom serializer', { encode: serialize, decode: deserialize }, arrays, false],
  ])('the codec frees its unused buffers without damaging %s', async (_name, serializer, value, freesRaw) => {
    const uncompress = vi.spyOn(lz4(), 'uncompressSync')
    onTestFinished(() => uncompress.mockRestore())
    const codec = new ValueCodec({ serializer, compressFromBytes: 1024, rawBytesMax: 2 ** 20 })
    const roundTrip = () => {
      codec.encode(value)
      expect(codec.codec & Codec.lz4).toBe(Codec.lz4)
      return {
        compressed: codec.bytes,
        decoded: codec.decode(codec.codec, codec.bytes, codec.start, codec.end),
      }
    }
    const [first, second] = [roundTrip(), roundTrip()]
    await Promise.resolve()
    expect([first.decoded, second.decoded, roundTrip().decoded]).toEqual([value, value, value])
    expect(first.compressed.length === 0).toBe(CAN_FREE)
    expect(uncompress.mock.results[0]?.value.length === 0).toBe(CAN_FREE && freesRaw)
  })
})

it('`freeBytes` does not free memory that is shared or cannot be detached', () => {
  const views = [new Uint8Array(100).subarray(0, 50), new Uint8Array(new SharedArrayBuffer(50))]
  for (const view of views) freeBytes(view)
  expect(views.map(({ length }) => length)).toEqual([50, 50])
})
