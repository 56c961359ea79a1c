/** Compares the JavaScript implementations of LZ4 with lz4-napi, on generated content and on damaged blocks. */

import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import * as native from 'lz4-napi'
import { describe, expect, it } from 'vitest'
import * as portable from '../../../../src/client/codecs/lz4-block.ts'
import { isValidBlock, Lz4Reader } from '../../../../src/node/gateway/lz4-reader.ts'
import { isFull } from '../../../support/runner/test-size.ts'

const numRuns = isFull ? 5000 : 200

/** Lengths near the limits of the format: the token, a length byte, the end of a block and the largest offset. */
const length = fc.oneof(
  { weight: 20, arbitrary: fc.nat(40) },
  { weight: 5, arbitrary: fc.integer({ min: 260, max: 280 }) },
  { weight: 1, arbitrary: fc.integer({ min: 65_520, max: 65_550 }) },
)

/** Content in which noise alternates with repetitions of what came before. */
const content = fc.array(fc.tuple(length, length, length, fc.integer()), { maxLength: 8 }).map((parts) => {
  const bytes = Buffer.alloc(parts.reduce((sum, [noise, repeated]) => sum + noise + repeated, 0))
  let at = 0
  for (let [noise, repeated, offset, state] of parts) {
    for (; noise > 0; noise--) {
      state = (Math.imul(state, 1_664_525) + 1_013_904_223) | 0
      bytes[at++] = state >>> 24
    }
    for (; repeated > 0; repeated--, at++) bytes[at] = bytes[at - offset] ?? 0
  }
  return bytes
})

const NOISE = createHash('shake128', { outputLength: 65_536 }).digest()

/** Returns the content, or undefined if the client would refuse the block. */
function contentOf(lz4: Pick<typeof portable, 'uncompressSync'>, block: Buffer): Buffer | undefined {
  try {
    const raw = lz4.uncompressSync(block)
    return raw.length === block.readUInt32LE(0) ? raw : undefined
  } catch {
    return undefined
  }
}

describe('LZ4 without the native package', () => {
  it('reads and writes the blocks of lz4-napi', async () => {
    await fc.assert(
      fc.property(content, (raw) => {
        const own = portable.compressSync(raw)
        expect(native.uncompressSync(own).equals(raw)).toBe(true)
        expect(portable.uncompressSync(own).equals(raw)).toBe(true)
        expect(portable.uncompressSync(native.compressSync(raw)).equals(raw)).toBe(true)
      }),
      { numRuns },
    )
  })

  it('reads a block in pieces of any sizes, and can skip some of them', async () => {
    const pieces = fc.array(fc.tuple(fc.oneof(length, fc.nat(200_000)), fc.boolean()), { maxLength: 20 })
    await fc.assert(
      fc.property(content, fc.constantFrom(0, 1, 65_535, 65_536), pieces, (part, period, steps) => {
        const raw = period === 0 ? part : Buffer.alloc(250_000, Buffer.concat([part, NOISE], period))
        const reader = new Lz4Reader(native.compressSync(raw).subarray(4))
        let at = 0
        for (const [bytesMax, isSkipped] of [...steps, [raw.length, false] as const]) {
          const expected = raw.subarray(at, at + bytesMax)
          const piece = isSkipped ? undefined : Buffer.alloc(expected.length)
          reader.read(expected.length, piece)
          expect(piece?.equals(expected) ?? true).toBe(true)
          at += expected.length
        }
      }),
      { numRuns },
    )
  })

  it('returns the content in memory of its own, as lz4-napi does', () => {
    for (const lz4 of [native, portable])
      expect(lz4.uncompressSync(lz4.compressSync(Buffer.alloc(3000))).buffer.byteLength).toBe(3000)
  })

  it('ends each block with five literals, as the format requires', () => {
    for (let count = 5; count < 40; count++) {
      const block = portable.compressSync(Buffer.alloc(count, 7))
      expect([...block.subarray(-5)]).toEqual([7, 7, 7, 7, 7])
    }
  })

  it('compresses about as well as lz4-napi, also beyond its shared buffer', () => {
    for (const count of [50, 20_000]) {
      const rows = Array.from({ length: count }, (_, id) => ({
        id,
        name: `product ${id * 7919}`,
        stock: id % 13,
      }))
      const raw = Buffer.from(JSON.stringify(rows))
      const block = portable.compressSync(raw)
      expect(block.length).toBeLessThan(1.2 * native.compressSync(raw).length)
      expect(native.uncompressSync(block).equals(raw)).toBe(true)
    }
  })

  it('refuses the same damaged blocks as lz4-napi, and reads the same bytes from the others', async () => {
    const edits = fc.array(fc.tuple(fc.nat(), fc.oneof(fc.nat(255), fc.constantFrom(0, 15, 240, 255))), {
      maxLength: 3,
    })
    await fc.assert(
      fc.property(content, edits, fc.nat(8), fc.integer({ min: -2, max: 2 }), (raw, changes, cut, longer) => {
        const whole = Buffer.from(native.compressSync(raw))
        for (const [at, byte] of changes) whole[4 + (at % (whole.length - 4))] = byte
        if (cut === 0) whole.writeUInt32LE(Math.max(0, raw.length + longer))
        const block = whole.subarray(0, Math.max(4, whole.length - Math.max(0, cut - 5)))
        const expected = contentOf(native, block)
        expect(contentOf(portable, block)).toEqual(expected)
        expect(isValidBlock(block.subarray(4), block.readUInt32LE(0))).toBe(expected !== undefined)
      }),
      { numRuns: 5 * numRuns },
    )
  })
})
