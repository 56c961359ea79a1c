/**
 * The LEASE operation renews or ends a fill lease, which is one client's right to load and store a missing entry. The
 * call resolves to whether the client still held the lease.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import {
  Flag,
  LOAD_ALONE_VERSION,
  Opcode,
  RECORD_VERSION,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { REWRITE_VERSION, requireOpcodeSupport } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

/**
 * All steps but `renew` end the lease. `found-nothing` tells the calls waiting in other processes that no value exists
 * (R159), and `failed` that this load has no result for them (R54).
 */
export type LeaseStep = 'renew' | 'end' | 'found-nothing' | 'failed'

export class LeaseCall extends PrimaryCall<boolean> implements Call {
  readonly isWrite = false
  readonly operation = 'getOrSet'
  readonly #region: RegionHandle
  readonly #key: string
  readonly #token: number
  readonly #step: LeaseStep
  readonly #tags: Uint8Array | undefined

  /**
   * Creates a call that renews or ends a fill lease, which is a client's exclusive right to load a key.
   * @param tags the encoded tags of a value that was loaded but is not stored in the cache. If one of these tags was
   * invalidated since the lease was granted, the call resolves to false.
   */
  constructor(
    region: RegionHandle,
    key: string,
    token: number,
    step: LeaseStep,
    deadlineMs: number,
    tags?: Uint8Array,
  ) {
    super(deadlineMs, undefined)
    this.#region = region
    this.#key = key
    this.#token = token
    this.#step = step
    this.#tags = tags
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#key)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.lease, link)
    const tags = link.protocolVersion >= REWRITE_VERSION ? this.#tags : undefined
    const foundNothingFlag =
      this.#step === 'found-nothing' && link.streamVersion >= RECORD_VERSION ? Flag.foundNothing : 0
    const failedFlag =
      this.#step === 'failed' && link.streamVersion >= LOAD_ALONE_VERSION ? Flag.loadFailed : 0
    writeOperationStart(
      w,
      Opcode.lease,
      foundNothingFlag | failedFlag | (tags === undefined ? 0 : Flag.tags),
      0,
    )
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    w.varint(this.#token)
    w.varint(this.#step === 'renew' ? 1 : 0)
    if (tags !== undefined) w.raw(tags)
  }

  result(_slot: number, status: number, _r: ByteReader): void {
    expectStatus(status, Status.ok, Status.absent)
    this.resolve(status === Status.ok)
  }
}
