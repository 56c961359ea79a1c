/** Golden samples of encoded values as clients store them, and of the lines of an export. */

import { EntryLines, endLine, headLine } from '../../../src/admin/export/entry-line.ts'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { ValueCodec } from '../../../src/client/codecs/value-codec.ts'
import type { Serializer } from '../../../src/client/codecs/value-format.ts'
import { partitionOf } from '../../../src/kernel/key.ts'
import type { Sample } from './golden-file.ts'

const AT_MS = 1_704_067_200_000
const custom: Serializer = {
  encode: (value) => Buffer.from(`<${String(value)}>`),
  decode: (bytes) => Buffer.from(bytes).toString().slice(1, -1),
}
const cycle: unknown[] = [1]
cycle.push(cycle)
const shared = { a: 1 }
const failure = new RangeError('too far')
// Replaces the stack trace, which would contain the path of this checkout.
failure.stack = 'RangeError: too far'

const suppressed = new SuppressedError(1, 2, 'both failed')
suppressed.stack = 'SuppressedError: both failed'
const aborted = new DOMException('too late', 'AbortError')
aborted.stack = 'AbortError: too late'

const VALUES: Readonly<Record<string, unknown>> = {
  null: null,
  undefined: undefined,
  true: true,
  'small number': 7,
  'negative number': -300,
  'large number': 2 ** 40,
  fraction: 1.5,
  NaN: Number.NaN,
  'minus zero': -0,
  bigint: 12_345_678_901_234_567_890n,
  text: 'Zürich',
  'empty text': '',
  array: [1, 'two', null],
  object: { id: 7, name: 'Ada', tags: ['a'], nested: { deep: true } },
  'another object of its form': { id: 8, name: 'Bob', tags: [], nested: { deep: false } },
  date: new Date(AT_MS + 1),
  map: new Map<unknown, unknown>([
    ['a', 1],
    [2, 'b'],
  ]),
  set: new Set([1, 'b']),
  bytes: Uint8Array.of(0, 1, 0xff),
  buffer: Buffer.from([0, 1, 0xff]),
  'bytes inside': { bytes: Uint8Array.of(0, 1, 0xff) },
  'typed array': Float32Array.of(1.5, -2),
  error: failure,
  'regular expression': /a+b/gi,
  cycle,
  'two references': [shared, shared],
  packed: 'a'.repeat(2000),
  match: 'ab'.match(/(?<first>a)/),
  instant: Temporal.Instant.fromEpochMilliseconds(AT_MS),
  'zoned time': Temporal.Instant.fromEpochMilliseconds(AT_MS).toZonedDateTimeISO('Europe/Zurich'),
  duration: Temporal.Duration.from({ days: 1, milliseconds: 1500 }),
  URL: new URL('http://localhost/a?b'),
  'half floats': Float16Array.of(1.5, -2),
  'suppressed error': suppressed,
  'DOM exception': aborted,
}

type Serializing = 'msgpack' | 'json' | Serializer

function codecOf(serializer: Serializing): ValueCodec {
  return new ValueCodec({ serializer, compressFromBytes: 1024, rawBytesMax: 1_000_000 })
}

/** Returns a sample that consists of the codec byte followed by the encoded value. */
function valueSample(name: string, serializer: Serializing, value: unknown): Sample {
  const codec = codecOf(serializer)
  codec.encode(value)
  return {
    name: `value ${name}`,
    bytes: Uint8Array.of(codec.codec, ...codec.bytes.subarray(codec.start, codec.end)),
    read: (bytes) => codecOf(serializer).decode(bytes[0] as number, bytes, 1, bytes.length),
    value,
  }
}

export function valueSamples(): Sample[] {
  return [
    ...Object.entries(VALUES).map(([name, value]) => valueSample(name, 'msgpack', value)),
    valueSample('as JSON', 'json', VALUES['object']),
    valueSample('of an own serializer', custom, 'x'),
    ...['key', 'user:{42}:name', 'order:{42}', 'zwölf', '{}a', 'a key of more than sixteen bytes'].map(
      (key) => {
        const bytes = Buffer.from(key)
        const partitions = [0, 1, 300].map((regionId) =>
          partitionOf(bytes, 0, bytes.length, regionId, 65_536),
        )
        return { name: `partitions of ${key}`, bytes: Buffer.from(partitions.join()) }
      },
    ),
    ...lineSamples(),
  ]
}

function lineSamples(): Sample[] {
  const lines = new EntryLines()
  const region = {
    regionId: 1,
    name: 'sessions',
    group: 'default',
    sizeBytes: 0,
    maxEntries: 0,
    ttlMs: 0,
    policy: 'lru',
    durability: 'quorum',
    read: 'primary',
    minInSync: 1,
  }
  const line = (name: string, text: string): Sample => ({
    name: `line ${name}`,
    bytes: Buffer.from(text.trimEnd()),
  })
  const entry = (name: string, value: RawValue, more: object, withMeta = false): Sample => {
    const version = { partitionEpoch: 2, sequence: 300 }
    const plain = {
      value,
      version,
      valueVersion: version,
      createdAt: AT_MS,
      expiresAt: undefined,
      ttlRemaining: undefined,
      tags: [],
      stale: false,
    }
    const { expiresAt: expiresAtMs, tags } = { ...plain, ...more }
    return {
      ...line(name, lines.write('sessions', 'user:1', { ...plain, ...more }, withMeta)),
      read: (bytes) => {
        const read = new EntryLines().read(Buffer.from(bytes).toString(), AT_MS)
        return read.kind === 'entry' ? { ...read, value: stored(read.value) } : read
      },
      value: { kind: 'entry', region: 'sessions', key: 'user:1', value: stored(value), expiresAtMs, tags },
    }
  }
  const text = new RawValue(3, Buffer.from('Ada'))
  const entries = Object.entries(VALUES).map(([name, value]) => {
    const codec = codecOf('msgpack')
    codec.encode(value)
    return entry(`of ${name}`, new RawValue(codec.codec, codec.bytes.slice(codec.start, codec.end)), {})
  })
  const counter = Buffer.alloc(8)
  counter.writeDoubleLE(7)
  return [
    line('at the head', headLine('shop', AT_MS, [region])),
    line('at the end', endLine(300)),
    entry('with all', text, { expiresAt: AT_MS + 60_000, tags: ['news', 'sport'] }, true),
    entry('of a counter', new RawValue(4, counter), {}),
    entry('of JSON', new RawValue(2, Buffer.from('{"a":1}')), {}),
    entry('of an own serializer', new RawValue(5, Buffer.from('<x>')), {}),
    ...entries,
  ]
}

function stored({ codec, bytes }: RawValue): unknown {
  return [codec, Buffer.from(bytes).toString('hex')]
}
