/**
 * Encodes and decodes the values of the other clients as ringcache's default serializer does, including its fast reader
 * and writer of plain values, so that the cost is the same for every peer.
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
