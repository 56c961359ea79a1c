/** Holds outcomes (the pending responses of writes and reads) until enough replicas have the records they depend on. */

import type { SleepingTimer } from '../../kernel/scheduler.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Replica } from '../state/replicas/replica.ts'

export class PendingOutcomes {
  readonly #shipping: LogShipping
  readonly #deadlineTimer: SleepingTimer

  /**
   * @param deadlineTimer the timer that fails outcomes past their deadline. It is woken whenever an outcome has to wait
   */
  constructor(shipping: LogShipping, deadlineTimer: SleepingTimer) {
    this.#shipping = shipping
    this.#deadlineTimer = deadlineTimer
  }

  /**
   * Completes the outcome once enough replicas have acknowledged the log record that it depends on, perhaps at once.
   */
  add(replica: Replica, outcome: Outcome, durability: 'quorum' | 'all'): void {
    replica.await(outcome, durability)
    if (outcome.settled) return
    this.#deadlineTimer.wake()
    this.#shipping.flushFor(replica, durability)
  }

  /** Asks the followers of a partition to confirm that this node is still its primary. */
  requestConfirmation(replica: Replica): void {
    this.#deadlineTimer.wake()
    this.#shipping.probe(replica)
  }

  /** Asks all peers to confirm that this node is still the primary of its partitions. */
  requestAllConfirmations(): void {
    this.#deadlineTimer.wake()
    this.#shipping.probeAll()
  }
}
