/**
 * A fast MessagePack writer for plain values (plain-value.ts). It writes the same bytes as msgpackr, but checks the
 * value in the same pass and copies encoded property names from a cache of the object shapes seen so far (shapes.ts).
 * Typed arrays, BigInts and dates outside of 1970 to 2106 are encoded by msgpackr one by one.
 *
 * Each method takes the position to write at, and returns the position after what it wrote, or NEEDS_GRAPH or
 * NO_BUFFER_SPACE. All values share one buffer.
 */

import { DEPTH_MAX, isLeafObject, isNegativeZero, isRegExpMatch, PARTS_MAX } from './plain-value.ts'
import { type Members, type Shape, Shapes } from './shapes.ts'
import { isArrayPrototype, isRecordPrototype } from './value-form.ts'

/** The value is not plain, and must be written by graph-writer.ts. */
export const NEEDS_GRAPH = -1
/**
 * The caller must check and encode the value another way. Either it is too large for the buffer, or the buffer is in
 * use because a getter of the value being written has called the cache.
 */
export const NO_BUFFER_SPACE = -2

const BUFFER_BYTES_MIN = 1024
/** Limits the memory that the buffer retains, and the output that is wasted before a cyclic value is given up. */
const BUFFER_BYTES_MAX = 4 * 1024 * 1024
/** This much room suffices for any header, number or date. */
const SCALAR_BYTES_MAX = 16
/** Shorter strings are encoded here, because a call into Node.js costs more. */
const NATIVE_ENCODING_CHARS_MIN = 48
/** What Node.js writes for a lone surrogate. */
const REPLACEMENT = Buffer.from('\ufffd')

/** Encodes one value as MessagePack. The bytes stay valid until the next call. May throw. */
export type WriteElement = (value: unknown) => Uint8Array

export class PlainWriter {
  /** Holds what was written last, from position 0. */
  bytes: Buffer = Buffer.alloc(0)
  #view: DataView = new DataView(this.bytes.buffer)
  #capacity = 0
  #partsLeft = 0
  #isWriting = false
  readonly #shapes = new Shapes()
  readonly #writeElement: WriteElement

  constructor(writeElement: WriteElement) {
    this.#writeElement = writeElement
  }

  /** @returns the length, NEEDS_GRAPH or NO_BUFFER_SPACE. @throws what a getter or a Proxy throws */
  write(value: unknown): number {
    if (this.#isWriting) return NO_BUFFER_SPACE
    this.#isWriting = true
    this.#partsLeft = PARTS_MAX
    try {
      return this.#writeValue(value, 0, 0)
    } finally {
      this.#isWriting = false
    }
  }

  /** Writes a string as bare UTF-8, without a header. @returns the length, NEEDS_GRAPH or NO_BUFFER_SPACE */
  writeText(text: string): number {
    return this.#isWriting || !this.#ensureRoom(3 * text.length) ? NO_BUFFER_SPACE : this.#writeUtf8(text, 0)
  }

  #writeValue(value: unknown, at: number, depth: number): number {
    if (typeof value === 'string') return this.#writeString(value, at)
    if (!this.#ensureRoom(at + SCALAR_BYTES_MAX)) return NO_BUFFER_SPACE
    if (typeof value === 'number') return this.#writeNumber(value, at)
    if (typeof value === 'object')
      return value === null ? this.#writeByte(0xc0, at) : this.#writeObject(value, at, depth)
    if (typeof value === 'boolean') return this.#writeByte(value ? 0xc3 : 0xc2, at)
    if (value === undefined) return this.#writeTagged16(0xd4, 0, at)
    return typeof value === 'bigint' ? this.#writeRaw(this.#writeElement(value), at) : NEEDS_GRAPH
  }

  #writeObject(value: object, at: number, depth: number): number {
    if (depth === DEPTH_MAX || --this.#partsLeft < 0) return NEEDS_GRAPH
    const prototype = Object.getPrototypeOf(value)
    if (prototype === Object.prototype) return this.#writeRecord(value, at, depth + 1)
    if (Array.isArray(value)) {
      return isArrayPrototype(prototype) && !isRegExpMatch(value)
        ? this.#writeArray(value, at, depth + 1)
        : NEEDS_GRAPH
    }
    // Checking the prototype is enough: if an object only pretends to be a Date or Buffer, its methods throw.
    if (prototype === Date.prototype) return this.#writeDate(value as Date, at)
    if (prototype === Buffer.prototype) return this.#writeBuffer(value as Buffer, at)
    if (isLeafObject(value)) {
      const fits = this.#ensureRoom(at + (value as ArrayBufferView).byteLength)
      return fits ? this.#writeRaw(this.#writeElement(value), at) : NO_BUFFER_SPACE
    }
    const isRecord = prototype === null || isRecordPrototype(prototype)
    return isRecord ? this.#writeRecord(value, at, depth + 1) : NEEDS_GRAPH
  }

  #writeArray(array: readonly unknown[], start: number, depth: number): number {
    const { length } = array
    this.#partsLeft -= length
    let at = length < 16 ? this.#writeByte(0x90 | length, start) : this.#writeCount(0xdc, length, start)
    for (let i = 0; i < length && at >= 0; i++) {
      const item = array[i]
      at = item === undefined && !(i in array) ? NEEDS_GRAPH : this.#writeValue(item, at, depth)
    }
    return at
  }

  #writeRecord(value: object, start: number, depth: number): number {
    const record = value as Members
    let shape: Shape | undefined = this.#shapes.empty
    let at = start + 1
    let count = 0
    for (const key in record) {
      // biome-ignore lint/suspicious/noPrototypeBuiltins: in a for-in loop, V8 optimizes only this form away
      if (!Object.prototype.hasOwnProperty.call(record, key)) return NEEDS_GRAPH
      let next: Shape | undefined = shape?.newestSuccessor
      while (next !== undefined && next.key !== key) next = next.sibling
      const end =
        next !== undefined
          ? this.#writeCachedName(next, at)
          : key === '__proto__'
            ? NEEDS_GRAPH
            : this.#writeString(key, at)
      if (end < 0) return end
      shape = next ?? (shape && this.#shapes.add(shape, key, this.bytes, at, end))
      at = this.#writeValue(record[key], end, depth)
      if (at < 0) return at
      count++
    }
    if (count < 16) {
      this.bytes[start] = 0x80 | count
      return at
    }
    const end = this.#move(start + 1, at, count < 0x1_0000 ? 2 : 4)
    if (end >= 0) this.#writeCount(0xde, count, start)
    return end
  }

  #writeCachedName({ words, byteCount }: Shape, at: number): number {
    if (!this.#ensureRoom(at + byteCount + 3)) return NO_BUFFER_SPACE
    const view = this.#view
    for (let i = 0; i < words.length; i++) view.setInt32(at + 4 * i, words[i] as number, true)
    return at + byteCount
  }

  #writeString(text: string, at: number): number {
    const { length } = text
    if (!this.#ensureRoom(at + 5 + 3 * length)) return NO_BUFFER_SPACE
    // Size the header for one byte per character. If the UTF-8 is longer, the header may have to grow afterwards.
    const start = at + stringHeaderBytes(length)
    let end = this.#writeUtf8(text, start)
    if (end < 0) return end
    const byteCount = end - start
    if (byteCount < 32) {
      this.bytes[at] = 0xa0 | byteCount
      return end
    }
    const growth = at + stringHeaderBytes(byteCount) - start
    if (growth > 0) end = this.#move(start, end, growth)
    if (byteCount < 0x100) this.#writeTagged8(0xd9, byteCount, at)
    else this.#writeCount(0xda, byteCount, at)
    return end
  }

  /** Writes a string as UTF-8. The caller must have made room for three bytes per character. */
  #writeUtf8(text: string, start: number): number {
    const { length } = text
    if (length >= NATIVE_ENCODING_CHARS_MIN) return this.#writeLongUtf8(text, start)
    const { bytes } = this
    for (let i = 0; i < length; i++) {
      const code = text.charCodeAt(i)
      if (code >= 0x80) return this.#writeShortUtf8(text, i, start + i)
      bytes[start + i] = code
    }
    return start + length
  }

  #writeShortUtf8(text: string, from: number, start: number): number {
    const { bytes } = this
    let at = start
    for (let i = from; i < text.length; i++) {
      const code = text.codePointAt(i) as number
      if (code < 0x80) {
        bytes[at++] = code
        continue
      }
      if (code >= 0xd800 && code < 0xe000) return NEEDS_GRAPH
      const continuationBytes = code < 0x800 ? 1 : code < 0x1_0000 ? 2 : 3
      bytes[at++] = (0xff80 >> continuationBytes) | (code >> (6 * continuationBytes))
      for (let shift = 6 * continuationBytes - 6; shift >= 0; shift -= 6)
        bytes[at++] = 0x80 | ((code >> shift) & 0x3f)
      if (continuationBytes === 3) i++
    }
    return at
  }

  #writeLongUtf8(text: string, start: number): number {
    const end = start + this.bytes.write(text, start)
    if (end - start === text.length) return end
    // For a long string, searching the bytes for REPLACEMENT is ten times as fast as checking for lone surrogates.
    const mayHaveLoneSurrogate = text.length < 256 || this.bytes.subarray(start, end).includes(REPLACEMENT)
    return mayHaveLoneSurrogate && !text.isWellFormed() ? NEEDS_GRAPH : end
  }

  #writeNumber(value: number, at: number): number {
    if (value >>> 0 === value) {
      if (value < 0x80) return isNegativeZero(value) ? NEEDS_GRAPH : this.#writeByte(value, at)
      return value < 0x100 ? this.#writeTagged8(0xcc, value, at) : this.#writeCount(0xcd, value, at)
    }
    if (value >> 0 === value) {
      if (value >= -0x20) return this.#writeByte(value, at)
      if (value >= -0x80) return this.#writeTagged8(0xd0, value, at)
      return value >= -0x8000 ? this.#writeTagged16(0xd1, value, at) : this.#writeTagged32(0xd2, value, at)
    }
    this.bytes[at] = 0xcb
    this.#view.setFloat64(at + 1, value)
    return at + 9
  }

  /** Writes a date as a 32-bit timestamp if it has whole seconds, and otherwise as a 64-bit timestamp. */
  #writeDate(date: Date, at: number): number {
    const timeMs = date.getTime()
    if (!(timeMs >= 0 && timeMs < 2 ** 32 * 1000)) return this.#writeRaw(this.#writeElement(date), at)
    const seconds = Math.floor(timeMs / 1000)
    const ms = timeMs - seconds * 1000
    if (ms === 0) return this.#writeTagged32(0xff, seconds, this.#writeByte(0xd6, at))
    const end = this.#writeTagged32(0xff, ms * 4e6, this.#writeByte(0xd7, at))
    this.#view.setUint32(end, seconds)
    return end + 4
  }

  #writeBuffer(buffer: Buffer, at: number): number {
    const { length } = buffer
    return this.#writeRaw(
      buffer,
      length < 0x100 ? this.#writeTagged8(0xc4, length, at) : this.#writeCount(0xc5, length, at),
    )
  }

  #writeRaw(bytes: Uint8Array, at: number): number {
    if (!this.#ensureRoom(at + bytes.length)) return NO_BUFFER_SPACE
    this.bytes.set(bytes, at)
    return at + bytes.length
  }

  /** Writes `token` and a 16-bit count, or `token + 1` and a 32-bit count if 16 bits are too few. */
  #writeCount(token: number, count: number, at: number): number {
    return count < 0x1_0000
      ? this.#writeTagged16(token, count, at)
      : this.#writeTagged32(token + 1, count, at)
  }

  #writeByte(token: number, at: number): number {
    this.bytes[at] = token
    return at + 1
  }

  #writeTagged8(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.bytes[at + 1] = value
    return at + 2
  }

  #writeTagged16(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.#view.setUint16(at + 1, value)
    return at + 3
  }

  #writeTagged32(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.#view.setUint32(at + 1, value)
    return at + 5
  }

  /** Moves the bytes from `start` to `end` to make room for a longer header. */
  #move(start: number, end: number, by: number): number {
    if (!this.#ensureRoom(end + by)) return NO_BUFFER_SPACE
    this.bytes.copyWithin(start + by, start, end)
    return end + by
  }

  #ensureRoom(end: number): boolean {
    return end <= this.#capacity || this.#grow(end)
  }

  #grow(end: number): boolean {
    if (end > BUFFER_BYTES_MAX) return false
    const bytes = Buffer.alloc(Math.max(BUFFER_BYTES_MIN, 2 ** Math.ceil(Math.log2(end))))
    bytes.set(this.bytes)
    this.bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    this.#capacity = bytes.length
    return true
  }
}

function stringHeaderBytes(byteCount: number): number {
  if (byteCount < 32) return 1
  return byteCount < 0x100 ? 2 : byteCount < 0x1_0000 ? 3 : 5
}
