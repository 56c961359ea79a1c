/**
 * Reads and writes bytes: little-endian fixed-width integers and unsigned LEB128 varints (7 bits per byte, lowest
 * first, as in protobuf). Both classes are reusable and allocate nothing per field.
 *
 * The reader checks every bound: reading past the end throws PROTOCOL_ERROR.
 */

import { CacheError } from './errors.ts'
import { OWN_BUFFER_BYTES_MAX, type SpareBuffers } from './memory/spare-buffers.ts'
import { unboxed } from './small-integer.ts'

const encoder = new TextEncoder()
// The UTF-8 decoder. `ignoreBOM` keeps it from stripping a leading U+FEFF from a string.
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const TWO_32 = 0x1_0000_0000
const NOTHING = new Uint8Array(0)
/**
 * A shared scratch buffer for converting floats. Readers and writers have no DataView of their own, because creating
 * one costs more than processing a small frame.
 */
const FLOAT = new DataView(new ArrayBuffer(8))
/**
 * The maximum string length for the ASCII fast path, at which the length prefix still fits in one byte. Longer strings
 * use the TextEncoder.
 */
const ASCII_TEXT_MAX = 127
const SLAB_BYTES_MIN = 4 * 1024
const SLAB_BYTES_MAX = 128 * 1024
/**
 * If a writer's buffer has grown beyond this size, the next call of `take` or `lend` replaces it with a small buffer.
 */
const RETAINED_BYTES_MAX = 512 * 1024

/**
 * Allocates short-lived byte arrays as slices of a larger buffer (a slab). One buffer per frame would overload the
 * garbage collector at many thousand frames a second. A slice keeps its whole slab in memory.
 */
class Slab {
  #bytes: Uint8Array = NOTHING
  #used = 0
  #isUsed = false

  /** Returns `length` uninitialized bytes. */
  take(length: number): Uint8Array {
    // Allocate the first array on its own, without a slab. Many writers write only one frame, and would waste most of a
    // slab.
    if (!this.#isUsed) {
      this.#isUsed = true
      return new Uint8Array(length)
    }
    // Allocate a large array on its own. Putting it into a slab could waste the rest of the current slab, and would
    // keep the neighbouring arrays in memory.
    if (length > SLAB_BYTES_MAX / 4) return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer)
    if (length > this.#bytes.length - this.#used) {
      const ample = Math.min(SLAB_BYTES_MAX, Math.max(SLAB_BYTES_MIN, 8 * length))
      this.#bytes = new Uint8Array(Buffer.allocUnsafeSlow(ample).buffer)
      this.#used = 0
    }
    const piece = this.#bytes.subarray(this.#used, this.#used + length)
    this.#used += length
    return piece
  }
}

/** A growable buffer. Growing replaces `bytes`, so do not keep a reference to it between writes. */
export class ByteWriter {
  bytes: Uint8Array = NOTHING
  length = 0
  readonly #slab = new Slab()
  readonly #spares: SpareBuffers | undefined
  /** The writer's own small buffer, set aside while the writer uses a large buffer borrowed from `#spares`. */
  #own: Uint8Array | undefined

  /** @param spares a shared pool of large buffers, so that per-stream writers need not each keep a large buffer */
  constructor(capacityBytes = 1024, spares?: SpareBuffers) {
    this.#spares = spares
    this.bytes = new Uint8Array(capacityBytes)
  }

  /** Makes room for `count` more bytes. */
  reserve(count: number): void {
    if (this.length + count > this.bytes.length) this.#grow(this.length + count)
  }

  uint8(value: number): void {
    this.reserve(1)
    this.bytes[this.length++] = value
  }

  uint16(value: number): void {
    this.reserve(2)
    this.bytes[this.length++] = value
    this.bytes[this.length++] = value >>> 8
  }

  uint32(value: number): void {
    this.reserve(4)
    this.patchUint32(this.length, value)
    this.length += 4
  }

  /** Writes an integer from 0 to 2^48 − 1 in 6 bytes. */
  uint48(value: number): void {
    this.uint32(value >>> 0)
    this.uint16(Math.floor(value / TWO_32))
  }

  float64(value: number): void {
    FLOAT.setFloat64(0, value, true)
    this.uint32(FLOAT.getInt32(0, true))
    this.uint32(FLOAT.getInt32(4, true))
  }

  /** Writes an integer from 0 to 2^53 − 1 in 1 to 8 bytes. */
  varint(value: number): void {
    if (value < 0x80 && this.length < this.bytes.length) this.bytes[this.length++] = value
    else this.#anyVarint(value)
  }

  raw(source: Uint8Array, start = 0, end: number = source.length): void {
    const count = end - start
    this.reserve(count)
    // For short keys and values, a plain loop is faster than a call of set().
    if (count <= 48) {
      const { bytes, length } = this
      for (let i = 0; i < count; i++) bytes[length + i] = source[start + i] as number
    } else {
      this.bytes.set(start === 0 && end === source.length ? source : source.subarray(start, end), this.length)
    }
    this.length += count
  }

  /** Writes the byte length as a varint, followed by the UTF-8 bytes. */
  text(value: string): void {
    if (this.#asciiText(value)) return
    const bytes = encoder.encode(value)
    this.varint(bytes.length)
    this.raw(bytes)
  }

  /** Writes the length as a varint, followed by the bytes. */
  blob(value: Uint8Array): void {
    this.varint(value.length)
    this.raw(value)
  }

  /** Overwrites four bytes written earlier. */
  patchUint32(at: number, value: number): void {
    const { bytes } = this
    bytes[at] = value
    bytes[at + 1] = value >>> 8
    bytes[at + 2] = value >>> 16
    bytes[at + 3] = value >>> 24
  }

  /** Returns a copy of the bytes written. */
  toBytes(): Uint8Array {
    return this.bytes.slice(0, this.length)
  }

  /** Returns a copy of the written bytes that the caller may keep, and resets the writer. */
  take(): Uint8Array {
    const { length } = this
    const taken = this.#slab.take(length)
    taken.set(length === this.bytes.length ? this.bytes : this.bytes.subarray(0, length))
    this.length = 0
    if (this.bytes.length > RETAINED_BYTES_MAX) this.bytes = new Uint8Array(SLAB_BYTES_MIN)
    return taken
  }

  /** Returns the bytes written without copying. They are valid until the next use of the writer. */
  lend(): Uint8Array {
    const lent = this.bytes.subarray(0, this.length)
    this.length = 0
    if (this.bytes.length > RETAINED_BYTES_MAX) this.bytes = new Uint8Array(SLAB_BYTES_MIN)
    return lent
  }

  clear(): void {
    this.length = 0
  }

  /** Clears the writer, and returns a borrowed large buffer to the shared pool. */
  release(): void {
    this.length = 0
    if (this.#own === undefined) return
    this.#spares?.give(this.bytes)
    this.bytes = this.#own
    this.#own = undefined
  }

  #anyVarint(value: number): void {
    let at = this.length
    if (at + 8 > this.bytes.length) this.#grow(at + 8)
    const { bytes } = this
    let rest = value
    for (; rest >= 0x8000_0000; rest = Math.floor(rest / 128)) bytes[at++] = (rest % 128) | 0x80
    for (; rest >= 0x80; rest >>>= 7) bytes[at++] = (rest & 0x7f) | 0x80
    bytes[at] = rest
    this.length = at + 1
  }

  #grow(neededBytes: number): void {
    const capacityBytes = Math.max(neededBytes, this.bytes.length * 2)
    const spares = capacityBytes > OWN_BUFFER_BYTES_MAX ? this.#spares : undefined
    const grown = spares?.take(capacityBytes) ?? new Uint8Array(capacityBytes)
    grown.set(this.bytes.subarray(0, this.length))
    if (this.#own !== undefined) spares?.give(this.bytes)
    else if (spares !== undefined) this.#own = this.bytes
    this.bytes = grown
  }

  /**
   * Writes a short ASCII string, or returns false for any other string. Most strings qualify, and a plain loop takes a
   * tenth of the TextEncoder's time.
   */
  #asciiText(value: string): boolean {
    const { length } = value
    if (length > ASCII_TEXT_MAX) return false
    this.reserve(1 + length)
    const { bytes } = this
    const at = this.length + 1
    for (let i = 0; i < length; i++) {
      const unit = value.charCodeAt(i)
      // Give up at a non-ASCII character. `this.length` is unchanged, so the slow path starts at the same position.
      if (unit >= 0x80) return false
      bytes[at + i] = unit
    }
    bytes[at - 1] = length
    this.length = at + length
    return true
  }
}

/** Reads from `bytes[at..end)`. Reusable through `reset`. */
export class ByteReader {
  // With initial values, V8 knows the types of these fields and does not check them at each use.
  bytes: Uint8Array = NOTHING
  at = 0
  end = 0

  constructor(bytes: Uint8Array, start = 0, end: number = bytes.length) {
    this.bytes = bytes
    this.at = start
    this.end = end
  }

  reset(bytes: Uint8Array, start = 0, end: number = bytes.length): this {
    this.bytes = bytes
    this.at = start
    this.end = end
    return this
  }

  get remaining(): number {
    return this.end - this.at
  }

  uint8(): number {
    if (this.at >= this.end) throw truncated()
    return this.bytes[this.at++] as number
  }

  uint16(): number {
    return uint16At(this.bytes, this.skip(2))
  }

  uint32(): number {
    return uint32At(this.bytes, this.skip(4))
  }

  uint48(): number {
    const at = this.skip(6)
    return unboxed(uint32At(this.bytes, at) + uint16At(this.bytes, at + 4) * TWO_32)
  }

  float64(): number {
    const { bytes } = this
    const at = this.skip(8)
    FLOAT.setUint32(0, uint32At(bytes, at), true)
    FLOAT.setUint32(4, uint32At(bytes, at + 4), true)
    return FLOAT.getFloat64(0, true)
  }

  varint(): number {
    const { bytes, end } = this
    let at = this.at
    if (at >= end) throw truncated()
    let byte = bytes[at++] as number
    if (byte < 0x80) {
      this.at = at
      return byte
    }
    let value = byte & 0x7f
    let factor = 128
    for (;;) {
      if (at >= end) throw truncated()
      byte = bytes[at++] as number
      value += (byte & 0x7f) * factor
      if (byte < 0x80) break
      factor *= 128
      if (factor > 2 ** 49) throw new CacheError('PROTOCOL_ERROR', 'a varint is longer than 8 bytes')
    }
    if (value > Number.MAX_SAFE_INTEGER) {
      throw new CacheError('PROTOCOL_ERROR', 'a varint is larger than 2^53 − 1')
    }
    this.at = at
    return value
  }

  /** Skips `count` varints without decoding them. */
  skipVarints(count: number): void {
    const { bytes, end } = this
    let { at } = this
    for (let left = count; left > 0; at++) {
      if (at >= end) throw truncated()
      if ((bytes[at] as number) < 0x80) left--
    }
    this.at = at
  }

  /** Skips `count` bytes and returns where they start. */
  skip(count: number): number {
    const start = this.at
    if (count > this.end - start) throw truncated()
    this.at = start + count
    return start
  }

  /** Returns a view of the next `count` bytes. */
  raw(count: number): Uint8Array {
    const start = this.skip(count)
    return this.bytes.subarray(start, start + count)
  }

  text(bytesMax = 65_536): string {
    const count = this.varint()
    if (count > bytesMax) {
      throw new CacheError(
        'PROTOCOL_ERROR',
        `a string of ${count} bytes exceeds the ${bytesMax} allowed here`,
      )
    }
    try {
      return decoder.decode(this.raw(count))
    } catch (cause) {
      throw new CacheError('PROTOCOL_ERROR', 'a string is not valid UTF-8', { cause })
    }
  }

  blob(): Uint8Array {
    return this.raw(this.varint())
  }
}

/** Reads a little-endian 16-bit integer. The casts are safe, because `skip` has checked the bounds. */
function uint16At(bytes: Uint8Array, at: number): number {
  return (bytes[at] as number) | ((bytes[at + 1] as number) << 8)
}

function uint32At(bytes: Uint8Array, at: number): number {
  return (uint16At(bytes, at) | (uint16At(bytes, at + 2) << 16)) >>> 0
}

function truncated(): CacheError {
  return new CacheError('PROTOCOL_ERROR', 'the frame ends in the middle of a field')
}

/** Returns the size of `value` as a varint, from 1 to 8 bytes. */
export function varintBytes(value: number): number {
  let bytes = 1
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) bytes++
  return bytes
}
