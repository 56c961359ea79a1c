/**
 * In a coherent region, no client may see a new value while another still reads the old value from its near cache
 * (R77). So this class holds back a response until all near caches have acknowledged the changes that it reveals.
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { Outcome, OutcomeSink } from '../../replication/state/clients/outcome.ts'
import type { UnacknowledgedChanges } from './unacknowledged-changes.ts'

export class InvalidationBarrier implements OutcomeSink {
  readonly #sink: OutcomeSink
  readonly #unacknowledgedChanges: UnacknowledgedChanges
  readonly #partition: number
  readonly #keyHash: number | undefined
  /** The response ignores changes before this number. It is 0, except in tests that break R78. */
  readonly #firstChangeNumber: number

  /** @param hash the hash of the operation's key, or undefined if it reads or changes several keys */
  constructor(
    sink: OutcomeSink,
    unacknowledged: UnacknowledgedChanges,
    partition: number,
    hash: number | undefined,
  ) {
    this.#sink = sink
    this.#unacknowledgedChanges = unacknowledged
    this.#partition = partition
    this.#keyHash = hash
    this.#firstChangeNumber = unacknowledged.ignoredNoticeId
  }

  waits(outcome: Outcome): void {
    this.#sink.waits(outcome)
  }

  completed(outcome: Outcome): void {
    if (this.#unacknowledgedChanges.isAcknowledged(this.#partition, this.#keyHash, this.#firstChangeNumber)) {
      this.#sink.completed(outcome)
      return
    }
    const largeValue = outcome.large?.retain()
    this.#unacknowledgedChanges.whenAcknowledged(this.#partition, this.#keyHash, () => {
      this.#sink.completed(outcome)
      largeValue?.release()
    })
  }

  failed(outcome: Outcome, error: CacheError): void {
    this.#sink.failed(outcome, error)
  }
}
