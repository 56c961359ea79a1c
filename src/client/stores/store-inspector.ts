/**
 * Lets operators list, retry and drop the writes of a region that have not reached its database. The cluster holds
 * those writes as pending records, so no connection to the database is needed.
 */

import { CacheError } from '../../kernel/errors.ts'
import { compareVersions, type Version } from '../../kernel/ids.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { type RecordState, SettleMode } from '../../wire/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { type PendingRecord, PendingRecords } from './pending-records.ts'

const POLL_INTERVAL_MS = 20

export class StoreInspector {
  readonly #calls: RegionCalls
  readonly #records: PendingRecords

  constructor(calls: RegionCalls) {
    this.#calls = calls
    this.#records = new PendingRecords(calls)
  }

  /** The records in this state, in no order. @throws CacheError if a node does not answer */
  async *list(state: RecordState): AsyncGenerator<readonly PendingRecord[]> {
    const selection = { states: [state], ageMs: 0 }
    const partitions = await this.#records.findPartitions(selection, rethrow)
    yield* this.#records.list(this.#records.owner, partitions, selection, rethrow)
  }

  /**
   * Waits for the write-throughs of these keys that are under way now, and for no later ones.
   * @returns the keys whose write is still under way after the limit; undefined if the region has another write mode
   */
  async awaitWritesThrough(keys: readonly string[], timeoutMs: number): Promise<string[] | undefined> {
    const { core, region } = this.#calls
    if (region.record(core.router.topology).write !== 'through') return undefined
    const deadlineMs = core.clock.nowMs() + timeoutMs
    const readRecords = async (keysToRead: readonly string[]) =>
      (await Promise.all(keysToRead.map((key) => this.#records.read(key)))).filter(
        (record) => record !== undefined,
      )
    let unfinishedRecords = await readRecords(keys)
    while (unfinishedRecords.length > 0 && core.clock.nowMs() < deadlineMs) {
      await sleep(core.scheduler, POLL_INTERVAL_MS)
      const versionByKey = new Map(unfinishedRecords.map(({ key, valueVersion }) => [key, valueVersion]))
      unfinishedRecords = (await readRecords([...versionByKey.keys()])).filter(
        (record) => compareVersions(versionByKey.get(record.key) as Version, record.valueVersion) === 0,
      )
    }
    return unfinishedRecords.map(({ key }) => key)
  }

  /** Retries or drops the records, except those that changed since they were listed. Returns the number affected. */
  async change(action: 'retry' | 'drop', records: readonly PendingRecord[]): Promise<number> {
    const settlements = records.map((record) => ({ record, mode: SettleMode[action], of: 'state' }) as const)
    const outcomes = await this.#records.settle(this.#records.owner, settlements)
    for (const outcome of outcomes) if (outcome instanceof CacheError) throw outcome
    return outcomes.filter((outcome) => outcome !== false).length
  }
}

function rethrow(error: CacheError): never {
  throw error
}
