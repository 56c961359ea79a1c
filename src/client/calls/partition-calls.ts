/** Operations on a partition or a whole node instead of a key: SCAN, CLEAR, INVALIDATE, STATS. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Flag, Opcode, writeOperationId, writeOperationStart } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type Deadline, OneCall, PrimaryCall } from './call.ts'
import type { OperationIds } from './operation-ids.ts'
import type { Call, Link } from './pending.ts'
import { requireOpcodeSupport, requireProtocolVersion } from './protocol-version.ts'
import { expectStatus } from './read-call.ts'
import { durabilityFor } from './replication.ts'
import type { RegionHandle, Target } from './target.ts'

/** Buckets per partition. A scan's cursor lies between two buckets. */
export const SCAN_BUCKETS = 64

/** The keys of one or more whole buckets. */
export interface ScanPage {
  /** The next bucket to read; 64 when the partition is finished. */
  readonly nextBucket: number
  /** The keys as they are stored, including the client's prefix. */
  readonly keys: readonly string[]
}

export class ScanCall extends OneCall<ScanPage> implements Call {
  readonly isWrite = false
  readonly lane = 'operations'
  readonly slots = 1
  readonly operation: string
  readonly readKind: number
  readonly #region: RegionHandle
  readonly #partition: number
  readonly #bucket: number
  readonly #bytesMax: number
  readonly #pattern: Uint8Array
  /** If set, the scan also lists stale entries and keys that are being loaded, and needs this protocol version. */
  readonly #thorough: { readonly versionMin: number } | undefined
  readonly #timeoutMs: number

  constructor(
    region: RegionHandle,
    partition: number,
    bucket: number,
    bytesMax: number,
    pattern: Uint8Array,
    readKind: number,
    deadline: Deadline,
    operation: string,
    thorough?: { readonly versionMin: number },
  ) {
    super(deadline.deadlineMs, undefined)
    this.operation = operation
    this.readKind = readKind
    this.#region = region
    this.#partition = partition
    this.#bucket = bucket
    this.#bytesMax = bytesMax
    this.#pattern = pattern
    this.#thorough = thorough
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#partition)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireProtocolVersion(this.#thorough?.versionMin ?? 0, link)
    writeOperationStart(
      w,
      Opcode.scan,
      (this.readKind << 2) | (this.#thorough === undefined ? 0 : Flag.stale),
      this.#timeoutMs,
    )
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(this.#partition)
    w.varint(this.#bucket)
    w.varint(this.#bytesMax)
    w.blob(this.#pattern)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    const nextBucket = r.varint()
    const count = r.varint()
    if (nextBucket <= this.#bucket || nextBucket > SCAN_BUCKETS || count > r.remaining) {
      throw new CacheError('PROTOCOL_ERROR', 'a scan returned an invalid page')
    }
    const keys: string[] = []
    for (let i = 0; i < count; i++) keys.push(r.text())
    this.resolve({ nextBucket, keys })
  }
}

/** A write in one partition, with an operation id of its own. */
abstract class PartitionWrite<T> extends PrimaryCall<T> implements Call {
  readonly isWrite = true
  readonly #region: RegionHandle
  readonly #partition: number
  readonly #timeoutMs: number
  #counter = 0
  #ids: OperationIds | undefined

  constructor(region: RegionHandle, partition: number, deadline: Deadline) {
    super(deadline.deadlineMs, undefined)
    this.#region = region
    this.#partition = partition
    this.#timeoutMs = deadline.timeoutMs
  }

  /** The opcode and flags with which the operation starts. */
  protected abstract readonly opcodeAndFlags: readonly [opcode: Opcode, flags: number]
  protected abstract writeFields(w: ByteWriter): void
  protected abstract readResult(r: ByteReader): T

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#partition)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    if (this.#ids === undefined) {
      this.#counter = link.ids.next()
      this.#ids = link.ids
    }
    const session = this.#ids === link.ids ? undefined : this.#ids.session
    const [opcode, flags] = this.opcodeAndFlags
    writeOperationStart(w, opcode, flags | (session === undefined ? 0 : Flag.session), this.#timeoutMs)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(this.#partition)
    writeOperationId(w, this.#counter, session)
    this.writeFields(w)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    const value = this.readResult(r)
    if (!this.isReadingLateResult) this.#ids?.finish(this.#counter)
    this.resolve(value)
  }

  override reject(slot: number, error: CacheError): void {
    this.#ids?.finish(this.#counter)
    super.reject(slot, error)
  }
}

/** Deletes the entries under the region's prefix from one partition. */
export class ClearCall extends PartitionWrite<number> {
  readonly operation = 'clear'
  protected opcodeAndFlags: readonly [Opcode, number] = [Opcode.clear, 0]
  readonly #prefix: Uint8Array
  readonly #durability: number
  readonly #replication: number
  readonly #flags: number

  constructor(
    region: RegionHandle,
    partition: number,
    durability: number,
    deadline: Deadline,
    replication = 0,
    flags = 0,
  ) {
    super(region, partition, deadline)
    this.#prefix = region.prefixBytes
    this.#durability = durability
    this.#replication = replication
    this.#flags = flags
  }

  override encode(slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.opcodeAndFlags = [
      Opcode.clear,
      (durabilityFor(this.#replication, this.#durability, target) << 2) | this.#flags,
    ]
    super.encode(slot, w, target, link)
  }

  protected writeFields(w: ByteWriter): void {
    w.blob(this.#prefix)
  }

  protected readResult(r: ByteReader): number {
    return r.varint()
  }
}

/** Hides the entries of one partition that carry one of the tags. */
export class InvalidateCall extends PartitionWrite<void> {
  readonly operation = 'invalidateTags'
  protected readonly opcodeAndFlags: readonly [Opcode, number] = [Opcode.invalidate, Flag.tags]
  readonly #tags: Uint8Array
  readonly #graceMs: number

  /**
   * @param tags the list of tags in its wire encoding
   * @param graceMs the longest time for which the entries stay available as stale entries
   */
  constructor(
    region: RegionHandle,
    partition: number,
    tags: Uint8Array,
    graceMs: number,
    deadline: Deadline,
  ) {
    super(region, partition, deadline)
    this.#tags = tags
    this.#graceMs = graceMs
  }

  override encode(slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.invalidate, link)
    super.encode(slot, w, target, link)
  }

  protected writeFields(w: ByteWriter): void {
    w.varint(this.#graceMs)
    w.raw(this.#tags)
  }

  protected readResult(): void {}
}

/** Reads one node's statistics for a region, as JSON text. */
export class StatsCall extends PrimaryCall<string> implements Call {
  readonly isWrite = false
  readonly operation = 'stats'
  readonly #region: RegionHandle
  readonly #timeoutMs: number

  constructor(region: RegionHandle, link: Link, deadline: Deadline) {
    super(deadline.deadlineMs, link)
    this.#region = region
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, 0)
  }

  encode(_slot: number, w: ByteWriter, target: Target): void {
    writeOperationStart(w, Opcode.stats, 0, this.#timeoutMs)
    w.varint(target.regionId)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(r.text(1024 * 1024))
  }
}
