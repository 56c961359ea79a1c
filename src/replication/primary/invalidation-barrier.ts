/** Delays an outcome of a coherent region until every client knows of the changes that it shows (R77). */

import type { CacheError } from '../../kernel/errors.ts'
import type { Outcome, OutcomeSink } from '../state/clients/outcome.ts'
import type { UnacknowledgedChanges } from '../state/clients/unacknowledged-changes.ts'

export class InvalidationBarrier implements OutcomeSink {
  readonly #sink: OutcomeSink
  readonly #unacknowledged: UnacknowledgedChanges
  readonly #partition: number
  readonly #hash: number | undefined
  readonly #since: number

  /** @param hash undefined: the outcome shows or changes more than one key */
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
