/**
 * A map for keys that come and go with each call. A `Map` hashes every new string in full, and is rebuilt again and again as
 * entries are deleted. Here most keys have a slot to themselves. Only those
 * whose slot is taken go into a `Map`, so that no choice of keys makes the table slower than one.
 */

export const SLOTS = 2048
/** The ends of keys differ most. */
const HASHED_MAX = 16

export interface Keyed {
  readonly key: string
  /** The `slotOf` its key. */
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
  /** By slot: how many of its keys are among the others. */
  readonly #displaced = new Uint32Array(SLOTS)

  get(key: string, slot: number): T | undefined {
    const first = this.#slots[slot]
    if (first !== undefined && first.key === key) return first
    return this.#displaced[slot] === 0 ? undefined : this.#others.get(key)
  }

  /** Only for a key that it does not have. */
  add(entry: T): void {
    const { key, slot } = entry
    this.size++
    if (this.#slots[slot] === undefined) this.#slots[slot] = entry
    else {
      this.#others.set(key, entry)
      this.#displaced[slot] = (this.#displaced[slot] ?? 0) + 1
    }
  }

  /** An entry that it does not have is ignored. */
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
