import { compressSync } from 'lz4-napi'
import { expect, it } from 'vitest'
import { compress, decompress } from '../../../../src/client/codecs/compression.ts'
import { ByteReader } from '../../../../src/kernel/bytes.ts'
import { integerBetween, SeededRandom } from '../../../../src/kernel/random.ts'

it("the client compresses every value that LZ4 can shrink, wherever the value's repeated bytes are", () => {
  const random = new SeededRandom(1)
  const between = (from: number, to: number): number => integerBetween(random, from, to)
  let compressed = 0
  for (let i = 0; i < 400; i++) {
    const raw = Buffer.alloc(between(1000, 20_000)).map(() => between(0, 255)) as Buffer
    const [from, length] = [between(0, raw.length), between(0, raw.length >> 1)]
    raw.copyWithin(between(0, raw.length), from, from + length)
    const stored = compress(raw)
    if (compressSync(raw).length < raw.length) expect(stored, `value ${i}`).toBeDefined()
    if (stored === undefined) continue
    compressed++
    expect(decompress(new ByteReader(stored), raw.length)).toEqual(raw)
  }
  expect(compressed).toBeGreaterThan(100)
})
