/**
 * A Redis hash, stored as the value of one entry. The encoding is a MessagePack map with an extra flag in the codec
 * byte, so other clients read the hash as an object, but their own objects are never mistaken for hashes. Field names
 * are stored as text, like keys (names.ts). A field value is stored as text if it is valid UTF-8, and otherwise as
 * bytes. All lengths are encoded in 32 bits.
 */

import { isUtf8 } from 'node:buffer'
import { HASH_BYTES_MAX, HASH_FIELDS_MAX, NAME_BYTES_MAX } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import type { Binary } from '../resp/reply.ts'
import { nameOf, textOf } from './names.ts'

export const HASH_LIMITS: string = `${HASH_FIELDS_MAX} fields and ${HASH_BYTES_MAX} bytes`

const MAP_32 = 0xdf
const STR_32 = 0xdb
const BIN_32 = 0xc6
const HEADER_BYTES = 5

export class Hash {
  #fields = new Map<Binary, Binary>()
  #bytes = HEADER_BYTES
  #owner: object | undefined

  /** Returns undefined if the bytes do not have the form that `encode` writes. */
  static decode(bytes: Buffer): Hash | undefined {
    if (bytes.length < HEADER_BYTES || bytes[0] !== MAP_32) return undefined
    const hash = new Hash()
    let at = HEADER_BYTES
    const next = (encoding: 'utf8' | 'latin1'): string | undefined => {
      const start = at + HEADER_BYTES
      if (start > bytes.length || (bytes[at] !== STR_32 && bytes[at] !== BIN_32)) return undefined
      at = start + bytes.readUInt32BE(at + 1)
      return bytes.toString(encoding, start, at)
    }
    for (let left = bytes.readUInt32BE(1); left > 0; left--) {
      const [name, value] = [next('utf8'), next('latin1')]
      if (name === undefined || value === undefined) return undefined
      hash.#put(nameOf(name), value)
    }
    return at === bytes.length ? hash : undefined
  }

  /** The hash's fields, in insertion order. */
  get fields(): ReadonlyMap<Binary, Binary> {
    return this.#fields
  }

  /** The size of the encoded hash. */
  get bytes(): number {
    return this.#bytes
  }

  get isHalfFull(): boolean {
    return 2 * this.#fields.size >= HASH_FIELDS_MAX || 2 * this.#bytes >= HASH_BYTES_MAX
  }

  /**
   * Returns the hash with the changes applied. An undefined value deletes its field.
   * @param owner identifies the transaction's working copy. The first change by an owner copies the hash, and later
   * changes modify that copy in place, so that many changes do not take quadratic time.
   * @throws Refusal if the hash would exceed its limits, in which case nothing is changed
   */
  with(changes: ReadonlyMap<Binary, Binary | undefined>, owner: object): Hash {
    let [count, bytes] = [this.#fields.size, this.#bytes]
    for (const [name, value] of changes) {
      count += Number(value !== undefined) - Number(this.#fields.has(name))
      bytes += this.#growth(name, value)
    }
    if (count > HASH_FIELDS_MAX || bytes > HASH_BYTES_MAX)
      throw new Refusal(`ERR a hash may have at most ${HASH_LIMITS}: spread its fields over several keys`)
    const hash = this.#owner === owner ? this : this.#copyFor(owner)
    for (const [name, value] of changes) hash.#put(name, value)
    return hash
  }

  encode(): Buffer {
    const bytes = Buffer.allocUnsafe(this.#bytes)
    bytes[0] = MAP_32
    let at = bytes.writeUInt32BE(this.#fields.size, 1)
    const write = (text: string, encoding: 'utf8' | 'latin1'): void => {
      const start = at + HEADER_BYTES
      const length = bytes.write(text, start, encoding)
      bytes[at] = encoding === 'utf8' || isUtf8(bytes.subarray(start, start + length)) ? STR_32 : BIN_32
      at = bytes.writeUInt32BE(length, at + 1) + length
    }
    for (const [name, value] of this.#fields) {
      write(textOf(name), 'utf8')
      write(value, 'latin1')
    }
    return bytes
  }

  #copyFor(owner: object): Hash {
    const copy = new Hash()
    copy.#fields = new Map(this.#fields)
    copy.#bytes = this.#bytes
    copy.#owner = owner
    return copy
  }

  #put(name: Binary, value: Binary | undefined): void {
    this.#bytes += this.#growth(name, value)
    if (value === undefined) this.#fields.delete(name)
    else this.#fields.set(name, value)
  }

  #growth(name: Binary, value: Binary | undefined): number {
    return fieldBytes(name, value) - fieldBytes(name, this.#fields.get(name))
  }
}

function fieldBytes(name: Binary, value: Binary | undefined): number {
  if (value === undefined) return 0
  if (name.length > NAME_BYTES_MAX)
    throw new Refusal(`ERR the name of a field may have at most ${NAME_BYTES_MAX} bytes`)
  return 2 * HEADER_BYTES + Buffer.byteLength(textOf(name)) + value.length
}
