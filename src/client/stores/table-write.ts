/**
 * Performs one write-behind to a table. The write waits in the cluster as a pending record until it is flushed. A key
 * has only one record, and writes may set different columns, so a new write is merged into the existing record (R150).
 *
 * - If the key has no record, or a record with the same columns, the write takes one round trip.
 * - Otherwise the writer reads the record, and sends the merged row on the condition that the record is unchanged.
 * - A record from before a loss of data is flushed first, under its own stamp, because the row may be newer.
 * - A permanently refused record is replaced and not merged, because its write would never have reached the table.
 */

import { CacheError, quoteKey } from '../../kernel/errors.ts'
import { compareVersions } from '../../kernel/ids.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { Codec } from '../../wire/operations.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import type { SetOptions } from '../options/client-options.ts'
import { type FlushParts, FlushPass } from './flush-pass.ts'
import { type RecordWithValue, TEMPORARY_REASON_PREFIX } from './pending-records.ts'
import { columnBitsOf, formatNote, parseNote } from './record-note.ts'
import { isRow, membersOf } from './row-format.ts'
import { decodeRow, encodeRow } from './row-values.ts'
import type { Amendment } from './store-mutations.ts'

export interface TableWrite {
  readonly key: string
  readonly value: RawValue
  readonly members: readonly string[]
  readonly options: SetOptions | undefined
  /** Sends the value once, as an AMEND, which names its columns. */
  send(value: RawValue, amendment: Amendment): Promise<WriteOutcome>
}

interface MergedWrite {
  readonly value: RawValue
  readonly amendment: Amendment
}

const CONFLICT_BACKOFF: Backoff = { firstMs: 1, maxMs: 32 }

/** Sends the write, merging again after each conflict. Resolves to the result of a `set`. */
export async function writeToTable(parts: FlushParts, write: TableWrite): Promise<WriteOutcome> {
  const { core } = parts.calls
  const { key, options } = write
  const deadlineMs = core.clock.nowMs() + core.timeoutMs(options)
  let attempt = withoutMerging(parts, write)
  for (let conflicts = 0; ; conflicts++) {
    const outcome = await write.send(attempt.value, attempt.amendment)
    if (outcome !== false) return outcome
    if (conflicts > 0 && core.clock.nowMs() >= deadlineMs)
      throw new CacheError(
        'TIMEOUT',
        `other processes keep writing other members of ${quoteKey(key)}: write whole rows, or raise timeout`,
      )
    if (conflicts > 0)
      await sleep(core.scheduler, backoffMs(CONFLICT_BACKOFF, conflicts - 1, core.random), options?.signal)
    const record = await parts.records.read(key, options)
    const { replaced } = attempt.amendment
    // If the node refused a merge although the record is unchanged, the record predates a loss of data.
    const isFromBeforeLoss =
      record !== undefined && replaced !== undefined && compareVersions(replaced, record.valueVersion) === 0
    if (isFromBeforeLoss) await flushFirst(record, parts)
    attempt =
      record === undefined || isFromBeforeLoss
        ? withoutMerging(parts, write)
        : await mergeWithRecord(record, parts, write)
  }
}

/** Stores a record from before a loss of data. @throws CacheError UNAVAILABLE if the record stays pending */
async function flushFirst(record: RecordWithValue, parts: FlushParts): Promise<void> {
  const pass = new FlushPass(parts, 'behind', 'complete')
  await pass.runFor({ ...record, isFromBeforeLoss: true })
  const cause = pass.error ?? pass.postponementError
  if (cause === undefined) return
  throw new CacheError(
    'UNAVAILABLE',
    `a write of ${quoteKey(record.key)} from before a restart of the cluster must reach the database first, and has not (${cause.message}): try again when the database works`,
    { cause },
  )
}

function withoutMerging({ link }: FlushParts, { value, members }: TableWrite): MergedWrite {
  const layout = link.table?.layout
  return {
    value,
    amendment: { note: formatNote({ columnBits: columnBitsOf(members, layout) }, members, layout) },
  }
}

async function mergeWithRecord(
  record: RecordWithValue,
  parts: FlushParts,
  write: TableWrite,
): Promise<MergedWrite> {
  const { calls, link } = parts
  const { key } = write
  const hasFailed = record.reason !== undefined
  const keepsEarlierColumns =
    !record.isDeletion && (record.reason?.startsWith(TEMPORARY_REASON_PREFIX) ?? true)
  const earlierRow = keepsEarlierColumns ? await decodeRow(calls, key, record.value) : undefined
  const laterRow = await decodeRow(calls, key, write.value)
  const earlierNote = parseNote(record.note)
  let { value, members } = write
  let earlierBits = 0n
  if (isRow(earlierRow) && isRow(laterRow)) {
    // A column that is new to this process may hold local times, which are encoded specially, so read the layout again.
    if (!hasFailed && link.table?.lacksAnyColumn(membersOf(earlierRow).map(([name]) => name)))
      await link.table.refresh()
    const earlierMembers = hasFailed
      ? await dropUnknownColumns(membersOf(earlierRow), parts)
      : membersOf(earlierRow)
    const mergedRow = Object.fromEntries([...earlierMembers, ...membersOf(laterRow)])
    value = encodeRow(
      calls,
      key,
      mergedRow,
      record.value.codec === Codec.encrypted || write.options?.encryption,
    )
    members = Object.keys(mergedRow)
    earlierBits = earlierNote.columnBits
  }
  const layout = link.table?.layout
  // A failed record's deletion is not carried over: either it was executed, or it caused the failure.
  const deletion = hasFailed ? undefined : record.isDeletion ? record.valueVersion : earlierNote.deletion
  const note = formatNote(
    { columnBits: earlierBits | columnBitsOf(members, layout), deletion },
    members,
    layout,
  )
  return { value, amendment: { note, replaced: record.valueVersion } }
}

/** Leaves out members that surely have no column. Otherwise a misspelt member would make every later merge fail. */
async function dropUnknownColumns(
  members: [string, unknown][],
  { link: { table } }: FlushParts,
): Promise<[string, unknown][]> {
  const hasColumn = ([name]: [string, unknown]): boolean => table?.layout?.columnNumbers.has(name) === true
  return members.every(hasColumn) || !(await table?.refresh()) ? members : members.filter(hasColumn)
}
