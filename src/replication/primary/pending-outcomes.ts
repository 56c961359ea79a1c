/**
 * Holds the outcomes of writes and reads until enough replicas hold what they depend on.
 */

import type { SleepingTimer } from '../../kernel/scheduler.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Replica } from '../state/replicas/replica.ts'

export class PendingOutcomes {
  readonly #shipping: LogShipping
  readonly #sweep: SleepingTimer

  /** @param sweep fails outcomes past their deadline; runs while any wait */
  constructor(shipping: LogShipping, sweep: SleepingTimer) {
    this.#shipping = shipping
    this.#sweep = sweep
  }

  /**
   * Completes the outcome once enough replicas hold its sequence: at once, or on an acknowledgement
   * (`Replica.advance`).
   */
  add(replica: Replica, outcome: Outcome, by: 'quorum' | 'all'): void {
    replica.await(outcome, by)
    if (outcome.settled) return
    this.#sweep.wake()
    this.#shipping.flushFor(replica, by)
  }

  /** Asks the members to confirm that this node is still primary, for an answer that waits. */
  confirm(replica: Replica): void {
    this.#sweep.wake()
    this.#shipping.probe(replica)
  }

  /** As `confirm`, for all partitions. */
  confirmAll(): void {
    this.#sweep.wake()
    this.#shipping.probeAll()
  }
}
