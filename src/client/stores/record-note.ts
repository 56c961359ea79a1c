/**
 * With write-behind, a write waits in the cluster as a pending record, and each key has only one record. A later write
 * must not replace that record if columns would be lost. So each record has a note: a short text that says which
 * columns it changes. A write with the same note overwrites all of those columns, so a node lets it replace the record
 * (R150).
 */

import { createHash } from 'node:crypto'
import type { Version } from '../../kernel/ids.ts'
import type { Layout } from './table-store.ts'

export interface Note {
  /** Bit n is set if the write names column number n of the table. */
  readonly columnBits: bigint
  /**
   * The version of a pending deletion that the write has replaced. The flush first performs that deletion, under this
   * version.
   */
  readonly deletion?: Version | undefined
}

/** Columns with a higher number get no bit, because a note is stored in a tag, whose length is limited. */
const COLUMN_NUMBER_MAX = 640

export function columnBitsOf(members: readonly string[], layout: Layout | undefined): bigint {
  let bits = 0n
  for (const name of members) bits |= bitOf(name, layout)
  return bits
}

/** Formats a note as `bits:others[:epoch.sequence]`. `others` is a hash of the members that have no bit. */
export function formatNote(
  { columnBits, deletion }: Note,
  members: readonly string[],
  layout: Layout | undefined,
): string {
  const others = members.filter((name) => (columnBits & bitOf(name, layout)) === 0n)
  const hash =
    others.length === 0 ? '' : createHash('sha256').update(JSON.stringify(others.sort())).digest('hex')
  const deletionSuffix = deletion === undefined ? '' : `:${deletion.partitionEpoch}.${deletion.sequence}`
  return `${columnBits.toString(16)}:${hash.slice(0, 16)}${deletionSuffix}`
}

/** @param text empty for a record without a note */
export function parseNote(text: string): Note {
  const [, bits = '0', epoch, sequence] = /^([\da-f]+):[\da-f]*(?::(\d+)\.(\d+))?$/.exec(text) ?? []
  const deletion =
    epoch === undefined ? undefined : { partitionEpoch: Number(epoch), sequence: Number(sequence) }
  return { columnBits: BigInt(`0x${bits}`), deletion }
}

function bitOf(name: string, layout: Layout | undefined): bigint {
  const columnNumber = layout?.columnNumbers.get(name)
  return columnNumber === undefined || columnNumber > COLUMN_NUMBER_MAX ? 0n : 1n << BigInt(columnNumber)
}
