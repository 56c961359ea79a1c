/**
 * Helps to count the failed writes of one stream. A write that is refused with a retryable error has not failed yet,
 * and a client does not say when it gives up. So the write is remembered here, and counts as failed if no retry
 * arrives.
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
const ABANDONED_AFTER_MS = 2000
/** The most writes that are remembered. Further refused writes are never counted as failed. */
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

  onRetry(counter: number): void {
    this.#writes.delete(counter)
  }

  /** Removes and yields the writes whose next attempt is overdue. */
  *takeAbandoned(nowMs: number): Generator<RefusedWrite> {
    for (const [counter, write] of this.#writes) {
      if (nowMs - write.refusedMs < ABANDONED_AFTER_MS) return
      this.#writes.delete(counter)
      yield write
    }
  }
}
