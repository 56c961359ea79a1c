/**
 * A fast MessagePack reader for common values: objects, arrays, strings, numbers, booleans, null and most dates. Nested
 * byte arrays, BigInts, undefined and other dates are decoded by msgpackr one by one. For anything else, and for
 * malformed input, this reader gives up, and msgpackr reads the whole value or reports the error.
 *
 * - The reader remembers each sequence of property names as a shape (shapes.ts). Shapes predict the next name, and
 *   build objects quickly.
 * - The input is converted to Latin-1 strings in windows of up to 64 KiB, and ASCII strings are cheap slices of those.
 *
 * msgpackr's decoder would take much of the client's time for a `get`. A general library cannot assume that values have
 * few shapes, but the client of a cache can. A property test compares the two readers.
 */

import { type Members, NAMES_MAX, type Shape, Shapes, wordAt } from './shapes.ts'

/** From this length on, a text is decoded without first checking in JavaScript whether it is ASCII. */
const LONG_TEXT_BYTES = 2048

/** What `read` returns when msgpackr has to read the value. */
export const NOT_PLAIN: unique symbol = Symbol('not plain')

/** Deeper values are left to msgpackr. */
const DEPTH_MAX = 64
/** The window is limited, because V8 may keep all of it in memory for as long as one slice lives. */
const WINDOW_BYTES_MAX = 64 * 1024
const TIMESTAMP_TYPE = 0xff

/** Extension types decoded by msgpackr one by one: timestamp, typed array, BigInt, undefined. */
const EXTENSIONS: ReadonlySet<number | undefined> = new Set([TIMESTAMP_TYPE, 0x74, 0x42, 0x00])

/** Reads one MessagePack value that is exactly `bytes[start..end)`. May throw. */
export type ReadElement = (bytes: Buffer, start: number, end: number) => unknown

/** Thrown to stop reading a value; never leaves this module. */
const GIVE_UP = new Error('not plain')

export class PlainReader {
  readonly #readElement: ReadElement
  #bytes: Buffer = Buffer.alloc(0)
  #view: DataView = new DataView(new ArrayBuffer(0))
  #at = 0
  #end = 0
  /** The last position at which a whole 32-bit word can be read. */
  #lastWordOffset = 0
  /** The bytes from `#windowStart` to `#windowEnd` as a Latin-1 string. */
  #window = ''
  #windowStart = 0
  #windowEnd = 0
  #depth = 0
  #itemsLeft = 0
  readonly #shapes = new Shapes()

  constructor(readElement: ReadElement) {
    this.#readElement = readElement
  }

  /** Decodes the value that fills exactly `bytes[start..end)`, or returns NOT_PLAIN. */
  read(bytes: Buffer, start: number, end: number): unknown {
    if (bytes !== this.#bytes) this.#setInput(bytes)
    this.#at = start
    this.#end = end
    this.#windowEnd = 0
    this.#depth = 0
    this.#itemsLeft = end - start
    try {
      const value = this.#readValue()
      return this.#at === end ? value : NOT_PLAIN
    } catch {
      // The input is malformed or not plain. msgpackr will either read it or report the error.
      return NOT_PLAIN
    } finally {
      this.#window = ''
      // A large value must not stay in memory until the next one is read.
      if (end - start > WINDOW_BYTES_MAX) this.#setInput(Buffer.alloc(0))
    }
  }

  #setInput(bytes: Buffer): void {
    this.#bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    this.#lastWordOffset = bytes.length - 4
  }

  #readValue(): unknown {
    const token = this.#bytes[this.#at++] as number
    if (token < 0x80) return token
    if (token < 0x90) return this.#readObject(token & 0x0f)
    if (token < 0xa0) return this.#readArray(token & 0x0f)
    if (token < 0xc0) return this.#readString(token & 0x1f)
    if (token >= 0xe0) return token - 0x100
    return this.#readByTypeByte(token)
  }

  #readByTypeByte(token: number): unknown {
    switch (token) {
      case 0xc0:
        return null
      case 0xc2:
        return false
      case 0xc3:
        return true
      case 0xcb:
        return this.#view.getFloat64(this.#advance(8))
      case 0xcc:
        return this.#view.getUint8(this.#advance(1))
      case 0xcd:
        return this.#view.getUint16(this.#advance(2))
      case 0xce:
        return this.#view.getUint32(this.#advance(4))
      case 0xd0:
        return this.#view.getInt8(this.#advance(1))
      case 0xd1:
        return this.#view.getInt16(this.#advance(2))
      case 0xd2:
        return this.#view.getInt32(this.#advance(4))
      case 0xd6:
      case 0xd7:
        return this.#bytes[this.#at] === TIMESTAMP_TYPE
          ? this.#readDate(token)
          : this.#readWithMsgpackr(token)
      case 0xd9:
        return this.#readString(this.#view.getUint8(this.#advance(1)))
      case 0xda:
        return this.#readString(this.#view.getUint16(this.#advance(2)))
      case 0xdb:
        return this.#readString(this.#view.getUint32(this.#advance(4)))
      case 0xdc:
        return this.#readArray(this.#view.getUint16(this.#advance(2)))
      case 0xdd:
        return this.#readArray(this.#view.getUint32(this.#advance(4)))
      case 0xde:
        return this.#readObject(this.#view.getUint16(this.#advance(2)))
      default:
        return this.#readWithMsgpackr(token)
    }
  }

  /** Skips `count` bytes and returns where they start. */
  #advance(count: number): number {
    const start = this.#at
    this.#at = start + count
    return start
  }

  /** Reads a timestamp. The 32-bit form holds seconds, and the 64-bit form 30 bits of nanoseconds and 34 of seconds. */
  #readDate(token: number): Date {
    const first = this.#view.getUint32(this.#advance(5) + 1)
    if (token === 0xd6) return new Date(first * 1000)
    const seconds = (first & 3) * 2 ** 32 + this.#view.getUint32(this.#advance(4))
    return new Date((first >>> 2) / 1e6 + seconds * 1000)
  }

  #readString(byteCount: number): string {
    const bytes = this.#bytes
    const start = this.#at
    const end = start + byteCount
    if (end > this.#end) throw GIVE_UP
    this.#at = end
    if (byteCount >= LONG_TEXT_BYTES) return bytes.toString('utf8', start, end)
    let bits = 0
    let at = start
    for (const view = this.#view; at + 4 <= end; at += 4) bits |= view.getInt32(at, true)
    for (; at < end; at++) bits |= bytes[at] as number
    if (bits & 0x8080_8080) return bytes.toString('utf8', start, end)
    if (end > this.#windowEnd) {
      this.#windowStart = start
      this.#windowEnd = Math.min(this.#end, start + WINDOW_BYTES_MAX)
      this.#window = bytes.toString('latin1', start, this.#windowEnd)
    }
    return this.#window.slice(start - this.#windowStart, end - this.#windowStart)
  }

  #readArray(count: number): unknown[] {
    this.#enterContainer(count)
    // Each nested array could claim all remaining bytes. Limiting the total of items bounds what bad input allocates.
    this.#itemsLeft -= count
    if (this.#itemsLeft < 0) throw GIVE_UP
    const array = new Array<unknown>(count)
    for (let i = 0; i < count; i++) array[i] = this.#readValue()
    this.#depth--
    return array
  }

  #readObject(count: number): Members {
    this.#enterContainer(2 * count)
    const values = new Array<unknown>(Math.min(count, NAMES_MAX))
    let shape = this.#shapes.empty
    for (let i = 0; i < count; i++) {
      let next = this.#readPredictedName(shape)
      if (next === undefined) {
        const start = this.#at
        const key = this.#readKey()
        next = this.#shapes.add(shape, key, this.#bytes, start, this.#at)
        if (next === undefined)
          return this.#readRemainingMembers(this.#shapes.build(shape, values), key, count - i - 1)
      }
      shape = next
      values[i] = this.#readValue()
    }
    this.#depth--
    return this.#shapes.build(shape, values)
  }

  /** Finishes an object that has no shape, by reading the value of `key` and `count` more members. */
  #readRemainingMembers(object: Members, key: string, count: number): Members {
    object[key] = this.#readValue()
    for (let i = 0; i < count; i++) object[this.#readKey()] = this.#readValue()
    this.#depth--
    return object
  }

  /** Checks that the elements fit into the remaining bytes, so that nothing is allocated for a false count. */
  #enterContainer(bytesMin: number): void {
    if (++this.#depth > DEPTH_MAX || bytesMin > this.#end - this.#at) throw GIVE_UP
  }

  /** If the next property name has followed this shape before, consumes it and returns the extended shape. */
  #readPredictedName(shape: Shape): Shape | undefined {
    const start = this.#at
    for (let next = shape.newestSuccessor; next !== undefined; next = next.sibling) {
      const { words } = next
      const last = words.length - 1
      let matchingWords = 0
      while (matchingWords < last && this.#word(start + 4 * matchingWords) === words[matchingWords])
        matchingWords++
      if (matchingWords === last && (this.#word(start + 4 * last) & next.lastMask) === words[last]) {
        this.#at = start + next.byteCount
        return next
      }
    }
    return undefined
  }

  #word(at: number): number {
    return at <= this.#lastWordOffset ? this.#view.getInt32(at, true) : wordAt(this.#bytes, at)
  }

  #readKey(): string {
    const key = this.#readValue()
    if (typeof key !== 'string' || key === '__proto__') throw GIVE_UP
    return key
  }

  /** Decodes one nested value with msgpackr. */
  #readWithMsgpackr(token: number): unknown {
    const start = this.#at - 1
    const end = this.#at + this.#elementBytes(token)
    if (end > this.#end) throw GIVE_UP
    this.#at = end
    return this.#readElement(this.#bytes, start, end)
  }

  /** Returns how many bytes of the element follow its token. */
  #elementBytes(token: number): number {
    const at = this.#at
    switch (token) {
      case 0xc4: // bin 8
        return 1 + this.#view.getUint8(at)
      case 0xc5: // bin 16
        return 2 + this.#view.getUint16(at)
      case 0xc6: // bin 32
        return 4 + this.#view.getUint32(at)
      case 0xca: // float 32
        return 4
      case 0xcf: // uint 64
      case 0xd3: // int 64
        return 8
      case 0xc7: // ext 8
        return this.#checkedExtensionBytes(at + 1, 2 + this.#view.getUint8(at))
      case 0xc8: // ext 16
        return this.#checkedExtensionBytes(at + 2, 3 + this.#view.getUint16(at))
      case 0xd4: // fixext 1, 2, 4, 8, 16
      case 0xd5:
      case 0xd6:
      case 0xd7:
      case 0xd8:
        return this.#checkedExtensionBytes(at, 1 + 2 ** (token - 0xd4))
      default:
        throw GIVE_UP
    }
  }

  #checkedExtensionBytes(typeAt: number, byteCount: number): number {
    if (!EXTENSIONS.has(this.#bytes[typeAt])) throw GIVE_UP
    return byteCount
  }
}
