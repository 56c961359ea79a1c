/** Encodes the cursor from which an application can resume a watch: a string with a log position for each partition. */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { LogPosition } from '../../wire/watching.ts'

const FORMAT_VERSION = 1
/** The usual size of an encoded position. */
const POSITION_BYTES = 6

/** The cluster and region to which a cursor belongs. Its positions mean nothing in any other. */
export interface CursorScope {
  readonly clusterId: string
  readonly regionId: number
}

export type CursorPosition = Omit<LogPosition, 'record'>

export function encodeCursor(scope: CursorScope, positions: readonly CursorPosition[]): string {
  const w = new ByteWriter(64 + POSITION_BYTES * positions.length)
  w.uint8(FORMAT_VERSION)
  w.text(scope.clusterId)
  w.varint(scope.regionId)
  for (const { partition, epoch, next } of positions) {
    w.varint(partition)
    w.varint(epoch)
    w.varint(next)
  }
  return Buffer.from(w.bytes.buffer, w.bytes.byteOffset, w.length).toString('base64url')
}

/**
 * Returns the positions, or none if the cursor belongs to another cluster or region.
 * @throws CacheError INVALID_ARGUMENT
 */
export function decodeCursor(cursor: unknown, scope: CursorScope): LogPosition[] {
  const positions: LogPosition[] = []
  try {
    if (typeof cursor !== 'string') throw new Error('not a string')
    const bytes = Buffer.from(cursor, 'base64url')
    if (bytes.toString('base64url') !== cursor) throw new Error('not a cursor')
    const r = new ByteReader(bytes)
    if (r.uint8() !== FORMAT_VERSION) throw new Error('not a cursor')
    const isSameScope = r.text() === scope.clusterId && r.varint() === scope.regionId
    while (isSameScope && r.remaining > 0)
      positions.push({ partition: r.varint(), epoch: r.varint(), next: r.varint(), record: 0 })
  } catch (error) {
    throw new CacheError('INVALID_ARGUMENT', 'from must be the cursor of an earlier change or watch', {
      cause: error,
    })
  }
  return positions
}
