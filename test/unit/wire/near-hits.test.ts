import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { readNearHits, writeNearHits } from '../../../src/wire/near-hits.ts'

const regions = [{ regionId: 2, hits: 9, absent: 3 }]
const keys = [{ regionId: 2, key: Uint8Array.of(0x6b), hits: 5 }]

it.each([
  [6, '', { regions: [], keys: [] }],
  [8, '0002016b05', { regions: [], keys }],
  [9, '000102090302016b05', { regions, keys }],
])('a report of near cache hits contains only the fields of protocol version %i', (version, hex, known) => {
  const w = new ByteWriter()
  writeNearHits(w, { regions, keys }, version)
  const bytes = w.toBytes()
  expect(Buffer.from(bytes).toString('hex')).toBe(hex)
  expect(readNearHits(new ByteReader(bytes.subarray(1)), version)).toEqual(known)
})

it('a report of near cache hits is refused if it lists too many regions', () => {
  expect(() => readNearHits(new ByteReader(Uint8Array.of(0xff, 0x7f)), 9)).toThrow('16383 regions')
})
