/**
 * One request of a search, which is an operation on all partitions of a region: INVALIDATE_TAGS, FIND_PATTERN,
 * FIND_PREFIX, FIND_PENDING or STAMPS. The request lists many partitions of one node. The node answers which of them it has
 * processed ("covered"), and which are left to request again.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Topology } from '../../topology/topology.ts'
import { Opcode } from '../../wire/operations.ts'
import { readCovered, type SearchAnswer, skipIfAllCovered, writeAsked } from '../../wire/searches.ts'
import type { CallDescription } from '../calls/described-call.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'

export interface SearchOperation {
  readonly method: 'invalidateTags' | 'clear' | 'scan' | 'flush' | 'mset'
  readonly opcode: Opcode
  readonly flags: number
  /** The encoded fields of the request that follow the list of partitions. */
  readonly rest: Uint8Array
  /** Restricts the search to one partition. */
  readonly partition?: number
  /** Throws a CacheError if the request must not be sent to this node. */
  readonly checkLink?: (link: Link) => void
  /**
   * Receives the invalidation stamp (a Lamport timestamp) that a node gave the tags, or for STAMPS its highest one. The
   * stamp applies to the requested partitions, except those in `left`, which the node did not cover.
   */
  readonly onStamp?:
    | ((invalidationStamp: number, requestedPartitions: readonly number[], left: readonly number[]) => void)
    | undefined
}

/** The partitions of a request. The encoding is cached per topology, so that requests can share it. */
export class PartitionList {
  /** The list is in ascending order, and never empty. */
  readonly partitions: readonly number[]
  #cachedEncoding: { readonly topology: Topology; readonly bytes: Uint8Array } | undefined

  constructor(partitions: readonly number[]) {
    this.partitions = partitions
  }

  /** Encodes only the partitions that have the same primary as the first, because the request goes to that node. */
  encode(topology: Topology): Uint8Array {
    if (this.#cachedEncoding?.topology !== topology) {
      const { partitions } = topology
      const primary = partitions[this.partitions[0] as number]?.primary
      const primaryPartitions = this.partitions.filter(
        (partition) => partitions[partition]?.primary === primary,
      )
      const w = new ByteWriter(16 + 2 * primaryPartitions.length)
      writeAsked(w, primaryPartitions, (partition) => partitions[partition]?.partitionEpoch ?? 0)
      this.#cachedEncoding = { topology, bytes: w.toBytes() }
    }
    return this.#cachedEncoding.bytes
  }
}

/** A request to the primary of the list's first partition, for all listed partitions of which that node is primary. */
export function describeSearch(
  region: RegionHandle,
  list: PartitionList,
  search: SearchOperation,
): CallDescription<SearchAnswer> {
  const { partitions } = list
  const isInvalidation = search.method === 'invalidateTags'
  return {
    operation: search.method,
    opcode: search.opcode,
    isWrite: isInvalidation,
    region,
    at: partitions[0] as number,
    address: 'region',
    flags: search.flags,
    write(w, { topology }, link) {
      search.checkLink?.(link)
      w.raw(list.encode(topology))
      w.raw(search.rest)
    },
    read(r, { call }) {
      // An invalidation does not need to know where entries were found.
      const isFullyCovered = isInvalidation && skipIfAllCovered(r, partitions.length)
      const answer = isFullyCovered ? { found: [], left: [] } : readCovered(r, partitions)
      const invalidationStamp = isInvalidation || search.opcode === Opcode.stamps ? r.varint() : 0
      if (!call.settled) search.onStamp?.(invalidationStamp, partitions, answer.left)
      return answer
    },
  }
}
