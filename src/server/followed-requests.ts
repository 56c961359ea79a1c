/**
 * Remembers which recent requests of a stream were not logged. A client can declare that an operation follows earlier
 * requests. If one of them was not logged, its retry could take effect after the operation, so the operation is sent
 * back to the client (docs/internals/wire-format.md, "Order").
 */

/** `unchanged` is a write that had nothing to do. `undone` is a request that was refused, cancelled or postponed. */
export type Unlogged = 'unchanged' | 'undone'

/**
 * At this many unlogged requests, the older half is forgotten and counts as undone. That only costs the operations that
 * follow them a round trip.
 */
const REMEMBERED_MAX = 16_384

export class FollowedRequests {
  /** The unlogged requests by id, in the order of their arrival. */
  readonly #unlogged = new Map<number, Unlogged>()
  #nextId = -1
  /** How many requests just before the present one arrived on this stream, and are remembered. */
  #known = 0
  /** Whether `#unlogged` has reached its limit. The flag saves each operation from reading the size of the map. */
  #isFull = false

  /** Makes this request the present one. After a gap in the ids, all earlier requests are forgotten. */
  begin(requestId: number): void {
    if (requestId === this.#nextId) this.#known++
    else {
      this.#known = 0
      if (this.#unlogged.size > 0) this.#unlogged.clear()
    }
    this.#nextId = (requestId + 1) >>> 0
    if (this.#isFull) this.#forgetOlderHalf(requestId)
  }

  note(requestId: number, what: Unlogged): void {
    this.#unlogged.set(requestId, what)
    this.#isFull = this.#unlogged.size >= REMEMBERED_MAX
  }

  /**
   * The worst state among the requests whose ids lie `distances` before the present one, where `undone` is worse than
   * `unchanged`. Undefined if all of them were logged.
   */
  worstOf(distances: readonly number[]): Unlogged | undefined {
    let worst: Unlogged | undefined
    for (const distance of distances) {
      const what = distance > this.#known ? 'undone' : this.#unlogged.get((this.#nextId - 1 - distance) >>> 0)
      if (what === 'undone') return what
      worst ??= what
    }
    return worst
  }

  #forgetOlderHalf(presentId: number): void {
    this.#isFull = false
    for (const requestId of this.#unlogged.keys()) {
      if (this.#unlogged.size <= REMEMBERED_MAX / 2) return
      this.#unlogged.delete(requestId)
      this.#known = ((presentId - requestId) >>> 0) - 1
    }
  }
}
