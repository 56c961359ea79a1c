/**
 * Holds back a response in a coherent region until all near caches have acknowledged the changes that the response
 * reveals. Otherwise one client could see a new value while another still reads the old one (R77).
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { Outcome, OutcomeSink } from '../state/clients/outcome.ts'
import type { UnacknowledgedChanges } from '../state/clients/unacknowledged-changes.ts'

export class InvalidationBarrier implements OutcomeSink {
  readonly #sink: OutcomeSink
  readonly #unacknowledged: UnacknowledgedChanges
  readonly #partition: number
  readonly #hash: number | undefined
  readonly #since: number

  /** @param hash the hash of the operation's key, or undefined if it reads or changes several keys */
  constructor(
    sink: OutcomeSink,
    unacknowledged: UnacknowledgedChanges,
    partition: number,
    hash: number | undefined,
  ) {
    this.#sink = sink
    this.#unacknowledged = unacknowledged
    this.#partition = partition
    this.#hash = hash
    this.#since = unacknowledged.first
  }

  waits(outcome: Outcome): void {
    this.#sink.waits(outcome)
  }

  completed(outcome: Outcome): void {
    if (this.#unacknowledged.isAcknowledged(this.#partition, this.#hash, this.#since)) {
      this.#sink.completed(outcome)
      return
    }
    const large = outcome.large?.retain()
    this.#unacknowledged.whenAcknowledged(this.#partition, this.#hash, () => {
      this.#sink.completed(outcome)
      large?.release()
    })
  }

  failed(outcome: Outcome, error: CacheError): void {
    this.#sink.failed(outcome, error)
  }
}
