/**
 * The general form of a call of one operation. A `CallDescription` says where the operation goes, how its request is
 * written and how its answer is read, and `DescribedCall` does the rest.
 *
 * A description costs a few closures. So reads and writes of entries, which are hot paths, have classes of their own.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import {
  Flag,
  type Opcode,
  ReadCode,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type Deadline, OneCall } from './call.ts'
import { OperationId } from './operation-ids.ts'
import type { Call, Link } from './pending.ts'
import { expectStatus } from './read-call.ts'
import type { RegionHandle, Target } from './target.ts'

/**
 * The functions that route and write run again for each attempt, because the topology may have changed. They may throw a
 * CacheError to fail the attempt.
 */
export interface CallDescription<T> {
  /** The method that the application called, for errors and traces. */
  readonly operation: string
  /** The key that errors name. */
  readonly key?: string
  readonly opcode: Opcode
  /** Whether the call fails with OUTCOME_UNKNOWN if an attempt got no answer. */
  readonly isWrite?: boolean
  /** Whether the request has an operation id, which it needs if it is not safe to repeat. */
  readonly hasOperationId?: boolean
  /** A ReadCode that says which replicas may answer. By default the primary answers. */
  readonly readKind?: number
  /** The node to ask regardless of the topology. */
  readonly link?: Link | undefined
  readonly region: RegionHandle
  /** Where the request goes: a key of the region, a partition, or a function that fills in the target. */
  readonly at: string | number | ((target: Target) => void)
  /**
   * How the request names its target. `key` and `partition` follow the region's id and the partition's epoch. The default
   * is `key` if `at` is a key, and otherwise `partition`.
   */
  readonly address?: 'key' | 'partition' | 'region' | 'none'
  readonly flags?: number | ((target: Target) => number)
  /** Returns the timeout to send instead of the one in the call's `Deadline`. */
  timeoutMs?(): number
  /** Writes the fields that follow the address and the operation id. */
  write?(w: ByteWriter, target: Target, link: Link): void
  /** The status besides `ok` that an answer may have. */
  readonly otherStatus?: number
  /**
   * Consumes the payload of an answer, even if the call has settled. Returns the result, or a promise if the result
   * needs an encryption key that must be fetched first. That promise must not reject.
   * @throws CacheError PROTOCOL_ERROR if the payload is malformed
   */
  read(r: ByteReader, answer: NodeAnswer): T | Promise<T>
  /** Returns the error to report. `wasLost` says that an attempt got no answer, and so may have taken effect. */
  explain?(error: CacheError, wasLost: boolean): CacheError
}

interface NodeAnswer {
  readonly status: number
  readonly link: Link
  readonly call: Pick<OneCall<unknown>, 'settled' | 'isReadingLateResult' | 'wasLost'>
}

export class DescribedCall<T> extends OneCall<T> implements Call {
  readonly operation: string
  readonly isWrite: boolean
  readonly readKind: number
  readonly lane: Call['lane'] = 'operations'
  readonly slots = 1
  /** Whether an attempt has been written into a frame. */
  wasSent = false
  readonly #description: CallDescription<T>
  readonly #timeoutMs: number
  #id: OperationId | undefined

  constructor(deadline: Deadline, description: CallDescription<T>) {
    super(deadline.deadlineMs, description.link)
    this.operation = description.operation
    this.isWrite = description.isWrite ?? false
    this.readKind = description.readKind ?? ReadCode.primary
    this.#description = description
    this.#timeoutMs = deadline.timeoutMs
  }

  override keyOf(): string | undefined {
    return this.#description.key
  }

  locate(_slot: number, target: Target): void {
    const { region, at } = this.#description
    if (typeof at === 'string') target.setKey(region, at)
    else if (typeof at === 'number') target.setPartition(region, at)
    else at(target)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    const description = this.#description
    const { opcode, at, address = typeof at === 'string' ? 'key' : 'partition' } = description
    const flags =
      typeof description.flags === 'function' ? description.flags(target) : (description.flags ?? 0)
    if (description.hasOperationId === true) this.#id ??= new OperationId(link.ids)
    const session = this.#id?.sessionFor(link.ids)
    const timeoutMs = description.timeoutMs?.() ?? this.#timeoutMs
    writeOperationStart(w, opcode, session === undefined ? flags : flags | Flag.session, timeoutMs)
    if (address === 'key')
      writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    else if (address !== 'none') w.varint(target.regionId)
    if (address === 'partition') {
      w.varint(target.partitionEpoch)
      w.varint(target.partition)
    }
    if (this.#id !== undefined) writeOperationId(w, this.#id.counter, session)
    description.write?.(w, target, link)
    this.wasSent = true
  }

  result(_slot: number, status: number, r: ByteReader, link: Link): void {
    expectStatus(status, Status.ok, this.#description.otherStatus)
    const outcome = this.#description.read(r, { status, link, call: this })
    if (!this.isReadingLateResult) this.#id?.finish()
    if (outcome instanceof Promise) void outcome.then((value) => this.resolve(value))
    else this.resolve(outcome)
  }

  override reject(slot: number, error: CacheError): void {
    this.#id?.finish()
    super.reject(slot, this.#description.explain?.(error, this.wasLost(slot)) ?? error)
  }
}
