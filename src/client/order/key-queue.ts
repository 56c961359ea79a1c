/**
 * The pending operations of a region, by key and in the order of their calls. An operation has an entry in the queue of each
 * of its keys. Most operations are alone with their key, and need no queue.
 */

import { KeyTable, SLOTS, slotOf } from '../../kernel/key-table.ts'
import type { KeyReservation } from './key-reservation.ts'
import { PendingWrites } from './pending-writes.ts'

/** An operation, as the queues see it (pending-operation.ts). */
export interface Queued<O extends Queued<O>> {
  readonly access: 'read' | 'fetch' | 'write'
  readonly number: number
  readonly key: string
  readonly keySlot: number
  readonly isHeld: boolean
  entry: QueueEntry<O> | undefined
  isOvertaken: boolean
}

/** What operations and queues report to the order of their client. */
export interface QueueEvents<O extends Queued<O>> {
  /** Moves the uncontended reads of all keys with this slot into their queues. */
  promoteReads(keySlot: number): void
  ended(operation: O): void
  sentBack(operation: O): void
}

/** An operation in the queue of one of its keys. */
export class QueueEntry<O extends Queued<O>> {
  readonly operation: O
  readonly queue: KeyQueue<O>
  /** How many writes entered the queue before it. */
  readonly writesBefore: number
  /** The round of the queue in which it was last sent. */
  round: number
  /** The entry of the operation's next key. */
  sibling: QueueEntry<O> | undefined
  previous: QueueEntry<O> | undefined
  next: QueueEntry<O> | undefined
  /** The last write before it. */
  earlierWrite: QueueEntry<O> | undefined

  constructor(operation: O, queue: KeyQueue<O>) {
    this.operation = operation
    this.queue = queue
    this.writesBefore = queue.writesEntered
    this.round = queue.round
  }
}

export class KeyQueue<O extends Queued<O>> {
  readonly region: RegionQueues<O>
  /** With its prefix. */
  readonly key: string
  readonly slot: number
  /** The first operation that is held. None behind it is sent. */
  firstHeld: QueueEntry<O> | undefined
  /** Whether that one is about to be looked at again. */
  isDue = false
  /** Attempts of writes that a node may still receive (unconfirmed-writes.ts). */
  unconfirmed = 0
  /** Calls of `getOrSet` that want to know whether the key is written. */
  watchers = 0
  /** Requests of loads whose callers have returned early. */
  backgroundStores = 0
  writesEntered = 0
  /**
   * Rises when the node sends an operation back. Those that were sent behind it will come back too, so nothing is sent
   * behind an attempt of an earlier round. From round 1 on, the answers of writes are recorded.
   */
  round = 0
  /** When a node last answered an operation while others were held, in monotonic milliseconds. */
  advancedMs = -1
  #last: QueueEntry<O> | undefined
  #heldCount = 0
  #writesLeft = 0
  /** How many writes may be under way; 0: any number. */
  #window = 0

  constructor(region: RegionQueues<O>, key: string, slot: number) {
    this.slot = slot
    this.region = region
    this.key = key
  }

  get isIdle(): boolean {
    return this.#last === undefined && this.unconfirmed + this.backgroundStores + this.watchers === 0
  }

  /** Whether a new read has anything to wait for. */
  get blocksReads(): boolean {
    return this.writesEntered > this.#writesLeft || this.backgroundStores > 0 || this.firstHeld !== undefined
  }

  add(operation: O): void {
    const entry = new QueueEntry(operation, this)
    entry.sibling = operation.entry
    operation.entry = entry
    const previous = this.#last
    entry.previous = previous
    entry.earlierWrite = previous?.operation.access === 'write' ? previous : previous?.earlierWrite
    if (previous !== undefined) previous.next = entry
    this.#last = entry
    if (operation.access !== 'write') return
    this.writesEntered++
    for (
      let read = previous;
      read !== entry.earlierWrite && read?.operation.isOvertaken === false;
      read = read.previous
    )
      read.operation.isOvertaken = true
  }

  remove(entry: QueueEntry<O>): void {
    const { operation, previous, next, earlierWrite } = entry
    // Otherwise one that has reached the old generation keeps all later entries of a busy key from being collected young.
    entry.previous = entry.next = entry.earlierWrite = undefined
    if (previous !== undefined) previous.next = next
    if (next === undefined) this.#last = previous
    else next.previous = previous
    if (operation.access !== 'write') return
    for (let later = next; later?.earlierWrite === entry; later = later.next)
      later.earlierWrite = earlierWrite
    this.#writesLeft++
    if (this.#window > 0) this.#window++
  }

  held(entry: QueueEntry<O>): void {
    this.#heldCount++
    if (this.firstHeld === undefined || entry.operation.number < this.firstHeld.operation.number)
      this.firstHeld = entry
  }

  released(entry: QueueEntry<O>): void {
    this.#heldCount--
    if (entry !== this.firstHeld) return
    let first = this.#heldCount === 0 ? undefined : entry.next
    while (first !== undefined && !first.operation.isHeld) first = first.next
    this.firstHeld = first
  }

  /**
   * The first time, recording usually helps. If it does not, the number of writes under way starts at one and doubles with
   * each round trip. A thousand writes of which each comes back would otherwise be sent half a million times.
   */
  sentBack(entry: QueueEntry<O>): void {
    if (entry.round === this.round && this.round++ > 0) this.#window = 1
  }

  hasRoomFor({ writesBefore }: QueueEntry<O>): boolean {
    return this.#window === 0 || writesBefore - this.#writesLeft < this.#window
  }
}

/** All handles of a region share it, whatever their format or prefix. */
export class RegionQueues<O extends Queued<O>> {
  readonly name: string
  readonly events: QueueEvents<O>
  readonly writes: PendingWrites = new PendingWrites()
  /** In the order of their calls. */
  readonly reservations: KeyReservation[] = []
  /** The ends of the requests of loads whose callers have returned early. */
  readonly backgroundStores: Set<Promise<unknown>> = new Set()
  /** By the slot of its key: a write that is alone with that key. */
  readonly #uncontendedWrites = new Array<O | undefined>(SLOTS).fill(undefined)
  /** By slot: how many keys have such a write, or a queue. Most reads look no further. */
  readonly #busyKeys = new Int32Array(SLOTS)
  readonly #queues = new KeyTable<KeyQueue<O>>()

  constructor(name: string, events: QueueEvents<O>) {
    this.events = events
    this.name = name
  }

  /** Whether a read of the key has nothing to wait for. It then joins the queue only if a write follows. */
  isFree(key: string, slot: number): boolean {
    if (this.#busyKeys[slot] === 0) return true
    return this.#uncontendedWrites[slot]?.key !== key && this.#queues.get(key, slot)?.blocksReads !== true
  }

  addWrite(write: O): void {
    const { key, keySlot } = write
    this.events.promoteReads(keySlot)
    if (this.#uncontendedWrites[keySlot] !== undefined || this.#queues.get(key, keySlot) !== undefined) {
      this.queueOf(key, keySlot).add(write)
      return
    }
    this.#uncontendedWrites[keySlot] = write
    this.#count(keySlot, 1)
  }

  /** Adds an atomic group to the queue of a further key. */
  join(write: O, key: string): void {
    const queue = this.queueOf(key)
    this.events.promoteReads(queue.slot)
    queue.add(write)
  }

  /** The write is no longer alone, or has ended. */
  removeUncontended({ keySlot }: O): void {
    this.#uncontendedWrites[keySlot] = undefined
    this.#count(keySlot, -1)
  }

  /** @param key with its prefix */
  queueOf(key: string, slot: number = slotOf(key)): KeyQueue<O> {
    const known = this.#queues.get(key, slot)
    if (known !== undefined) return known
    const queue = new KeyQueue(this, key, slot)
    this.#queues.add(queue)
    this.#count(slot, 1)
    const write = this.#uncontendedWrites[slot]
    if (write?.key === key) {
      this.removeUncontended(write)
      queue.add(write)
    }
    this.events.promoteReads(slot)
    return queue
  }

  /** Forgets the queue if nothing is pending for its key. */
  drop(queue: KeyQueue<O>): void {
    if (!queue.isIdle || this.#queues.get(queue.key, queue.slot) !== queue) return
    this.#queues.delete(queue)
    this.#count(queue.slot, -1)
  }

  #count(slot: number, change: number): void {
    this.#busyKeys[slot] = (this.#busyKeys[slot] ?? 0) + change
  }
}
