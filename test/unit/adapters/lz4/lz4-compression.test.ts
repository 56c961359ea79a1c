import { randomBytes } from 'node:crypto'
import { expect, it } from 'vitest'
import { lz4Compression } from '../../../../src/adapters/lz4/lz4-compression.ts'

const text = (bytes: number, seed: number): Uint8Array =>
  Uint8Array.from({ length: bytes }, (_, i) => 65 + (((i >> 5) * seed) % 26))

it('releasing the buffer of one LZ4-compressed record does not corrupt the other records', async () => {
  const raws = Array.from({ length: 40 }, (_, i) => text(i % 10 === 0 ? 700_000 + i : 1000 * (i + 1), i + 1))
  const packed = await Promise.all(raws.map((raw) => lz4Compression.pack(raw)))
  for (const [i, raw] of raws.entries()) {
    expect(Buffer.compare(await lz4Compression.unpack(packed[i]?.bytes as Uint8Array), raw)).toBe(0)
    packed[i]?.release()
  }
})

it('lz4Compression.pack returns undefined for incompressible data', async () => {
  expect(await lz4Compression.pack(randomBytes(100_000))).toBeUndefined()
})
