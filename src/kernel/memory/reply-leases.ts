/**
 * Lends memory for decompressed values to the streams that lack room in the budget (connection-budget.ts). Unlike the
 * budget, it can take the memory back without ending the stream, because the value can be decompressed again.
 *
 * Invariants:
 * - A lease is granted only while the others hold less than LENT_BYTES_MAX, and in the order of the requests.
 * - A lease is revoked only while another stream waits for one, and only if its holder has stopped making progress.
 */

import { onDemand, type Scheduler, type SleepingTimer } from '../scheduler.ts'

export const LENT_BYTES_MAX: number = 4 * 1024 * 1024
/** Time is counted in ticks, so that a stall of this node does not count against a holder. */
const TICK_MS = 2
/**
 * An idle holder loses its first lease quickly, because a thousand paused ones may be waiting. One that comes back is a
 * slow or distant reader, so each further lease of the same reply may be idle for twice as long.
 */
const IDLE_TICKS_FIRST = 2
const IDLE_TICKS_MAX = 64

export interface Borrower {
  readonly leaseBytes: number
  /** How many leases it has lost. */
  revokedCount: number
  onGranted(): void
  onRevoked(): void
}

export class ReplyLeases {
  readonly #scheduler: Scheduler
  readonly #tick: SleepingTimer
  readonly #waiting = new Set<Borrower>()
  /** The holders, each with the number of ticks since its last progress. */
  readonly #idleTicks = new Map<Borrower, number>()
  #isGrantScheduled = false
  lentBytes = 0

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
    this.#tick = onDemand(scheduler, TICK_MS, () => this.#revokeIdle())
  }

  ask(borrower: Borrower): void {
    this.#waiting.add(borrower)
    this.#tick.wake()
    this.#grantSoon()
  }

  noteProgress(holder: Borrower): void {
    if (this.#idleTicks.has(holder)) this.#idleTicks.set(holder, 0)
  }

  /** Ends the lease, or withdraws the request for one. */
  release(borrower: Borrower): void {
    this.#waiting.delete(borrower)
    if (!this.#idleTicks.delete(borrower)) return
    this.lentBytes -= borrower.leaseBytes
    this.#grantSoon()
  }

  close(): void {
    this.#tick.cancel()
  }

  /** Waits for the next turn of the event loop, because a released value is freed only after the current one. */
  #grantSoon(): void {
    if (this.#isGrantScheduled || this.#waiting.size === 0) return
    this.#isGrantScheduled = true
    this.#scheduler.nextTurn(() => {
      this.#isGrantScheduled = false
      for (const borrower of this.#waiting) {
        if (this.lentBytes >= LENT_BYTES_MAX) return
        this.#waiting.delete(borrower)
        this.#idleTicks.set(borrower, 0)
        this.lentBytes += borrower.leaseBytes
        borrower.onGranted()
      }
    })
  }

  /** @returns whether further ticks are needed */
  #revokeIdle(): boolean {
    if (this.#waiting.size === 0) return false
    for (const [holder, ticks] of this.#idleTicks) {
      this.#idleTicks.set(holder, ticks + 1)
      if (ticks < Math.min(IDLE_TICKS_MAX, IDLE_TICKS_FIRST * 2 ** holder.revokedCount)) continue
      holder.revokedCount++
      this.release(holder)
      holder.onRevoked()
    }
    return true
  }
}
