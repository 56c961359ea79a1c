import { isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { NOT_PLAIN, PlainReader, type ReadElement } from '../../../../src/client/codecs/plain-reader.ts'
import { packr } from '../../../support/protocol/msgpackr.ts'
import { sized } from '../../../support/runner/test-size.ts'

const readElement: ReadElement = (bytes, start, end) => packr.unpack(bytes, { start, end })

/** Reads the bytes from the middle of a larger buffer, as a frame would hold them. */
function readInside(reader: PlainReader, bytes: Uint8Array): unknown {
  const frame = Buffer.concat([Buffer.from([0xff, 0xa5, 0x01]), bytes, Buffer.from([0x81, 0xa1, 0x61])])
  return reader.read(frame, 3, 3 + bytes.length)
}

function roundTrip(value: unknown, reader: PlainReader = new PlainReader(readElement)): unknown {
  return readInside(reader, packr.pack(value))
}

const leaf = fc.oneof(
  fc.string({ unit: 'grapheme', maxLength: 80 }),
  fc.string({ maxLength: 300 }),
  fc.integer(),
  fc.maxSafeInteger(),
  fc.double(),
  fc.boolean(),
  fc.constant(null),
  fc.constant(undefined),
  fc.bigInt(),
  fc.date({ noInvalidDate: true }),
  fc.integer({ min: 0, max: 2 ** 42 }).map((ms) => new Date(ms)),
  fc.uint8Array({ maxLength: 400 }),
  fc.uint8Array({ maxLength: 400 }).map((bytes) => Buffer.from(bytes)),
  fc.float64Array({ maxLength: 10 }),
)
const anyValue = fc.letrec<{ value: unknown }>((tie) => ({
  value: fc.oneof(
    { maxDepth: 5 },
    leaf,
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(
      fc.string({ maxLength: 40 }).filter((key) => key !== '__proto__'),
      tie('value'),
      { maxKeys: 20 },
    ),
    fc.record({ id: fc.integer(), name: fc.string(), next: tie('value') }),
    fc.record({ id: fc.integer(), kind: fc.string() }),
  ),
})).value

describe('PlainReader', () => {
  it('decodes valid MessagePack to the same values as msgpackr does', async () => {
    const reader = new PlainReader(readElement)
    await fc.assert(
      fc.property(anyValue, (value) => {
        const bytes = packr.pack(value)
        expect(readInside(reader, bytes)).toStrictEqual(packr.unpack(bytes))
      }),
      { numRuns: sized(200, 2000) },
    )
  })

  it('either decodes damaged bytes as msgpackr does, or declines them with `NOT_PLAIN`', async () => {
    const reader = new PlainReader(readElement)
    const damage = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 })), {
      minLength: 1,
      maxLength: 4,
    })
    await fc.assert(
      fc.property(anyValue, damage, fc.nat(4), (value, changes, cut) => {
        const whole = Buffer.from(packr.pack(value))
        for (const [at, byte] of changes) whole[at % whole.length] = byte
        const bytes = whole.subarray(0, Math.max(1, whole.length - cut))
        const actual = readInside(reader, bytes)
        if (actual !== NOT_PLAIN) expect(actual).toStrictEqual(packr.unpack(bytes))
      }),
      { numRuns: sized(200, 5000) },
    )
  })

  it('preserves the order of properties, and non-ASCII text', () => {
    const value = { z: 'ß', '2': 'zwei', a: '日本語', '': '\u0000', '10': '😀', é: 'plain', b: '\ufeffx' }
    const actual = roundTrip(value) as object
    expect(actual).toStrictEqual(value)
    expect(Object.keys(actual)).toEqual(Object.keys(value))
    expect(Object.getPrototypeOf(actual)).toBe(Object.prototype)
  })

  it('delegates to msgpackr only the elements that it cannot decode itself', () => {
    const elements = vi.fn(readElement)
    const reader = new PlainReader(elements)
    const value = {
      a: [1, -1, 300, 70_000, 5e9, 0.5, -200, -40_000, -3e9],
      b: 'x'.repeat(300),
      c: [true, false, null, new Date(5), new Date(5000)],
    }
    expect(roundTrip(value, reader)).toStrictEqual(value)
    expect(elements).not.toHaveBeenCalled()
    const other = {
      a: new Date(-5),
      b: Buffer.from('x'),
      c: undefined,
      d: 2n ** 70n,
      e: new Float64Array([1]),
    }
    expect(roundTrip(other, reader)).toStrictEqual(other)
    expect(elements).toHaveBeenCalledTimes(5)
  })

  it('distinguishes objects whose first property names are the same', () => {
    const reader = new PlainReader(readElement)
    const kinds = [{ a: 1, b: 2 }, { a: 1, bc: 2 }, { a: 1 }, { b: 2, a: 1 }, { a: 1, b: { a: 1, c: 3 } }]
    for (let round = 0; round < 3; round++) {
      for (const kind of kinds) expect(roundTrip(kind, reader)).toStrictEqual(kind)
    }
  })

  it('reads objects that are used as maps, with many different property names', () => {
    const reader = new PlainReader(readElement)
    for (let round = 0; round < 200; round++) {
      const map = Object.fromEntries(Array.from({ length: 30 }, (_, i) => [`key ${round} ${i}`, { id: i }]))
      expect(roundTrip(map, reader)).toStrictEqual(map)
    }
    expect(roundTrip({ id: 1, name: 'n' }, reader)).toStrictEqual({ id: 1, name: 'n' })
  })

  it('reads a long array of objects that have differing properties and non-ASCII text', () => {
    const rows = Array.from({ length: 4000 }, (_, id) => ({
      id,
      name: `${id % 7 === 0 ? 'Größe' : 'product'} number ${id}`,
      ...(id % 3 === 0 ? { seller: { id, [`n${id % 40}`]: null } } : {}),
      ...(id > 3000 ? { ['long'.repeat(20)]: 1, last: true } : {}),
    }))
    expect(JSON.stringify(roundTrip(rows))).toBe(JSON.stringify(rows))
  })

  it('reads long strings, arrays and buffers, and objects with many properties', () => {
    const long = ['x'.repeat(70_000), '€'.repeat(70_000), new Array(70_000).fill(1), Buffer.alloc(70_000, 1)]
    const value = [...long, Object.fromEntries(Array.from({ length: 300 }, (_, i) => [`n${i}`, i]))]
    expect(isDeepStrictEqual(roundTrip(value), value)).toBe(true)
  })

  it('reads a cached property name at the very end of a buffer', () => {
    const reader = new PlainReader(readElement)
    for (const key of ['a', 'a', 'b', 'abcd', 'abcd', 'abce']) {
      const bytes = Buffer.from(packr.pack({ [key]: 1 }))
      expect(reader.read(bytes, 0, bytes.length)).toStrictEqual({ [key]: 1 })
    }
  })

  it.each([
    ['a property name that is not a string', [0x81, 0x01, 0x02]],
    ['the property name __proto__', [0x81, 0xa9, ...Buffer.from('__proto__'), 0x80]],
    ['an unknown extension', [0xd4, 0x05, 0x00]],
    ['a record definition', [0xd4, 0x72, 0x40, 0x91, 0xa1, 0x61, 0x01]],
    ['trailing bytes after the value', [0x01, 0x01]],
    ['a string that is cut short', [0xa5, 0x61]],
    ['an array that is cut short', [0xdc, 0xff, 0xff, 0x01]],
    ['an object that is cut short', [0xde, 0xff, 0xff, 0xa1, 0x61]],
    ['an array that declares 2^32 − 1 elements', [0xdd, 0xff, 0xff, 0xff, 0xff]],
    ['nothing', []],
    ['an unassigned type byte', [0xc1]],
    ['arrays that are nested too deeply', [...new Array<number>(100).fill(0x91), 0x01]],
  ])('returns `NOT_PLAIN` for %s', (_, bytes) => {
    expect(readInside(new PlainReader(readElement), Uint8Array.from(bytes))).toBe(NOT_PLAIN)
  })

  it('reads the next value correctly after returning `NOT_PLAIN`', () => {
    const reader = new PlainReader(readElement)
    expect(readInside(reader, Uint8Array.from([0x91, 0x91, 0xc1]))).toBe(NOT_PLAIN)
    expect(roundTrip({ a: [{ b: 1 }] }, reader)).toStrictEqual({ a: [{ b: 1 }] })
  })
})
