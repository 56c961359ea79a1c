/**
 * One request of a search, which is an operation on all partitions of a region: INVALIDATE_TAGS, FIND_PATTERN,
 * FIND_PREFIX or FIND_PENDING. The request lists many partitions of one node. The node answers which of them it has
 * processed ("covered"), and which are left to request again.
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Topology } from '../../topology/topology.ts'
import { type Opcode, RECORD_VERSION, writeOperationStart } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { readCovered, type SearchAnswer, skipIfAllCovered, writeAsked } from '../../wire/searches.ts'
import { type Deadline, PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { requireOpcodeSupport } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

export interface SearchOperation {
  readonly method: 'invalidateTags' | 'clear' | 'scan' | 'flush'
  readonly opcode: Opcode
  readonly flags: number
  /** The encoded fields of the request that follow the list of partitions. */
  readonly rest: Uint8Array
  /**
   * Receives the invalidation stamp (a Lamport timestamp) that a node gave the tags. The stamp applies to the requested
   * partitions, except those in `left`, which the node did not cover.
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
export class SearchCall extends PrimaryCall<SearchAnswer> implements Call {
  readonly isWrite: boolean
  readonly operation: string
  readonly #region: RegionHandle
  readonly #list: PartitionList
  readonly #search: SearchOperation
  readonly #timeoutMs: number

  constructor(region: RegionHandle, list: PartitionList, search: SearchOperation, deadline: Deadline) {
    super(deadline.deadlineMs, undefined)
    this.operation = search.method
    this.isWrite = search.method === 'invalidateTags'
    this.#region = region
    this.#list = list
    this.#search = search
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#list.partitions[0] as number)
  }

  encode(_slot: number, w: ByteWriter, { topology, regionId }: Target, link: Link): void {
    requireOpcodeSupport(this.#search.opcode, link)
    writeOperationStart(w, this.#search.opcode, this.#search.flags, this.#timeoutMs)
    w.varint(regionId)
    w.raw(this.#list.encode(topology))
    w.raw(this.#search.rest)
  }

  result(_slot: number, status: number, r: ByteReader, link: Link): void {
    expectStatus(status, Status.ok)
    const { partitions } = this.#list
    // An invalidation does not need to know where entries were found.
    const isFullyCovered = this.isWrite && skipIfAllCovered(r, partitions.length)
    const answer = isFullyCovered ? { found: [], left: [] } : readCovered(r, partitions)
    const invalidationStamp = this.isWrite && link.protocolVersion >= RECORD_VERSION ? r.varint() : 0
    if (!this.settled) this.#search.onStamp?.(invalidationStamp, partitions, answer.left)
    this.resolve(answer)
  }
}
