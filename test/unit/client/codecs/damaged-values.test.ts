/** Tests decoding damaged values, which no client of this release writes. */

import { describe, expect, it } from 'vitest'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import { Codec } from '../../../../src/wire/operations.ts'

const values = new ValueCodec({ serializer: 'msgpack', compressFromBytes: 1024, rawBytesMax: 1_000_000 })
const read = (codec: number, bytes: Uint8Array): unknown => values.decode(codec, bytes, 0, bytes.length)

/** Builds a compressed value whose header claims an uncompressed size of `rawBytes`. */
function claiming(rawBytes: number, block: Uint8Array): Uint8Array {
  const w = new ByteWriter(16)
  w.varint(rawBytes)
  w.raw(block)
  return w.toBytes()
}

describe('decoding damaged values', () => {
  it.each([
    ['that declares a size of gigabytes', claiming(2 ** 32, Uint8Array.of(0x10, 0x61))],
    ['that declares a larger size than its bytes can encode', claiming(2000, Uint8Array.of(0x10, 0x61))],
    ['that declares a size above the limit', claiming(1_000_001, new Uint8Array(10_000))],
    ['that is shorter than its declared size', claiming(200, Uint8Array.of(0x10, 0x61))],
    ['without a length prefix', new Uint8Array(0)],
    ['with an unterminated length prefix', new Uint8Array(9).fill(0xff)],
  ])('a compressed value %s is refused without a large allocation', (_, bytes) => {
    const before = process.memoryUsage().arrayBuffers
    expect(() => read(Codec.text | Codec.lz4, bytes)).toThrow(
      expect.objectContaining({ code: 'SERIALIZATION' }),
    )
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(1_000_000)
  })

  it('deeply nested arrays never crash the process', () => {
    for (const depth of [10, 1000, 1_000_000]) {
      const bytes = new Uint8Array(depth + 1).fill(0x91)
      bytes[depth] = 0xc0
      try {
        expect(Array.isArray(read(Codec.msgpack, bytes))).toBe(true)
      } catch (error) {
        expect(error).toMatchObject({ code: 'SERIALIZATION' })
      }
    }
  })

  it('a value that claims billions of elements is refused before they are allocated', () => {
    for (const start of [0xdd, 0xdf]) {
      const bytes = Uint8Array.of(start, 0x7f, 0xff, 0xff, 0xff, 0xc0)
      expect(() => read(Codec.msgpack, bytes)).toThrow(expect.objectContaining({ code: 'SERIALIZATION' }))
    }
  })

  it('two decoded values never share a mutable object', () => {
    const unused = Uint8Array.of(0xc1)
    const first = read(Codec.msgpack, unused) as Record<string, unknown>
    expect(() => Object.assign(first, { secret: 1 })).toThrow(TypeError)
    expect(read(Codec.msgpack, unused)).not.toHaveProperty('secret')
  })
})
