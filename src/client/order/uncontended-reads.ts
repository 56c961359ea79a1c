/**
 * The pending reads of keys for which the client has nothing else pending. Most reads are such. They only have to be found if
 * another operation comes for their key, so they get no queue. The reads of all keys with the same slot form a linked list.
 */

import { SLOTS } from '../../kernel/key-table.ts'

export class UncontendedRead<C> {
  readonly call: C
  /** The position of the read within its call. */
  readonly slot: number
  /** Rises with each operation of the client. */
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
  readonly #receive: (read: UncontendedRead<C>) => void
  /** The last read of each slot. */
  readonly #newest = new Array<UncontendedRead<C> | undefined>(SLOTS).fill(undefined)

  /** @param receive gets each read that is taken out */
  constructor(receive: (read: UncontendedRead<C>) => void) {
    this.#receive = receive
  }

  add(call: C, slot: number, number: number, keySlot: number): UncontendedRead<C> {
    const older = this.#newest[keySlot]
    const read = new UncontendedRead(call, slot, number, keySlot)
    read.older = older
    if (older !== undefined) older.newer = read
    this.#newest[keySlot] = read
    return read
  }

  /** Removes a read that was not taken out. */
  remove(read: UncontendedRead<C>): void {
    const { older, newer } = read
    if (older !== undefined) older.newer = newer
    if (newer === undefined) this.#newest[read.keySlot] = older
    else newer.older = older
    // A read that has reached the old generation would otherwise take all later ones of a busy key there.
    read.older = read.newer = undefined
  }

  /** Takes out the reads of all keys with this slot, the oldest first. So no read is looked at twice. */
  take(keySlot: number): void {
    let read = this.#newest[keySlot]
    this.#newest[keySlot] = undefined
    while (read?.older !== undefined) read = read.older
    for (; read !== undefined; read = read.newer) this.#receive(read)
  }
}
