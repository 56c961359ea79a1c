/**
 * The operations of a region that writes to a store. STORE creates a pending record for a write that the database does
 * not have yet. AMEND does so for some columns of a row. SETTLE reports what became of the write.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Topology } from '../../topology/topology.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import type { SettleMode } from '../../wire/pending.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { encodeTags, Mutation, type WriteDefaults, type WriteOutcome } from '../calls/mutation.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { readVersion } from '../operations/entry.ts'
import { SetMutation } from '../operations/set.ts'
import {
  parseGraceMs,
  parseTtlMs,
  type SetOptions,
  type VersionCondition,
} from '../options/client-options.ts'

/** Identifies one incarnation of a region. Versions restart when the region or its cluster is recreated. */
export interface RegionIncarnation {
  readonly clusterId: Topology['clusterId']
  readonly regionId: number
}

/** @throws CacheError UNKNOWN_REGION if the region has been recreated since `owner` was determined */
export function requireSameIncarnation(
  owner: RegionIncarnation | undefined,
  { topology, regionId }: Target,
): void {
  if (owner === undefined || (owner.regionId === regionId && owner.clusterId === topology.clusterId)) return
  throw new CacheError('UNKNOWN_REGION', 'the region was dropped and created again during this call')
}

const REGION_DEFAULTS: WriteDefaults = { ttlMs: -1, durability: 0 }

/** The fields that an AMEND has beyond those of a STORE. `note` names the changed columns (record-note.ts). */
export interface Amendment {
  readonly note: string
  /** The value version of the pending record that has been merged into this write. */
  readonly replaced?: Version
}

/** Resolves to `false` if another write's pending record blocks the key, and otherwise to the result of a `set`. */
export class StoreMutation extends SetMutation {
  /**
   * A write-through sets this, because the stamps that order its writes in the database are valid for only one
   * incarnation of the region.
   */
  owner: RegionIncarnation | undefined
  /** Called on acknowledgement. `isNearLimit` says that the node's pending records fill half of their limit. */
  onStored: ((isNearLimit: boolean) => void) | undefined
  readonly #amendment: Amendment | undefined

  /** @throws CacheError INVALID_ARGUMENT */
  constructor(
    isDeletion: boolean,
    options: SetOptions | undefined,
    defaults: WriteDefaults,
    amendment?: Amendment,
  ) {
    const opcode = amendment === undefined ? Opcode.store : Opcode.amend
    super(isDeletion ? Opcode.storeDeletion : opcode, options, defaults)
    this.#amendment = amendment
    this.setCondition(options?.when)
    if (isDeletion) return
    if (options?.accessControl !== undefined)
      throw invalidArgument('accessControl cannot protect the copy of a row: use access rules for the keys')
    this.setTtl(options?.ttl === undefined ? defaults.ttlMs : parseTtlMs(options.ttl))
    if (options?.grace !== undefined) this.graceMs = parseGraceMs(options.grace)
    if (options?.tags !== undefined) this.tags = encodeTags(options.tags)
    if (this.tags !== undefined) this.flags |= Flag.tags
  }

  override encode(...args: Parameters<Mutation['encode']>): void {
    requireSameIncarnation(this.owner, args[2])
    super.encode(...args)
  }

  override readResult(
    status: number,
    r: ByteReader,
    services: CallServices,
    region: RegionHandle,
    key: string,
  ): WriteOutcome | CacheError {
    if (status === Status.again) return false
    const outcome = super.readResult(status, r, services, region, key)
    if (status !== Status.ok) return outcome
    const isNearLimit = r.varint() > 0
    this.onStored?.(isNearLimit)
    return outcome
  }

  protected override get uploadedOpcode(): Opcode {
    return this.#amendment === undefined ? Opcode.storeUploaded : Opcode.amendUploaded
  }

  protected override writeFields(w: ByteWriter, uploadId: number): void {
    if (this.opcode === Opcode.storeDeletion) return
    if (this.tags !== undefined) w.raw(this.tags)
    w.varint(this.graceMs)
    if (this.#amendment !== undefined) {
      const { note, replaced } = this.#amendment
      w.text(note)
      w.varint(replaced?.partitionEpoch ?? 0)
      w.varint(replaced?.sequence ?? 0)
    }
    w.uint8(this.codec)
    if (uploadId < 0) w.blob(this.value as Uint8Array)
    else w.uint32(uploadId)
  }
}

/** Resolves to the version of the change, or to `false` if there is no such record. */
export class SettleMutation extends Mutation {
  readonly #owner: RegionIncarnation
  readonly #modeOrRow: SettleMode | RawValue
  readonly #tags: Uint8Array | undefined
  readonly #graceMs: number

  /**
   * @param modeOrRow how to settle the record, or a row to cache in place of the record's value
   * @param entry how the value is cached, or the tag with the reason of a failure
   */
  constructor(
    owner: RegionIncarnation,
    modeOrRow: SettleMode | RawValue,
    recordCondition: VersionCondition,
    entry?: Partial<Pick<StoreMutation, 'ttlMs' | 'tags' | 'graceMs'>>,
  ) {
    super(typeof modeOrRow === 'number' ? Opcode.settle : Opcode.settleRow, undefined, REGION_DEFAULTS)
    this.#owner = owner
    this.#modeOrRow = modeOrRow
    this.#tags = entry?.tags
    this.#graceMs = entry?.graceMs ?? 0
    this.setCondition(recordCondition)
    this.setTtl(entry?.ttlMs ?? -1)
    if (this.#tags !== undefined) this.flags |= Flag.tags
  }

  override encode(...args: Parameters<Mutation['encode']>): void {
    requireSameIncarnation(this.#owner, args[2])
    super.encode(...args)
  }

  override readResult(
    status: number,
    r: ByteReader,
    ...rest: [CallServices, RegionHandle, string]
  ): WriteOutcome | CacheError {
    return status === Status.ok ? readVersion(r, this.#owner.clusterId) : super.readResult(status, r, ...rest)
  }

  protected override writeFields(w: ByteWriter): void {
    if (this.#tags !== undefined) w.raw(this.#tags)
    w.varint(this.#graceMs)
    const modeOrRow = this.#modeOrRow
    w.uint8(typeof modeOrRow === 'number' ? modeOrRow : modeOrRow.codec)
    if (typeof modeOrRow !== 'number') w.blob(modeOrRow.bytes)
  }
}
