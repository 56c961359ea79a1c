import { expect, it } from 'vitest'
import { HASH_CODEC } from '../../../src/client/codecs/raw-value.ts'
import { DecodedHashes } from '../../../src/proxy/data/decoded-hashes.ts'
import { Hash } from '../../../src/proxy/data/hash.ts'
import { DECODED_HASHES_BYTES_MAX } from '../../../src/proxy/limits.ts'

const value = 'x'.repeat(1000)
const hash = new Hash().with(new Map(Array.from({ length: 1000 }, (_, i) => [String(i), value])), {})

it('the cache of decoded Redis hashes finds a hash only by the exact bytes from which it was decoded', () => {
  const hashes = new DecodedHashes()
  const stored = Buffer.of(1, 2)
  hashes.keep(HASH_CODEC, stored, hash)
  expect(hashes.find(HASH_CODEC, stored.fill(3))).toBeUndefined()
  expect(hashes.find(HASH_CODEC, Buffer.of(1, 2))).toBe(hash)
})

it('the cache of decoded Redis hashes evicts its oldest hashes at the byte limit', () => {
  const hashes = new DecodedHashes()
  const all = Array.from({ length: 100 }, (_, i) => Buffer.alloc(i))
  for (const stored of all.flatMap((one) => [one, one])) hashes.keep(HASH_CODEC, stored, hash)
  const kept = all.filter((stored) => hashes.find(HASH_CODEC, stored))
  expect(kept).toEqual(all.slice(-kept.length))
  expect(kept.length * hash.bytes).toBeLessThan(DECODED_HASHES_BYTES_MAX)
})
