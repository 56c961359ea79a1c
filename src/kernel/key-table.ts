/**
 * A hash table for short-lived keys that are added and removed with each call. A `Map` is slow for this purpose,
 * because it hashes every new string in full and is rebuilt repeatedly as entries are deleted. Here, most keys get
 * their own slot in a fixed array. Only colliding keys go into a `Map`, so no choice of keys makes the table slower
 * than a `Map`.
 */

export const SLOTS = 2048
/** The number of trailing characters of a key that are hashed. Keys tend to differ most at their ends. */
const HASHED_MAX = 16

export interface Keyed {
  readonly key: string
  /** The result of `slotOf(key)`. */
  readonly slot: number
}

export function slotOf(key: string): number {
  let hash = key.length
  for (let i = Math.max(0, key.length - HASHED_MAX); i < key.length; i++)
    hash = Math.imul(hash ^ key.charCodeAt(i), 0x0100_0193)
  return (hash ^ (hash >>> 15)) & (SLOTS - 1)
}

export class KeyTable<T extends Keyed> {
  size = 0
  readonly #slots = new Array<T | undefined>(SLOTS).fill(undefined)
  readonly #others = new Map<string, T>()
  /** Counts, for each slot, the keys that are stored in `#others` because the slot was taken. */
  readonly #displaced = new Uint32Array(SLOTS)

  get(key: string, slot: number): T | undefined {
    const first = this.#slots[slot]
    if (first !== undefined && first.key === key) return first
    return this.#displaced[slot] === 0 ? undefined : this.#others.get(key)
  }

  /** Adds an entry, whose key must not be in the table yet. */
  add(entry: T): void {
    const { key, slot } = entry
    this.size++
    if (this.#slots[slot] === undefined) this.#slots[slot] = entry
    else {
      this.#others.set(key, entry)
      this.#displaced[slot] = (this.#displaced[slot] ?? 0) + 1
    }
  }

  /** Removes the entry. Does nothing if the table does not contain it. */
  delete(entry: T): void {
    const { key, slot } = entry
    if (this.get(key, slot) !== entry) return
    this.size--
    if (this.#slots[slot] === entry) this.#slots[slot] = undefined
    else {
      this.#others.delete(key)
      this.#displaced[slot] = (this.#displaced[slot] ?? 0) - 1
    }
  }
}
