/**
 * Encodes values as JSON that SQL can query and that decodes to the original value.
 *
 * A part without a JSON form becomes an object with a single tag property: `$date`, `$bigint`, `$bytes` (a Buffer), or
 * `$msgpack`, which holds anything else in the cache's own encoding. `$msgpack` is also used for an object that itself
 * has a property named like a tag, and for text containing NUL, which PostgreSQL's JSON operators reject. Properties
 * that are `undefined` are omitted.
 */

import { MsgpackCodec } from '../../client/codecs/msgpack.ts'
import { isPlain } from '../../client/codecs/plain-value.ts'
import { formOf } from '../../client/codecs/value-form.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import { refusal } from './store-calls.ts'

const TAGS: ReadonlySet<string> = new Set(['$date', '$bigint', '$bytes', '$msgpack'])

export class TaggedJson<V> {
  readonly #msgpack = new MsgpackCodec()
  readonly #place: string

  /** @param place a description of the table, for error messages */
  constructor(place: string) {
    this.#place = place
  }

  /** Encodes a value as tagged JSON. @throws StoreRefusal if the value cannot be encoded */
  write(key: string, value: V): string {
    try {
      // The recursion of `#text` is safe only for plain values, which have no cycles and a bounded depth.
      return isPlain(value) ? this.#text(value) : this.#packed(value)
    } catch (cause) {
      throw refusal(this.#place, [{ key }], String(cause), cause)
    }
  }

  /** Decodes tagged JSON. @throws CacheError SERIALIZATION if the text is invalid */
  read(key: string, text: string): V {
    try {
      return JSON.parse(text, text.includes('"$') ? (_, part) => this.#untagged(part) : undefined)
    } catch (cause) {
      const message = `the row ${quoteKey(key)} of ${this.#place} is not valid: correct or delete it`
      throw new CacheError('SERIALIZATION', message, { key, cause })
    }
  }

  #text(value: unknown): string {
    if (typeof value === 'string' && !value.includes('\0')) return JSON.stringify(value)
    if (value === null || typeof value === 'boolean' || Number.isFinite(value)) return String(value)
    if (typeof value === 'bigint') return `{"$bigint":"${value}"}`
    if (typeof value !== 'object') return this.#packed(value)
    if (Array.isArray(value) && !value.includes(undefined))
      return `[${value.map((item) => this.#text(item)).join()}]`
    if (formOf(value) === 'record') return this.#record(value)
    if (Buffer.isBuffer(value)) return `{"$bytes":"${value.toString('base64')}"}`
    if (value instanceof Date && !Number.isNaN(value.getTime())) return `{"$date":"${value.toISOString()}"}`
    return this.#packed(value)
  }

  #record(record: object): string {
    const members: string[] = []
    for (const [name, member] of Object.entries(record)) {
      if (TAGS.has(name) || name.includes('\0')) return this.#packed(record)
      if (member !== undefined) members.push(`${JSON.stringify(name)}:${this.#text(member)}`)
    }
    return `{${members.join()}}`
  }

  #packed(value: unknown): string {
    const range = { bytes: new Uint8Array(0), start: 0, end: 0 }
    this.#msgpack.encode(value, range)
    return `{"$msgpack":"${Buffer.from(range.bytes.subarray(range.start, range.end)).toString('base64')}"}`
  }

  #untagged(part: unknown): unknown {
    if (typeof part !== 'object' || part === null || Array.isArray(part)) return part
    const [first, second] = Object.entries(part)
    if (first === undefined || second !== undefined || typeof first[1] !== 'string') return part
    const [tag, text] = first
    if (!TAGS.has(tag)) return part
    if (tag === '$date') return new Date(text)
    if (tag === '$bigint') return BigInt(text)
    const bytes = Buffer.from(text, 'base64')
    return tag === '$bytes' ? bytes : this.#msgpack.decode(bytes, 0, bytes.length)
  }
}
