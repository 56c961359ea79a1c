/**
 * Keeps the calls of one client on one key in the order in which they were made.
 *
 * Each operation on a key joins the queue of that key when it is submitted, and the router asks before every attempt
 * whether it may be sent (pipelining.ts). An operation that has to wait is *held* here. It keeps its deadline and its
 * signal, and counts towards `maxPending`. Held operations are looked at again at the end of the event-loop turn in
 * which their queue has changed.
 *
 * A *long call*, such as a large `mset`, sends its keys in portions, and reserves the unsent keys (key-reservation.ts).
 */

import { CacheError, quoteKey } from '../../kernel/errors.ts'
import { slotOf } from '../../kernel/key-table.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { type Call, type Link, type PendingBudget, reserveBytes } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { TurnClock } from '../connection/turn-clock.ts'
import { overloadError } from './busy-keys.ts'
import { type KeyQueue, type QueueEntry, type QueueEvents, RegionQueues } from './key-queue.ts'
import { KeyReservation, type ReservedList } from './key-reservation.ts'
import { type Access, type OrderedCall, PendingOperation, type Reader } from './pending-operation.ts'
import { type PendingWrite, StepwiseWrite, type StoredEntry } from './pending-writes.ts'
import { mayBeSent, needsLoggedAnswer } from './pipelining.ts'
import { UnconfirmedWrites } from './unconfirmed-writes.ts'
import { type UncontendedRead, UncontendedReads } from './uncontended-reads.ts'

/** Deadlines closer together than this, in milliseconds, are handled together. */
const TIMER_RESOLUTION_MS = 10
const NO_EARLIER_CALL = Number.POSITIVE_INFINITY

export interface QueuedCall extends OrderedCall {
  /**
   * Puts an operation behind the earlier ones of its key. Called once, when it is submitted.
   * @throws CacheError OVERLOADED
   */
  enqueue?(order: CallOrder, slot: number): void
}

/** Records a read that conflicts with no other operation on its key. It is cheaper than an entry in a queue. */
export type ReadTicket = UncontendedRead<Reader>

export interface WriteWatch {
  wasWritten(): boolean
  end(): void
}

export interface CallOrderParts {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly budget: PendingBudget
  readonly brokenRules: BrokenRules | undefined
  /** Which replicas answer the read, with the default of its region resolved. */
  readKindOf(call: Reader): number
  /** Routes a held operation again. It is still counted in the budget. */
  resume(call: Call, slot: number): void
  fail(call: Call, slot: number, error: CacheError): void
}

export class CallOrder implements QueueEvents<PendingOperation> {
  readonly unconfirmed: UnconfirmedWrites = new UnconfirmedWrites((queue, isAnswered) =>
    this.#onQueueChanged(queue, isAnswered),
  )
  /** The number of long calls that have reserved keys for writing, in all regions. */
  writeReservationCount = 0
  readonly #parts: CallOrderParts
  readonly #regions = new Map<string, RegionQueues<PendingOperation>>()
  readonly #uncontendedReads = new UncontendedReads<Reader>(({ call, slot, number }) => {
    this.#moveReadToQueue(call, slot, number).readKind = this.#parts.readKindOf(call)
  })
  /**
   * The held operations, in any order. This is not a `Set`, because V8 links each hash table that a `Set` discards to
   * the next. Once one table is in the old generation, it keeps all later tables alive, with their operations and
   * values.
   */
  readonly #heldOperations: PendingOperation[] = []
  /** The queues that have changed in this event-loop turn, so that their first held operation may be ready to send. */
  #queuesToCheck: KeyQueue<PendingOperation>[] = []
  /** False only in tests that switch the ordering off, to show that the checkers notice. */
  readonly #keepsOrder: boolean
  #lastRegion: RegionQueues<PendingOperation> | undefined
  #lastSequenceNumber = 0
  /** The number of the earlier call for which operations are being submitted (`asOf`). */
  #submittingCallNumber = NO_EARLIER_CALL
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY

  constructor(parts: CallOrderParts) {
    this.#parts = parts
    this.#keepsOrder = isRuleEnabled(parts.brokenRules, 'calls-keep-order')
  }

  of({ name }: RegionHandle): RegionQueues<PendingOperation> {
    if (this.#lastRegion?.name === name) return this.#lastRegion
    const region = this.#regions.get(name) ?? new RegionQueues(name, this)
    this.#regions.set(name, region)
    this.#lastRegion = region
    return region
  }

  /**
   * Puts a write behind the earlier operations on its keys.
   * @param bytes the size of the write's values
   * @param otherKeys the further keys of an atomic group, without duplicates
   * @throws CacheError OVERLOADED
   */
  enterWrite(
    call: OrderedCall,
    slot: number,
    handle: RegionHandle,
    key: string,
    bytes: number,
    otherKeys: readonly string[] = NO_KEYS,
  ): PendingOperation {
    this.sendReserved(handle, key, true)
    for (const other of otherKeys) this.sendReserved(handle, other, true)
    if (bytes > 0) reserveBytes(this.#parts.budget, bytes)
    const write = this.newOperation(call, slot, 'write', handle, key)
    const { region } = write
    write.bytes = bytes
    region.addWrite(write)
    if (otherKeys.length > 0) region.queueOf(write.key)
    for (const other of otherKeys) region.join(write, withPrefix(handle, other))
    this.#track(write, region)
    return write
  }

  /**
   * Registers a write that takes several requests, so that invalidations find it until it ends.
   * @param entry the entry that it stores, or undefined for a deletion
   */
  enterStepwiseWrite(handle: RegionHandle, entry: StoredEntry | undefined): PendingWrite {
    const region = this.of(handle)
    const write = new StepwiseWrite(region.writes, entry)
    this.#track(write, region)
    return write
  }

  /** @returns the ticket for `leave`, or undefined if the read has joined a queue. @throws CacheError OVERLOADED */
  enterRead(call: Reader, slot: number, handle: RegionHandle, key: string): ReadTicket | undefined {
    if (this.writeReservationCount > 0) this.sendReserved(handle, key, false)
    const number = ++this.#lastSequenceNumber
    const prefixedKey = withPrefix(handle, key)
    const keySlot = slotOf(prefixedKey)
    if (this.of(handle).isFree(prefixedKey, keySlot))
      return this.#uncontendedReads.add(call, slot, number, keySlot)
    this.#moveReadToQueue(call, slot, number)
    return undefined
  }

  /** Removes a finished read that never had to join a queue. */
  leave(ticket: ReadTicket): void {
    this.#uncontendedReads.remove(ticket)
  }

  /** Creates an operation without adding it to a queue. */
  newOperation(
    call: OrderedCall,
    slot: number,
    access: Access,
    handle: RegionHandle,
    key: string | undefined,
    number: number = ++this.#lastSequenceNumber,
  ): PendingOperation {
    return new PendingOperation(this.of(handle), withPrefix(handle, key), call, slot, access, number)
  }

  promoteReads(keySlot: number): void {
    this.#uncontendedReads.take(keySlot)
  }

  /**
   * Reserves the keys of a new long call (a call that sends its keys in portions, such as a large `mset`), so that
   * later calls on those keys cannot overtake the long call. The reservation lasts until the promise `end` has settled.
   */
  reserve<L extends ReservedList>(handle: RegionHandle, list: L, end: Promise<unknown>): KeyReservation<L> {
    const { reservations } = this.of(handle)
    const reservation = new KeyReservation(++this.#lastSequenceNumber, list)
    const writerCount = list.isWrite && list.length > 0 ? 1 : 0
    const release = (): void => {
      reservations.splice(reservations.indexOf(reservation), 1)
      this.writeReservationCount -= writerCount
    }
    reservations.push(reservation)
    this.writeReservationCount += writerCount
    end.then(release, release)
    return reservation
  }

  /**
   * Makes earlier long calls submit their unsent operations on this key, so that those go first.
   * @throws CacheError OVERLOADED
   */
  sendReserved(handle: RegionHandle, key: string, isWrite: boolean): void {
    const { reservations } = this.of(handle)
    for (let i = 0; i < reservations.length; i++) {
      const reservation = reservations[i] as KeyReservation
      if (reservation.number >= this.#submittingCallNumber) return
      if (isWrite || reservation.list.isWrite) reservation.send(withPrefix(handle, key))
    }
  }

  /** Whether a long call has yet to send a write of the key. */
  isReserved(handle: RegionHandle, key: string): boolean {
    if (this.writeReservationCount === 0) return false
    return this.of(handle).reservations.some(
      (reservation) => reservation.list.isWrite && reservation.has(withPrefix(handle, key)),
    )
  }

  /** Returns the sequence number of the current call, with which `asOf` can submit operations for it later. */
  callNumber(): number {
    return this.#submittingCallNumber === NO_EARLIER_CALL
      ? ++this.#lastSequenceNumber
      : this.#submittingCallNumber
  }

  /**
   * Runs `submit` on behalf of the earlier call with this sequence number. The submitted operations go ahead of the
   * unsent keys of any long call that was made after that call.
   */
  asOf<T>(number: number, submit: () => T): T {
    const previousNumber = this.#submittingCallNumber
    this.#submittingCallNumber = number
    try {
      return submit()
    } finally {
      this.#submittingCallNumber = previousNumber
    }
  }

  /** Returns true if the operation may be sent now, and otherwise holds it. @throws CacheError OVERLOADED */
  admitOrHold(operation: PendingOperation, readKind: number, link: Link, partitionEpoch: number): boolean {
    operation.readKind = readKind
    if (operation.matchingInvalidations !== undefined) operation.dropIfInvalidated()
    if (operation.entry === undefined) return true
    if (this.#keepsOrder && !mayBeSent(operation, { link, partitionEpoch })) {
      const { budget } = this.#parts
      if (budget.count >= budget.max) throw overloadError(operation, budget.max)
      this.#hold(operation)
      return false
    }
    for (
      let entry: QueueEntry<PendingOperation> | undefined = operation.entry;
      entry !== undefined;
      entry = entry.nextKeyEntry
    ) {
      entry.round = entry.queue.round
      operation.isRecorded ||= needsLoggedAnswer(entry)
      this.#onQueueChanged(entry.queue)
    }
    return true
  }

  /** Holds an operation again, which the node returned unexecuted because it could not guarantee the order. */
  onSentBack(operation: PendingOperation): void {
    this.#hold(operation)
    for (let entry = operation.entry; entry !== undefined; entry = entry.nextKeyEntry) {
      entry.queue.onSentBack(entry)
      this.#onQueueChanged(entry.queue)
    }
  }

  ended(operation: PendingOperation): void {
    if (operation.isHeld) {
      this.#release(operation)
      this.#parts.budget.count--
    }
    this.#parts.budget.bytes -= operation.bytes
    if (operation.entry === undefined && operation.access === 'write')
      operation.region.removeUncontended(operation)
    for (let entry = operation.entry; entry !== undefined; entry = entry.nextKeyEntry) {
      entry.queue.remove(entry)
      this.#onQueueChanged(entry.queue, !(operation.outcome instanceof CacheError))
    }
    operation.entry = undefined
    operation.predecessors = undefined
  }

  /** Makes all operations on the key wait for `end`, which must not reject. */
  holdUntil(handle: RegionHandle, key: string, end: Promise<unknown>): void {
    const region = this.of(handle)
    const queue = region.queueOf(handle.prefix + key)
    this.promoteReads(queue.slot)
    queue.backgroundStores++
    region.backgroundStores.add(end)
    void end.then(() => {
      queue.backgroundStores--
      region.backgroundStores.delete(end)
      this.#onQueueChanged(queue)
    })
  }

  /** Starts watching whether this client issues a write of the key. The caller must call `end` on the result. */
  watch(handle: RegionHandle, key: string): WriteWatch {
    const queue = this.of(handle).queueOf(handle.prefix + key)
    const { writesEntered } = queue
    let isOver = false
    queue.watcherCount++
    return {
      wasWritten: () => queue.writesEntered > writesEntered,
      end: () => {
        if (isOver) return
        isOver = true
        queue.watcherCount--
        this.#onQueueChanged(queue)
      },
    }
  }

  /** Returns the writes of all regions that may still take effect. */
  pendingWrites(): PendingWrite[] {
    return [...this.#regions.values()].flatMap(({ writes }) => writes.all)
  }

  /** Takes all held operations, in the order of their calls. They are still counted in the budget. */
  takeAll(): readonly PendingOperation[] {
    const held = this.#heldInOrder()
    for (const operation of held) this.#release(operation)
    return held
  }

  #track(write: PendingWrite, { writes, reservations }: RegionQueues<PendingOperation>): void {
    writes.add(write)
    if (this.#submittingCallNumber !== NO_EARLIER_CALL)
      reservations.find(({ number }) => number === this.#submittingCallNumber)?.onWriteSubmitted?.(write)
  }

  #moveReadToQueue(call: Reader, slot: number, number: number): PendingOperation {
    const read = call.promote(slot, () =>
      this.newOperation(call, slot, 'read', call.region, call.keyOf(slot), number),
    )
    read.region.queueOf(read.key, read.keySlot).add(read)
    return read
  }

  #heldInOrder(): PendingOperation[] {
    return this.#heldOperations.toSorted((a, b) => a.number - b.number)
  }

  /**
   * Schedules a check of the queue's held operations, or drops the queue if it is idle.
   * @param isAnswered whether a node has answered one of the queue's operations
   */
  #onQueueChanged(queue: KeyQueue<PendingOperation>, isAnswered = false): void {
    if (queue.firstHeld === undefined) {
      queue.region.dropIfIdle(queue)
      return
    }
    if (isAnswered) queue.lastAnswerAtMs = this.#parts.clock.nowMs()
    if (queue.isCheckScheduled) return
    queue.isCheckScheduled = true
    if (this.#queuesToCheck.push(queue) === 1) this.#parts.scheduler.endOfTurn(this.#resumeReadyOperations)
  }

  readonly #resumeReadyOperations = (): void => {
    for (const queue of this.#queuesToCheck) {
      for (let first = queue.firstHeld; first !== undefined; first = queue.firstHeld) {
        const { operation } = first
        if (!mayBeSent(operation, undefined)) break
        this.#resume(operation)
        if (operation.isHeld) break
      }
      queue.isCheckScheduled = false
    }
    this.#queuesToCheck = []
  }

  #resume(operation: PendingOperation): void {
    this.#release(operation)
    this.#parts.resume(operation.call, operation.slot)
  }

  #hold(operation: PendingOperation): void {
    this.#parts.budget.count++
    operation.heldIndex = this.#heldOperations.push(operation) - 1
    if (operation.heldSinceMs < 0) operation.heldSinceMs = this.#parts.clock.nowMs()
    for (let entry = operation.entry; entry !== undefined; entry = entry.nextKeyEntry)
      entry.queue.onHeld(entry)
    if (operation.call.deadlineMs < this.#timerDueMs) this.#setTimer(operation.call.deadlineMs)
  }

  #release(operation: PendingOperation): void {
    const last = this.#heldOperations.pop()
    if (last !== undefined && last !== operation) {
      this.#heldOperations[operation.heldIndex] = last
      last.heldIndex = operation.heldIndex
    }
    operation.heldIndex = -1
    for (let entry = operation.entry; entry !== undefined; entry = entry.nextKeyEntry)
      entry.queue.onReleased(entry)
    if (this.#heldOperations.length > 0) return
    this.#timer?.cancel()
    this.#timerDueMs = Number.POSITIVE_INFINITY
  }

  #setTimer(deadlineMs: number): void {
    const { clock, scheduler } = this.#parts
    this.#timer?.cancel()
    this.#timerDueMs = deadlineMs
    this.#timer = scheduler.after(Math.max(0, deadlineMs - clock.nowMs()) + TIMER_RESOLUTION_MS, () => {
      this.#timerDueMs = Number.POSITIVE_INFINITY
      const nowMs = clock.nowMs()
      let nextMs = Number.POSITIVE_INFINITY
      for (const operation of this.#heldInOrder()) {
        if (operation.call.deadlineMs > nowMs) nextMs = Math.min(nextMs, operation.call.deadlineMs)
        else if (operation.isHeld) this.#expire(operation)
      }
      if (this.#heldOperations.length > 0 && nextMs < this.#timerDueMs) this.#setTimer(nextMs)
    })
  }

  /**
   * Fails a held operation at its deadline. It is routed once more first, since an unreachable node gives a better
   * error.
   */
  #expire(operation: PendingOperation): void {
    this.#resume(operation)
    if (!operation.isHeld) return
    const text = `the call waited for an earlier call of this client on the key ${quoteKey(operation.key)}, which its node has not answered: raise timeout, or run \`ringcache status\` if other keys are slow too`
    this.#parts.fail(operation.call, operation.slot, new CacheError('TIMEOUT', text))
  }
}

const NO_KEYS: readonly string[] = []

/** Tolerates a key that is not a string, because the router reports that error later. */
function withPrefix({ prefix }: RegionHandle, key: string | undefined): string {
  return typeof key === 'string' ? prefix + key : ''
}
