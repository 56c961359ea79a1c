import { expect, it } from 'vitest'
import { TagInvalidations } from '../../../src/engine/tag-invalidations.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'

const HASH = 7

/**
 * Returns a serialized tag invalidation. The tag was invalidated at 1,000 ms, and stale reads of its entries are
 * allowed until 1,500 ms.
 */
function written() {
  const tags = new TagInvalidations()
  tags.add({ regionId: 0, tag: Uint8Array.of(1), sequence: 1, timeMs: 1000, graceMaxMs: 500 }, HASH, 0)
  const w = new ByteWriter(64)
  tags.write(w)
  return w.toBytes()
}

it('serializing a tag invalidation preserves the end time for stale reads', () => {
  const copy = TagInvalidations.read(new ByteReader(written()))
  expect(copy.invalidatedMs(HASH, true, 1499)).toBe(0)
  expect(copy.invalidatedMs(HASH, true, 1500)).toBe(1000)
})

it('a tag invalidation that was serialized without an end time allows stale reads indefinitely', () => {
  const copy = TagInvalidations.read(new ByteReader(written().subarray(0, -8)))
  expect(copy.invalidatedMs(HASH, true, 1e12)).toBe(0)
  expect(copy.invalidatedMs(HASH, false, 1001)).toBe(1000)
})
