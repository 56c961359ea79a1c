/** Holds outcomes (the pending responses of writes and reads) until enough replicas have the records they depend on. */

import type { SleepingTimer } from '../../kernel/scheduler.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Replica } from '../state/replicas/replica.ts'

export class PendingOutcomes {
  readonly #shipping: LogShipping
  readonly #sweep: SleepingTimer

  /** @param sweep the timer that fails outcomes past their deadline. It is woken whenever an outcome has to wait */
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

  /** Asks the followers of a partition to confirm that this node is still its primary. */
  confirm(replica: Replica): void {
    this.#sweep.wake()
    this.#shipping.probe(replica)
  }

  /** Asks all peers to confirm that this node is still the primary of its partitions. */
  confirmAll(): void {
    this.#sweep.wake()
    this.#shipping.probeAll()
  }
}
