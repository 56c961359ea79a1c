/**
 * Encodes and decodes values without loss, in the MessagePack dialect of the msgpackr library. Common values go through
 * the faster plain-writer.ts and plain-reader.ts.
 *
 * Values that MessagePack represents exactly are written directly: objects as maps, Date as timestamp, Buffer as bin,
 * other typed arrays and large BigInts as extensions. All others become a value graph, stored as extension type 0x47
 * with the graph's table as MessagePack. msgpackr's record extension, which shares property names between values, is
 * off, because each value must be readable on its own.
 */

import type { Packr } from 'msgpackr'
import { CacheError } from '../../kernel/errors.ts'
import { msgpackr } from '../late-packages.ts'
import { asBuffer } from './buffers.ts'
import { readGraph } from './graph-reader.ts'
import { writeGraph } from './graph-writer.ts'
import { NOT_PLAIN, PlainReader } from './plain-reader.ts'
import { isPlain } from './plain-value.ts'
import { NEEDS_GRAPH, NO_BUFFER_SPACE, PlainWriter } from './plain-writer.ts'
import { releaseIfLarge } from './release.ts'

const GRAPH_TYPE = 0x47
const EXT_32 = 0xc9
const GRAPH_HEADER_BYTES = 6
/** Clients of earlier releases read longer values with msgpackr, which may drop a string's byte order mark. */
const BOM_SAFE_BYTES_MAX = 64 * 1024
/** A larger output buffer is freed. msgpackr allocates four times what it needs, so this suits values up to 8 MiB. */
const OUTPUT_BUFFER_BYTES_MAX = 33 * 1024 * 1024
const OUTPUT_BUFFER_BYTES_INITIAL = 8192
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
  #lazyPackr: Packr | undefined
  readonly #unpackRange = { start: 0, end: 0 }
  readonly #plainReader = new PlainReader((bytes, start, end) => this.#unpack(bytes, start, end))
  readonly #plainWriter = new PlainWriter((value) => this.#packr.pack(value, msgpackr().RESET_BUFFER_MODE))
  /**
   * Frees msgpackr's last input and an oversized output buffer, which it would otherwise hold for the life of the
   * process. This must not run during a `pack`, which would lose its buffer.
   */
  readonly #releaseBuffers = (): void => {
    const packr = this.#lazyPackr
    if (packr === undefined) return
    packr.unpack(Buffer.of(NIL))
    if (packr.pack(null, msgpackr().RESET_BUFFER_MODE).buffer.byteLength > OUTPUT_BUFFER_BYTES_MAX)
      packr.useBuffer(Buffer.allocUnsafeSlow(OUTPUT_BUFFER_BYTES_INITIAL))
  }

  /** Sets `output` to the encoded bytes, which stay valid until the next call. */
  encode(value: unknown, output: ByteRange): void {
    if (this.#encodePlain(value, output)) return
    const table = this.#packr.pack(writeGraph(value))
    releaseIfLarge(table.length, this.#releaseBuffers)
    const bytes = Buffer.allocUnsafe(GRAPH_HEADER_BYTES + table.length)
    bytes[0] = EXT_32
    bytes.writeUInt32BE(table.length, 1)
    bytes[5] = GRAPH_TYPE
    bytes.set(table, GRAPH_HEADER_BYTES)
    output.bytes = bytes
    output.start = 0
    output.end = bytes.length
  }

  /**
   * Sets `output` to the text as UTF-8, without a header. The bytes stay valid until the next call.
   * @returns false if UTF-8 cannot represent the text
   */
  encodeText(text: string, output: ByteRange): boolean {
    const end = this.#plainWriter.writeText(text)
    if (end >= 0) this.#usePlainWriterOutput(end, output)
    if (end !== NO_BUFFER_SPACE) return end >= 0
    if (!text.isWellFormed()) return false
    output.bytes = Buffer.from(text, 'utf8')
    output.start = 0
    output.end = output.bytes.length
    return true
  }

  /** @throws CacheError SERIALIZATION when the bytes are not exactly one MessagePack value. */
  decode(bytes: Uint8Array, start: number, end: number): unknown {
    releaseIfLarge(end - start, this.#releaseBuffers)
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
    this.#lazyPackr ??= newPackr()
    return this.#lazyPackr
  }

  /** Returns false if the value needs a graph. */
  #encodePlain(value: unknown, output: ByteRange): boolean {
    try {
      const end = this.#plainWriter.write(value)
      if (end === NEEDS_GRAPH) return false
      if (end !== NO_BUFFER_SPACE) this.#usePlainWriterOutput(end, output)
      else if (isPlain(value)) this.#pack(value, output)
      else return false
    } catch {
      // A getter threw, or a Proxy has no content. The graph writer will report the error with its path.
      return false
    }
    // Without its native addon, msgpackr drops a leading byte order mark from long strings. A graph preserves it.
    return output.end - output.start <= BOM_SAFE_BYTES_MAX || !hasByteOrderMark(output)
  }

  #usePlainWriterOutput(end: number, output: ByteRange): void {
    output.bytes = this.#plainWriter.bytes
    output.start = 0
    output.end = end
  }

  #unpack(bytes: Buffer, start: number, end: number): unknown {
    const range = this.#unpackRange
    range.start = start
    range.end = end
    return this.#packr.unpack(bytes, range)
  }

  #pack(value: unknown, output: ByteRange): void {
    const { RESET_BUFFER_MODE, REUSE_BUFFER_MODE } = msgpackr()
    // Schedule the release before the size is known, because a getter may throw after the buffer has grown.
    releaseIfLarge(Number.POSITIVE_INFINITY, this.#releaseBuffers)
    const reused = this.#packr.pack(value, REUSE_BUFFER_MODE | RESET_BUFFER_MODE) as ReusedBuffer
    output.bytes = reused
    output.start = reused.start
    output.end = reused.end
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
