/**
 * The writes of one stream whose last attempt ended with an error that clients retry. A client does not say when it
 * gives up, so such a write has failed only if no further attempt follows.
 */

export interface RefusedWrite {
  readonly regionId: number
  /** The partition of the key, or −1 for a write without a key. */
  readonly partition: number
  readonly refusedMs: number
}

/**
 * A write without a retry for this long is abandoned. It is four times the longest pause between the attempts of a
 * client with the default policy.
 */
const RETRY_MS_MAX = 2000
/** Writes beyond this limit are not remembered, so they count as refusals but never as failures. */
const WRITES_MAX = 4096

export class RefusedWrites {
  /** The writes, oldest first, by the counter of their operation id, which is the same in each retry. */
  readonly #writes = new Map<number, RefusedWrite>()

  get isEmpty(): boolean {
    return this.#writes.size === 0
  }

  add(counter: number, write: RefusedWrite): void {
    if (this.#writes.size < WRITES_MAX) this.#writes.set(counter, write)
  }

  retried(counter: number): void {
    this.#writes.delete(counter)
  }

  /** Removes and yields the writes whose next attempt is overdue. */
  *takeAbandoned(nowMs: number): Generator<RefusedWrite> {
    for (const [counter, write] of this.#writes) {
      if (nowMs - write.refusedMs < RETRY_MS_MAX) return
      this.#writes.delete(counter)
      yield write
    }
  }
}
