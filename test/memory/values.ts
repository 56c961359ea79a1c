/**
 * Generates values that can be verified without keeping a copy. A value's bytes are derived from its key and from a
 * header that holds the revision and the length.
 */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { crc32 } from 'node:zlib'

export const MB: number = 2 ** 20
/** The largest value size, which is the default of `limits.value` minus room for encoding and encryption. */
export const VALUE_BYTES_MAX: number = 16 * MB - 1024
const HEADER_BYTES = 8

export class Values {
  readonly #noise = randomBytes(2 * VALUE_BYTES_MAX)

  /** @param isCompressible whether LZ4 shrinks the values to about a third */
  constructor(isCompressible: boolean) {
    if (isCompressible) for (let at = 0; at < this.#noise.length; at += 128) this.#noise.fill(32, at, at + 96)
  }

  make(key: string, bytes: number, revision = 0): Buffer {
    const value = Buffer.allocUnsafe(bytes)
    value.writeUInt32LE(revision, 0)
    value.writeUInt32LE(bytes, 4)
    value.set(this.#body(key, bytes, revision), HEADER_BYTES)
    return value
  }

  /** @returns the revision of the value, or 0 for a miss. @throws if the value is damaged or belongs to another key */
  check(key: string, value: Uint8Array | undefined): number {
    if (value === undefined) return 0
    const header = Buffer.from(value.subarray(0, HEADER_BYTES))
    const revision = header.readUInt32LE(0)
    const body = this.#body(key, header.readUInt32LE(4), revision)
    assert(body.equals(value.subarray(HEADER_BYTES)), `the value of ${key} is damaged`)
    return revision
  }

  #body(key: string, bytes: number, revision: number): Buffer {
    const start = crc32(key, revision) % VALUE_BYTES_MAX
    return this.#noise.subarray(start, start + bytes - HEADER_BYTES)
  }
}
