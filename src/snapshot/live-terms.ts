/**
 * Records which entries of a partition are live while the partition is read for a snapshot. Each entry is represented
 * by its *digest term*, a 64-bit hash computed from its key hash and its version.
 *
 * `PartitionWalk` adds the terms one hash bucket at a time. If an entry changes after it was added, the terms of all
 * entries with the same key hash are replaced. The collection takes 12 bytes per entry of the partition, plus about 100
 * bytes per replaced key hash.
 */

import { DIGEST_BUCKETS } from '../engine/digest.ts'
import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { toggleTerm } from './term-table.ts'

const CAPACITY_MIN = 1024
/** The number of 64-bit entry hashes that the generator `sections()` encodes into each chunk. */
const TERMS_PER_SLICE = 2048
const NOWHERE = -1

export class LiveTerms {
  #words: Uint32Array = new Uint32Array(CAPACITY_MIN * 3)
  #length = 0
  /** The index in `#words` at which the entries of each hash bucket begin. */
  readonly #starts: Int32Array = new Int32Array(DIGEST_BUCKETS).fill(NOWHERE)
  readonly #replacedTerms = new Map<number, readonly number[]>()

  /** The number of key hashes that were read again because their entries changed during the snapshot. */
  get repeated(): number {
    return this.#replacedTerms.size
  }

  /** Empties this collection so that it can be used for the next partition, but keeps the allocated memory. */
  clear(): void {
    this.#length = 0
    this.#starts.fill(NOWHERE)
    this.#replacedTerms.clear()
  }

  add(hash: number, low: number, high: number): void {
    if (this.#length + 3 > this.#words.length) {
      const grown = new Uint32Array(this.#words.length * 2)
      grown.set(this.#words)
      this.#words = grown
    }
    const bucket = hash >>> 26
    if (this.#starts[bucket] === NOWHERE) this.#starts[bucket] = this.#length
    this.#words[this.#length++] = hash
    this.#words[this.#length++] = low
    this.#words[this.#length++] = high
  }

  /**
   * Replaces the digest terms (64-bit entry hashes) of all entries with this key hash. `terms` holds two numbers per
   * term: its low word, then its high word.
   */
  replace(hash: number, terms: readonly number[]): void {
    this.#replacedTerms.set(hash, terms)
  }

  /**
   * Yields the digest terms (64-bit hashes) of all live entries in encoded form, and also XORs them into `digest`. Each
   * yielded chunk has about 16 KiB, so that the caller can pause between chunks. `readTerms` decodes this format:
   *
   * `(bucket:u8 count:varint (low:u32 high:u32)*)*`
   */
  *sections(digest: Uint32Array): Generator<Uint8Array> {
    const again: number[][] = Array.from({ length: DIGEST_BUCKETS }, () => [])
    for (const [hash, terms] of this.#replacedTerms) (again[hash >>> 26] as number[]).push(...terms)
    const w = new ByteWriter()
    for (let bucket = 0; bucket < DIGEST_BUCKETS; bucket++) {
      let section = again[bucket] as number[]
      let at = this.#starts[bucket] as number
      while (at !== NOWHERE && at < this.#length && (this.#words[at] as number) >>> 26 === bucket) {
        if (!this.#replacedTerms.has(this.#words[at] as number))
          section.push(this.#words[at + 1] as number, this.#words[at + 2] as number)
        at += 3
        if (section.length < TERMS_PER_SLICE * 2) continue
        writeSection(w, bucket, section, digest)
        section = []
        yield w.take()
      }
      if (section.length > 0) writeSection(w, bucket, section, digest)
      if (w.length >= TERMS_PER_SLICE * 8) yield w.take()
    }
    if (w.length > 0) yield w.take()
  }
}

function writeSection(w: ByteWriter, bucket: number, words: readonly number[], digest: Uint32Array): void {
  w.uint8(bucket)
  w.varint(words.length / 2)
  for (let i = 0; i < words.length; i += 2) {
    const low = words[i] as number
    const high = words[i + 1] as number
    w.uint32(low)
    w.uint32(high)
    toggleTerm(digest, bucket, low, high)
  }
}

/**
 * Decodes the output of `LiveTerms.sections`, and calls `visit` with the 64-bit hash of each live entry.
 * @throws CacheError PROTOCOL_ERROR if the data is malformed
 */
export function readTerms(r: ByteReader, visit: (bucket: number, low: number, high: number) => void): void {
  while (r.remaining > 0) {
    const bucket = r.uint8()
    if (bucket >= DIGEST_BUCKETS)
      throw new CacheError('PROTOCOL_ERROR', `digest bucket ${bucket} is out of range`)
    for (let left = r.varint(); left > 0; left--) visit(bucket, r.uint32(), r.uint32())
  }
}
