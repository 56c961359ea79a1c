/**
 * The codec of the proxy's clients. Valid UTF-8 is stored as text and anything else as bytes, so that a Node.js client
 * reads a string or a Buffer. Values in other formats are passed on as they are stored, because decoding them could
 * lose information. Compression works as in any client.
 */

import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../client/codecs/buffers.ts'
import { HASH_CODEC, RawValue, rawCounter } from '../../client/codecs/raw-value.ts'
import { JSON_ABSENCE, ValueCodec, type ValueCodecOptions } from '../../client/codecs/value-codec.ts'
import { Codec } from '../../wire/operations.ts'
import { Refusal } from '../resp/errors.ts'
import { type Binary, ReplyError } from '../resp/reply.ts'
import type { DecodedHashes } from './decoded-hashes.ts'
import { Hash } from './hash.ts'

/** Text or bytes, a counter, a hash, or a value in another format. */
export type Value = Binary | number | Hash | RawValue

export class ProxyCodec extends ValueCodec {
  readonly #hashes: DecodedHashes
  #isDecodingHash = false

  constructor(options: ValueCodecOptions, hashes: DecodedHashes) {
    super(options)
    this.#hashes = hashes
  }

  override encode(value: Value): void {
    if (typeof value === 'string') {
      const bytes = Buffer.from(value, 'latin1')
      super.encode(bytes)
      if (isUtf8(bytes)) this.#relabel(Codec.text)
    } else if (typeof value === 'number') {
      super.encode(rawCounter(value).bytes)
      this.#relabel(Codec.counter)
    } else if (value instanceof Hash) {
      super.encode(value.encode())
      this.#relabel(HASH_CODEC)
    } else {
      super.encode(value.bytes)
      this.#relabel(value.codec)
    }
  }

  protected override decodePlain(codec: number, bytes: Uint8Array, start: number, end: number): unknown {
    // For a compressed hash, this method is called a second time with the decompressed bytes. Skip the cache of decoded
    // hashes in that second call, so that the hash is cached only under its compressed bytes.
    if ((codec & ~Codec.lz4) !== HASH_CODEC || this.#isDecodingHash)
      return this.#decode(codec, bytes, start, end)
    const stored = asBuffer(bytes).subarray(start, end)
    const known = this.#hashes.find(codec, stored)
    if (known !== undefined) return known
    this.#isDecodingHash = true
    try {
      const value = this.#decode(codec, bytes, start, end)
      if (value instanceof Hash) this.#hashes.keep(codec, stored, value)
      return value
    } finally {
      this.#isDecodingHash = false
    }
  }

  #decode(codec: number, bytes: Uint8Array, start: number, end: number): unknown {
    // Let the base class handle counters and compressed values. After decompressing a value, it calls `decodePlain`
    // again.
    if (codec & Codec.lz4 || codec === Codec.counter)
      return super.decodePlain(codec, bytes, start, end, false, undefined)
    const format = codec & Codec.mask
    if (format === Codec.text || format === Codec.bytes) return asBuffer(bytes).toString('latin1', start, end)
    if (codec === Codec.msgpack && beginsNumber(bytes[start] ?? 0))
      return new PackedNumber(
        new Uint8Array(bytes.subarray(start, end)),
        String(super.decodePlain(codec, bytes, start, end, false, undefined)),
      )
    const hash = codec === HASH_CODEC ? Hash.decode(asBuffer(bytes).subarray(start, end)) : undefined
    return hash ?? new RawValue(codec, new Uint8Array(bytes.subarray(start, end)))
  }

  #relabel(codec: number): void {
    this.codec = codec | (this.codec & Codec.lz4)
  }
}

/** A number that a Node.js client has stored with `set`. Redis clients expect it in decimal. */
class PackedNumber extends RawValue {
  readonly text: Binary

  constructor(bytes: Uint8Array, text: Binary) {
    super(Codec.msgpack, bytes)
    this.text = text
  }
}

/**
 * Returns the value as the bytes that a Redis client receives.
 * @throws ReplyError if the value is a hash or is encrypted
 */
export function bytesOf(value: Value): Binary {
  if (typeof value !== 'object') return String(value)
  if (value instanceof PackedNumber) return value.text
  if (value instanceof Hash) throw wrongType()
  refuseEncrypted(value)
  return value.codec === JSON_ABSENCE ? 'null' : asBuffer(value.bytes).toString('latin1')
}

export function wrongType(): ReplyError {
  return new ReplyError('WRONGTYPE Operation against a key holding the wrong kind of value')
}

/** Returns the value's type as the Redis command TYPE reports it. */
export function typeOf(value: Value | undefined): 'none' | 'hash' | 'string' {
  if (value === undefined) return 'none'
  return value instanceof Hash ? 'hash' : 'string'
}

/** Returns the size of the encoded value in bytes, before compression. */
export function sizeOf(value: Value): number {
  if (typeof value === 'number') return 8
  if (typeof value === 'string') return value.length
  return value instanceof Hash ? value.bytes : value.bytes.length
}

/**
 * Throws if the value is encrypted. The proxy cannot decrypt such a value. It cannot rename the entry either, because
 * the value can be decrypted only under its original cache key.
 */
export function refuseEncrypted(value: Value): void {
  if (value instanceof RawValue && value.codec === Codec.encrypted)
    throw new Refusal('WRONGTYPE the value was encrypted by a ringcache client, and the proxy has no keys')
}

export function bytesOrNull(value: Value | undefined): Binary | null {
  return value === undefined ? null : bytesOf(value)
}

/** Whether a MessagePack value with this first byte is an integer or a float. */
function beginsNumber(byte: number): boolean {
  return byte <= 0x7f || byte >= 0xe0 || (byte >= 0xca && byte <= 0xd3)
}
