/**
 * Lends memory for decompression to the streams that lack room in the budget (connection-budget.ts). Unlike the
 * budget, a lease can be taken back without ending the stream, because the decompression can begin again.
 *
 * A paused caller cannot be told from a reader until it has been sent something. So the first lease of a reply ends as
 * soon as the connection takes no more. A stream that asks again has a caller that reads, and waits in a second queue,
 * whose leases allow more time after each loss. The number of new beginnings therefore does not grow with the value.
 *
 * Invariants:
 * - Each queue grants a lease only while its holders keep less than its limit, and in the order of the requests.
 * - A lease is revoked only for a stream that waits in the same queue, and only if its holder waits for its caller. So a
 *   new reply never waits for the network of another stream.
 */

import type { Scheduler } from '../scheduler.ts'

export const LENT_BYTES: number = 3 * 1024 * 1024
/** Distant readers keep their leases for long, so the second queue may lend this share of a larger node's memory. */
const LATER_SHARE = 1 / 24
/** A connection that has room accepts a write within this many turns of the event loop. */
const IDLE_TURNS_MAX = 3
const TICK_MS = 10
/** For how many ticks the second lease of a reply may be idle, then the third, and then each further one. */
const IDLE_TICKS_MAX = [2, 16]
const LAST_IDLE_TICKS_MAX = 128
/** Limits the work in one turn of the event loop. */
const BYTES_PER_TURN = 4 * 1024 * 1024

export interface Borrower {
  /** What it keeps during a lease. This must not change while it holds one. */
  readonly leaseBytes: number
  /** How many leases the reply has lost. */
  readonly lossCount: number
  /** How many bytes of the value it goes through at the start of a lease. */
  readonly startBytes: number
  onGranted(): void
  onRevoked(): void
}

export class ReplyLeases {
  readonly #first: LeaseQueue
  readonly #later: LeaseQueue

  constructor(scheduler: Scheduler, memoryLimitBytes: number) {
    const laterBytes = Math.max(LENT_BYTES, memoryLimitBytes * LATER_SHARE)
    this.#first = new LeaseQueue(LENT_BYTES, scheduler, (task) => scheduler.nextTurn(task))
    this.#later = new LeaseQueue(laterBytes, scheduler, (task) => scheduler.after(TICK_MS, task))
  }

  get lentBytes(): number {
    return this.#first.lentBytes + this.#later.lentBytes
  }

  ask(borrower: Borrower): void {
    this.#queueOf(borrower).ask(borrower)
  }

  noteProgress(holder: Borrower): void {
    this.#queueOf(holder).noteProgress(holder)
  }

  /** Ends the lease, or withdraws the request for one. */
  release(borrower: Borrower): void {
    this.#queueOf(borrower).release(borrower)
  }

  #queueOf({ lossCount }: Borrower): LeaseQueue {
    return lossCount === 0 ? this.#first : this.#later
  }
}

class LeaseQueue {
  lentBytes = 0
  readonly #limitBytes: number
  readonly #scheduler: Scheduler
  readonly #afterTick: (task: () => void) => void
  readonly #waiting = new Set<Borrower>()
  /** The holders, each with the tick of its last progress. The one that has been idle longest comes first. */
  readonly #holders = new Map<Borrower, number>()
  /** The ticks so far. They pass only while a stream waits, and a stall of this node counts as one. */
  #tickCount = 0
  #isTickScheduled = false
  #isGrantScheduled = false

  constructor(limitBytes: number, scheduler: Scheduler, afterTick: (task: () => void) => void) {
    this.#limitBytes = limitBytes
    this.#scheduler = scheduler
    this.#afterTick = afterTick
  }

  ask(borrower: Borrower): void {
    this.#waiting.add(borrower)
    this.#schedule()
  }

  noteProgress(holder: Borrower): void {
    if (this.#holders.delete(holder)) this.#holders.set(holder, this.#tickCount)
  }

  release(borrower: Borrower): void {
    this.#waiting.delete(borrower)
    if (!this.#holders.delete(borrower)) return
    this.lentBytes -= borrower.leaseBytes
    this.#schedule()
  }

  #schedule(): void {
    if (this.#waiting.size === 0) return
    if (this.lentBytes < this.#limitBytes) {
      if (!this.#isGrantScheduled) this.#scheduler.nextTurn(this.#grant)
      this.#isGrantScheduled = true
    } else {
      if (!this.#isTickScheduled) this.#afterTick(this.#revokeIdle)
      this.#isTickScheduled = true
    }
  }

  readonly #grant = (): void => {
    let bytes = 0
    for (const borrower of this.#waiting) {
      if (this.lentBytes >= this.#limitBytes || bytes >= BYTES_PER_TURN) break
      this.#waiting.delete(borrower)
      this.#holders.set(borrower, this.#tickCount)
      this.lentBytes += borrower.leaseBytes
      bytes += borrower.startBytes
      borrower.onGranted()
    }
    this.#isGrantScheduled = false
    this.#schedule()
  }

  readonly #revokeIdle = (): void => {
    this.#tickCount++
    let wantedCount = this.#waiting.size
    for (const [holder, movedAtTick] of this.#holders) {
      if (this.#tickCount - movedAtTick <= idleTicksMax(holder)) continue
      if (wantedCount-- <= 0) break
      this.release(holder)
      holder.onRevoked()
    }
    this.#isTickScheduled = false
    this.#schedule()
  }
}

function idleTicksMax({ lossCount }: Borrower): number {
  return lossCount === 0 ? IDLE_TURNS_MAX : (IDLE_TICKS_MAX[lossCount - 1] ?? LAST_IDLE_TICKS_MAX)
}
