/**
 * The writes of one stream whose last attempt ended with an error that clients retry. A client does not say when it gives
 * up, so such a write has failed only if no further attempt follows.
 */

export interface RefusedWrite {
  readonly regionId: number
  /** −1 for a write without a key. */
  readonly partition: number
  readonly refusedMs: number
}

/** Four times the longest pause between the attempts of a client with the default policy. */
const RETRY_MS_MAX = 2000
/** Further writes count only as refusals. */
const WRITES_MAX = 4096

export class RefusedWrites {
  /** By the counter in the id of the write, which its retries keep. The oldest first. */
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
