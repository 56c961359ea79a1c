/**
 * Converts values and results to and from gRPC messages. Values are not deserialized: a message carries the bytes and
 * the name of their encoding, so that callers in any language can decode them.
 */

import { decompress, readRawBytes } from '../../client/codecs/compression.ts'
import { RawValue } from '../../client/codecs/raw-value.ts'
import type { RateLimitResult } from '../../client/rate-limits/rate-limit.ts'
import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { Codec } from '../../wire/operations.ts'
import type {
  EncodingName,
  GetAndDeleteReply,
  RateLimitReply,
  ValueMessage,
} from '../../wire/services/cache-service.ts'

const ENCODING_BY_CODEC: Readonly<Record<number, EncodingName>> = {
  [Codec.bytes]: 'BYTES',
  [Codec.msgpack]: 'MSGPACK',
  [Codec.json]: 'JSON',
  [Codec.text]: 'TEXT',
  [Codec.counter]: 'COUNTER',
  [Codec.custom]: 'CUSTOM',
  [Codec.encrypted]: 'ENCRYPTED',
}
const CODEC_BY_ENCODING = new Map(
  Object.entries(ENCODING_BY_CODEC).map(([codec, name]) => [name, Number(codec)]),
)

/** The size that `valueMessage` will give the value. */
export function messageBytes({ codec, bytes }: RawValue, acceptLz4: boolean): number {
  return acceptLz4 || (codec & Codec.lz4) === 0 ? bytes.length : readRawBytes(new ByteReader(bytes))
}

/** @param acceptLz4 leave a compressed value compressed */
export function valueMessage(
  value: RawValue,
  acceptLz4: boolean,
  decompressedBytesMax: number,
): ValueMessage {
  const encoding = ENCODING_BY_CODEC[value.codec & Codec.mask]
  if (encoding === undefined) {
    throw new CacheError(
      'UNSUPPORTED',
      `the value has the codec ${value.codec}, which this node does not know`,
    )
  }
  const compressed = (value.codec & Codec.lz4) !== 0
  if (!compressed || acceptLz4) return { data: value.bytes, encoding, lz4: compressed }
  return { data: decompress(new ByteReader(value.bytes), decompressedBytesMax), encoding, lz4: false }
}

/** @throws CacheError INVALID_ARGUMENT when the message is not a value that can be stored */
export function rawValueOf(message: ValueMessage | null | undefined, errorSubject = 'a set'): RawValue {
  if (message === null || message === undefined) throw invalidArgument(`${errorSubject} needs a value`)
  const codec = CODEC_BY_ENCODING.get(message.encoding)
  if (codec === undefined || codec === Codec.counter) {
    throw invalidArgument(
      `a value cannot be set with the encoding ${message.encoding}; give BYTES, MSGPACK, JSON, TEXT, CUSTOM or ENCRYPTED (counters are created by Increment)`,
    )
  }
  if (message.lz4 && codec === Codec.encrypted)
    throw invalidArgument('an encrypted value is compressed before encryption: do not set lz4')
  return new RawValue(message.lz4 ? codec | Codec.lz4 : codec, message.data)
}

export function getAndDeleteReply(
  value: RawValue | undefined,
  acceptLz4: boolean,
  decompressedBytesMax: number,
): GetAndDeleteReply {
  return value === undefined
    ? { found: false }
    : { found: true, value: valueMessage(value, acceptLz4, decompressedBytesMax) }
}

export function rateLimitReply({
  allowed,
  remaining,
  resetAt,
  retryAfterMs,
}: RateLimitResult): RateLimitReply {
  return { allowed, remaining, resetAtMs: resetAt, retryAfterMs }
}

/** Returns undefined for a value that cannot be converted, because one writer's bad value must not end the stream. */
export function tryValueMessage(
  raw: RawValue,
  acceptLz4: boolean,
  valueBytesMax: number,
): ValueMessage | undefined {
  try {
    return valueMessage(raw, acceptLz4, valueBytesMax)
  } catch {
    return undefined
  }
}

/** Returns how many bytes decompression adds. A value that `tryValueMessage` cannot convert adds none. */
export function growthBytes(raw: RawValue, acceptLz4: boolean, valueBytesMax: number): number {
  try {
    const bytes = messageBytes(raw, acceptLz4)
    return bytes > valueBytesMax ? 0 : Math.max(0, bytes - raw.bytes.length)
  } catch {
    return 0
  }
}
