/**
 * Lends memory for decompressed values to the streams that lack room in the budget (connection-budget.ts). Unlike the
 * budget, it can take the memory back without ending the stream, because the value can be decompressed again.
 *
 * Invariants:
 * - A lease is granted only while the others hold less than LENT_BYTES_MAX, and in the order of the requests.
 * - A lease is revoked only while another stream waits for one, and only if its holder waits for its caller. So no
 *   stream waits for the network of another one.
 */

import type { Scheduler } from '../scheduler.ts'

export const LENT_BYTES_MAX: number = 4 * 1024 * 1024
/** A connection that has room accepts a write within this many turns of the event loop. */
const IDLE_TURNS_MAX = 3

export interface Borrower {
  /** What it keeps during a lease. This must not change while it holds one. */
  readonly leaseBytes: number
  /** What it decompresses at the start of a lease. */
  readonly expandedBytes: number
  onGranted(): void
  onRevoked(): void
}

export class ReplyLeases {
  readonly #scheduler: Scheduler
  readonly #waiting = new Set<Borrower>()
  /** The holders, each with the number of turns since its last progress. */
  readonly #idleTurns = new Map<Borrower, number>()
  #isScheduled = false
  lentBytes = 0

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  ask(borrower: Borrower): void {
    this.#waiting.add(borrower)
    this.#schedule()
  }

  noteProgress(holder: Borrower): void {
    if (this.#idleTurns.has(holder)) this.#idleTurns.set(holder, 0)
  }

  /** Ends the lease, or withdraws the request for one. */
  release(borrower: Borrower): void {
    this.#waiting.delete(borrower)
    if (this.#idleTurns.delete(borrower)) this.lentBytes -= borrower.leaseBytes
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.size === 0) return
    this.#isScheduled = true
    this.#scheduler.nextTurn(() => {
      // A revoked value is freed only after this turn, so its memory is lent again in the next one.
      this.#grant()
      if (this.#waiting.size > 0 && this.lentBytes >= LENT_BYTES_MAX) this.#revokeIdle()
      this.#isScheduled = false
      this.#schedule()
    })
  }

  #grant(): void {
    let expandedBytes = 0
    for (const borrower of this.#waiting) {
      if (Math.max(this.lentBytes, expandedBytes) >= LENT_BYTES_MAX) return
      this.#waiting.delete(borrower)
      this.#idleTurns.set(borrower, 0)
      this.lentBytes += borrower.leaseBytes
      expandedBytes += borrower.expandedBytes
      borrower.onGranted()
    }
  }

  #revokeIdle(): void {
    for (const [holder, turns] of this.#idleTurns) {
      this.#idleTurns.set(holder, turns + 1)
      if (turns < IDLE_TURNS_MAX) continue
      this.release(holder)
      holder.onRevoked()
    }
  }
}
