/**
 * Caches the most recently decoded large Redis hashes, because comparing their stored bytes costs far less than
 * decoding them again.
 *
 * A cached hash is used only if its stored bytes equal the bytes that a node has just sent. It therefore cannot be
 * outdated, and the clients of all login tokens can share one cache. A decoded hash never changes, because `Hash.with`
 * copies it.
 */

import { DECODED_HASHES_BYTES_MAX } from '../limits.ts'
import type { Hash } from './hash.ts'

interface Decoded {
  readonly codec: number
  readonly stored: Uint8Array
  readonly hash: Hash
}

/** The minimum number of fields for caching a hash. Smaller hashes are cheap to decode. */
const FIELDS_MIN = 256
/** The memory that a decoded field takes besides its bytes. */
const FIELD_BYTES = 96

export class DecodedHashes {
  /** The cached hashes, keyed by the length of their stored bytes, oldest first. */
  readonly #byLength = new Map<number, Decoded>()
  #bytes = 0

  find(codec: number, stored: Buffer): Hash | undefined {
    const found = this.#byLength.get(stored.length)
    return found?.codec === codec && stored.equals(found.stored) ? found.hash : undefined
  }

  keep(codec: number, stored: Buffer, hash: Hash): void {
    if (hash.fields.size < FIELDS_MIN) return
    this.#forget(stored.length)
    const decoded = { codec, stored: new Uint8Array(stored), hash }
    this.#byLength.set(stored.length, decoded)
    this.#bytes += memoryOf(decoded)
    for (const length of this.#byLength.keys()) {
      if (this.#bytes <= DECODED_HASHES_BYTES_MAX) break
      this.#forget(length)
    }
  }

  #forget(length: number): void {
    const decoded = this.#byLength.get(length)
    if (decoded !== undefined) this.#bytes -= memoryOf(decoded)
    this.#byLength.delete(length)
  }
}

function memoryOf({ stored, hash }: Decoded): number {
  return stored.length + hash.bytes + hash.fields.size * FIELD_BYTES
}
