/**
 * Reads commands from a stream of bytes: arrays of bulk strings, or words on a line (inline commands).
 *
 * Invariants:
 * - The result does not depend on how the bytes are divided into chunks.
 * - Memory grows with the bytes that have arrived, never with a length that a client announces.
 * - Nothing nests, since an array holds only strings.
 * - The first line of an HTTP request is an error, so that a web page cannot send commands in the body of a request.
 */

import { ARGUMENT_BYTES, INLINE_BYTES_MAX } from '../limits.ts'
import { inlineWords } from './inline-words.ts'
import { type Binary, ReplyError } from './reply.ts'

const STAR = 0x2a
const DOLLAR = 0x24
const CR = 0x0d
const LF = 0x0a
const ZERO = 0x30
const DIGITS_MAX = 10
const INCOMPLETE = -1
const EMPTY: Buffer = Buffer.alloc(0)
const HTTP = /\sHTTP\/\d|^(POST|Host:)(\s|$)/i

export class RequestParser {
  /** The unread bytes are `#bytes[#at..#end)`. */
  #bytes = EMPTY
  #at = 0
  #end = 0
  #words: Binary[] = []
  #wordsLeft = 0
  /** The length of the bulk string being read, or INCOMPLETE until its header has been parsed. */
  #wordBytes = INCOMPLETE
  /** The size of the command that is being read. Between commands, this is the size of the previous command. */
  requestBytes = 0

  get heldBytes(): number {
    return this.#end - this.#at + (this.#wordsLeft > 0 ? this.requestBytes : 0)
  }

  /** Appends a chunk of input. The parser may keep a reference to the chunk, so the caller must not modify it. */
  push(chunk: Buffer): void {
    const unread = this.#end - this.#at
    if (unread === 0) {
      this.#setBuffer(chunk, chunk.length)
      return
    }
    if (this.#end + chunk.length > this.#bytes.length) {
      const larger = Buffer.allocUnsafe(2 * unread + chunk.length)
      this.#setBuffer(larger, this.#bytes.copy(larger, 0, this.#at, this.#end))
    }
    this.#end += chunk.copy(this.#bytes, this.#end)
  }

  /**
   * Returns the name and arguments of the next command, or undefined until more bytes arrive.
   * @throws ReplyError for a protocol error, after which the connection must be closed
   */
  next(bytesMax: number): Binary[] | undefined {
    const words = this.#read(bytesMax)
    if (words !== undefined) return words
    // A mostly consumed buffer is replaced by a copy of its unread bytes, so that a few bytes do not keep a large
    // buffer in memory.
    const unread = this.#end - this.#at
    if (unread === 0) this.#setBuffer(EMPTY, 0)
    else if (this.#at > unread)
      this.#setBuffer(Buffer.from(this.#bytes.subarray(this.#at, this.#end)), unread)
    return undefined
  }

  #read(bytesMax: number): Binary[] | undefined {
    while (this.#wordsLeft === 0) {
      if (this.#at === this.#end) return undefined
      if (this.#bytes[this.#at] !== STAR) {
        const words = this.#inline()
        if (words?.length === 0) continue
        return words
      }
      const count = this.#length('multibulk')
      if (count === INCOMPLETE) return undefined
      if (count * ARGUMENT_BYTES > bytesMax) throw tooLarge(bytesMax)
      this.#wordsLeft = count
      this.requestBytes = 0
    }
    for (; this.#wordsLeft > 0; this.#wordsLeft--) if (!this.#word(bytesMax)) return undefined
    const words = this.#words
    this.#words = []
    return words
  }

  #word(bytesMax: number): boolean {
    if (this.#wordBytes === INCOMPLETE) {
      if (this.#at === this.#end) return false
      if (this.#bytes[this.#at] !== DOLLAR)
        throw protocolError("expected '$': a command holds only bulk strings")
      this.#wordBytes = this.#length('bulk')
      if (this.#wordBytes === INCOMPLETE) return false
      if (this.requestBytes + this.#wordBytes + ARGUMENT_BYTES > bytesMax) throw tooLarge(bytesMax)
    }
    const end = this.#at + this.#wordBytes
    if (end + 2 > this.#end) return false
    if (this.#bytes[end] !== CR || this.#bytes[end + 1] !== LF) throw protocolError('invalid bulk length')
    this.#words.push(this.#bytes.toString('latin1', this.#at, end))
    this.requestBytes += this.#wordBytes + ARGUMENT_BYTES
    this.#at = end + 2
    this.#wordBytes = INCOMPLETE
    return true
  }

  /**
   * Parses a header line such as `$5`, and returns its number. Returns INCOMPLETE if the line has not fully arrived.
   */
  #length(kind: string): number {
    const first = this.#at + 1
    let length = 0
    for (let at = first; at + 1 < this.#end; at++) {
      const byte = this.#bytes[at] ?? 0
      if (byte === CR && at > first && this.#bytes[at + 1] === LF) {
        this.#at = at + 2
        return length
      }
      if (byte < ZERO || byte > ZERO + 9 || at - first >= DIGITS_MAX)
        throw protocolError(`invalid ${kind} length`)
      length = length * 10 + byte - ZERO
    }
    return INCOMPLETE
  }

  #inline(): Binary[] | undefined {
    const ahead = this.#bytes.subarray(this.#at, Math.min(this.#end, this.#at + INLINE_BYTES_MAX))
    const length = ahead.indexOf(LF)
    if (length < 0 && ahead.length === INLINE_BYTES_MAX) throw protocolError('too big inline request')
    if (length < 0) return undefined
    const line = ahead.toString('latin1', 0, length)
    if (HTTP.test(line)) throw protocolError('this port speaks the Redis protocol, not HTTP')
    const words = inlineWords(line)
    if (words === undefined) throw protocolError('unbalanced quotes in request')
    this.#at += length + 1
    this.requestBytes = length + words.length * ARGUMENT_BYTES
    return words
  }

  #setBuffer(bytes: Buffer, end: number): void {
    this.#bytes = bytes
    this.#at = 0
    this.#end = end
  }
}

function protocolError(what: string): ReplyError {
  return new ReplyError(`ERR Protocol error: ${what}`)
}

function tooLarge(bytesMax: number): ReplyError {
  return protocolError(`a command may take at most ${bytesMax} bytes`)
}
