/**
 * A default read (the kind `primary`) must not come from a primary that was replaced, so it needs the primary's lease
 * (R180). A primary that is still in office can lack its lease too: for a round trip after its in-sync set has changed,
 * or while its only follower hangs. So this file delays such a read instead of refusing it.
 *
 * The value has already been read. It is sent once a quorum or a majority of the voters confirms that no other node was
 * primary then. Unlike a majority read, it does not wait until a quorum holds the value.
 */

import { CacheError } from '../../kernel/errors.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { LinearizableReads } from './linearizable-reads.ts'

export class DefaultReads {
  readonly #reads: LinearizableReads
  readonly #selfFencing: SelfFencing
  /** False only in tests that break R180. */
  readonly #needsLease: boolean

  constructor(reads: LinearizableReads, selfFencing: SelfFencing, brokenRules: BrokenRules | undefined) {
    this.#reads = reads
    this.#selfFencing = selfFencing
    this.#needsLease = isRuleEnabled(brokenRules, 'default-read-under-lease')
  }

  /**
   * Whether the primary may answer at once. Every default read calls this.
   * @param nowMs a monotonic time that was read after the request arrived
   */
  mayAnswer(replica: Replica, nowMs: number): boolean {
    return this.#reads.hasLeaseAt(replica, nowMs) || !this.#needsLease
  }

  /** Completes the outcome once it may be sent, perhaps at once. Its value must have been read in this event-loop turn. */
  admit(replica: Replica, outcome: Outcome, nowMs: number): void {
    if (this.mayAnswer(replica, nowMs)) {
      outcome.complete()
      return
    }
    const reads = this.#reads
    outcome.wait()
    const round = reads.beginRound((checkedMs) => {
      if (replica.role !== 'primary')
        outcome.fail(
          new CacheError('NOT_PRIMARY', 'another node became primary: send the request to that node'),
        )
      else if (reads.confirms(round, replica) || reads.isConfirmedByVoters(round)) outcome.complete()
      else if (checkedMs >= outcome.deadlineMs || this.#hasLostContact(replica, checkedMs))
        outcome.fail(
          new CacheError(
            'UNAVAILABLE',
            'this node cannot confirm that it is still primary, so its data may be out of date: use another node, or set allowStale',
          ),
        )
      if (outcome.settled) reads.endRound(round)
    })
  }

  /** Whether a read that arrives now would be refused (R65). */
  #hasLostContact(replica: Replica, nowMs: number): boolean {
    this.#selfFencing.refresh(nowMs)
    return this.#selfFencing.isIsolated || this.#selfFencing.mayBeReplaced(replica)
  }
}
