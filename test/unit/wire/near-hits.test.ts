import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { readNearHits, writeNearHits } from '../../../src/wire/near-hits.ts'

const regions = [{ regionId: 2, hits: 9, absent: 3 }]
const keys = [{ regionId: 2, key: Uint8Array.of(0x6b), hits: 5 }]

it('a report of near cache hits has the totals of the regions, and then the keys', () => {
  const w = new ByteWriter()
  writeNearHits(w, { regions, keys })
  const bytes = w.toBytes()
  expect(Buffer.from(bytes).toString('hex')).toBe('000102090302016b05')
  expect(readNearHits(new ByteReader(bytes.subarray(1)))).toEqual({ regions, keys })
})

it('a report of near cache hits is refused if it lists too many regions', () => {
  expect(() => readNearHits(new ByteReader(Uint8Array.of(0xff, 0x7f)))).toThrow('16383 regions')
})
