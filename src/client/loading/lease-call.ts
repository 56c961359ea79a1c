/** LEASE: renews the lease to load an entry, or ends it. Resolves to whether the client had it. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { Flag, Opcode, writeOperationStart, writeTarget } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { needOperation, REWRITE_VERSION } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

export class LeaseCall extends PrimaryCall<boolean> implements Call {
  readonly isWrite = false
  readonly operation = 'getOrSet'
  readonly #region: RegionHandle
  readonly #key: string
  readonly #token: number
  readonly #isOver: boolean
  readonly #tags: Uint8Array | undefined

  /** @param tags of a value that is not stored, encoded. If one was invalidated since the grant, the answer is false */
  constructor(
    region: RegionHandle,
    key: string,
    token: number,
    isOver: boolean,
    deadlineMs: number,
    tags?: Uint8Array,
  ) {
    super(deadlineMs, undefined)
    this.#region = region
    this.#key = key
    this.#token = token
    this.#isOver = isOver
    this.#tags = tags
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#key)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    needOperation(Opcode.lease, link)
    const tags = link.protocolVersion >= REWRITE_VERSION ? this.#tags : undefined
    writeOperationStart(w, Opcode.lease, tags === undefined ? 0 : Flag.tags, 0)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    w.varint(this.#token)
    w.varint(this.#isOver ? 0 : 1)
    if (tags !== undefined) w.raw(tags)
  }

  result(_slot: number, status: number, _r: ByteReader): void {
    expectStatus(status, Status.ok, Status.absent)
    this.resolve(status === Status.ok)
  }
}
