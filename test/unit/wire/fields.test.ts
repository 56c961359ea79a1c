import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { readMessage, writeMessage } from '../../../src/wire/fields.ts'

const FIELDS = {
  count: 'varint',
  position: 'uint48',
  isLast: 'flag',
  name: { text: 4 },
  parts: { list: { part: 'varint', bytes: 'blob' }, max: 2 },
} as const

const message = {
  count: 300,
  position: 2 ** 40,
  isLast: true,
  name: 'node',
  parts: [{ part: 1, bytes: Uint8Array.of(7, 8) }],
}

function written(of: Partial<typeof message> = {}): Uint8Array {
  const w = new ByteWriter()
  writeMessage(w, FIELDS, { ...message, ...of })
  return w.toBytes()
}
const read = (bytes: Uint8Array) => readMessage(new ByteReader(bytes), FIELDS)

it('fields are written in their order, without names', () => {
  expect([...written()]).toEqual([0xac, 2, 0, 0, 0, 0, 0, 1, 1, 4, ...Buffer.from('node'), 1, 1, 2, 7, 8])
  expect(read(written())).toEqual(message)
})

it('a message that ends early, goes on, or exceeds a limit is refused', () => {
  const bytes = written()
  for (let length = 0; length < bytes.length; length++)
    expect(() => read(bytes.subarray(0, length))).toThrow(expect.objectContaining({ code: 'PROTOCOL_ERROR' }))
  expect(() => read(Uint8Array.of(...bytes, 0))).toThrow(/behind the end/)
  expect(() => read(bytes.with(8, 2))).toThrow(/flag/)
  expect(() => read(written({ name: 'node1' }))).toThrow(/a string of 5 bytes exceeds the 4/)
  const part = { part: 1, bytes: Uint8Array.of() }
  expect(() => read(written({ parts: [part, part, part] }))).toThrow(/a list of 3 exceeds the 2/)
})
