/** Fuzz targets for the values that clients store: serialization formats, compression and object graphs. */

import { deepStrictEqual } from 'node:assert'
import { compress, decompress } from '../../../src/client/codecs/compression.ts'
import { NOT_PLAIN, PlainReader } from '../../../src/client/codecs/plain-reader.ts'
import { ValueCodec } from '../../../src/client/codecs/value-codec.ts'
import { LimitState } from '../../../src/features/rate-limits/rate-limit.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { packr } from '../../support/protocol/msgpackr.ts'
import { type Target, target } from '../target.ts'
import { golden } from './golden.ts'

const RAW_BYTES_MAX = 1024 * 1024
const codec = new ValueCodec({
  serializer: 'msgpack',
  compressFromBytes: 1024,
  rawBytesMax: RAW_BYTES_MAX,
})

/** The fuzz target for encoded values. An input is the codec byte followed by the bytes of the value. */
const values = target<{ readonly value: unknown }>({
  name: 'values',
  settles: true,
  samples: () => golden('values.txt', 'value').filter((bytes) => ((bytes[0] as number) & 7) !== 5),
  refusals: ['SERIALIZATION'],
  read: (input) => {
    // Skip empty inputs and codec 5, which marks a format that the application decodes itself.
    if (input.length === 0 || ((input[0] as number) & 7) === 5) return { value: undefined }
    return { value: codec.decode(input[0] as number, input, 1, input.length) }
  },
  write: ({ value }) => {
    codec.encode(value)
    return Uint8Array.of(codec.codec, ...codec.bytes.subarray(codec.start, codec.end))
  },
})

const plainReader = new PlainReader((bytes, start, end) => packr.unpack(bytes, { start, end }))

/**
 * The fuzz target for `PlainReader`, which must decode the same values as msgpackr. All inputs share one reader, so
 * that the fuzzer also reaches the code that predicts object shapes and generates functions for them.
 */
const rows = target<void>({
  name: 'rows',
  words: ['__proto__', 'constructor', '"', '\\'],
  samples: () =>
    [1, 20].map((length) =>
      Uint8Array.from(
        packr.pack(
          Array.from({ length }, (_, id) => ({ id, name: `Größe ${id}`, seller: { id, at: new Date(id) } })),
        ),
      ),
    ),
  refusals: [],
  read: (input) => {
    const value = plainReader.read(Buffer.from(input), 0, input.length)
    if (value !== NOT_PLAIN) deepStrictEqual(value, packr.unpack(Buffer.from(input)))
  },
})

const compression = target<Uint8Array>({
  name: 'LZ4',
  samples: () =>
    ['a'.repeat(2000), 'abcd'.repeat(700), `${'x'.repeat(500)}1234567890${'y'.repeat(900)}`].map(
      (text) => compress(Buffer.from(text)) ?? new Uint8Array(0),
    ),
  refusals: ['SERIALIZATION', 'PROTOCOL_ERROR'],
  read: (input) => new Uint8Array(decompress(new ByteReader(input), RAW_BYTES_MAX)),
  write: (raw) => compress(raw),
})

const limits = target<LimitState>({
  name: 'states of rate limits',
  headBytes: 4,
  samples: () => {
    const states = [0, 1, 2].map((algorithm) => {
      const state = new LimitState()
      const call = { algorithm, limit: 5, windowMs: 1000, cost: 2, blockMs: 50 }
      for (let nowMs = 1000; nowMs < 1800; nowMs += 100) state.decide(call, nowMs)
      return state
    })
    return states.map(writeState)
  },
  refusals: ['WRONG_TYPE'],
  read: (input) => LimitState.read(input),
  write: writeState,
})

function writeState(state: LimitState): Uint8Array {
  const w = new ByteWriter(64)
  state.write(w)
  return w.toBytes()
}

export const valueTargets: readonly Target[] = [values, rows, compression, limits]
