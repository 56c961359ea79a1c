/**
 * The client keeps the calls on a key in order with a queue per key. Most reads are uncontended: nothing conflicts with
 * them, so a queue would be wasted. This cheaper table only lets the client find such a read when a write of its key
 * follows. The reads of all keys with the same hash bucket (`keySlot`) form a linked list.
 */

import { SLOTS } from '../../kernel/key-table.ts'

export class UncontendedRead<C> {
  readonly call: C
  /** The position of the read within its call. */
  readonly slot: number
  /** The sequence number among all operations of the client. */
  readonly number: number
  readonly keySlot: number
  older: UncontendedRead<C> | undefined
  newer: UncontendedRead<C> | undefined

  constructor(call: C, slot: number, number: number, keySlot: number) {
    this.call = call
    this.slot = slot
    this.number = number
    this.keySlot = keySlot
  }
}

export class UncontendedReads<C> {
  readonly #onTaken: (read: UncontendedRead<C>) => void
  /** The newest read in each hash bucket. */
  readonly #newestByBucket = new Array<UncontendedRead<C> | undefined>(SLOTS).fill(undefined)

  /** @param onTaken is called with each read that `take` removes */
  constructor(onTaken: (read: UncontendedRead<C>) => void) {
    this.#onTaken = onTaken
  }

  add(call: C, slot: number, number: number, keySlot: number): UncontendedRead<C> {
    const older = this.#newestByBucket[keySlot]
    const read = new UncontendedRead(call, slot, number, keySlot)
    read.older = older
    if (older !== undefined) older.newer = read
    this.#newestByBucket[keySlot] = read
    return read
  }

  /** Removes a finished read. It must not have been removed by `take` before. */
  remove(read: UncontendedRead<C>): void {
    const { older, newer } = read
    if (older !== undefined) older.newer = newer
    if (newer === undefined) this.#newestByBucket[read.keySlot] = older
    else newer.older = older
    // Unlink the read. In V8's old generation, a dead read would keep all later reads alive until a full collection.
    read.older = read.newer = undefined
  }

  /**
   * Passes all reads of a hash bucket to `onTaken`, oldest first. Emptying the whole bucket ensures that no read is
   * visited twice.
   */
  take(keySlot: number): void {
    let read = this.#newestByBucket[keySlot]
    this.#newestByBucket[keySlot] = undefined
    while (read?.older !== undefined) read = read.older
    for (; read !== undefined; read = read.newer) this.#onTaken(read)
  }
}
