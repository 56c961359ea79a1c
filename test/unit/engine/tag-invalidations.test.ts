import { expect, it } from 'vitest'
import { TagInvalidations } from '../../../src/engine/tag-invalidations.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'

const HASH = 7

/**
 * Returns the serialized state for one tag that was invalidated at 1,000 ms, and whose entries may be read as stale
 * until 1,500 ms.
 */
function written() {
  const tags = new TagInvalidations()
  tags.add({ regionId: 0, tag: Uint8Array.of(1), sequence: 1, timeMs: 1000, graceMaxMs: 500 }, HASH, 0)
  const w = new ByteWriter(64)
  tags.write(w)
  return w.toBytes()
}

it("a deserialized tag invalidation still records how long the tag's entries may be read as stale", () => {
  const copy = TagInvalidations.read(new ByteReader(written()))
  expect(copy.invalidatedMs(HASH, true, 1499)).toBe(0)
  expect(copy.invalidatedMs(HASH, true, 1500)).toBe(1000)
})

it('invalidated entries stay readable as stale if the serialized invalidation has no end time for stale reads', () => {
  const copy = TagInvalidations.read(new ByteReader(written().subarray(0, -8)))
  expect(copy.invalidatedMs(HASH, true, 1e12)).toBe(0)
  expect(copy.invalidatedMs(HASH, false, 1001)).toBe(1000)
})
