/**
 * The reads that lie between the updates of a group. If each of them ended the group, a client that reads and updates
 * one key in turn would need three round trips for every update. So an update joins its group past such reads.
 *
 * A passed read must not see the later updates, but the node stores only the result of the whole group. So the read
 * stays in the queue of its key, with its deadline and its signal, and gets the value that the draft had at its place.
 *
 * Invariants:
 * - A read gets a value of the draft only once the group's write is confirmed.
 * - A passed read goes to the node only if the group is known to have stored nothing.
 */

import { CacheError } from '../../kernel/errors.ts'
import { needsPrimary, ReadCode } from '../../wire/operations.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { type PendingOperation, type Reader, readsKeys } from '../order/pending-operation.ts'

interface PassedRead {
  readonly call: Reader
  readonly operation: PendingOperation
  /** The value at the place of the read in the group's latest attempt, or undefined if there was no entry. */
  value: RawValue | undefined
}

export class PassedReads {
  readonly #reads: PassedRead[] = []
  /** The sequence number of the last operation that was passed. */
  #lastNumber = 0
  /** How many reads have their value in the current attempt. */
  #assignedCount = 0

  get count(): number {
    return this.#reads.length
  }

  /**
   * Passes all operations behind the group's place, or returns false if a new update has to stay behind one of them.
   * @param isDurable whether a quorum confirms the group's write, which reads stronger than 'primary' require
   */
  tryPass(place: PendingOperation, isDurable: boolean): boolean {
    const last = place.entry?.queue.lastEntry
    const passedNumber = Math.max(place.number, this.#lastNumber)
    const reads: PassedRead[] = []
    for (
      let entry = last;
      entry !== undefined && entry.operation.number > passedNumber;
      entry = entry.previous
    ) {
      const { operation } = entry
      const { call, access, readKind } = operation
      // `getOrSet` and reads from followers may see later writes, so the node can answer them.
      if (access === 'fetch' || (access === 'read' && !needsPrimary(readKind))) continue
      if (access === 'write' || !readsKeys(call) || call.needsOnlyValue !== true) return false
      if (readKind !== ReadCode.primary && !isDurable) return false
      reads.push({ call, operation, value: undefined })
    }
    for (const read of reads.reverse()) this.#reads.push(read)
    this.#lastNumber = last?.operation.number ?? 0
    return true
  }

  beginAttempt(): void {
    this.#assignedCount = 0
  }

  /** Gives the draft's present value to those of the first `count` reads that have none in this attempt. */
  assign(value: RawValue | undefined, count: number = this.count): void {
    for (const read of this.#reads.slice(this.#assignedCount, count)) read.value = value
    this.#assignedCount = count
  }

  /** Answers the reads, because the group's write is confirmed. */
  answer(): void {
    for (const { call, operation, value } of this.#reads)
      if (!operation.hasEnded) call.receiveStored?.(operation.slot, value)
  }

  /** Fails the reads if the group may have stored its result, which the node would then show them. */
  onFailure(cause: unknown): void {
    if (!(cause instanceof CacheError) || cause.outcome !== 'unknown') return
    const text =
      'the read lay between updates of this client whose write was not confirmed: read the key again'
    for (const { call, operation } of this.#reads)
      if (!operation.hasEnded) call.reject(operation.slot, new CacheError('UNAVAILABLE', text, { cause }))
  }
}
