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

/** What an answer says of the partitions that a client wanted. Both lists ascend. */
export interface SearchAnswer {
  /** Those that have what was looked for. */
  readonly found: readonly number[]
  /** Those that it does not cover. */
  readonly left: readonly number[]
}

/** Clients with the same topology send a node one list for each group of partitions. */
const RECENT_LISTS_MAX = 16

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

/** Reads lists of asked partitions. The same bytes as in a recent request give the same array. */
export class AskedLists {
  readonly #recent: { readonly bytes: Buffer; readonly asked: readonly AskedPartition[] }[] = []

  /** @throws what `readAsked` throws */
  read(op: Operation, body: Uint8Array, partitionCount: number): readonly AskedPartition[] {
    const given = body.subarray(op.valueStart, op.valueEnd)
    for (const { bytes, asked } of this.#recent)
      if (bytes.length === given.length && bytes.equals(given)) return asked
    const asked = readAsked(op, body, partitionCount)
    if (this.#recent.unshift({ bytes: Buffer.from(given), asked }) > RECENT_LISTS_MAX) this.#recent.pop()
    return asked
  }
}

/** Encodes the answers that cover the same partitions. They differ in one bit for each partition that was found. */
export class CoveredList {
  readonly #bytes: Uint8Array
  /** Where the number of each partition begins. */
  readonly #starts = new Map<number, number>()

  constructor(covered: readonly { readonly partition: number }[]) {
    const w = new ByteWriter(16 + covered.length)
    w.varint(covered.length)
    let next = 0
    for (const { partition } of covered) {
      this.#starts.set(partition, w.length)
      w.varint(2 * (partition - next))
      next = partition + 1
    }
    this.#bytes = w.toBytes()
  }

  /** The result must not be changed. @param found those that are not covered are ignored */
  encode(found: readonly number[]): Uint8Array {
    if (found.length === 0) return this.#bytes
    const bytes = Buffer.from(this.#bytes)
    for (const partition of found) {
      const at = this.#starts.get(partition)
      if (at !== undefined) bytes[at] = (bytes[at] as number) | 1
    }
    return bytes
  }
}

/**
 * Skips the list if it covers as many partitions as were asked for. A node covers no others, so none is left then.
 * @returns false, and reads nothing, if it covers fewer
 */
export function skipIfAllCovered(r: ByteReader, askedCount: number): boolean {
  const start = r.at
  const isWhole = r.varint() === askedCount
  if (isWhole) r.skipVarints(askedCount)
  else r.at = start
  return isWhole
}

/** @param wanted ascending @throws CacheError PROTOCOL_ERROR */
export function readCovered(r: ByteReader, wanted: readonly number[]): SearchAnswer {
  const found: number[] = []
  const left: number[] = []
  let at = 0
  for (let count = r.varint(), next = 0; count > 0; count--) {
    const number = r.varint()
    const partition = next + (number >>> 1)
    while (at < wanted.length && (wanted[at] as number) < partition) left.push(wanted[at++] as number)
    if (wanted[at] === partition) at++
    if ((number & 1) === 1) found.push(partition)
    next = partition + 1
  }
  while (at < wanted.length) left.push(wanted[at++] as number)
  return { found, left }
}
