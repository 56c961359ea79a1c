import { isDeepStrictEqual } from 'node:util'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { isPlain } from '../../../../src/client/codecs/plain-value.ts'
import { NEEDS_GRAPH, NO_BUFFER_SPACE, PlainWriter } from '../../../../src/client/codecs/plain-writer.ts'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'
import { packr } from '../../../support/protocol/msgpackr.ts'
import { sized } from '../../../support/runner/test-size.ts'

const newWriter = (): PlainWriter => new PlainWriter((value) => packr.pack(value))

/**
 * Asserts that the writer refuses a value for which `isPlain` is false, and writes the same bytes as msgpackr for any
 * other value.
 */
function expectAsMsgpackr(writer: PlainWriter, value: unknown): void {
  const end = writer.write(value)
  if (!isPlain(value)) expect(end).toBe(NEEDS_GRAPH)
  else expect(writer.bytes.toString('hex', 0, end)).toBe(packr.pack(value).toString('hex'))
}

function roundTrip(value: unknown, codec = newCodec()): unknown {
  codec.encode(value)
  return codec.decode(codec.codec, codec.bytes, codec.start, codec.end)
}

function newCodec(): ValueCodec {
  return new ValueCodec({ serializer: 'msgpack', compressFromBytes: Infinity, rawBytesMax: 2 ** 30 })
}

const text = fc.oneof(
  fc.string({ maxLength: 300, size: 'max' }),
  fc.string({ unit: 'binary', maxLength: 100, size: 'max' }),
  fc.string({ unit: fc.constantFrom('a', 'é', '€', '😀', '\ufffd'), maxLength: 400, size: 'max' }),
)
const leaf = fc.oneof(
  text,
  fc.integer(),
  fc.maxSafeInteger(),
  fc.double(),
  fc.constantFrom(true, false, null, undefined),
  fc.bigInt(),
  fc.date(),
  fc.integer({ min: 0, max: 2 ** 42 }).map((ms) => new Date(ms)),
  fc.uint8Array({ maxLength: 400, size: 'max' }).map((bytes) => Buffer.from(bytes)),
  fc.float64Array(),
)
const notPlain = fc.constantFrom(
  -0,
  '\ud800',
  new Set(),
  new Array(1),
  /a/.exec('a'),
  () => {},
  Symbol.iterator,
)
/**
 * Generates property names, often from a short list. Many objects then share their first properties and differ only in
 * later properties.
 */
const name = fc.oneof(fc.constantFrom('id', 'name', 'names', '', '7', 'é', 'constructor'), fc.string(), text)
const anyValue = fc.letrec<{ value: unknown }>((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.oneof({ arbitrary: leaf, weight: 60 }, { arbitrary: notPlain, weight: 1 }),
    fc.array(tie('value')),
    fc.dictionary(name, tie('value')),
  ),
})).value

describe('PlainWriter', () => {
  it('writes the same bytes as msgpackr for plain values, and refuses other values', async () => {
    const writer = newWriter()
    await fc.assert(
      fc.property(anyValue, (value) => {
        // Writes the value twice, because the second write uses the cached property names.
        expectAsMsgpackr(writer, value)
        expectAsMsgpackr(writer, value)
      }),
      { numRuns: sized(80, 3000) },
    )
  })

  it('chooses the same header as msgpackr on both sides of each size boundary', () => {
    for (const count of [0, 15, 16, 31, 32, 47, 48, 255, 256, 0xffff, 0x1_0000]) {
      const wide = `${'x'.repeat(count % 3)}${'€'.repeat(count / 3)}`
      const names = Object.fromEntries(Array.from({ length: count }, (_, i) => [`n${i}`, 0]))
      // Each value gets a new writer, so that the buffer has to grow during the write.
      for (const value of ['x'.repeat(count), wide, Buffer.alloc(count, 1), new Array(count).fill(1), names])
        expectAsMsgpackr(newWriter(), [value, 1])
    }
    const writer = newWriter()
    for (let bits = 0; bits < 54; bits++) {
      const near = [-1, 0, 1].map((step) => 2 ** bits + step)
      expectAsMsgpackr(writer, [near, near.map((number) => 0 - number)])
    }
    const times = [-1, 0, 1, 999, 1000, 2 ** 32 * 1000 - 1, 2 ** 32 * 1000, Number.NaN]
    expectAsMsgpackr(
      writer,
      times.map((ms) => new Date(ms)),
    )
  })

  it('detects a lone surrogate in a string of any length, as a value and as a property name', () => {
    const writer = newWriter()
    for (const length of [0, 60, 300, 5000]) {
      for (const end of ['\ud83d', '\ude00', '\ude00\ud83d', '\ud83dx', '\ufffd', '😀']) {
        const text = 'x'.repeat(length) + end
        expectAsMsgpackr(writer, [text])
        expectAsMsgpackr(writer, { [text]: 1 })
        expect(roundTrip(text)).toBe(text)
      }
    }
  })

  it('agrees with `isPlain` about prototypes, cycles and shared references', () => {
    const cycle: Record<string, unknown> = {}
    cycle['self'] = cycle
    let shared: unknown[] = []
    for (let i = 0; i < 40; i++) shared = [shared, shared]
    const writer = newWriter()
    for (const value of [
      cycle,
      shared,
      JSON.parse('{"a":1,"__proto__":2}'),
      Object.assign(Object.create(null), { a: 1 }),
      Object.create({ inherited: 1 }),
      new (class extends Array {})(),
      runInNewContext('({ a: [1] })'),
      runInNewContext('Object.prototype.added = 1; ({ a: 1 })'),
    ])
      expectAsMsgpackr(writer, value)
  })

  it('writes an array without a prototype as an array', () => {
    expect(roundTrip({ list: Object.setPrototypeOf([1, 2], null) })).toStrictEqual({ list: [1, 2] })
  })

  it('writes the correct property count when a getter deletes a property', () => {
    const value: Record<string, unknown> = {
      get a() {
        delete value['b']
        return 1
      },
      b: 2,
      c: 3,
    }
    expect(roundTrip(value)).toStrictEqual({ a: 1, c: 3 })
  })

  it('writes a value whose getter encodes other values with the same codec', () => {
    const codec = newCodec()
    const value = {
      first: 'kept',
      get inner() {
        return [roundTrip({ other: 'value' }, codec), roundTrip('text', codec)]
      },
    }
    expect(roundTrip(value, codec)).toStrictEqual({ first: 'kept', inner: [{ other: 'value' }, 'text'] })
  })

  it('delegates values of several MiB to msgpackr instead of growing its own buffer', () => {
    const large = 'x'.repeat(5 * 2 ** 20)
    const writer = newWriter()
    for (const value of [large, { large }, [Buffer.from(large)], [new Uint8Array(large.length)]]) {
      expect(writer.write(value)).toBe(NO_BUFFER_SPACE)
      expect(isDeepStrictEqual(roundTrip(value), value)).toBe(true)
    }
    expect(roundTrip(`${large}\ud800`) === `${large}\ud800`).toBe(true)
    expect(writer.bytes.length).toBeLessThan(2 ** 20)
  })
})
