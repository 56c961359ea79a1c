import { deepStrictEqual } from 'node:assert/strict'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type EntryLine, EntryLines, endLine, headLine } from '../../../../src/admin/export/entry-line.ts'
import { compress } from '../../../../src/client/codecs/compression.ts'
import { RawValue } from '../../../../src/client/codecs/raw-value.ts'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'
import type { Entry } from '../../../../src/client/operations/entry.ts'
import { Codec } from '../../../../src/wire/operations.ts'
import { isFull, sized } from '../../../support/runner/test-size.ts'

const RAW_BYTES_MAX = 64 * 1024 * 1024
const lines = new EntryLines()

function codecOf(serializer: 'msgpack' | 'json', compressFromBytes = 1024): ValueCodec {
  return new ValueCodec({ serializer, compressFromBytes, rawBytesMax: RAW_BYTES_MAX })
}

function stored(value: unknown, codec: ValueCodec = codecOf('msgpack')): RawValue {
  codec.encode(value)
  return new RawValue(codec.codec, new Uint8Array(codec.bytes.subarray(codec.start, codec.end)))
}

function loaded({ codec, bytes }: RawValue): unknown {
  return codecOf('msgpack').decode(codec, bytes, 0, bytes.length)
}

function entryOf(value: RawValue, more: Partial<Entry<RawValue>> = {}): Entry<RawValue> {
  return {
    value,
    version: { partitionEpoch: 3, sequence: 42 },
    valueVersion: { partitionEpoch: 3, sequence: 42 },
    createdAt: 1000,
    expiresAt: undefined,
    ttlRemaining: undefined,
    tags: [],
    stale: false,
    ...more,
  }
}

function write(value: RawValue, more: Partial<Entry<RawValue>> = {}): string {
  return lines.write('default', 'k', entryOf(value, more), false)
}

function read(text: string): EntryLine {
  const line = lines.read(text, 5000)
  if (line.kind !== 'entry') throw new Error(`a line of kind ${line.kind}`)
  return line
}

/**
 * Returns the codec and the decompressed bytes for comparison, because equal values may be stored compressed or not.
 */
function plain({ codec, bytes }: RawValue): [number, unknown] {
  return codec & Codec.lz4
    ? [codec & ~Codec.lz4, loaded(new RawValue(Codec.bytes | Codec.lz4, bytes))]
    : [codec, new Uint8Array(bytes)]
}

describe('the export line of an entry', () => {
  it('has the documented format', () => {
    const value = stored({ name: 'Ada' })
    expect(write(value)).toBe('{"region":"default","key":"k","value":{"name":"Ada"}}\n')
    const more = { expiresAt: 1.8e12, tags: ['users'] }
    const expected =
      '{"region":"default","key":"k","value":{"name":"Ada"},"expiresAt":"2027-01-15T08:00:00.000Z","tags":["users"]'
    expect(write(value, more)).toBe(`${expected}}\n`)
    expect(lines.write('default', 'k', entryOf(value, more), true)).toBe(
      `${expected},"version":[3,42],"createdAt":"1970-01-01T00:00:01.000Z"}\n`,
    )
    expect(read(`${expected}}`)).toMatchObject({ expiresAtMs: 1.8e12, tags: ['users'], region: 'default' })
  })

  it('represents counters, JSON values and values of custom serializers', () => {
    const counter = new RawValue(Codec.counter, new Uint8Array(new Float64Array([7]).buffer).reverse())
    const five = read('{"key":"k","value":7,"form":"counter"}').value
    expect(five.codec).toBe(Codec.counter)
    expect([0, 1].map((turn) => write(turn ? counter : five))).toContain(
      '{"region":"default","key":"k","value":7,"form":"counter"}\n',
    )
    const json = stored({ $date: 1, n: { $map: 2 } }, codecOf('json'))
    expect(write(json)).toBe(
      '{"region":"default","key":"k","value":{"$date":1,"n":{"$map":2}},"form":"json"}\n',
    )
    expect(plain(read(write(json)).value)).toEqual(plain(json))
    const custom = new RawValue(Codec.custom, new Uint8Array([1, 2, 255]))
    expect(write(custom)).toBe('{"region":"default","key":"k","stored":{"codec":5,"base64":"AQL/"}}\n')
    expect(read(write(custom)).value).toEqual(new RawValue(Codec.custom, Buffer.from([1, 2, 255])))
  })

  it('preserves the raw bytes of values that this client would never write', () => {
    const bytes = (...all: number[]): Uint8Array => new Uint8Array(all)
    const odd: readonly RawValue[] = [
      // The first two values use encodings that this client never writes: 1.0 as a float, and a string as MessagePack.
      // The export must preserve these encodings, because other clients may distinguish them from the integer 1 and
      // from plain text.
      new RawValue(Codec.msgpack, bytes(0xcb, 0x3f, 0xf0, 0, 0, 0, 0, 0, 0)),
      new RawValue(Codec.msgpack, bytes(0xa1, 0x61)),
      new RawValue(Codec.json, Buffer.from('{ "a": 12345678901234567890 }')),
      new RawValue(Codec.text, bytes(0xff, 0xfe)),
      new RawValue(Codec.counter, bytes(1)),
      new RawValue(0x7f, bytes(1)),
      new RawValue(Codec.msgpack | Codec.lz4, bytes(0xff, 0xff, 0xff)),
    ]
    for (const raw of odd) {
      const text = write(raw)
      expect(text).toContain('"stored"')
      const again = read(text).value
      expect([again.codec, [...again.bytes]]).toEqual([raw.codec, [...raw.bytes]])
    }
  })

  it('round-trips any value that a client can store, byte for byte', async () => {
    const anything = fc.anything({
      withBigInt: true,
      withMap: true,
      withSet: true,
      withTypedArray: true,
      withSparseArray: true,
      withNullPrototype: false,
      stringUnit: 'binary',
      maxDepth: 4,
    })
    await fc.assert(
      fc.property(anything, fc.boolean(), (value, compressed) => {
        const raw = stored(value, codecOf('msgpack', compressed ? 16 : Number.POSITIVE_INFINITY))
        const again = read(write(raw)).value
        deepStrictEqual(plain(again), plain(raw))
        deepStrictEqual(loaded(again), loaded(raw))
      }),
      { numRuns: sized(10, 1000) },
    )
  })

  it('round-trips any bytes with any codec', async () => {
    await fc.assert(
      fc.property(fc.nat(0xff), fc.uint8Array({ maxLength: 40 }), (codec, bytes) => {
        const again = read(write(new RawValue(codec, bytes))).value
        deepStrictEqual(decompressedIfPossible(again), decompressedIfPossible(new RawValue(codec, bytes)))
      }),
      { numRuns: sized(200, 2000) },
    )
  })

  it('preserves cycles, and nesting that is too deep for recursion', () => {
    const cycle: { self?: unknown; list: unknown[] } = { list: [] }
    cycle.self = cycle
    const again = loaded(read(write(stored(cycle))).value) as typeof cycle
    expect(again.self).toBe(again)
    let deep: unknown[] = []
    for (let i = 0; i < 10_000; i++) deep = [deep]
    const raw = stored(deep)
    expect(plain(read(write(raw)).value)).toEqual(plain(raw))
  })

  it.runIf(isFull)('stays below 32 MiB even for the largest values', () => {
    const worst: readonly unknown[] = [
      '\u0001'.repeat(4 * 1024 * 1024),
      '\u0001'.repeat(5 * 1024 * 1024),
      Array.from({ length: 900_000 }, () => undefined),
    ]
    for (const value of worst) {
      const raw = stored(value, codecOf('msgpack', Number.POSITIVE_INFINITY))
      const text = write(raw)
      expect(text.length).toBeLessThan(32 * 1024 * 1024)
    }
    const noise = new RawValue(Codec.custom, new Uint8Array(16 * 1024 * 1024))
    expect(write(noise).length).toBeLessThan(32 * 1024 * 1024)
  })

  it('a value that was stored compressed is compressed again on import', () => {
    const raw = stored('x'.repeat(5000))
    expect(raw.codec & Codec.lz4).not.toBe(0)
    const { codec, bytes } = read(write(raw)).value
    expect(codec).toBe(raw.codec)
    expect(bytes).toEqual(compress(Buffer.from('x'.repeat(5000))))
  })
})

describe('a hand-written import line', () => {
  it('needs a key and a value, and may give a ttl', () => {
    expect(read('{"key":"k","value":null}')).toMatchObject({ region: undefined, expiresAtMs: undefined })
    expect(read('{"key":"k","value":null,"ttl":"1m"}').expiresAtMs).toBe(65_000)
    expect(read('{"key":"k","value":null,"expiresAt":1700000000000}').expiresAtMs).toBe(1.7e12)
  })

  const wrong: readonly (readonly [string, string])[] = [
    ['{"key":"k","value":1', 'the line is not JSON'],
    ['1', 'the line must be a JSON object'],
    ['{"value":1}', '"key" must be a non-empty string'],
    ['{"key":"","value":1}', '"key" must be a non-empty string'],
    ['{"key":"k"}', 'either "value" or "stored"'],
    ['{"key":"k","value":1,"stored":{"codec":1,"base64":""}}', 'either "value" or "stored"'],
    [
      '{"key":"k","value":1,"expireAt":5}',
      '"expireAt" is not a property of an entry; use one of region, key, value',
    ],
    ['{"key":"k","value":1,"expiresAt":"soon"}', '"expiresAt" is "soon"; write a time in ISO 8601'],
    ['{"key":"k","value":{"id":1234567890123456789}}', 'column 26: 1234567890123456789 is beyond 2^53'],
    ['{', 'Each entry must be on one line; `jq -c .` converts the file'],
    ['[{"key":"k"}]', "an array, not a JSON object; `jq -c '.[]'` writes each item on its own line"],
    ['{"key":"k","value":1,"ttl":"1y"}', '"ttl" is "1y"'],
    ['{"key":"k","value":1,"ttl":1,"expiresAt":1}', 'cannot have both "expiresAt" and "ttl"'],
    ['{"key":"k","value":1,"tags":"a"}', '"tags" must be an array of strings'],
    ['{"key":"k","value":1,"form":"xml"}', '"form" must be "json" or "counter"'],
    ['{"key":"k","value":"1","form":"counter"}', 'a counter must be a number'],
    ['{"key":"k","stored":{"codec":-1,"base64":""}}', 'stored.codec must be an integer'],
    ['{"key":"k","stored":{"codec":1,"base64":"?"}}', 'stored.base64 is not valid base64'],
    ['{"key":"k","stored":1}', '"stored" must be {'],
    ['{"key":"k","value":{"$foo":1}}', '"$foo" is not a known type tag'],
    ['{"ringcache":"x"}', '"ringcache" must be "export" or "end"'],
    ['{"ringcache":"export","format":2}', 'has format 2, but this release reads formats up to 1'],
  ]
  for (const [text, message] of wrong) {
    it(`the invalid line ${text} is refused`, () => {
      expect(() => lines.read(text, 0)).toThrow(message)
    })
  }

  it('is distinguished from the header line and the end line of an export', () => {
    const region = { name: 'default', ttlMs: 5 } as never
    expect(lines.read(headLine('shop', 0, [region]), 0)).toMatchObject({ kind: 'head', regions: [region] })
    expect(lines.read(endLine(7), 0)).toEqual({ kind: 'end', entries: 7 })
  })
})

/** Returns the codec and the bytes for comparison. The bytes are decompressed if possible, and otherwise unchanged. */
function decompressedIfPossible(raw: RawValue): unknown {
  if ((raw.codec & Codec.lz4) === 0) return [raw.codec, new Uint8Array(raw.bytes)]
  try {
    return plain(raw)
  } catch {
    return [raw.codec, new Uint8Array(raw.bytes)]
  }
}
