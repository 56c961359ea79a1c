/**
 * A fast MessagePack writer for plain values (plain-value.ts). It writes the same bytes as msgpackr, but checks the
 * value in the same pass and copies property names from their shapes (shapes.ts). Typed arrays, BigInts and rare dates
 * are encoded by msgpackr one by one.
 *
 * Each method takes the position to write at, and returns the position after what it wrote, or NEEDS_GRAPH or
 * UNDECIDED. All values share one buffer.
 */

import { DEPTH_MAX, isLeafObject, isMatch, isNegativeZero, isWellFormed, PARTS_MAX } from './plain-value.ts'
import { type Members, type Shape, Shapes } from './shapes.ts'
import { isArrayPrototype, isRecordPrototype } from './value-form.ts'

/** The value is not plain, and must be written by graph-writer.ts. */
export const NEEDS_GRAPH = -1
/**
 * The caller must check and encode the value another way. Either it is too large for the buffer, or the buffer is in
 * use because a getter of the value being written has called the cache.
 */
export const UNDECIDED = -2

const BUFFER_BYTES_MIN = 1024
/** Bounds the memory that is kept, and the work that is lost on a value with cycles. */
const BUFFER_BYTES_MAX = 4 * 1024 * 1024
/** This much room suffices for any header, number or date. */
const SCALAR_BYTES_MAX = 16
/** Shorter strings are encoded here, because a call into Node.js costs more. */
const NATIVE_FROM_CHARS = 48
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

  /** @returns the length, NEEDS_GRAPH or UNDECIDED. @throws what a getter or a Proxy throws */
  write(value: unknown): number {
    if (this.#isWriting) return UNDECIDED
    this.#isWriting = true
    this.#partsLeft = PARTS_MAX
    try {
      return this.#value(value, 0, 0)
    } finally {
      this.#isWriting = false
    }
  }

  /** Writes a string as bare UTF-8, without a header. @returns the length, NEEDS_GRAPH or UNDECIDED */
  writeText(text: string): number {
    return this.#isWriting || !this.#hasRoom(3 * text.length) ? UNDECIDED : this.#utf8(text, 0)
  }

  #value(value: unknown, at: number, depth: number): number {
    if (typeof value === 'string') return this.#string(value, at)
    if (!this.#hasRoom(at + SCALAR_BYTES_MAX)) return UNDECIDED
    if (typeof value === 'number') return this.#number(value, at)
    if (typeof value === 'object')
      return value === null ? this.#byte(0xc0, at) : this.#object(value, at, depth)
    if (typeof value === 'boolean') return this.#byte(value ? 0xc3 : 0xc2, at)
    if (value === undefined) return this.#with16(0xd4, 0, at)
    return typeof value === 'bigint' ? this.#raw(this.#writeElement(value), at) : NEEDS_GRAPH
  }

  #object(value: object, at: number, depth: number): number {
    if (depth === DEPTH_MAX || --this.#partsLeft < 0) return NEEDS_GRAPH
    const prototype = Object.getPrototypeOf(value)
    if (prototype === Object.prototype) return this.#record(value, at, depth + 1)
    if (Array.isArray(value)) {
      return isArrayPrototype(prototype) && !isMatch(value) ? this.#array(value, at, depth + 1) : NEEDS_GRAPH
    }
    // Checking the prototype is enough: if an object only pretends to be a Date or Buffer, its methods throw.
    if (prototype === Date.prototype) return this.#date(value as Date, at)
    if (prototype === Buffer.prototype) return this.#buffer(value as Buffer, at)
    if (isLeafObject(value)) {
      const fits = this.#hasRoom(at + (value as ArrayBufferView).byteLength)
      return fits ? this.#raw(this.#writeElement(value), at) : UNDECIDED
    }
    const isRecord = prototype === null || isRecordPrototype(prototype)
    return isRecord ? this.#record(value, at, depth + 1) : NEEDS_GRAPH
  }

  #array(array: readonly unknown[], start: number, depth: number): number {
    const { length } = array
    this.#partsLeft -= length
    let at = length < 16 ? this.#byte(0x90 | length, start) : this.#count(0xdc, length, start)
    for (let i = 0; i < length && at >= 0; i++) {
      const item = array[i]
      at = item === undefined && !(i in array) ? NEEDS_GRAPH : this.#value(item, at, depth)
    }
    return at
  }

  #record(value: object, start: number, depth: number): number {
    const record = value as Members
    let shape: Shape | undefined = this.#shapes.empty
    let at = start + 1
    let count = 0
    for (const key in record) {
      // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 removes this call from a for-in loop, but not
      // Object.hasOwn
      if (!Object.prototype.hasOwnProperty.call(record, key)) return NEEDS_GRAPH
      let next: Shape | undefined = shape?.next
      while (next !== undefined && next.key !== key) next = next.sibling
      const end =
        next !== undefined ? this.#name(next, at) : key === '__proto__' ? NEEDS_GRAPH : this.#string(key, at)
      if (end < 0) return end
      shape = next ?? (shape && this.#shapes.add(shape, key, this.bytes, at, end))
      at = this.#value(record[key], end, depth)
      if (at < 0) return at
      count++
    }
    if (count < 16) {
      this.bytes[start] = 0x80 | count
      return at
    }
    const end = this.#move(start + 1, at, count < 0x1_0000 ? 2 : 4)
    if (end >= 0) this.#count(0xde, count, start)
    return end
  }

  #name({ words, byteCount }: Shape, at: number): number {
    if (!this.#hasRoom(at + byteCount + 3)) return UNDECIDED
    const view = this.#view
    for (let i = 0; i < words.length; i++) view.setInt32(at + 4 * i, words[i] as number, true)
    return at + byteCount
  }

  #string(text: string, at: number): number {
    const { length } = text
    if (!this.#hasRoom(at + 5 + 3 * length)) return UNDECIDED
    // Size the header for one byte per character. If the UTF-8 is longer, the header may have to grow afterwards.
    const start = at + stringHeaderBytes(length)
    let end = this.#utf8(text, start)
    if (end < 0) return end
    const byteCount = end - start
    if (byteCount < 32) {
      this.bytes[at] = 0xa0 | byteCount
      return end
    }
    const growth = at + stringHeaderBytes(byteCount) - start
    if (growth > 0) end = this.#move(start, end, growth)
    if (byteCount < 0x100) this.#with8(0xd9, byteCount, at)
    else this.#count(0xda, byteCount, at)
    return end
  }

  /** Writes a string as UTF-8. The caller must have made room for three bytes per character. */
  #utf8(text: string, start: number): number {
    const { length } = text
    if (length >= NATIVE_FROM_CHARS) return this.#longUtf8(text, start)
    const { bytes } = this
    for (let i = 0; i < length; i++) {
      const code = text.charCodeAt(i)
      if (code >= 0x80) return this.#shortUtf8(text, i, start + i)
      bytes[start + i] = code
    }
    return start + length
  }

  #shortUtf8(text: string, from: number, start: number): number {
    const { bytes } = this
    let at = start
    for (let i = from; i < text.length; i++) {
      const code = text.codePointAt(i) as number
      if (code < 0x80) {
        bytes[at++] = code
        continue
      }
      if (code >= 0xd800 && code < 0xe000) return NEEDS_GRAPH
      const following = code < 0x800 ? 1 : code < 0x1_0000 ? 2 : 3
      bytes[at++] = (0xff80 >> following) | (code >> (6 * following))
      for (let shift = 6 * following - 6; shift >= 0; shift -= 6)
        bytes[at++] = 0x80 | ((code >> shift) & 0x3f)
      if (following === 3) i++
    }
    return at
  }

  #longUtf8(text: string, start: number): number {
    const end = start + this.bytes.write(text, start)
    if (end - start === text.length) return end
    // For a long string, searching the bytes for REPLACEMENT is ten times as fast as checking for lone surrogates.
    const isSuspect = text.length < 256 || this.bytes.subarray(start, end).includes(REPLACEMENT)
    return isSuspect && !isWellFormed(text) ? NEEDS_GRAPH : end
  }

  #number(value: number, at: number): number {
    if (value >>> 0 === value) {
      if (value < 0x80) return isNegativeZero(value) ? NEEDS_GRAPH : this.#byte(value, at)
      return value < 0x100 ? this.#with8(0xcc, value, at) : this.#count(0xcd, value, at)
    }
    if (value >> 0 === value) {
      if (value >= -0x20) return this.#byte(value, at)
      if (value >= -0x80) return this.#with8(0xd0, value, at)
      return value >= -0x8000 ? this.#with16(0xd1, value, at) : this.#with32(0xd2, value, at)
    }
    this.bytes[at] = 0xcb
    this.#view.setFloat64(at + 1, value)
    return at + 9
  }

  /** Writes a date as a 32-bit timestamp if it has whole seconds, and otherwise as a 64-bit timestamp. */
  #date(date: Date, at: number): number {
    const timeMs = date.getTime()
    if (!(timeMs >= 0 && timeMs < 2 ** 32 * 1000)) return this.#raw(this.#writeElement(date), at)
    const seconds = Math.floor(timeMs / 1000)
    const ms = timeMs - seconds * 1000
    if (ms === 0) return this.#with32(0xff, seconds, this.#byte(0xd6, at))
    const end = this.#with32(0xff, ms * 4e6, this.#byte(0xd7, at))
    this.#view.setUint32(end, seconds)
    return end + 4
  }

  #buffer(buffer: Buffer, at: number): number {
    const { length } = buffer
    return this.#raw(buffer, length < 0x100 ? this.#with8(0xc4, length, at) : this.#count(0xc5, length, at))
  }

  #raw(bytes: Uint8Array, at: number): number {
    if (!this.#hasRoom(at + bytes.length)) return UNDECIDED
    this.bytes.set(bytes, at)
    return at + bytes.length
  }

  /** Writes `token` and a 16-bit count, or `token + 1` and a 32-bit count if 16 bits are too few. */
  #count(token: number, count: number, at: number): number {
    return count < 0x1_0000 ? this.#with16(token, count, at) : this.#with32(token + 1, count, at)
  }

  #byte(token: number, at: number): number {
    this.bytes[at] = token
    return at + 1
  }

  #with8(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.bytes[at + 1] = value
    return at + 2
  }

  #with16(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.#view.setUint16(at + 1, value)
    return at + 3
  }

  #with32(token: number, value: number, at: number): number {
    this.bytes[at] = token
    this.#view.setUint32(at + 1, value)
    return at + 5
  }

  /** Moves the bytes from `start` to `end` to make room for a longer header. */
  #move(start: number, end: number, by: number): number {
    if (!this.#hasRoom(end + by)) return UNDECIDED
    this.bytes.copyWithin(start + by, start, end)
    return end + by
  }

  #hasRoom(end: number): boolean {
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
