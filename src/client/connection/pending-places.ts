/**
 * Counts a client's pending operations per partition. A direct read from a node in this process bypasses the stream, so
 * it is allowed only if there is no operation in its partition that it could overtake.
 *
 * An operation counts from when it is issued until its answer was read, even if its caller has given it up. An
 * operation that waits for a retry has no known partition, and blocks every direct read.
 */

export class PendingByPartition {
  /** The number of pending operations, indexed by partition. */
  readonly #counts: number[] = []
  #total = 0

  add(partition: number): void {
    while (this.#counts.length <= partition) this.#counts.push(0)
    this.#counts[partition] = (this.#counts[partition] as number) + 1
    this.#total++
  }

  remove(partition: number): void {
    this.#counts[partition] = (this.#counts[partition] as number) - 1
    this.#total--
  }

  /**
   * Whether no pending operation concerns the partition.
   * @param pendingCount the number of all pending operations of the client
   */
  isFree(partition: number, pendingCount: number): boolean {
    return pendingCount === 0 || (pendingCount === this.#total && (this.#counts[partition] ?? 0) === 0)
  }
}
