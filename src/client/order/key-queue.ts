/**
 * The pending operations of a region, by key and in the order of their calls. An operation has an entry in the queue of
 * each of its keys. Most operations are uncontended (nothing else is pending for their key), and need no queue.
 *
 * An operation is *held* while it waits in the client for earlier operations. The *slot* of a key is its hash bucket.
 */

import { KeyTable, SLOTS, slotOf } from '../../kernel/key-table.ts'
import type { KeyReservation } from './key-reservation.ts'
import type { LaterChanges } from './later-changes.ts'
import { PendingWrites } from './pending-writes.ts'

/** An operation, as the queues see it (pending-operation.ts). */
export interface QueuedOperation<O extends QueuedOperation<O>> {
  readonly access: 'read' | 'fetch' | 'write'
  readonly number: number
  readonly key: string
  readonly keySlot: number
  readonly isHeld: boolean
  /** Whether the write only caches a value that was read earlier, and so is no change of the key. */
  readonly hasReadPoint: boolean
  entry: QueueEntry<O> | undefined
  /** Whether the client has issued a write of the key after this read. */
  isOvertaken: boolean
}

/** The events that operations and queues report to the client's `CallOrder`. */
export interface QueueEvents<O extends QueuedOperation<O>> {
  /** Moves the uncontended reads of all keys with this slot into their queues. */
  promoteReads(keySlot: number): void
  ended(operation: O): void
  onSentBack(operation: O): void
}

/** An operation in the queue of one of its keys. */
export class QueueEntry<O extends QueuedOperation<O>> {
  readonly operation: O
  readonly queue: KeyQueue<O>
  /** How many writes entered the queue before this entry. */
  readonly writesBefore: number
  /** The value of `queue.round` when the operation was last sent. */
  round: number
  /** The entry of the operation's next key. */
  nextKeyEntry: QueueEntry<O> | undefined
  previous: QueueEntry<O> | undefined
  next: QueueEntry<O> | undefined
  /** The nearest write ahead of this entry in the queue. */
  earlierWrite: QueueEntry<O> | undefined

  constructor(operation: O, queue: KeyQueue<O>) {
    this.operation = operation
    this.queue = queue
    this.writesBefore = queue.writesEntered
    this.round = queue.round
  }
}

export class KeyQueue<O extends QueuedOperation<O>> {
  readonly region: RegionQueues<O>
  /** The key, including the client's prefix. */
  readonly key: string
  readonly slot: number
  /** The first held operation. Later operations of the queue wait behind it. */
  firstHeld: QueueEntry<O> | undefined
  /** Whether a check of `firstHeld` is scheduled for the end of this event-loop turn. */
  isCheckScheduled = false
  /** The number of abandoned write attempts that a node may still receive (unconfirmed-writes.ts). */
  unconfirmedAttempts = 0
  /** The number of `getOrSet` calls that watch whether the key is written. */
  watcherCount = 0
  /**
   * The number of requests that `getOrSet` with `returnEarly` has left running. Operations on the key wait for them.
   */
  backgroundStores = 0
  writesEntered = 0
  /**
   * Counts how often pipelining on this key had to start again. A node sends an operation back unexecuted if it cannot
   * guarantee the order, and that starts a new round. The attempts that were pipelined behind that operation will come
   * back too, so nothing may follow an attempt of an earlier round. From round 1 on, writes ask the node to log their
   * answers, which lets the node guarantee the order (pipelining.ts).
   */
  round = 0
  /** When a node last answered an operation while others were held, in monotonic milliseconds. */
  lastAnswerAtMs = -1
  /** Whether an `update` has entered the queue. Errors use this field and the next two to name their cause. */
  hasHadUpdates = false
  /** When a node last answered the read of an update, in monotonic milliseconds. */
  lastUpdateReadAtMs = -1
  /** When an update last ended its wait for a turn, in monotonic milliseconds, or infinity while one is waiting. */
  turnWaitEndMs = -1
  #lastEntry: QueueEntry<O> | undefined
  #heldCount = 0
  #writesRemoved = 0
  /** How many writes may be in flight, or 0 for no limit. */
  #writeWindow = 0

  constructor(region: RegionQueues<O>, key: string, slot: number) {
    this.slot = slot
    this.region = region
    this.key = key
  }

  get lastEntry(): QueueEntry<O> | undefined {
    return this.#lastEntry
  }

  get isIdle(): boolean {
    return (
      this.#lastEntry === undefined &&
      this.unconfirmedAttempts + this.backgroundStores + this.watcherCount === 0
    )
  }

  /** Whether a new read has anything to wait for. */
  get blocksReads(): boolean {
    return (
      this.writesEntered > this.#writesRemoved || this.backgroundStores > 0 || this.firstHeld !== undefined
    )
  }

  add(operation: O): void {
    const entry = new QueueEntry(operation, this)
    entry.nextKeyEntry = operation.entry
    operation.entry = entry
    const previous = this.#lastEntry
    entry.previous = previous
    entry.earlierWrite = previous?.operation.access === 'write' ? previous : previous?.earlierWrite
    if (previous !== undefined) previous.next = entry
    this.#lastEntry = entry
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
    // Unlink the entry. In V8's old generation, a dead entry would keep all later entries alive until a full
    // collection.
    entry.previous = entry.next = entry.earlierWrite = undefined
    if (previous !== undefined) previous.next = next
    if (next === undefined) this.#lastEntry = previous
    else next.previous = previous
    if (operation.access !== 'write') return
    for (let later = next; later?.earlierWrite === entry; later = later.next)
      later.earlierWrite = earlierWrite
    this.#writesRemoved++
    if (this.#writeWindow > 0) this.#writeWindow++
  }

  onHeld(entry: QueueEntry<O>): void {
    this.#heldCount++
    if (this.firstHeld === undefined || entry.operation.number < this.firstHeld.operation.number)
      this.firstHeld = entry
  }

  onReleased(entry: QueueEntry<O>): void {
    this.#heldCount--
    if (entry !== this.firstHeld) return
    let first = this.#heldCount === 0 ? undefined : entry.next
    while (first !== undefined && !first.operation.isHeld) first = first.next
    this.firstHeld = first
  }

  /**
   * Starts a new round after the node has sent an operation back. The first time, logging the answers usually solves
   * the problem. From the second time on, the window of writes in flight restarts at one and doubles with each round
   * trip. Without it, a thousand writes that keep coming back would be sent half a million times.
   */
  onSentBack(entry: QueueEntry<O>): void {
    if (entry.round === this.round && this.round++ > 0) this.#writeWindow = 1
  }

  hasRoomFor({ writesBefore }: QueueEntry<O>): boolean {
    return this.#writeWindow === 0 || writesBefore - this.#writesRemoved < this.#writeWindow
  }
}

/** The queues of one region. All handles of the region share them, whatever their format or prefix. */
export class RegionQueues<O extends QueuedOperation<O>> {
  readonly name: string
  readonly events: QueueEvents<O>
  readonly writes: PendingWrites = new PendingWrites()
  /** The unsent keys of calls that send their lists in portions, in the order of those calls. */
  readonly reservations: KeyReservation[] = []
  /** A promise for each request that `getOrSet` with `returnEarly` has left running. */
  readonly backgroundStores: Set<Promise<unknown>> = new Set()
  /** The changes since each open read point (loading/read-point.ts). */
  readonly laterChanges: LaterChanges[] = []
  /** Each slot holds at most one uncontended write, which then needs no queue. */
  readonly #uncontendedWrites = new Array<O | undefined>(SLOTS).fill(undefined)
  /** For each slot, how many keys have an uncontended write or a queue. Most reads find 0 and look no further. */
  readonly #busyKeyCounts = new Int32Array(SLOTS)
  readonly #queues = new KeyTable<KeyQueue<O>>()

  constructor(name: string, events: QueueEvents<O>) {
    this.events = events
    this.name = name
  }

  /** Whether a read of the key has nothing to wait for. It then joins the queue only if a write follows. */
  isFree(key: string, slot: number): boolean {
    if (this.#busyKeyCounts[slot] === 0) return true
    return this.#uncontendedWrites[slot]?.key !== key && this.#queues.get(key, slot)?.blocksReads !== true
  }

  addWrite(write: O): void {
    const { key, keySlot } = write
    if (this.laterChanges.length > 0 && !write.hasReadPoint) this.noteChange(key)
    this.events.promoteReads(keySlot)
    if (this.#uncontendedWrites[keySlot] !== undefined || this.#queues.get(key, keySlot) !== undefined) {
      this.queueOf(key, keySlot).add(write)
      return
    }
    this.#uncontendedWrites[keySlot] = write
    this.#adjustBusyKeys(keySlot, 1)
  }

  /** Tells the open read points that this client has changed the key. */
  noteChange(key: string): void {
    for (const changes of this.laterChanges) changes.addKey(key)
  }

  /** Adds a write of several keys (an atomic group) to the queue of a key other than its first. */
  join(write: O, key: string): void {
    this.noteChange(key)
    const queue = this.queueOf(key)
    this.events.promoteReads(queue.slot)
    queue.add(write)
  }

  /** Removes an uncontended write, because it has ended or moves into a queue. */
  removeUncontended({ keySlot }: O): void {
    this.#uncontendedWrites[keySlot] = undefined
    this.#adjustBusyKeys(keySlot, -1)
  }

  /** Returns the key's queue, and creates it if needed. `key` includes the client's prefix. */
  queueOf(key: string, slot: number = slotOf(key)): KeyQueue<O> {
    const existingQueue = this.#queues.get(key, slot)
    if (existingQueue !== undefined) return existingQueue
    const queue = new KeyQueue(this, key, slot)
    this.#queues.add(queue)
    this.#adjustBusyKeys(slot, 1)
    const write = this.#uncontendedWrites[slot]
    if (write?.key === key) {
      this.removeUncontended(write)
      queue.add(write)
    }
    this.events.promoteReads(slot)
    return queue
  }

  /** Forgets the queue if nothing is pending for its key. */
  dropIfIdle(queue: KeyQueue<O>): void {
    if (!queue.isIdle || this.#queues.get(queue.key, queue.slot) !== queue) return
    this.#queues.delete(queue)
    this.#adjustBusyKeys(queue.slot, -1)
  }

  #adjustBusyKeys(slot: number, delta: number): void {
    this.#busyKeyCounts[slot] = (this.#busyKeyCounts[slot] ?? 0) + delta
  }
}
