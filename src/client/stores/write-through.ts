/**
 * Performs one write-through, so that the cache and the database agree even if the writer dies (R140). The writer first
 * saves the write in the cluster as a pending record (STORE). It then writes the row to the database. Finally it
 * settles the record (SETTLE), which removes the record and caches the value.
 *
 * - The call succeeds once the store has the row and a quorum holds the SETTLE.
 * - Only one writer of a key proceeds at a time, and the writes of one process keep their order. If a writer dies, a
 *   flush by any process finishes its record (flush-pass.ts).
 * - A table may change the row as it stores it. Then the table's row is cached, or nothing is.
 * - A refusal or a rollback is reported only if the writer could drop its own record. Otherwise another process may
 *   have stored the row.
 */

import { CacheError, quoteKey, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { SettleMode } from '../../wire/pending.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { isSameValue } from '../codecs/same-value.ts'
import { INLINE_SET_BYTES_MAX } from '../operations/set.ts'
import type { SetOptions, VersionCondition } from '../options/client-options.ts'
import { type FlushParts, rejectedError } from './flush-pass.ts'
import { columnBitsOf } from './record-note.ts'
import { decodeRow, encodeRow, setRawValue } from './row-values.ts'
import { SettleMutation, type StoreMutation } from './store-mutations.ts'
import { queueTimeoutError, waitLimitMs } from './write-queue.ts'

export interface WriteThroughRequest {
  readonly method: string
  readonly key: string
  readonly mutation: StoreMutation
  /** Undefined for a deletion. */
  readonly value: RawValue | undefined
  /** The columns that the write sets. It is empty unless the value is a row of a table. */
  readonly members: readonly string[]
  readonly options: SetOptions | undefined
  /** When this write began to wait for other writes of the key. */
  readonly begunMs: number
  /** Sends the mutation once. */
  send(): Promise<WriteOutcome>
  /**
   * Called when another writer has blocked the key for BLOCKED_THRESHOLD_MS. That writer may be dead, so a flush should
   * run.
   */
  onBlocked(): void
}

const BLOCKED_BACKOFF: Backoff = { firstMs: 2, maxMs: 50 }
const BLOCKED_THRESHOLD_MS = 250

/** Performs the write, and resolves to the result of a `set`. */
export async function writeThrough(
  parts: FlushParts,
  write: WriteThroughRequest,
): Promise<Version | SetResult<unknown>> {
  const { calls, records, link } = parts
  const { key, mutation, value, method, options } = write
  const { owner } = records
  const stampOf = await link.stampFunctionFor(owner)
  mutation.owner = owner
  const creationResult = await createRecord(parts, write)
  if ('ok' in creationResult && !creationResult.ok) return creationResult
  const version = 'ok' in creationResult ? creationResult.version : creationResult
  const settle = (
    mode: SettleMode | RawValue,
    recordCondition: VersionCondition = { valueVersion: version },
  ): Promise<WriteOutcome> => {
    const settleMutation = new SettleMutation(
      owner,
      mode,
      recordCondition,
      mode === SettleMode.drop ? undefined : mutation,
    )
    return calls.send(
      new WriteCall(calls.core, calls.region, key, settleMutation, calls.core.deadline(options), method),
      undefined,
    )
  }
  let rejection: Error | undefined
  let settleOutcome: WriteOutcome
  try {
    const row = value && (await decodeRow(calls, key, value))
    const columns = link.table && { columnBits: columnBitsOf(write.members, link.table.layout) }
    const { rejections, rowsReadBack } = await link.writeOne({
      key,
      value: row,
      stamp: stampOf(version),
      ...columns,
    })
    rejection = rejections.get(key)
    if (rejection !== undefined) settleOutcome = await settle(SettleMode.drop, { version })
    else if (link.table === undefined || isSameValue(rowsReadBack.get(key), row))
      settleOutcome = await settle(SettleMode.cached)
    else settleOutcome = await settleWithTableRow(rowsReadBack.get(key), parts, write, settle)
  } catch (error) {
    throw unknownOutcomeError(key, toCacheError(error))
  }
  if (rejection !== undefined)
    throw settleOutcome === false ? unknownOutcomeError(key, rejection) : rejectedError(key, rejection)
  // `false` means that the record was gone. Nothing was cached then, so any version will do.
  const cachedVersion = settleOutcome === false ? version : (settleOutcome as Version)
  return 'ok' in creationResult ? { ok: true, version: cachedVersion } : cachedVersion
}

/** Caches the row as the table has it. If that is not possible, the next read loads it. */
async function settleWithTableRow(
  row: unknown,
  { calls }: FlushParts,
  { key, options }: WriteThroughRequest,
  settle: (mode: SettleMode | RawValue) => Promise<WriteOutcome>,
): Promise<WriteOutcome> {
  try {
    const value = row === undefined ? undefined : encodeRow(calls, key, row, options?.encryption)
    if (value !== undefined && value.bytes.length <= INLINE_SET_BYTES_MAX) return await settle(value)
  } catch (error) {
    // A row that cannot be encoded is left uncached.
    if (!['SERIALIZATION', 'VALUE_TOO_LARGE'].includes(toCacheError(error).code)) throw error
  }
  // If the record is already gone, `drop` does nothing. Settling as `stored` still removes the cached entry and cancels
  // running loads of the key. Both may hold a row from before this write (R139).
  return (await settle(SettleMode.drop)) || settle(SettleMode.stored)
}

/** Sends STORE until no other write of the key is under way. */
async function createRecord(
  parts: FlushParts,
  { key, mutation, value, options, begunMs, send, onBlocked }: WriteThroughRequest,
): Promise<Version | SetResult<unknown>> {
  const { core } = parts.calls
  const limitMs = waitLimitMs(parts, options)
  for (let retries = 0; ; retries++) {
    throwIfAborted(options?.signal)
    if (value !== undefined) setRawValue(core, mutation, value)
    const outcome = await send()
    // `false` means that another write's record still blocks the key.
    if (outcome !== false) return outcome as Version | SetResult<unknown>
    const waitedMs = core.clock.nowMs() - begunMs
    if (waitedMs >= limitMs) throw queueTimeoutError(key, limitMs)
    if (waitedMs >= BLOCKED_THRESHOLD_MS) onBlocked()
    await sleep(core.scheduler, backoffMs(BLOCKED_BACKOFF, retries, core.random), options?.signal)
  }
}

function unknownOutcomeError(key: string, cause: Error): CacheError {
  const text = `the write of ${quoteKey(key)} may have reached the store, or may reach it later: ${cause.message}`
  return new CacheError('OUTCOME_UNKNOWN', text, { key, cause })
}
