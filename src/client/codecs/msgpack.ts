/**
 * MessagePack as msgpackr writes it, made lossless. Common values take the faster plain-writer.ts and plain-reader.ts.
 *
 * Values that MessagePack represents exactly are written directly: objects as maps, Date as timestamp, Buffer as bin,
 * other typed arrays and large BigInts as extensions. All others become a value graph, stored as extension type 0x47
 * with the graph's table as MessagePack. Records with shared structures are off, because each value must be readable on
 * its own.
 */

import type { Packr } from 'msgpackr'
import { CacheError } from '../../kernel/errors.ts'
import { msgpackr } from '../late-packages.ts'
import { asBuffer } from './compression.ts'
import { readGraph } from './graph-reader.ts'
import { writeGraph } from './graph-writer.ts'
import { NOT_PLAIN, PlainReader } from './plain-reader.ts'
import { isPlain, isWellFormed } from './plain-value.ts'
import { NEEDS_GRAPH, PlainWriter, UNDECIDED } from './plain-writer.ts'
import { releaseIfLarge } from './release.ts'

const GRAPH_TYPE = 0x47
const EXT_32 = 0xc9
const GRAPH_HEADER_BYTES = 6
/** Clients of earlier releases read longer values with msgpackr, which may drop a string's byte order mark. */
const BOM_SAFE_BYTES_MAX = 64 * 1024
/** A larger msgpackr buffer is freed. It grows to four times the need, so values up to 8 MiB can reuse it. */
const TARGET_BYTES_MAX = 33 * 1024 * 1024
const TARGET_BYTES_FIRST = 8192
const NIL = 0xc0
const BYTE_ORDER_MARK = Buffer.from('\ufeff')

export interface ByteRange {
  bytes: Uint8Array
  start: number
  end: number
}

/** What msgpackr returns in reuse mode: its own buffer, with the range of the value. */
type ReusedBuffer = Buffer & { start: number; end: number }

export class MsgpackCodec {
  #loaded: Packr | undefined
  readonly #range = { start: 0, end: 0 }
  readonly #plainReader = new PlainReader((bytes, start, end) => this.#unpack(bytes, start, end))
  readonly #plainWriter = new PlainWriter((value) => this.#packr.pack(value, msgpackr().RESET_BUFFER_MODE))
  /**
   * Frees msgpackr's last input and an oversized output buffer, which it would otherwise hold for the life of the
   * process. This must not run during a `pack`, which would lose its buffer.
   */
  readonly #release = (): void => {
    const packr = this.#loaded
    if (packr === undefined) return
    packr.unpack(Buffer.of(NIL))
    if (packr.pack(null, msgpackr().RESET_BUFFER_MODE).buffer.byteLength > TARGET_BYTES_MAX)
      packr.useBuffer(Buffer.allocUnsafeSlow(TARGET_BYTES_FIRST))
  }

  /** Sets `into` to the encoded bytes, which stay valid until the next call. */
  encode(value: unknown, into: ByteRange): void {
    if (this.#encodePlain(value, into)) return
    const table = this.#packr.pack(writeGraph(value))
    releaseIfLarge(table.length, this.#release)
    const bytes = Buffer.allocUnsafe(GRAPH_HEADER_BYTES + table.length)
    bytes[0] = EXT_32
    bytes.writeUInt32BE(table.length, 1)
    bytes[5] = GRAPH_TYPE
    bytes.set(table, GRAPH_HEADER_BYTES)
    into.bytes = bytes
    into.start = 0
    into.end = bytes.length
  }

  /**
   * Sets `into` to the text as UTF-8, without a header. The bytes stay valid until the next call.
   * @returns false if UTF-8 cannot represent the text
   */
  encodeText(text: string, into: ByteRange): boolean {
    const end = this.#plainWriter.writeText(text)
    if (end >= 0) this.#written(end, into)
    if (end !== UNDECIDED) return end >= 0
    if (!isWellFormed(text)) return false
    into.bytes = Buffer.from(text, 'utf8')
    into.start = 0
    into.end = into.bytes.length
    return true
  }

  /** @throws CacheError SERIALIZATION when the bytes are not exactly one MessagePack value. */
  decode(bytes: Uint8Array, start: number, end: number): unknown {
    releaseIfLarge(end - start, this.#release)
    const buffer = asBuffer(bytes)
    const isGraph =
      bytes[start] === EXT_32 && end - start > GRAPH_HEADER_BYTES && bytes[start + 5] === GRAPH_TYPE
    if (!isGraph) {
      const value = this.#plainReader.read(buffer, start, end)
      if (value !== NOT_PLAIN) return value
    }
    try {
      if (end <= start) throw new RangeError('there are no bytes')
      const value = this.#unpack(buffer, isGraph ? start + GRAPH_HEADER_BYTES : start, end)
      return isGraph ? readGraph(value) : value
    } catch (cause) {
      if (cause instanceof CacheError) throw cause
      throw new CacheError('SERIALIZATION', 'a stored value is not valid MessagePack', { cause })
    }
  }

  get #packr(): Packr {
    this.#loaded ??= newPackr()
    return this.#loaded
  }

  /** Returns false if the value needs a graph. */
  #encodePlain(value: unknown, into: ByteRange): boolean {
    try {
      const end = this.#plainWriter.write(value)
      if (end === NEEDS_GRAPH) return false
      if (end !== UNDECIDED) this.#written(end, into)
      else if (isPlain(value)) this.#pack(value, into)
      else return false
    } catch {
      // A getter threw, or a Proxy has no content. The graph writer will report the error with its path.
      return false
    }
    // Without its native addon, msgpackr drops a leading byte order mark from long strings. A graph preserves it.
    return into.end - into.start <= BOM_SAFE_BYTES_MAX || !hasByteOrderMark(into)
  }

  #written(end: number, into: ByteRange): void {
    into.bytes = this.#plainWriter.bytes
    into.start = 0
    into.end = end
  }

  #unpack(bytes: Buffer, start: number, end: number): unknown {
    const range = this.#range
    range.start = start
    range.end = end
    return this.#packr.unpack(bytes, range)
  }

  #pack(value: unknown, into: ByteRange): void {
    const { RESET_BUFFER_MODE, REUSE_BUFFER_MODE } = msgpackr()
    // Schedule the release before the size is known, because a getter may throw after the buffer has grown.
    releaseIfLarge(Number.POSITIVE_INFINITY, this.#release)
    const reused = this.#packr.pack(value, REUSE_BUFFER_MODE | RESET_BUFFER_MODE) as ReusedBuffer
    into.bytes = reused
    into.start = reused.start
    into.end = reused.end
  }
}

function newPackr(): Packr {
  const { C1, Packr } = msgpackr()
  // msgpackr decodes the unused byte 0xc1 to this shared object. Freezing it keeps data from leaking between values.
  Object.freeze(C1)
  return new Packr({
    useRecords: false,
    mapsAsObjects: true,
    variableMapSize: true,
    moreTypes: true,
    useBigIntExtension: true,
    useToJSON: false,
    copyBuffers: true,
  })
}

function hasByteOrderMark({ bytes, start, end }: ByteRange): boolean {
  return asBuffer(bytes).subarray(start, end).includes(BYTE_ORDER_MARK)
}
