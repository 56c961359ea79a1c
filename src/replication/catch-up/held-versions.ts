/**
 * A learner (a replica that is not in sync yet) may still have an older copy of its partition. To avoid receiving
 * everything again, it sends the primary the hash and version of its entries, in ascending order of hash. This class
 * stores that list at the primary. A version is assigned only once, so an entry with the same hash and version is
 * identical on both nodes, and need not be sent (R43).
 *
 * Two entries with one hash may have the same version, if one batch wrote them. So entries that share a hash at either
 * node are always sent in full.
 *
 * Takes 16 bytes per entry, for at most HELD_VERSIONS_MAX entries.
 */

import { CacheError } from '../../kernel/errors.ts'

/** The most entries that a learner lists in one sync attempt. All further entries are sent in full. */
export const HELD_VERSIONS_MAX = 32_768
/** The fewest entries from which `hashesPerEntry` is estimated. Below that it is infinite, and limits no range. */
const ESTIMATE_ENTRIES_MIN = 512

export class HeldVersions {
  #hashes: Uint32Array = new Uint32Array(64)
  #epochs: Uint32Array = new Uint32Array(64)
  #sequences: Float64Array = new Float64Array(64)
  size = 0

  /** @throws CacheError PROTOCOL_ERROR if the hash is not above the last one, or there are too many */
  add(hash: number, epoch: number, sequence: number): void {
    const at = this.size
    if (at > 0 && hash <= (this.#hashes[at - 1] as number))
      throw new CacheError('PROTOCOL_ERROR', 'a learner listed hashes that do not ascend')
    if (at >= HELD_VERSIONS_MAX)
      throw new CacheError('PROTOCOL_ERROR', `a learner listed more than ${HELD_VERSIONS_MAX} entries`)
    if (epoch > 0xffff_ffff) throw new CacheError('PROTOCOL_ERROR', `a version of the epoch ${epoch}`)
    if (at === this.#hashes.length) this.#grow()
    this.#hashes[at] = hash
    this.#epochs[at] = epoch
    this.#sequences[at] = sequence
    this.size++
  }

  has(hash: number, epoch: number, sequence: number): boolean {
    const at = this.#indexOf(hash)
    return at >= 0 && this.#epochs[at] === epoch && this.#sequences[at] === sequence
  }

  hasHash(hash: number): boolean {
    return this.#indexOf(hash) >= 0
  }

  /** The mean distance between the listed hashes. It estimates how many entries the learner holds in any hash range. */
  get hashesPerEntry(): number {
    if (this.size < ESTIMATE_ENTRIES_MIN) return Number.POSITIVE_INFINITY
    return ((this.#hashes[this.size - 1] as number) - (this.#hashes[0] as number)) / (this.size - 1)
  }

  clear(): void {
    if (this.size === 0) return
    this.size = 0
    this.#hashes = new Uint32Array(64)
    this.#epochs = new Uint32Array(64)
    this.#sequences = new Float64Array(64)
  }

  #indexOf(hash: number): number {
    let low = 0
    let high = this.size - 1
    while (low <= high) {
      const middle = (low + high) >>> 1
      const middleHash = this.#hashes[middle] as number
      if (middleHash === hash) return middle
      if (middleHash < hash) low = middle + 1
      else high = middle - 1
    }
    return -1
  }

  #grow(): void {
    const hashes = new Uint32Array(this.size * 2)
    hashes.set(this.#hashes)
    this.#hashes = hashes
    const epochs = new Uint32Array(this.size * 2)
    epochs.set(this.#epochs)
    this.#epochs = epochs
    const sequences = new Float64Array(this.size * 2)
    sequences.set(this.#sequences)
    this.#sequences = sequences
  }
}
