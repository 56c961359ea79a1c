/**
 * Encodes the lists of partitions in searches: INVALIDATE_TAGS, FIND_PATTERN and FIND_PREFIX (docs/internals/wire-format.md,
 * "Searches").
 *
 * ```
 * asked   := count:varint (skipped:varint partitionEpoch:varint)*
 * covered := count:varint (2 × skipped + isFound :varint)*
 * ```
 * Partitions ascend. `skipped` is the number of partitions between one and the one before it, or before the first.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { invalidArgument } from '../kernel/errors.ts'
import type { Operation } from './operations.ts'

export interface AskedPartition {
  readonly partition: number
  readonly partitionEpoch: number
}

export interface CoveredPartition {
  readonly partition: number
  /** Whether it has what was looked for. */
  readonly isFound: boolean
}

export function writeAsked(
  w: ByteWriter,
  partitions: readonly number[],
  epochOf: (partition: number) => number,
): void {
  w.varint(partitions.length)
  let next = 0
  for (const partition of partitions) {
    w.varint(partition - next)
    w.varint(epochOf(partition))
    next = partition + 1
  }
}

/** @throws CacheError INVALID_ARGUMENT unless there is one at least, and all are below `partitionCount` */
export function readAsked(op: Operation, body: Uint8Array, partitionCount: number): AskedPartition[] {
  const r = new ByteReader(body, op.valueStart, op.valueEnd)
  const asked: AskedPartition[] = []
  for (let next = 0; asked.length < op.count; ) {
    const partition = next + r.varint()
    if (partition >= partitionCount) {
      throw invalidArgument(`partition ${partition}; this cluster has partitions 0 to ${partitionCount - 1}`)
    }
    asked.push({ partition, partitionEpoch: r.varint() })
    next = partition + 1
  }
  if (asked.length === 0) throw invalidArgument('no partition to search')
  return asked
}

export function encodeCovered(covered: readonly CoveredPartition[]): Uint8Array {
  const w = new ByteWriter(16 + covered.length)
  w.varint(covered.length)
  let next = 0
  for (const { partition, isFound } of covered) {
    w.varint(2 * (partition - next) + (isFound ? 1 : 0))
    next = partition + 1
  }
  return w.toBytes()
}

/** @throws CacheError PROTOCOL_ERROR */
export function readCovered(r: ByteReader): CoveredPartition[] {
  const covered: CoveredPartition[] = []
  for (let left = r.varint(), next = 0; left > 0; left--) {
    const number = r.varint()
    const partition = next + Math.floor(number / 2)
    covered.push({ partition, isFound: number % 2 === 1 })
    next = partition + 1
  }
  return covered
}
