/**
 * Remembers which recent requests of a stream have left nothing that makes their retry harmless, so that an operation
 * which follows one of them is sent back (docs/internals/wire-format.md, "Order").
 */

/** `unchanged`: a write that had nothing to do. `undone`: it was refused, cancelled, or has to be asked again. */
export type Unlogged = 'unchanged' | 'undone'

/** With more, the older half counts as undone. That only costs the operations that follow them a round trip. */
const REMEMBERED_MAX = 16_384

export class FollowedRequests {
  /** In the order of their arrival. */
  readonly #unlogged = new Map<number, Unlogged>()
  #nextId = -1
  /** How many requests just before the present one arrived on this stream, and are remembered. */
  #known = 0
  /** Spares each operation a look at the map. */
  #isFull = false

  /** The next operation of the stream has this id. */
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

  /** The worst of the requests that lie so far before the present one. Undefined if nothing stands in its way. */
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
