/**
 * Encodes the partition lists of searches, which are the requests that visit many partitions of a node:
 * INVALIDATE_TAGS, FIND_PATTERN and FIND_PREFIX (docs/internals/wire-format.md, "Searches").
 *
 * ```
 * asked   := count:varint (skipped:varint partitionEpoch:varint)*
 * covered := count:varint (2 × skipped + isFound :varint)*
 * ```
 *
 * Partitions are listed in ascending order. `skipped` is the number of partitions omitted since the previous item, or
 * before the first item.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { invalidArgument } from '../kernel/errors.ts'
import type { Operation } from './operations.ts'

export interface AskedPartition {
  readonly partition: number
  readonly partitionEpoch: number
}

/** A node's answer about the partitions that a client asked it to search. Both lists are in ascending order. */
export interface SearchAnswer {
  /** The partitions in which the search found a match. */
  readonly found: readonly number[]
  /** The requested partitions that this answer does not cover. */
  readonly left: readonly number[]
}

/**
 * The number of decoded partition lists to cache. A few suffice, because all clients with the same topology send
 * identical lists, and there is only one such list per placement group.
 */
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

/**
 * Decodes the partitions that a search request asks for.
 * @throws CacheError INVALID_ARGUMENT if the list is empty, or a partition is not below `partitionCount`
 */
export function readAsked(op: Operation, body: Uint8Array, partitionCount: number): AskedPartition[] {
  const r = new ByteReader(body, op.valueStart, op.valueEnd)
  const asked: AskedPartition[] = []
  for (let next = 0; asked.length < op.count;) {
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

/**
 * Decodes the partition lists of search requests, and returns the cached array if a recent request had the same bytes.
 */
export class AskedLists {
  readonly #recent: { readonly bytes: Buffer; readonly asked: readonly AskedPartition[] }[] = []

  /** Returns the partitions that a search request asks for. @throws the errors of `readAsked` */
  read(op: Operation, body: Uint8Array, partitionCount: number): readonly AskedPartition[] {
    const given = body.subarray(op.valueStart, op.valueEnd)
    for (const { bytes, asked } of this.#recent)
      if (bytes.length === given.length && bytes.equals(given)) return asked
    const asked = readAsked(op, body, partitionCount)
    if (this.#recent.unshift({ bytes: Buffer.from(given), asked }) > RECENT_LISTS_MAX) this.#recent.pop()
    return asked
  }
}

/**
 * Encodes the answers to repeated searches of the same partitions. The list of partitions is encoded only once, because
 * the answers differ only in a bit per partition that marks a match.
 */
export class CoveredList {
  readonly #bytes: Uint8Array
  /**
   * Maps each partition to the offset in `#bytes` of the variable-length integer that encodes the partition. The
   * integer's lowest bit marks a match. The other bits count the partitions skipped since the previous listed one.
   */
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

  /**
   * Returns the encoded answer. The bytes may be shared, so the caller must not modify them.
   * @param found the partitions with a match. Partitions outside the covered set are ignored.
   */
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
 * Returns whether the node has searched all requested partitions, and if so, moves the reader past the answer's list of
 * partitions. Otherwise, no bytes are consumed. Comparing the counts suffices, because a node searches only requested
 * partitions.
 */
export function skipIfAllCovered(r: ByteReader, askedCount: number): boolean {
  const start = r.at
  const isWhole = r.varint() === askedCount
  if (isWhole) r.skipVarints(askedCount)
  else r.at = start
  return isWhole
}

/**
 * Decodes which partitions a node has searched. Returns the partitions with a match, and the requested partitions that
 * still have to be searched.
 * @param wanted the requested partitions in ascending order
 * @throws CacheError PROTOCOL_ERROR
 */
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
