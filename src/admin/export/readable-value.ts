/**
 * Converts stored values to readable JSON and back. A value is written in readable form only if reading that form
 * restores the same bytes, which is checked for each value. Large values and values that fail this check are written as
 * their stored bytes in base64. Every entry is therefore restored exactly, whichever client and serializer wrote it.
 */

import { isUtf8 } from 'node:buffer'
import { compress, decompress } from '../../client/codecs/compression.ts'
import { RawValue, rawCounter } from '../../client/codecs/raw-value.ts'
import { ValueCodec } from '../../client/codecs/value-codec.ts'
import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Codec } from '../../wire/operations.ts'
import { bytesOf, fromTaggedJson, NO_FORM, toTaggedJson } from './tagged-json.ts'

/**
 * The largest uncompressed value that is exported as readable JSON. Larger values are exported as their stored bytes,
 * because the JSON may be seven times as large.
 */
const READABLE_BYTES_MAX = 4 * 1024 * 1024
/** The size from which imported values are compressed. The threshold equals the client's default. */
const COMPRESS_FROM_BYTES = 1024

/** A cache value as it appears in an export file: either as readable JSON in `value`, or as raw bytes in `stored`. */
export interface WrittenValue {
  readonly value?: unknown
  /**
   * How the value is stored, if `value` alone does not show that: `json` for a value from the JSON serializer, or
   * `counter` for a counter.
   */
  readonly form?: 'json' | 'counter'
  /** The value's bytes as the cache stores them, possibly compressed. `codec` identifies their format. */
  readonly stored?: { readonly codec: number; readonly base64: string }
}

export class ReadableValues {
  readonly #values = new ValueCodec({
    serializer: 'msgpack',
    compressFromBytes: Number.POSITIVE_INFINITY,
    rawBytesMax: READABLE_BYTES_MAX,
  })

  /** Returns the members of a WrittenValue as JSON text, without the braces. */
  write(raw: RawValue): string {
    let readable: string | undefined
    try {
      readable = this.#writeReadable(raw)
    } catch (error) {
      // A value that is damaged, or whose format this release does not know, is exported as its stored bytes.
      if (!(error instanceof CacheError)) throw error
    }
    return readable ?? `"stored":{"codec":${raw.codec},"base64":"${bufferOf(raw.bytes).toString('base64')}"}`
  }

  /** Returns the value as JSON for people to read, even if that form would not restore the same bytes. */
  show({ codec, bytes }: RawValue): WrittenValue | undefined {
    try {
      return this.#form(
        codec & ~Codec.lz4,
        codec & Codec.lz4 ? decompress(new ByteReader(bytes), READABLE_BYTES_MAX) : bytes,
      )
    } catch (error) {
      if (error instanceof CacheError) return undefined
      throw error
    }
  }

  /**
   * Converts a value from an export file back to its stored form.
   * @throws CacheError SERIALIZATION if the value is malformed
   */
  read(written: WrittenValue): RawValue {
    const { stored } = written
    if (stored !== undefined) {
      const { codec } = stored
      if (!Number.isInteger(codec) || codec < 0 || codec > 0xff)
        throw new CacheError('SERIALIZATION', 'stored.codec must be an integer from 0 to 255')
      return new RawValue(codec, bytesOf(stored.base64, 'stored.base64'))
    }
    const raw = this.#encode(written)
    if (raw.bytes.length < COMPRESS_FROM_BYTES) return raw
    const compressed = compress(raw.bytes)
    return compressed === undefined ? raw : new RawValue(raw.codec | Codec.lz4, compressed)
  }

  /**
   * Formats a stored value as readable JSON. Returns undefined if importing that JSON would not restore the same bytes.
   */
  #writeReadable(raw: RawValue): string | undefined {
    if (raw.bytes.length > READABLE_BYTES_MAX) return undefined
    const codec = raw.codec & ~Codec.lz4
    const bytes = raw.codec === codec ? raw.bytes : decompress(new ByteReader(raw.bytes), READABLE_BYTES_MAX)
    const written = this.#form(codec, bytes)
    if (written === undefined) return undefined
    const text = JSON.stringify(written)
    const again = this.#encode(JSON.parse(text) as WrittenValue)
    return again.codec === codec && bufferOf(again.bytes).equals(bytes) ? text.slice(1, -1) : undefined
  }

  #form(codec: number, bytes: Uint8Array): WrittenValue | undefined {
    const form = codec & Codec.mask
    if (form === Codec.custom || (form === Codec.text && !isUtf8(bytes))) return undefined
    const value = this.#values.decode(codec, bytes, 0, bytes.length)
    // Values from the json serializer are plain JSON, so they need no type tags such as `$date`.
    if (form === Codec.json) return { value, form: 'json' }
    const json = toTaggedJson(value)
    if (json === NO_FORM) return undefined
    return form === Codec.counter ? { value: json, form: 'counter' } : { value: json }
  }

  #encode({ value, form }: WrittenValue): RawValue {
    if (form === 'json') return new RawValue(Codec.json, Buffer.from(JSON.stringify(value), 'utf8'))
    const decoded = fromTaggedJson(value)
    if (form === 'counter') {
      if (typeof decoded !== 'number')
        throw new CacheError('SERIALIZATION', 'the value of a counter must be a number')
      return rawCounter(decoded)
    }
    this.#values.encode(decoded)
    const { codec, bytes, start, end } = this.#values
    return new RawValue(codec, new Uint8Array(bytes.subarray(start, end)))
  }
}

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
