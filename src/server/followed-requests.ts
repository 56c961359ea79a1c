/**
 * A client can require that an operation takes effect after certain earlier requests of its stream, which the operation
 * then "follows". If one of those requests did not enter the replication log, its retry could take effect too late. The
 * node then does not run the operation, and the client sends it again (docs/internals/wire-format.md, "Order").
 *
 * This file remembers which recent requests of a stream were not logged.
 */

/** `unchanged` is a write that had nothing to do. `notExecuted` is a request that was refused, cancelled or postponed. */
export type UnloggedReason = 'unchanged' | 'notExecuted'

/**
 * When this many unlogged requests are remembered, the older half is forgotten and treated as `notExecuted`. That is safe:
 * an operation that follows a forgotten request only has to be sent again.
 */
const REMEMBERED_MAX = 16_384

export class FollowedRequests {
  /** The unlogged requests by id, in the order of their arrival. */
  readonly #unloggedRequests = new Map<number, UnloggedReason>()
  #nextId = -1
  /** How many requests just before the present one arrived on this stream, and are remembered. */
  #rememberedCount = 0
  /** Whether `#unloggedRequests` is at its limit. The flag saves each operation from reading the size of the map. */
  #isFull = false

  /** Makes this request the present one. After a gap in the ids, all earlier requests are forgotten. */
  begin(requestId: number): void {
    if (requestId === this.#nextId) this.#rememberedCount++
    else {
      this.#rememberedCount = 0
      if (this.#unloggedRequests.size > 0) this.#unloggedRequests.clear()
    }
    this.#nextId = (requestId + 1) >>> 0
    if (this.#isFull) this.#forgetOlderHalf(requestId)
  }

  recordUnlogged(requestId: number, reason: UnloggedReason): void {
    this.#unloggedRequests.set(requestId, reason)
    this.#isFull = this.#unloggedRequests.size >= REMEMBERED_MAX
  }

  /**
   * Looks up earlier requests, each given as its distance from the current request id. Returns `notExecuted` if any of them
   * is undone, otherwise `unchanged` if any is unchanged, and undefined if all were logged.
   */
  worstOf(distances: readonly number[]): UnloggedReason | undefined {
    let worst: UnloggedReason | undefined
    for (const distance of distances) {
      const reason =
        distance > this.#rememberedCount
          ? 'notExecuted'
          : this.#unloggedRequests.get((this.#nextId - 1 - distance) >>> 0)
      if (reason === 'notExecuted') return reason
      worst ??= reason
    }
    return worst
  }

  #forgetOlderHalf(currentId: number): void {
    this.#isFull = false
    for (const requestId of this.#unloggedRequests.keys()) {
      if (this.#unloggedRequests.size <= REMEMBERED_MAX / 2) return
      this.#unloggedRequests.delete(requestId)
      this.#rememberedCount = ((currentId - requestId) >>> 0) - 1
    }
  }
}
