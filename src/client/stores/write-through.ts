/**
 * One write-through: leaves a pending record, writes the row, and settles the record, which caches the value (R140).
 *
 * - The call succeeds once the store has the row and a quorum holds the SETTLE.
 * - Only one writer of a key proceeds at a time, and the writes of one process keep their order. If a writer dies, a
 *   flush by any process finishes its record (flush-pass.ts).
 * - A table may change the row as it stores it. Then the table's row is cached, or nothing is.
 * - A refusal or a rollback is reported only if the writer could drop its own record. Otherwise another process may
 *   have stored the row.
 */

import { isDeepStrictEqual } from 'node:util'
import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { CacheError, quoteKey, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { sleep } from '../../kernel/sleep.ts'
import { SettleMode } from '../../wire/pending.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { INLINE_SET_BYTES_MAX } from '../operations/set.ts'
import type { SetOptions, VersionCondition } from '../options/client-options.ts'
import { type FlushParts, rejectedError } from './flush-pass.ts'
import { columnBitsOf } from './record-note.ts'
import { encodedRow, rowValue, setRawValue } from './row-values.ts'
import { SettleMutation, type StoreMutation } from './store-mutations.ts'
import { queueTimeout, waitLimitMs } from './write-queue.ts'

export interface ThroughWrite {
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
  /** Called when another writer has blocked the key for BLOCKED_MS. That writer may be dead, so a flush should run. */
  blocked(): void
}

const BLOCKED_BACKOFF: Backoff = { firstMs: 2, maxMs: 50 }
const BLOCKED_MS = 250

/** Performs the write, and resolves to the result of a `set`. */
export async function writeThrough(
  parts: FlushParts,
  write: ThroughWrite,
): Promise<Version | SetResult<unknown>> {
  const { calls, records, link } = parts
  const { key, mutation, value, method, options } = write
  const { owner } = records
  const stampOf = await link.stampsOf(owner)
  mutation.owner = owner
  const begun = await createRecord(parts, write)
  if ('ok' in begun && !begun.ok) return begun
  const version = 'ok' in begun ? begun.version : begun
  const settle = (
    mode: SettleMode | RawValue,
    record: VersionCondition = { valueVersion: version },
  ): Promise<WriteOutcome> => {
    const next = new SettleMutation(owner, mode, record, mode === SettleMode.drop ? undefined : mutation)
    return calls.send(
      new WriteCall(calls.core, calls.region, key, next, calls.core.deadline(options), method),
      undefined,
    )
  }
  let rejection: Error | undefined
  let settled: WriteOutcome
  try {
    const row = value && (await rowValue(calls, key, value))
    const columns = link.table && { columnBits: columnBitsOf(write.members, link.table.layout) }
    const { rejections, loaded } = await link.writeOne({
      key,
      value: row,
      stamp: stampOf(version),
      ...columns,
    })
    rejection = rejections.get(key)
    if (rejection !== undefined) settled = await settle(SettleMode.drop, { version })
    else if (link.table === undefined || isDeepStrictEqual(loaded.get(key), row))
      settled = await settle(SettleMode.cached)
    else settled = await settleWith(loaded.get(key), parts, write, settle)
  } catch (error) {
    throw unknown(key, toCacheError(error))
  }
  if (rejection !== undefined)
    throw settled === false ? unknown(key, rejection) : rejectedError(key, rejection)
  // `false` means that the record was gone. Nothing was cached then, so any version will do.
  const cached = settled === false ? version : (settled as Version)
  return 'ok' in begun ? { ok: true, version: cached } : cached
}

/** Caches the row as the table has it. If that is not possible, the next read loads it. */
async function settleWith(
  row: unknown,
  { calls }: FlushParts,
  { key, options }: ThroughWrite,
  settle: (mode: SettleMode | RawValue) => Promise<WriteOutcome>,
): Promise<WriteOutcome> {
  try {
    const value = row === undefined ? undefined : encodedRow(calls, key, row, options?.encryption)
    if (value !== undefined && value.bytes.length <= INLINE_SET_BYTES_MAX) return await settle(value)
  } catch (error) {
    // Older nodes cannot settle with a row, and the row may not be encodable. It is then left uncached.
    if (!['UNSUPPORTED', 'SERIALIZATION', 'VALUE_TOO_LARGE'].includes(toCacheError(error).code)) throw error
  }
  // If the record is already gone, `drop` does nothing. Only `stored` then removes the cached entry and cancels the
  // loads of the key, which may predate this write (R139).
  return (await settle(SettleMode.drop)) || settle(SettleMode.stored)
}

/** Sends STORE until no other write of the key is under way. */
async function createRecord(
  parts: FlushParts,
  { key, mutation, value, options, begunMs, send, blocked }: ThroughWrite,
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
    if (waitedMs >= limitMs) throw queueTimeout(key, limitMs)
    if (waitedMs >= BLOCKED_MS) blocked()
    await sleep(core.scheduler, backoffMs(BLOCKED_BACKOFF, retries, core.random), options?.signal)
  }
}

function unknown(key: string, cause: Error): CacheError {
  const text = `the write of ${quoteKey(key)} may have reached the store, or may reach it later: ${cause.message}`
  return new CacheError('OUTCOME_UNKNOWN', text, { key, cause })
}
