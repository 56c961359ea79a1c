/**
 * One pass over the pending records of a region, which are the writes that the database may not have yet. The pass
 * lists the records, writes them to the store in batches, and settles them: it tells the cluster the result of each.
 *
 * - A record is settled only after the store has its write, so a pass may end at any point.
 * - Every record that exists when the pass begins is stored when it ends, or `error`, `postponementError` or `refusal`
 *   is set.
 * - A locked or refused row does not hold up other rows. Later passes retry it if it may still be accepted (R142).
 * - Passes of several processes may overlap if the store compares stamps (numbers that order the writes of a key),
 *   because it then ignores outdated writes.
 */

import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { compareVersions, type Version } from '../../kernel/ids.ts'
import { uniform } from '../../kernel/random.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { RECORD_STATES, SettleMode } from '../../wire/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { isSameValue } from '../codecs/same-value.ts'
import {
  type PendingRecord,
  type PendingRecords,
  type Selection,
  type Settlement,
  TEMPORARY_REASON_PREFIX,
} from './pending-records.ts'
import { parseNote } from './record-note.ts'
import { decodeRow } from './row-values.ts'
import type { ShouldSplit, StoreLink, StoreWriteResult } from './store-link.ts'
import type { RegionIncarnation } from './store-mutations.ts'
import { StoreRollback, type TableRow, TemporaryRefusal } from './table-store.ts'

export interface FlushParts {
  /** The region's calls without its schema, because the database must get each value as it was written. */
  readonly calls: RegionCalls
  readonly records: PendingRecords
  readonly link: StoreLink
  /** Tells the application of rows that did not reach the store. */
  report(keys: readonly string[], error: CacheError): void
}

/**
 * A record is in the failed state after the database has refused its row.
 *
 * A `pending` pass skips failed records, and a `retrying` pass tries some of them again. A `complete` pass tries to
 * store everything, because a caller of `flush` is waiting.
 */
export type PassKind = 'pending' | 'retrying' | 'complete'

/** A record with the row that it stands for. */
interface DecodedRecord {
  readonly record: PendingRecord
  readonly row: TableRow<unknown>
  /** An earlier deletion of the key that the record has replaced. It must reach the store before `row`. */
  readonly deletion: TableRow<unknown> | undefined
}

/** The most batches in flight. With several, the store writes one batch while others are listed and settled. */
const BATCHES_MAX = 3
const BATCH_BYTES_MAX = 4 * 1024 * 1024
/**
 * After this many splits of a rejected batch, rows that can wait are left to the next pass. Isolating one bad row among
 * 500 takes nine splits.
 */
const SPLITS_MAX = 32
/** A pass stops retrying failed records once this many have been refused again. */
const REPEATED_REFUSALS_MAX = 100
/** Every retrying pass tries a failed record younger than this. Older records are retried at random. */
const RECENT_RECORD_MS = 60_000
const OLD_RECORD_RETRY_CHANCE = 0.1
const PREDATES_LOSS_REASON =
  'it is from before a loss of data in the cluster, and a store without `generation` cannot tell whether its row is newer'

export class FlushPass {
  /** Why some records are still pending: the first error of the cluster or the store. */
  error: CacheError | undefined
  /** Why single records are still pending, although the cluster and the store work. */
  postponementError: CacheError | undefined
  /** The error for the first write-behind that this pass leaves in the failed state. */
  refusal: CacheError | undefined
  /**
   * Whether a row was refused temporarily. A later row of this pass, such as the target of its foreign key, may have
   * removed the cause.
   */
  isWorthRepeating = false
  /** Whether this pass leaves a failed record that a later pass may store. */
  hasRetryableRecords = false
  readonly #parts: FlushParts
  readonly #mode: WriteMode
  readonly #mustStoreAll: boolean
  readonly #selection: Selection
  readonly #owner: RegionIncarnation
  /** All ages are measured at this time, so that `#canWait` gives the same answer for a record throughout the pass. */
  readonly #begunAt: number
  /** Until when a complete pass retries locked rows. It is 0 until the first rejection. */
  #retryDeadlineMs = 0
  #repeatedRefusals = 0
  #hasStoreFailed = false

  constructor(parts: FlushParts, mode: WriteMode, kind: PassKind) {
    this.#parts = parts
    this.#mode = mode
    this.#mustStoreAll = kind === 'complete'
    // The writer of a write-through gets `storeTimeout` to finish it before a pass takes it over.
    const ageMs = mode === 'through' ? Math.ceil(parts.link.settings.storeTimeoutMs) : 0
    // List both states at once. Separate listings would miss a failed record that a write replaces between them.
    this.#selection = { states: kind !== 'pending' && mode === 'behind' ? RECORD_STATES : ['pending'], ageMs }
    this.#owner = parts.records.owner
    this.#begunAt = parts.calls.core.wallMs()
  }

  /** Returns the partitions that have records for this pass. */
  findPartitions(): Promise<number[]> {
    return this.#parts.records.findPartitions(this.#selection, this.#noteError)
  }

  /**
   * Flushes these partitions. It records errors in the fields and never rejects.
   * @param signal fires when the process may no longer write to the store
   */
  run(partitions: readonly number[], signal?: AbortSignal): Promise<void> {
    return this.#flush(this.#listBatches(partitions), signal)
  }

  /** Flushes one record instead of whole partitions. It records errors in the fields and never rejects. */
  runFor(record: PendingRecord): Promise<void> {
    return this.#flush([[record]].values(), undefined)
  }

  /** @param batches an iterator that all workers share */
  async #flush(
    batches: AsyncIterable<readonly PendingRecord[]> | IterableIterator<readonly PendingRecord[]>,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    let stampOf: (version: Version) => bigint
    try {
      stampOf = await this.#parts.link.stampFunctionFor(this.#owner)
    } catch (error) {
      return this.#onStoreFailure([], error)
    }
    const work = async (): Promise<void> => {
      for await (const batch of batches) {
        await this.#flushBatch(batch, stampOf, signal).catch((error) => this.#noteError(toCacheError(error)))
        if (this.#hasStoreFailed) return
      }
    }
    await Promise.all(Array.from({ length: BATCHES_MAX }, work))
  }

  readonly #noteError = (error: CacheError): void => {
    this.error ??= error
  }

  #noteRefusal(key: string, reason: string): void {
    this.hasRetryableRecords ||= reason.startsWith(TEMPORARY_REASON_PREFIX)
    const advice = `write it again, or see \`ringcache store failed --region ${this.#parts.calls.region.name}\``
    this.refusal ??= new CacheError(
      'INVALID_ARGUMENT',
      `the store refused the row ${quoteKey(key)} (${reason}): ${advice}`,
      { key },
    )
  }

  #onStoreFailure(keys: readonly string[], error: unknown): void {
    this.#hasStoreFailed = true
    this.#noteError(toCacheError(error))
    this.#parts.report(keys, toCacheError(error))
  }

  /** Failed records have batches of their own, since they are likely to be refused again. */
  async *#listBatches(partitions: readonly number[]): AsyncGenerator<readonly PendingRecord[]> {
    const { records, link } = this.#parts
    const pendingBatch = { records: [] as PendingRecord[], bytes: 0 }
    const failedBatch = { records: [] as PendingRecord[], bytes: 0 }
    for await (const page of records.list(this.#owner, partitions, this.#selection, this.#noteError)) {
      for (const record of page) {
        if (record.reason !== undefined && !this.#shouldRetry(record)) {
          this.#noteRefusal(record.key, record.reason)
          continue
        }
        const batch = record.reason === undefined ? pendingBatch : failedBatch
        batch.records.push(record)
        // A listing omits large values, so their size is estimated.
        batch.bytes += record.value?.bytes.length ?? BATCH_BYTES_MAX / 4
        if (batch.records.length < link.settings.batchSize && batch.bytes < BATCH_BYTES_MAX) continue
        batch.bytes = 0
        yield batch.records.splice(0)
      }
    }
    for (const batch of [pendingBatch, failedBatch]) if (batch.records.length > 0) yield batch.records
  }

  /** Whether a failed record is tried again now. */
  #shouldRetry(record: PendingRecord): boolean {
    if (
      record.reason?.startsWith(TEMPORARY_REASON_PREFIX) !== true ||
      this.#repeatedRefusals >= REPEATED_REFUSALS_MAX
    )
      return false
    return (
      this.#mustStoreAll ||
      this.#ageMs(record) < RECENT_RECORD_MS ||
      uniform(this.#parts.calls.core.random) < OLD_RECORD_RETRY_CHANCE
    )
  }

  /**
   * Whether a temporarily refused record stays pending instead of failing. A young record does, because the row that it
   * depends on may still be pending in another region.
   */
  #canWait(record: PendingRecord): boolean {
    return !this.#mustStoreAll && this.#ageMs(record) < 2 * this.#parts.link.settings.flushIntervalMs
  }

  #ageMs({ createdAt }: PendingRecord): number {
    return this.#begunAt - createdAt
  }

  async #flushBatch(
    listedRecords: readonly PendingRecord[],
    stampOf: (version: Version) => bigint,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const settlements: Settlement[] = []
    const records = this.#mode === 'through' ? await this.#adopt(listedRecords) : listedRecords
    const items = await this.#decodeRecords(records, stampOf, settlements)
    try {
      const writeResult = await this.#write(items, signal)
      for (const item of items) {
        const settlement = this.#settlementFor(item, writeResult)
        if (settlement !== undefined) settlements.push(settlement)
      }
      this.#reportRollbacks(writeResult)
    } catch (error) {
      this.#onStoreFailure(
        items.map(({ row }) => row.key),
        error,
      )
    }
    const versions = await this.#settle(settlements)
    // If the record was already gone, `drop` did nothing. Settle it again as `stored`, which removes the cached entry
    // and cancels running loads of the key. Both may hold a row from before this write (R139).
    const missedDrops = settlements.filter(
      ({ mode, of }, i) => mode === SettleMode.drop && of === 'write' && versions[i] === false,
    )
    if (missedDrops.length > 0)
      await this.#settle(missedDrops.map((settlement) => ({ ...settlement, mode: SettleMode.stored })))
  }

  /** Decodes records into rows. @param settlements receives a settlement for each record that must not be written */
  async #decodeRecords(
    records: readonly PendingRecord[],
    stampOf: (version: Version) => bigint,
    settlements: Settlement[],
  ): Promise<DecodedRecord[]> {
    const { calls, link, report } = this.#parts
    const items: DecodedRecord[] = []
    for (const listedRecord of records) {
      const record =
        listedRecord.value === undefined ? await this.#fetchLargeValue(listedRecord) : listedRecord
      if (record?.value === undefined) continue
      const { key, value, valueVersion, isDeletion, reason } = record
      if (reason !== undefined && !reason.startsWith(TEMPORARY_REASON_PREFIX)) this.#noteRefusal(key, reason)
      else if (record.isFromBeforeLoss && !link.comparesStamps) {
        settlements.push({ record, mode: SettleMode.fail, of: 'write', reason: PREDATES_LOSS_REASON })
        this.#noteRefusal(key, PREDATES_LOSS_REASON)
        report(
          [key],
          new CacheError(
            'DATA_LOSS',
            `the write of ${quoteKey(key)} was not flushed: ${PREDATES_LOSS_REASON}`,
          ),
        )
      } else {
        try {
          const decoded = isDeletion ? undefined : decodeRow(calls, key, value)
          const row = {
            key,
            value: decoded instanceof Promise ? await decoded : decoded,
            stamp: stampOf(valueVersion),
          }
          const note = record.note === '' ? undefined : parseNote(record.note)
          const deletion = note?.deletion && { key, value: undefined, stamp: stampOf(note.deletion) }
          items.push({
            record,
            row: note === undefined ? row : { ...row, columnBits: note.columnBits },
            deletion,
          })
        } catch (error) {
          // The record stays pending, because a process with another encryption key, serializer or version may decode
          // it.
          this.#noteError(toCacheError(error))
          report([key], toCacheError(error))
        }
      }
    }
    // Sort by age, so that the halves of a refused batch reach the table in the order of their writes.
    return items.sort((a, b) => a.record.createdAt - b.record.createdAt)
  }

  /** Writes the deletions, and then the rows. Repeating a deletion is safe, because the database compares its stamp. */
  async #write(items: readonly DecodedRecord[], signal: AbortSignal | undefined): Promise<StoreWriteResult> {
    const { link } = this.#parts
    const shouldSplit: ShouldSplit = (error, rows, splitCount) => {
      if (splitCount <= SPLITS_MAX) return true
      if (!(error instanceof TemporaryRefusal)) return !(error instanceof StoreRollback)
      const keys = new Set(rows.map(({ key }) => key))
      return items.some(
        ({ record }) => keys.has(record.key) && record.reason === undefined && !this.#canWait(record),
      )
    }
    const write = async (rows: readonly TableRow<unknown>[]): Promise<StoreWriteResult> => {
      const writeResult = await link.flush(rows, signal, shouldSplit)
      if (!this.#mustStoreAll || writeResult.rejections.size === 0) return writeResult
      this.#retryDeadlineMs ||= link.retryDeadlineMs()
      return link.retryRolledBack(rows, writeResult, this.#retryDeadlineMs, signal, shouldSplit)
    }
    const deletions = items.flatMap(({ deletion }) => deletion ?? [])
    if (deletions.length === 0 || !isRuleEnabled(this.#parts.calls.core.brokenRules, 'deletion-first'))
      return write(items.map(({ row }) => row))
    const rejectedDeletions = (await write(deletions)).rejections
    const { rejections, rowsReadBack } = await write(
      items.flatMap(({ row }) => (rejectedDeletions.has(row.key) ? [] : [row])),
    )
    return { rejections: new Map([...rejectedDeletions, ...rejections]), rowsReadBack }
  }

  /** Decides how to settle a record after the write. Returns undefined if the record stays as it is. */
  #settlementFor(
    { record, row }: DecodedRecord,
    { rejections, rowsReadBack }: StoreWriteResult,
  ): Settlement | undefined {
    const { link, report } = this.#parts
    const { key } = record
    const rejection = rejections.get(key)
    if (rejection === undefined) {
      const isCachedValueCorrect =
        link.table === undefined || this.#mode === 'through' || isSameValue(rowsReadBack.get(key), row.value)
      return { record, mode: isCachedValueCorrect ? SettleMode.stored : SettleMode.drop, of: 'write' }
    }
    const isTemporary = rejection instanceof TemporaryRefusal && this.#mode === 'behind'
    if (record.reason !== undefined && (isTemporary || rejection instanceof StoreRollback)) {
      this.#repeatedRefusals++
      this.#noteRefusal(key, record.reason)
      return undefined
    }
    if (rejection instanceof StoreRollback || (isTemporary && this.#canWait(record))) {
      this.postponementError ??= rejectedError(key, rejection)
      return undefined
    }
    report([key], rejectedError(key, rejection))
    // A refused write-through can be dropped, because it was never acknowledged to its caller.
    if (this.#mode === 'through') return { record, mode: SettleMode.drop, of: 'state' }
    const reason = isTemporary ? TEMPORARY_REASON_PREFIX + rejection.message : rejection.message
    this.isWorthRepeating ||= isTemporary
    this.#noteRefusal(key, reason)
    return { record, mode: SettleMode.fail, of: 'write', reason }
  }

  #reportRollbacks({ rejections }: StoreWriteResult): void {
    const keysByError = new Map<StoreRollback, string[]>()
    for (const [key, error] of rejections) {
      if (!(error instanceof StoreRollback)) continue
      if (!keysByError.has(error)) keysByError.set(error, [])
      keysByError.get(error)?.push(key)
    }
    for (const [error, keys] of keysByError) {
      if (error.of === 'table') this.#onStoreFailure(keys, error)
      else this.#parts.report(keys, error)
    }
  }

  /**
   * Takes write-through records over by changing their versions. Their writers then cannot drop them, and so cannot
   * report a refusal of a write that this pass may store (R140).
   */
  async #adopt(records: readonly PendingRecord[]): Promise<readonly PendingRecord[]> {
    if (!isRuleEnabled(this.#parts.calls.core.brokenRules, 'adopt-first')) return records
    const versions = await this.#settle(
      records.map((record) => ({ record, mode: SettleMode.adopt, of: 'state' })),
    )
    return records.flatMap((record, i) => {
      const version = versions[i]
      return version ? [{ ...record, version }] : []
    })
  }

  /**
   * Fetches a value that was too large for the listing. If the key was written again meanwhile, write-behind takes the
   * newer write, because a busy key would otherwise never be stored.
   */
  async #fetchLargeValue(listedRecord: PendingRecord): Promise<PendingRecord | undefined> {
    const { records } = this.#parts
    const record = await records.read(listedRecord.key)
    const { clusterId, regionId } = records.owner
    if (record === undefined || clusterId !== this.#owner.clusterId || regionId !== this.#owner.regionId)
      return undefined
    const { value, reason } = record
    if (compareVersions(record.valueVersion, listedRecord.valueVersion) === 0)
      return { ...listedRecord, value, reason }
    if (this.#mode === 'through') return undefined
    const isFromBeforeLoss =
      listedRecord.isFromBeforeLoss && record.version.partitionEpoch <= listedRecord.version.partitionEpoch
    return { ...record, isFromBeforeLoss }
  }

  /** Returns each record's new version, false if the record has changed or is gone, or undefined after an error. */
  async #settle(settlements: readonly Settlement[]): Promise<(Version | false | undefined)[]> {
    const outcomes = await this.#parts.records.settle(this.#owner, settlements)
    return outcomes.map((outcome) => {
      if (outcome instanceof CacheError) this.#noteError(outcome)
      return outcome instanceof CacheError ? undefined : outcome
    })
  }
}

/** @param cause a StoreRefusal or a StoreRollback */
export function rejectedError(key: string, cause: Error): CacheError {
  if (cause instanceof StoreRollback)
    return new CacheError(cause.code, `the row ${quoteKey(key)} was not stored: ${cause.message}`, {
      key,
      cause,
    })
  return new CacheError('INVALID_ARGUMENT', `the store refused the row ${quoteKey(key)}: ${cause.message}`, {
    key,
    cause,
  })
}
