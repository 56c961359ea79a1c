/**
 * The pending reads of keys for which the client has nothing else pending. Most reads are such. They only have to be found if
 * another operation comes for their key, so they are kept in a ring of parallel arrays, without an object for each.
 *
 * Each read gets a ticket that rises by one, and points to the read before it whose key has the same slot. Such a chain is
 * never repaired: it ends where the ring has been overwritten.
 */

import { SLOTS } from '../../kernel/key-table.ts'

const SIZE_MIN = 512

/** @param slot of the operation within its call */
type Receiver<C> = (call: C, slot: number, number: number) => void

/** Tickets outgrow 32 bits, and what is read from a `Float64Array` would be boxed in every object that it is stored in. */
function zeros(length: number): number[] {
  return new Array<number>(length).fill(0)
}

export class UncontendedReads<C> {
  readonly #receive: Receiver<C>
  /** By the slot of a key: the ticket of the last read. */
  readonly #newest = zeros(SLOTS)
  #calls = new Array<C | undefined>(SIZE_MIN).fill(undefined)
  /** For each read: the ticket before it in its chain, its slot in its call, its number, and the slot of its key. */
  #fields = zeros(4 * SIZE_MIN)
  #mask = SIZE_MIN - 1
  #lastTicket = 0
  #count = 0

  /** @param receive gets each read that is taken out */
  constructor(receive: Receiver<C>) {
    this.#receive = receive
  }

  /** @returns its ticket, which is above 0 */
  add(call: C, slot: number, number: number, keySlot: number): number {
    if (this.#calls[(this.#lastTicket + 1) & this.#mask] !== undefined) this.#makeRoom()
    const ticket = ++this.#lastTicket
    const at = ticket & this.#mask
    const fields = this.#fields
    this.#calls[at] = call
    fields[4 * at] = this.#newest[keySlot] ?? 0
    fields[4 * at + 1] = slot
    fields[4 * at + 2] = number
    fields[4 * at + 3] = keySlot
    this.#newest[keySlot] = ticket
    this.#count++
    return ticket
  }

  /** Only for a read that was not taken out. */
  remove(ticket: number): void {
    this.#calls[ticket & this.#mask] = undefined
    this.#count--
  }

  /** Takes out the reads of all keys with this slot, the oldest first. So no read is looked at twice. */
  take(keySlot: number): void {
    const fields = this.#fields
    const overwritten = Math.max(0, this.#lastTicket - this.#calls.length)
    let places: number[] | undefined
    for (let ticket = this.#newest[keySlot] ?? 0; ticket > overwritten; ) {
      const at = ticket & this.#mask
      if (this.#calls[at] !== undefined) {
        places ??= []
        places.push(at)
      }
      ticket = fields[4 * at] ?? 0
    }
    this.#newest[keySlot] = 0
    if (places === undefined) return
    for (const at of places.reverse()) {
      const call = this.#calls[at]
      this.remove(at)
      if (call !== undefined) this.#receive(call, fields[4 * at + 1] ?? 0, fields[4 * at + 2] ?? 0)
    }
  }

  /** The oldest read has the next place. If most places are free, it is taken out. Otherwise the ring is too small. */
  #makeRoom(): void {
    const [calls, fields, mask] = [this.#calls, this.#fields, this.#mask]
    if (4 * this.#count <= calls.length) {
      this.take(fields[4 * ((this.#lastTicket + 1) & mask) + 3] ?? 0)
      return
    }
    this.#calls = new Array<C | undefined>(2 * calls.length).fill(undefined)
    this.#fields = zeros(2 * fields.length)
    this.#mask = 2 * mask + 1
    for (let ticket = this.#lastTicket - mask; ticket <= this.#lastTicket; ticket++) {
      const [from, to] = [ticket & mask, ticket & this.#mask]
      this.#calls[to] = calls[from]
      for (let i = 0; i < 4; i++) this.#fields[4 * to + i] = fields[4 * from + i] ?? 0
    }
  }
}
