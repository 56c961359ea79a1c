/** Lists, retries and drops the pending writes of a region, for operators. It needs no store. */

import { CacheError } from '../../kernel/errors.ts'
import { type RecordState, SettleMode } from '../../wire/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { type PendingRecord, PendingRecords } from './pending-records.ts'

export class StoreInspector {
  readonly #records: PendingRecords

  constructor(calls: RegionCalls) {
    this.#records = new PendingRecords(calls)
  }

  /** The records in this state, in no order. @throws CacheError if a node does not answer */
  async *list(state: RecordState): AsyncGenerator<readonly PendingRecord[]> {
    const selection = { states: [state], ageMs: 0 }
    const partitions = await this.#records.find(selection, fail)
    yield* this.#records.list(this.#records.owner, partitions, selection, fail)
  }

  /** Leaves out records that have changed since they were listed. @returns how many it has changed */
  async change(action: 'retry' | 'drop', records: readonly PendingRecord[]): Promise<number> {
    const settlements = records.map((record) => ({ record, mode: SettleMode[action], of: 'state' }) as const)
    const outcomes = await this.#records.settle(this.#records.owner, settlements)
    for (const outcome of outcomes) if (outcome instanceof CacheError) throw outcome
    return outcomes.filter((outcome) => outcome !== false).length
  }
}

function fail(error: CacheError): never {
  throw error
}
