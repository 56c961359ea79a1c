/** INVALIDATE_TAGS, FIND_PATTERN, FIND_PREFIX and FIND_PENDING: one operation for many partitions of one node. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type Opcode, writeOperationStart } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type CoveredPartition, readCovered, writeAsked } from '../../wire/searches.ts'
import { type Deadline, PrimaryCall } from './call.ts'
import type { Call, Link } from './pending.ts'
import { needOperation } from './protocol-version.ts'
import { expectStatus } from './read-call.ts'
import type { RegionHandle, Target } from './target.ts'

export interface SearchOperation {
  readonly method: 'invalidateTags' | 'clear' | 'scan' | 'flush'
  readonly opcode: Opcode
  readonly flags: number
  /** What follows the list of partitions. */
  readonly rest: Uint8Array
}

/** It goes where its first partition goes, and asks for those of its partitions that this node leads. */
export class SearchCall extends PrimaryCall<readonly CoveredPartition[]> implements Call {
  readonly isWrite: boolean
  readonly operation: string
  readonly #region: RegionHandle
  readonly #partitions: readonly number[]
  readonly #search: SearchOperation
  readonly #timeoutMs: number

  /** @param partitions ascending, one at least */
  constructor(
    region: RegionHandle,
    partitions: readonly number[],
    search: SearchOperation,
    deadline: Deadline,
  ) {
    super(deadline.deadlineMs, undefined)
    this.operation = search.method
    this.isWrite = search.method === 'invalidateTags'
    this.#region = region
    this.#partitions = partitions
    this.#search = search
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#partitions[0] as number)
  }

  encode(_slot: number, w: ByteWriter, { topology, partition: first, regionId }: Target, link: Link): void {
    needOperation(this.#search.opcode, link)
    const { partitions } = topology
    const primary = partitions[first]?.primary
    writeOperationStart(w, this.#search.opcode, this.#search.flags, this.#timeoutMs)
    w.varint(regionId)
    const led = this.#partitions.filter((partition) => partitions[partition]?.primary === primary)
    writeAsked(w, led, (partition) => partitions[partition]?.partitionEpoch ?? 0)
    w.raw(this.#search.rest)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(readCovered(r))
  }
}
