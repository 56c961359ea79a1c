/**
 * Objects that wait for a short time, and mostly leave in the order in which they came.
 *
 * A `Set` would be slower. It leaves an old table behind every few changes, which still refers to its members. Once those tables
 * are in the old generation, they keep every member from being collected young.
 */
export class WaitingList<T> {
  readonly #members: T[] = []

  get size(): number {
    return this.#members.length
  }

  add(member: T): void {
    this.#members.push(member)
  }

  delete(member: T): void {
    const at = this.#members.indexOf(member)
    if (at === 0) this.#members.shift()
    else if (at > 0) this.#members.splice(at, 1)
  }

  /** Returns a copy, so members may leave while it is read. */
  toArray(): T[] {
    return this.#members.slice()
  }
}
