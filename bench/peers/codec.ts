/**
 * Encodes and decodes values for the Redis and memcached clients. The module uses ringcache's default serializer,
 * including its fast path for plain values, so that serialization costs the same for every compared system.
 */

import { type ByteRange, MsgpackCodec } from '../../src/client/codecs/msgpack.ts'
import type { UserRecord } from './records.ts'

const codec = new MsgpackCodec()
const encoded: ByteRange = { bytes: new Uint8Array(0), start: 0, end: 0 }

/** Encodes a record into a new buffer, which the caller owns. */
export function encode(value: UserRecord): Buffer {
  codec.encode(value, encoded)
  return Buffer.from(encoded.bytes.subarray(encoded.start, encoded.end))
}

export function decode(bytes: Uint8Array): UserRecord {
  return codec.decode(bytes, 0, bytes.length) as UserRecord
}

/** Decodes the result of a get, or returns undefined for a miss. */
export function decodeFound(bytes: Uint8Array | null | undefined): UserRecord | undefined {
  return bytes === null || bytes === undefined ? undefined : decode(bytes)
}
