import fc from 'fast-check'
import { compressSync, uncompressSync } from 'lz4-napi'
import { describe, expect, it } from 'vitest'
import { BlockDecoder } from '../../../../src/client/codecs/lz4-block.ts'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'
import { sized } from '../../../support/test-size.ts'

/** Runs of repeated pieces: literals and matches of all lengths, with overlapping copies. */
const content = fc
  .array(fc.tuple(fc.uint8Array({ minLength: 1, maxLength: 20 }), fc.nat(600)), {
    minLength: 1,
    maxLength: 8,
  })
  .chain((runs) =>
    fc
      .uint8Array({ maxLength: 600, size: 'max' })
      .map((noise) =>
        Buffer.concat([noise, ...runs.map(([piece, length]) => Buffer.alloc(length + 1, piece))]),
      ),
  )

describe('BlockDecoder', () => {
  const decoder = new BlockDecoder()

  it('gives back what lz4-napi compressed, and accepts no other length', () => {
    fc.assert(
      fc.property(content, (raw) => {
        const block = compressSync(raw).subarray(4)
        expect(decoder.decode(block, raw.length - 1)).toBe(false)
        expect(decoder.decode(block, raw.length + 1)).toBe(false)
        expect(decoder.decode(block, raw.length)).toBe(true)
        expect(raw.equals(decoder.bytes.subarray(0, raw.length))).toBe(true)
      }),
      { numRuns: sized(100, 2000) },
    )
  })

  it('reads a damaged block as lz4-napi does, or not at all', () => {
    const damage = fc.array(fc.tuple(fc.nat(), fc.oneof(fc.nat(255), fc.constantFrom(0, 255))), {
      maxLength: 3,
    })
    fc.assert(
      fc.property(content, damage, fc.nat(1), (raw, changes, cut) => {
        const whole = compressSync(raw)
        for (const [at, byte] of changes)
          whole[whole.length - 1 - (at % Math.min(60, whole.length - 4))] = byte
        const prefixed = whole.subarray(0, whole.length - cut)
        if (!decoder.decode(prefixed.subarray(4), raw.length)) return
        expect(uncompressSync(prefixed).equals(decoder.bytes.subarray(0, raw.length))).toBe(true)
      }),
      { numRuns: sized(200, 4000) },
    )
  })

  it.each([
    ['a match before the beginning', [0x10, 1, 2, 0, 0x00], 5],
    ['a match at offset 0', [0x10, 1, 0, 0, 0x00], 5],
    ['literals beyond the end', [0x50, 1], 5],
    ['a length that never ends', [0xf0, ...new Array<number>(8191).fill(255)], 8192],
    ['a match without literals after it', [0x10, 1, 1, 0], 5],
  ])('refuses %s', (_, block, rawBytes) => {
    expect(decoder.decode(Uint8Array.from(block), rawBytes)).toBe(false)
  })

  it('shares its buffer with no value', () => {
    const codec = new ValueCodec({ serializer: 'msgpack', compressFromBytes: 1024, rawBytesMax: 2 ** 20 })
    const valuesOf = (fill: number): unknown[] => [
      Buffer.alloc(2000, fill),
      { bytes: Buffer.alloc(2000, fill), floats: new Float64Array(100).fill(fill) },
      new Map([[1, new Uint8Array(2000).fill(fill).buffer]]),
    ]
    const values = [...valuesOf(1), ...valuesOf(2)]
    const read = values.map((value) => {
      codec.encode(value)
      return codec.decode(codec.codec, codec.bytes, codec.start, codec.end)
    })
    expect(read).toStrictEqual(values)
  })
})
