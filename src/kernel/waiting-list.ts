/**
 * A list of objects that wait briefly and are mostly removed in the order in which they were added.
 *
 * A `Set` would be slower. V8 replaces a set's internal table every few changes, and the discarded tables still refer
 * to the members. Once those tables reach the old generation, they prevent the young-generation collector from freeing
 * any member.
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

  /** Returns a copy of the list, so that members can be removed while the caller iterates. */
  toArray(): T[] {
    return this.#members.slice()
  }
}
