/**
 * The operations that replicate a region between sites, which are separate clusters (wire/site-requests.ts). They need
 * no operation id, because each is safe to repeat.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { isLinked, isSender } from '../../topology/sites.ts'
import type { Topology } from '../../topology/topology.ts'
import { type Opcode, ReadCode, writeOperationStart } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type Deadline, OneCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { requireOpcodeSupport } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

export interface SiteOperation<T> {
  readonly opcode: Opcode
  /**
   * Where the operation goes. A string is a key, and selects the key's primary. A number identifies one of the streams
   * in which changes travel to other sites, and selects the primary of that stream's partition. A link selects its
   * node.
   */
  readonly at: number | string | Link
  /** Encodes the request. It is called again for each attempt, because the topology may have changed. */
  request(topology: Topology, partition: number, link: Link): Uint8Array
  /** Decodes the node's answer. */
  answer(r: ByteReader): T
}

/** Whether this site sends the region's changes to other sites. */
export function sendsToOtherSites({ core, region }: RegionCalls): boolean {
  const { sites } = region.record(core.router.topology)
  return isLinked(sites) && isSender(sites, sites.site)
}

export class SiteCall<T> extends OneCall<T> implements Call {
  readonly isWrite = false
  readonly lane = 'operations'
  readonly slots = 1
  readonly readKind: number = ReadCode.primary
  readonly operation = 'synchronize'
  readonly #region: RegionHandle
  readonly #siteOperation: SiteOperation<T>
  readonly #timeoutMs: number

  constructor(region: RegionHandle, siteOperation: SiteOperation<T>, deadline: Deadline) {
    super(deadline.deadlineMs, typeof siteOperation.at === 'object' ? siteOperation.at : undefined)
    this.#region = region
    this.#siteOperation = siteOperation
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    const { at } = this.#siteOperation
    if (typeof at === 'string') {
      target.setKey(this.#region, at)
      return
    }
    const { firstPartition, partitionCount } = this.#region.group(target.topology)
    target.setPartition(this.#region, firstPartition + (typeof at === 'number' ? at % partitionCount : 0))
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    const { opcode, request } = this.#siteOperation
    requireOpcodeSupport(opcode, link)
    writeOperationStart(w, opcode, 0, this.#timeoutMs)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(target.partition)
    w.blob(request(target.topology, target.partition, link))
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(this.#siteOperation.answer(r))
  }
}
