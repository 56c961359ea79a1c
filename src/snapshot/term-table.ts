/**
 * A multiset of terms, which are the 64-bit hashes of entries. The table uses open addressing in typed arrays, and
 * takes about 20 bytes per term. The low bits of a term select its slot.
 *
 * A removed term stays in its slot with the count 0. Slots move only when the table grows.
 */

const CAPACITY_MIN = 64
const LOAD_MAX = 0.7
/**
 * The maximum number of terms for which `clear` preallocates, so that a wrong count in a damaged snapshot cannot
 * exhaust memory.
 */
const EXPECTED_MAX = 2 ** 23

export class TermTable {
  #low: Uint32Array = new Uint32Array(CAPACITY_MIN)
  #high: Uint32Array = new Uint32Array(CAPACITY_MIN)
  #count: Uint16Array = new Uint16Array(CAPACITY_MIN)
  #used: Uint8Array = new Uint8Array(CAPACITY_MIN)
  #slots = 0
  /** The number of terms in the table, including duplicates. */
  size = 0

  /**
   * Removes all terms, but keeps the allocated memory.
   * @param expected the number of terms to reserve room for, which avoids rehashing while they are added
   */
  clear(expected = 0): void {
    this.#count.fill(0)
    this.#used.fill(0)
    this.#slots = 0
    this.size = 0
    const slots = Math.min(expected, EXPECTED_MAX) / LOAD_MAX
    if (slots > this.#low.length) this.#grow(2 ** Math.ceil(Math.log2(slots)))
  }

  add(low: number, high: number): void {
    if (this.#slots >= this.#low.length * LOAD_MAX) this.#grow(2 * this.#low.length)
    const at = this.#find(low, high)
    if (this.#used[at] === 0) {
      this.#used[at] = 1
      this.#low[at] = low
      this.#high[at] = high
      this.#slots++
    }
    this.#count[at] = (this.#count[at] as number) + 1
    this.size++
  }

  count(low: number, high: number): number {
    return this.#count[this.#find(low, high)] as number
  }

  /** Removes one occurrence of a term. @returns whether the term was present */
  take(low: number, high: number): boolean {
    const at = this.#find(low, high)
    const count = this.#count[at] as number
    if (count === 0) return false
    this.#count[at] = count - 1
    this.size--
    return true
  }

  #find(low: number, high: number): number {
    const mask = this.#low.length - 1
    let at = (low ^ (high >>> 7)) & mask
    while (this.#used[at] === 1 && (this.#low[at] !== low >>> 0 || this.#high[at] !== high >>> 0))
      at = (at + 1) & mask
    return at
  }

  #grow(capacity: number): void {
    const low = this.#low
    const high = this.#high
    const count = this.#count
    const used = this.#used
    this.#low = new Uint32Array(capacity)
    this.#high = new Uint32Array(capacity)
    this.#count = new Uint16Array(capacity)
    this.#used = new Uint8Array(capacity)
    for (let i = 0; i < used.length; i++) {
      if (used[i] === 0) continue
      const at = this.#find(low[i] as number, high[i] as number)
      this.#used[at] = 1
      this.#low[at] = low[i] as number
      this.#high[at] = high[i] as number
      this.#count[at] = count[i] as number
    }
  }
}

/** XORs the 64-bit hash of an entry into one bucket of a digest. A second call with the same hash undoes the first. */
export function toggleTerm(digest: Uint32Array, bucket: number, low: number, high: number): void {
  const at = bucket * 2
  digest[at] = (digest[at] as number) ^ low
  digest[at + 1] = (digest[at + 1] as number) ^ high
}
