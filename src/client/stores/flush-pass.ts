/**
 * One pass over the pending records of a region: lists them, writes them to the store in batches, and settles them.
 *
 * - A record is settled only after the store has its write, so a pass may end at any point.
 * - Every record that exists when the pass begins is stored when it ends, or the pass has an error or a refusal.
 * - Passes of several processes may overlap if the store compares stamps.
 */

import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { compareVersions, type Version } from '../../kernel/ids.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { Codec } from '../../wire/operations.ts'
import { RECORD_STATES, SettleMode } from '../../wire/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { LateValue } from '../codecs/late-value.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import type { StoreRow } from './data-store.ts'
import {
  type PendingRecord,
  type PendingRecords,
  reasonOf,
  type Selection,
  type Settlement,
} from './pending-records.ts'
import type { StoreLink } from './store-link.ts'
import type { Owner } from './store-mutations.ts'

export interface FlushParts {
  /** Of the region without its schema: a row gets the value as it was written. */
  readonly calls: RegionCalls
  readonly records: PendingRecords
  readonly link: StoreLink
  /** Tells the application of rows that did not reach the store. */
  report(keys: readonly string[], error: CacheError): void
}

/** Batches that are under way at the same time: the store works while others are listed and settled. */
const BATCHES_MAX = 3
const BATCH_BYTES_MAX = 4 * 1024 * 1024
const OLD_RECORD =
  'it is from before a loss of data in the cluster, and a store without `generation` cannot tell whether its row is newer'

export class FlushPass {
  /** Why some records are still pending: the first error of the cluster or the store. */
  error: CacheError | undefined
  /** The first write-behind that is set aside as failed. */
  refusal: CacheError | undefined
  readonly #parts: FlushParts
  readonly #mode: WriteMode
  readonly #selection: Selection
  readonly #owner: Owner
  #hasStoreFailed = false

  /** @param isComplete whether it looks for failed records too, in the same visit: a write may replace one between two */
  constructor(parts: FlushParts, mode: WriteMode, isComplete: boolean) {
    this.#parts = parts
    this.#mode = mode
    // A write-through belongs to its writer until that has had its time.
    const ageMs = mode === 'through' ? Math.ceil(parts.link.settings.storeTimeoutMs) : 0
    this.#selection = { states: isComplete && mode === 'behind' ? RECORD_STATES : ['pending'], ageMs }
    this.#owner = parts.records.owner
  }

  /** The partitions that have work. */
  find(): Promise<number[]> {
    return this.#parts.records.find(this.#selection, this.#failed)
  }

  /** Never rejects. @param signal fires when the process may no longer write to the store */
  async run(partitions: readonly number[], signal?: AbortSignal): Promise<void> {
    let stampOf: (version: Version) => bigint
    try {
      stampOf = await this.#parts.link.stampsOf(this.#owner)
    } catch (error) {
      return this.#storeFailed([], error)
    }
    const batches = this.#batches(partitions)
    const work = async (): Promise<void> => {
      for await (const batch of batches) {
        await this.#flush(batch, stampOf, signal).catch((error) => this.#failed(toCacheError(error)))
        if (this.#hasStoreFailed) return
      }
    }
    await Promise.all(Array.from({ length: BATCHES_MAX }, work))
  }

  readonly #failed = (error: CacheError): void => {
    this.error ??= error
  }

  #refused(key: string, reason: string): void {
    const advice = `write it again, or see \`ringcache store failed --region ${this.#parts.calls.region.name}\``
    this.refusal ??= new CacheError(
      'INVALID_ARGUMENT',
      `the store refused the row ${quoteKey(key)} (${reason}): ${advice}`,
      { key },
    )
  }

  #storeFailed(keys: readonly string[], error: unknown): void {
    this.#hasStoreFailed = true
    this.#failed(toCacheError(error))
    this.#parts.report(keys, toCacheError(error))
  }

  async *#batches(partitions: readonly number[]): AsyncGenerator<readonly PendingRecord[]> {
    const { records, link } = this.#parts
    let batch: PendingRecord[] = []
    let bytes = 0
    for await (const page of records.list(this.#owner, partitions, this.#selection, this.#failed)) {
      for (const record of page) {
        batch.push(record)
        // The size of a large value is not known yet.
        bytes += record.value?.bytes.length ?? BATCH_BYTES_MAX / 4
        if (batch.length < link.settings.batchSize && bytes < BATCH_BYTES_MAX) continue
        yield batch
        ;[batch, bytes] = [[], 0]
      }
    }
    if (batch.length > 0) yield batch
  }

  async #flush(
    listed: readonly PendingRecord[],
    stampOf: (version: Version) => bigint,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const { link, report } = this.#parts
    const rows: StoreRow<unknown>[] = []
    const written: PendingRecord[] = []
    const settlements: Settlement[] = []
    for (const one of this.#mode === 'through' ? await this.#adopt(listed) : listed) {
      const record = one.value === undefined && one.reason === undefined ? await this.#withValue(one) : one
      if (record?.reason !== undefined) this.#refused(record.key, record.reason)
      if (record?.value === undefined || record.reason !== undefined) continue
      const { key, value, valueVersion, isDeletion } = record
      if (record.isFromBeforeLoss && !link.comparesStamps) {
        settlements.push({ record, mode: SettleMode.fail, of: 'write', reason: OLD_RECORD })
        this.#refused(key, OLD_RECORD)
        report(
          [key],
          new CacheError('DATA_LOSS', `the write of ${quoteKey(key)} was not flushed: ${OLD_RECORD}`),
        )
        continue
      }
      try {
        const decoded = isDeletion ? undefined : rowValue(this.#parts.calls, key, value)
        rows.push({
          key,
          value: decoded instanceof Promise ? await decoded : decoded,
          stamp: stampOf(valueVersion),
        })
        written.push(record)
      } catch (error) {
        // It stays pending: a process with another key, serializer or version may read it.
        this.#failed(toCacheError(error))
        report([key], toCacheError(error))
      }
    }
    try {
      const refusals = await link.flush(rows, signal)
      for (const record of written) settlements.push(this.#settlement(record, refusals.get(record.key)))
    } catch (error) {
      this.#storeFailed(
        rows.map(({ key }) => key),
        error,
      )
    }
    await this.#settle(settlements)
  }

  #settlement(record: PendingRecord, refusal: Error | undefined): Settlement {
    if (refusal === undefined) return { record, mode: SettleMode.stored, of: 'write' }
    this.#parts.report([record.key], refusedError(record.key, refusal))
    // Nobody was told that a write-through has succeeded.
    if (this.#mode === 'through') return { record, mode: SettleMode.drop, of: 'state' }
    this.#refused(record.key, refusal.message)
    return { record, mode: SettleMode.fail, of: 'write', reason: refusal.message }
  }

  /** Takes the records from their writers, which then report no refusal of a write that this pass may store (R140). */
  async #adopt(records: readonly PendingRecord[]): Promise<readonly PendingRecord[]> {
    if (!keeps(this.#parts.calls.core.brokenRules, 'adopt-first')) return records
    const versions = await this.#settle(
      records.map((record) => ({ record, mode: SettleMode.adopt, of: 'state' })),
    )
    return records.flatMap((record, i) => {
      const version = versions[i]
      return version === undefined ? [] : [{ ...record, version }]
    })
  }

  /** Reads a large value. A write-behind takes the newest write of the key, so that a busy key gets stored, too. */
  async #withValue(listed: PendingRecord): Promise<PendingRecord | undefined> {
    const { records } = this.#parts
    const entry = await records.read(listed.key)
    const { clusterId, regionId } = records.owner
    if (entry === undefined || clusterId !== this.#owner.clusterId || regionId !== this.#owner.regionId)
      return undefined
    const { version, valueVersion, value, tags } = entry
    const reason = reasonOf(tags)
    if (compareVersions(valueVersion, listed.valueVersion) === 0) return { ...listed, value, reason }
    if (this.#mode === 'through') return undefined
    const isFromBeforeLoss =
      listed.isFromBeforeLoss && version.partitionEpoch <= listed.version.partitionEpoch
    return {
      ...listed,
      version,
      valueVersion,
      value,
      reason,
      isDeletion: value.codec === Codec.none,
      isFromBeforeLoss,
    }
  }

  /** @returns the new version of each record that was still the named one */
  async #settle(settlements: readonly Settlement[]): Promise<(Version | undefined)[]> {
    const outcomes = await this.#parts.records.settle(this.#owner, settlements)
    return outcomes.map((outcome) => {
      if (outcome instanceof CacheError) this.#failed(outcome)
      return outcome instanceof CacheError || outcome === false ? undefined : outcome
    })
  }
}

/** The value that a row gets; a promise of it while its encryption key is being fetched. */
export function rowValue({ core, region }: RegionCalls, key: string, { codec, bytes }: RawValue): unknown {
  try {
    return core.values.decode(codec, bytes, 0, bytes.length, false, region, key)
  } catch (error) {
    if (error instanceof LateValue) return error.later()
    throw error
  }
}

export function refusedError(key: string, cause: Error): CacheError {
  return new CacheError('INVALID_ARGUMENT', `the store refused the row ${quoteKey(key)}: ${cause.message}`, {
    key,
    cause,
  })
}
