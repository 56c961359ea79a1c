/**
 * Converts values to bytes and back: chooses the format, compresses, and reads every format regardless of which one
 * this client writes.
 *
 * The codec byte: the low three bits are the format; 0x08 means compressed; 0x10 (with `bytes`) means a Node.js Buffer
 * instead of a Uint8Array. Strings are stored as UTF-8 and byte arrays unchanged, so that clients in other languages
 * can read them without MessagePack.
 *
 * A region may give its values a schema version. Such a value has the codec VERSIONED, and holds the version as a
 * varint, its own codec byte and its bytes.
 */

import { isDeepStrictEqual, types } from 'node:util'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { freeBytes } from '../../kernel/memory/free-buffer.ts'
import { Codec } from '../../wire/operations.ts'
import type { RegionHandle } from '../calls/target.ts'
import { asBuffer, copyToBuffer } from './buffers.ts'
import { compress, decompress, readRawBytes } from './compression.ts'
import { keyIdOf } from './encrypted-value.ts'
import { fromJson, toJson } from './json.ts'
import { KeyFetchNeeded } from './late-value.ts'
import { LostGetters } from './lost-getters.ts'
import { type ByteRange, MsgpackCodec } from './msgpack.ts'
import { isLeafObject } from './plain-value.ts'
import { releaseIfLarge } from './release.ts'
import { toBuiltInLeaf } from './value-form.ts'
import {
  type Mismatch,
  type Serializer,
  type ValueFormat,
  ValueMismatch,
  versionMismatchError,
} from './value-format.ts'

/** Added to `Codec.bytes` if the value was a Buffer. */
const BUFFER_BIT = 0x10
/** The codec byte of a versioned value. Tools that know no versions see a custom serializer, and leave it alone. */
const VERSIONED = Codec.custom | 0x10
const COUNTER_BYTES = 8
const NO_BYTES = new Uint8Array(0)

/** Stands for the result of a load that found nothing. It is stored as MessagePack, since few serializers have `undefined`. */
export const ABSENCE: unique symbol = Symbol('absence')

/** The codec byte of such a result from a client that writes JSON. The proxy shows it as `null`. */
export const JSON_ABSENCE: number = Codec.msgpack | 0x20

export interface ValueCodecOptions {
  readonly serializer: 'msgpack' | 'json' | Serializer
  /** Smallest value to compress, in bytes; Infinity disables compression. */
  readonly compressFromBytes: number
  /** Largest decompressed value that is accepted, in bytes. */
  readonly rawBytesMax: number
  /** Called for each value that a read treats as a miss because it does not match the schema or version. */
  readonly onMismatch?: (mismatch: Mismatch) => void
}

/** A value in its stored form. */
export interface EncodedValue {
  readonly codec: number
  readonly bytes: Uint8Array
  readonly start: number
  readonly end: number
}

/** The codec of a client without encryption. The subclass in encrypting-codec.ts uses the parameters ignored here. */
export class ValueCodec implements ByteRange {
  /** These four fields hold the result of the last `encode`. It is valid until the next `encode` or `await`. */
  bytes: Uint8Array = NO_BYTES
  start = 0
  end = 0
  codec = 0
  readonly #options: ValueCodecOptions
  readonly #msgpack = new MsgpackCodec()
  readonly #reader = new ByteReader(this.bytes)
  #compressed: Uint8Array | undefined
  protected readonly release = (): void => {
    this.#replaceCompressed(undefined)
    this.#setResult(0, NO_BYTES)
    this.#reader.reset(NO_BYTES)
  }

  constructor(options: ValueCodecOptions) {
    this.#options = options
  }

  /**
   * Leaves the encoded value in `codec` and `bytes[start..end)`. @throws CacheError SERIALIZATION naming the part that
   * cannot be stored.
   */
  encode(value: unknown, format?: ValueFormat): void {
    const isAbsence = value === ABSENCE
    if (format !== undefined) this.#encodeInFormat(format, isAbsence ? undefined : value)
    else if (isAbsence) {
      this.#serialize(undefined, 'msgpack')
      if (this.#options.serializer === 'json') this.codec = JSON_ABSENCE
    } else this.#serialize(value, this.#options.serializer)
    releaseIfLarge(this.end - this.start, this.release)
    if (this.end - this.start < this.#options.compressFromBytes) return
    const compressed = compress(this.bytes.subarray(this.start, this.end))
    this.#replaceCompressed(compressed)
    if (compressed !== undefined) this.#setResult(this.codec | Codec.lz4, compressed)
  }

  hasCustomSerializer(region: RegionHandle): boolean {
    return typeof (region.format?.serializer ?? this.#options.serializer) !== 'string'
  }

  /**
   * Returns whether a call's value is to be encrypted.
   * @param choice the option `encryption` of the call
   * @throws CacheError INVALID_ARGUMENT if the choice contradicts the client's encryption settings
   */
  encrypts(choice: boolean | undefined): boolean {
    if (choice !== true) return false
    throw invalidArgument('encryption: true needs a client with keys: connect({ encryption: { keys } })')
  }

  /**
   * Encodes the value of an entry in its region's format, and leaves the result in the fields.
   * @param encryption the option `encryption` of the call
   * @throws CacheError INVALID_ARGUMENT if that contradicts the client's encryption settings; ValueMismatch
   */
  encodeFor(region: RegionHandle, _key: string, value: unknown, encryption?: boolean): void {
    this.encrypts(encryption)
    this.encode(value, region.format)
  }

  /** Encodes a message, and leaves the result in the fields. The region's format does not apply to messages. */
  encodeMessage(_region: RegionHandle, _channel: string, message: unknown, encryption?: boolean): void {
    this.encrypts(encryption)
    this.encode(message)
  }

  /** Encodes a value that nodes compare with the stored one. @throws CacheError INVALID_ARGUMENT under encryption */
  encodeToCompare(region: RegionHandle, value: unknown): void {
    this.encode(value, region.format)
  }

  /**
   * Encodes a value that is already validated and migrated, so that a near cache can decode copies without repeating
   * the validation and migration.
   * @returns undefined if a decoded copy would differ from the value, for example by losing its class
   */
  snapshot(value: unknown): EncodedValue | undefined {
    try {
      this.#serialize(value, 'msgpack')
    } catch {
      return undefined
    }
    releaseIfLarge(this.end - this.start, this.release)
    const { codec } = this
    const bytes = Buffer.from(this.bytes.subarray(this.start, this.end))
    const copy = this.decodePlain(codec, bytes, 0, bytes.length, false, undefined)
    return isDeepStrictEqual(copy, value) ? { codec, bytes, start: 0, end: bytes.length } : undefined
  }

  /**
   * @param owned whether the buffer holds only this value; the result may then refer to it
   * @param region the entry's region. Decryption needs it and the key, because the ciphertext is bound to both.
   * @throws CacheError SERIALIZATION when the bytes do not match the codec; ValueMismatch when the value does not fit
   *   the region; KeyFetchNeeded when its encryption key has to be fetched first
   */
  decode(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    owned = false,
    region?: RegionHandle,
    _key?: string,
  ): unknown {
    return this.decodePlain(codec, bytes, start, end, owned, region?.format)
  }

  /** Decodes a value. If it does not match the region's schema or version, reports that and returns undefined. */
  decodeOrMiss(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    region: RegionHandle,
    key: string,
  ): unknown {
    try {
      return this.decode(codec, bytes, start, end, false, region, key)
    } catch (error) {
      const treatMismatchAsMiss = (failure: unknown): undefined => {
        if (!(failure instanceof ValueMismatch)) throw failure
        this.countMismatch(region, key, failure)
      }
      if (error instanceof KeyFetchNeeded)
        throw new KeyFetchNeeded(
          error.message,
          () => error.fetchKeyAndDecode().catch(treatMismatchAsMiss),
          error.fetchKey,
        )
      return treatMismatchAsMiss(error)
    }
  }

  /** Reports a value that a read treats as a miss because it does not match the schema or version. */
  countMismatch(region: RegionHandle, key: string, error: ValueMismatch): void {
    this.#options.onMismatch?.({ region: region.name, key, error })
  }

  /** Decodes a message. The region's format does not apply to messages. */
  decodeMessage(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    _region: RegionHandle,
    _channel: string,
  ): unknown {
    return this.decode(codec, bytes, start, end)
  }

  /** Returns the unencrypted bytes of the value that was just decoded. They are valid until the next `decode`. */
  plainOf(codec: number, bytes: Uint8Array, start: number, end: number): EncodedValue {
    return { codec, bytes, start, end }
  }

  /** Decodes a value that is not encrypted. */
  protected decodePlain(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    owned: boolean,
    format: ValueFormat | undefined,
  ): unknown {
    if (codec & Codec.lz4) {
      releaseIfLarge(end - start, this.release)
      const raw = decompress(this.#reader.reset(bytes, start, end), this.#options.rawBytesMax)
      const rawCodec = codec & ~Codec.lz4
      const value = this.decodePlain(rawCodec, raw, 0, raw.length, true, format)
      // As garbage, such buffers make V8 collect the application's whole heap. Values of other codecs may refer to `raw`.
      if (rawCodec === Codec.msgpack || rawCodec === Codec.text || rawCodec === Codec.json) freeBytes(raw)
      return value
    }
    // An encrypted value gets here only if it could not be decrypted. That must be an error, not a version mismatch.
    if ((format === undefined && codec !== VERSIONED) || codec === Codec.encrypted)
      return this.#deserialize(codec, bytes, start, end, owned, this.#options.serializer)
    return this.#decodeInFormat(format, codec, bytes.subarray(start, end), owned)
  }

  #encodeInFormat(format: ValueFormat, value: unknown): void {
    // `undefined` records that a loader found nothing, so it is not checked against the schema.
    if (value !== undefined) format.check(value)
    this.#serialize(value, value === undefined ? 'msgpack' : (format.serializer ?? this.#options.serializer))
    if (format.version === 0) return
    const w = new ByteWriter(this.end - this.start + 8)
    w.varint(format.version)
    w.uint8(this.codec)
    w.raw(this.bytes.subarray(this.start, this.end))
    this.#setResult(VERSIONED, w.bytes.subarray(0, w.length))
  }

  #decodeInFormat(
    format: ValueFormat | undefined,
    outerCodec: number,
    bytes: Uint8Array,
    owned: boolean,
  ): unknown {
    const { version, codec, start } =
      outerCodec === VERSIONED ? readVersionHead(bytes) : { version: 0, codec: outerCodec, start: 0 }
    if (format === undefined) throw versionMismatchError(version, 0)
    const serializer = format.serializer ?? this.#options.serializer
    // Nodes write counters without a version, so a counter is treated as having the current one.
    return format.read(codec === Codec.counter ? format.version : version, () =>
      this.#deserialize(codec, bytes, start, bytes.length, owned, serializer),
    )
  }

  #serialize(value: unknown, serializer: ValueCodecOptions['serializer']): void {
    if (typeof value === 'string' && this.#msgpack.encodeText(value, this)) {
      this.codec = Codec.text
      return
    }
    if (ArrayBuffer.isView(value)) {
      const bytes = isLeafObject(value) ? value : toLeafWithoutLoss(value)
      if (types.isUint8Array(bytes)) {
        this.#setResult(Buffer.isBuffer(bytes) ? Codec.bytes | BUFFER_BIT : Codec.bytes, bytes)
        return
      }
    }
    if (serializer === 'msgpack') {
      this.#encodeMsgpack(value)
      // Set the codec afterwards, because a getter of the value may have used this object to encode another value.
      this.codec = Codec.msgpack
    } else if (serializer === 'json') {
      // `JSON.stringify` escapes lone surrogates, so UTF-8 can always hold its text.
      this.#msgpack.encodeText(toJson(value), this)
      this.codec = Codec.json
    } else {
      this.#setResult(Codec.custom, encodeCustom(serializer, value))
    }
  }

  #encodeMsgpack(value: unknown): void {
    try {
      this.#msgpack.encode(value, this)
    } catch (cause) {
      if (cause instanceof CacheError) throw cause
      // A getter or toJSON of the value threw, or the value is too large for memory.
      throw new CacheError('SERIALIZATION', `the value could not be read: ${String(cause)}`, { cause })
    }
  }

  #deserialize(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    owned: boolean,
    serializer: ValueCodecOptions['serializer'],
  ): unknown {
    switch (codec & Codec.mask) {
      case Codec.msgpack:
        return this.#msgpack.decode(bytes, start, end)
      case Codec.text:
        return asBuffer(bytes).toString('utf8', start, end)
      case Codec.bytes: {
        // Copy bytes that are not owned, because the memory of the frame is reused.
        const view = bytes.subarray(start, end)
        if (codec & BUFFER_BIT) return owned ? asBuffer(view) : copyToBuffer(view)
        return owned ? new Uint8Array(view.buffer, view.byteOffset, view.length) : new Uint8Array(view)
      }
      case Codec.counter:
        if (end - start !== COUNTER_BYTES)
          throw new CacheError('SERIALIZATION', 'a counter is not eight bytes long')
        return this.#reader.reset(bytes, start, end).float64()
      case Codec.json:
        return fromJson(asBuffer(bytes).toString('utf8', start, end))
      case Codec.custom: {
        // Copy bytes that are not owned, because a serializer may keep referring to them, as `v8.deserialize` does.
        const view = bytes.subarray(start, end)
        return decodeCustom(serializer, owned ? view : unpooledCopy(view))
      }
      case Codec.encrypted:
        throw new CacheError(
          'SERIALIZATION',
          `the value is encrypted with the key ${keyIdOf(bytes, start, end)}: connect with \`encryption\` and this key`,
        )
      default:
        throw new CacheError('SERIALIZATION', `a value has the unknown codec ${codec}: update this client`)
    }
  }

  #replaceCompressed(next: Uint8Array | undefined): void {
    if (this.#compressed !== undefined) freeBytes(this.#compressed)
    this.#compressed = next
  }

  #setResult(codec: number, bytes: Uint8Array): void {
    this.codec = codec
    this.bytes = bytes
    this.start = 0
    this.end = bytes.length
  }
}

/**
 * Copies bytes outside the Buffer pool, so that the copy can be transferred to a worker and retains no other memory.
 */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}

/** Converts a typed array of a subclass or another realm. Returns undefined if the serializer has to store or refuse it. */
function toLeafWithoutLoss(view: ArrayBufferView): object | undefined {
  return new LostGetters().find(view, 'instance') === undefined ? toBuiltInLeaf(view) : undefined
}

function encodeCustom(serializer: Serializer, value: unknown): Uint8Array {
  let bytes: unknown
  try {
    bytes = serializer.encode(value)
  } catch (cause) {
    if (cause instanceof ValueMismatch) throw cause
    throw new CacheError('SERIALIZATION', 'the serializer could not encode a value', { cause })
  }
  if (types.isUint8Array(bytes)) return bytes
  throw new CacheError('SERIALIZATION', 'the serializer must return a Uint8Array')
}

function decodeCustom(serializer: ValueCodecOptions['serializer'], bytes: Uint8Array): unknown {
  if (typeof serializer === 'string') {
    throw new CacheError(
      'SERIALIZATION',
      'the value was stored with a custom serializer: connect with the same one',
    )
  }
  try {
    return serializer.decode(bytes)
  } catch (cause) {
    if (cause instanceof ValueMismatch) throw cause
    throw new CacheError('SERIALIZATION', 'the serializer could not decode a value', { cause })
  }
}

/** Reads the version and the inner codec byte with which a versioned value begins. */
function readVersionHead(bytes: Uint8Array): { version: number; codec: number; start: number } {
  try {
    const r = new ByteReader(bytes)
    return { version: r.varint(), codec: r.uint8(), start: r.at }
  } catch (cause) {
    throw new CacheError('SERIALIZATION', 'the version of a stored value is damaged', { cause })
  }
}

/** The length of a value before compression. */
export function rawBytesOf({ codec, bytes, start, end }: EncodedValue): number {
  return codec & Codec.lz4 ? readRawBytes(new ByteReader(bytes, start, end)) : end - start
}
