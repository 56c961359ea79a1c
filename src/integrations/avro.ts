/**
 * A serializer for Apache Avro, built on the package `avsc`.
 *
 * Values use the single-object encoding of the Avro specification: the bytes C3 01, the CRC-64-AVRO fingerprint of the
 * writer's schema, and the datum. A reader resolves the schemas in `alsoReads` against its own schema. A value written
 * with any other schema is treated as a cache miss.
 */

import avsc from 'avsc'
import { asBuffer } from '../client/codecs/buffers.ts'
import { type Serializer, ValueMismatch } from '../client/codecs/value-format.ts'
import { pathText } from '../client/formats/standard-schema.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { isPromise, refuseUnknown } from '../kernel/option-checks.ts'
import { resolved } from './avro/resolution.ts'
import { outdatedDriver } from './stores/store-calls.ts'

/** An Avro schema as JSON data, such as the parsed content of an `.avsc` file. */
export type AvroSchema = string | object

export interface AvroOptions {
  /**
   * Other versions of the schema, older or newer. The serializer can also read values written with these schemas,
   * following Avro's rules of schema resolution. Default: none.
   */
  readonly alsoReads?: readonly AvroSchema[]
}

/** A writer schema whose values this serializer can read. */
interface Writer {
  readonly type: avsc.Type
  /** Reads a datum as a value of the serializer's own schema. */
  resolve(datum: Buffer): unknown
}

const MARKER = 0xc301
const FINGERPRINT_AT = 2
const HEADER_BYTES = 10
/** The polynomial of CRC-64-AVRO, which is also the fingerprint of empty input. */
const CRC_EMPTY = 0xc15d213aa4d7a795n

/**
 * Returns a serializer for `connect` or `cache.region` that writes with `schema`. A `long` is read as a number if that
 * is exact, and as a bigint otherwise. Logical types have the values of their underlying types.
 * @throws CacheError INVALID_ARGUMENT when a schema is not valid
 */
export function avro(schema: AvroSchema, options: AvroOptions = {}): Serializer {
  if (typeof options !== 'object' || options === null || !Array.isArray(options.alsoReads ?? []))
    throw invalidArgument('avro takes other schemas as a list: avro(schema, { alsoReads: [other] })')
  refuseUnknown(options, ['alsoReads'], 'avro')
  const type = parse(schema, 'the schema')
  const header = Buffer.alloc(HEADER_BYTES)
  header.writeUInt16BE(MARKER)
  header.writeBigUInt64LE(fingerprintOf(type), FINGERPRINT_AT)
  const writers = new Map<bigint, Writer>()
  for (const [index, other] of (options.alsoReads ?? []).entries()) {
    const writer = parse(other, `alsoReads[${index}]`)
    writers.set(fingerprintOf(writer), { type: writer, resolve: readerOf(type, writer) })
  }
  writers.set(fingerprintOf(type), { type, resolve: (datum) => type.fromBuffer(datum) })
  const datumIn = (bytes: Uint8Array): Buffer => asBuffer(bytes).subarray(HEADER_BYTES)
  return {
    encode(value) {
      if (isPromise(value)) throw new ValueMismatch('the value is a promise: await it')
      return Buffer.concat([header, datumOf(type, plain(value))])
    },
    decode: (bytes) => plain(writerOf(writers, asBuffer(bytes)).resolve(datumIn(bytes))),
    decodeAsWritten: (bytes) => plain(writerOf(writers, asBuffer(bytes)).type.fromBuffer(datumIn(bytes))),
  }
}

/**
 * Returns the schema with which the value was written.
 * @param writers the known schemas, indexed by fingerprint
 * @throws ValueMismatch if the value is not Avro or its schema is unknown
 */
function writerOf(writers: ReadonlyMap<bigint, Writer>, value: Buffer): Writer {
  if (value.length < HEADER_BYTES || value.readUInt16BE() !== MARKER)
    throw new ValueMismatch('the stored value was written by another serializer than Avro')
  const writer = writers.get(value.readBigUInt64LE(FINGERPRINT_AT))
  if (writer !== undefined) return writer
  const fingerprint = value.toString('hex', FINGERPRINT_AT, HEADER_BYTES)
  throw new ValueMismatch(`the stored value has the unknown Avro schema ${fingerprint}: add it to alsoReads`)
}

function parse(schema: AvroSchema, what: string, wrapUnions: 'auto' | 'always' = 'auto'): avsc.Type {
  if (avsc.Type?.forSchema === undefined) throw outdatedDriver('ringcache/avro', 'avsc', '5.7')
  try {
    // Convert a schema given as an avsc type back to JSON, so that it is parsed again with the lossless `long` type.
    const json = JSON.parse(JSON.stringify(schema)) as avsc.Schema
    const long = exactLong()
    return avsc.Type.forSchema(json, { wrapUnions, typeHook: (part) => (isLong(part) ? long : undefined) })
  } catch (cause) {
    throw invalidArgument(`${what} is no valid Avro schema: ${messageOf(cause)}`)
  }
}

function isLong(schema: unknown): boolean {
  return schema === 'long' || (schema as { type?: unknown } | null)?.type === 'long'
}

/** Creates a lossless `long` type. avsc's own `long` refuses a bigint, and corrupts numbers below −2^52. */
function exactLong(): avsc.Type {
  return avsc.types.LongType.__with({
    fromBuffer(bytes: Buffer): number | bigint {
      const long = bytes.readBigInt64LE()
      return Number.isSafeInteger(Number(long)) ? Number(long) : long
    },
    toBuffer(long: number | bigint): Buffer {
      const bytes = Buffer.allocUnsafe(8)
      bytes.writeBigInt64LE(BigInt(long))
      return bytes
    },
    fromJSON: (long: number) => long,
    toJSON: Number,
    isValid: (long: unknown) =>
      typeof long === 'bigint' ? BigInt.asIntN(64, long) === long : Number.isSafeInteger(long),
    compare: (a: number | bigint, b: number | bigint) => Number(a > b) - Number(a < b),
  })
}

/**
 * Returns a function that decodes data written with the `writer` schema and converts it to `type`. The function uses
 * avsc's fast resolver if every possible value can be converted. Otherwise it converts each value with slower code of
 * its own.
 */
function readerOf(type: avsc.Type, writer: avsc.Type): (datum: Buffer) => unknown {
  try {
    const resolver = type.createResolver(writer)
    return (datum) => type.fromBuffer(datum, resolver)
  } catch {
    const wrapped = parse(writer, 'a schema of alsoReads', 'always')
    return (datum) => resolved(wrapped.fromBuffer(datum), wrapped, type, 'value')
  }
}

/** Encodes the value as an Avro datum. @throws ValueMismatch with the path of the part that does not fit the schema */
function datumOf(type: avsc.Type, value: unknown): Buffer {
  try {
    return type.toBuffer(value)
  } catch (cause) {
    let problem: string | undefined
    type.isValid(value, {
      errorHook: (path, _part, wanted) => {
        problem ??= `${pathText(path)}: expected ${wanted.name ?? wanted.toString()}`
      },
    })
    throw new ValueMismatch(`the value does not fit the Avro schema (${problem ?? messageOf(cause)})`, cause)
  }
}

/**
 * Returns a deep copy in which avsc's record instances are plain objects and byte arrays are Buffers. avsc accepts only
 * Buffers for `bytes`.
 */
function plain(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return asBuffer(value)
  if (Array.isArray(value)) return value.map(plain)
  // Refuse other collections, because avsc would store a Map or a Set as an empty map.
  if (Symbol.iterator in value)
    throw new ValueMismatch('Avro takes plain objects and arrays, not a Map, a Set or another collection')
  return Object.fromEntries(Object.entries(value).map(([name, member]) => [name, plain(member)]))
}

/** CRC-64-AVRO of the schema's Parsing Canonical Form. */
function fingerprintOf(type: avsc.Type): bigint {
  let crc = CRC_EMPTY
  for (const byte of Buffer.from(JSON.stringify(type.schema()))) {
    crc ^= BigInt(byte)
    for (let bit = 0; bit < 8; bit++) crc = (crc >> 1n) ^ (CRC_EMPTY & -(crc & 1n))
  }
  return crc
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
