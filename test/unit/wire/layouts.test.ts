import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import {
  blob,
  checked,
  flag,
  list,
  optional,
  requireEnd,
  struct,
  text,
  uint48,
  union,
  varint,
} from '../../../src/wire/layouts.ts'

const message = {
  count: 300,
  position: 2 ** 40,
  isLast: true,
  name: 'node',
  parts: [{ part: 1, bytes: Uint8Array.of(7, 8) as Uint8Array }] as readonly {
    part: number
    bytes: Uint8Array
  }[],
}

const MESSAGE = struct<typeof message>({
  count: checked(
    varint,
    (count) => count > 0,
    () => 'the count is 0',
  ),
  position: uint48,
  isLast: flag,
  name: text(4),
  parts: list(struct({ part: varint, bytes: blob }), 'parts', 2),
})

function written(of: Partial<typeof message> = {}): Uint8Array {
  const w = new ByteWriter()
  MESSAGE.write(w, { ...message, ...of })
  return w.toBytes()
}

function read(bytes: Uint8Array) {
  const r = new ByteReader(bytes)
  return requireEnd(r, MESSAGE.read(r))
}

it('a struct layout writes its fields in declaration order, without their names', () => {
  expect([...written()]).toEqual([0xac, 2, 0, 0, 0, 0, 0, 1, 1, 4, ...Buffer.from('node'), 1, 1, 2, 7, 8])
  expect(read(written())).toEqual(message)
})

it('a message that is truncated, has trailing bytes, or exceeds a limit is refused', () => {
  const bytes = written()
  for (let length = 0; length < bytes.length; length++)
    expect(() => read(bytes.subarray(0, length))).toThrow(expect.objectContaining({ code: 'PROTOCOL_ERROR' }))
  expect(() => read(Uint8Array.of(...bytes, 0))).toThrow(/trailing bytes/)
  expect(() => read(bytes.with(8, 2))).toThrow(/flag/)
  expect(() => read(written({ count: 0 }))).toThrow('the count is 0')
  expect(() => read(written({ name: 'node1' }))).toThrow(/a string of 5 bytes exceeds the 4/)
  const part = { part: 1, bytes: Uint8Array.of() }
  expect(() => read(written({ parts: [part, part, part] }))).toThrow('3 parts; at most 2 are allowed')
})

it('a union begins with the code of its variant, and an unknown code is refused', () => {
  type Shape = { kind: 'dot' } | { kind: 'line'; length: number | undefined }
  const shapes = list(
    union<Shape, 'kind'>('kind', 'shape', { dot: [4, {}], line: [9, { length: optional(varint) }] }),
    'shapes',
  )
  const all: Shape[] = [{ kind: 'dot' }, { kind: 'line', length: 7 }, { kind: 'line', length: undefined }]
  const w = new ByteWriter()
  shapes.write(w, all)
  expect([...w.toBytes()]).toEqual([3, 4, 9, 1, 7, 9, 0])
  expect(shapes.read(new ByteReader(w.toBytes()))).toEqual(all)
  expect(() => shapes.read(new ByteReader(Uint8Array.of(1, 5)))).toThrow(/unknown shape 5: .*upgrade/)
})
