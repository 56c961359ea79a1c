/**
 * The lock operations LOCK, UNLOCK, EXTEND_LOCK and LOCKS. Each try to get a lock has an id (`Attempt`), and each grant
 * has a token. Requests that change a lock carry the id or the token, which makes them safe to retry.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import {
  type Attempt,
  HOLDER_NAMES_VERSION,
  type ListedLock,
  type LockToken,
  readClientName,
  readListedLock,
  readToken,
  writeAttempt,
  writeToken,
} from '../../wire/locks.ts'
import { Opcode, writeOperationStart, writeTarget } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { requireOpcodeSupport } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

/** Identifies a lock by its region and key. */
export interface LockAddress {
  readonly region: RegionHandle
  readonly key: string
}

abstract class LockOperation<T> extends PrimaryCall<T> implements Call {
  readonly isWrite = false
  readonly operation: string
  protected readonly place: LockAddress
  protected readonly clock: Clock
  /** When the request was last sent, by the monotonic clock and the wall clock. Undefined if it was never sent. */
  sentAt: { readonly ms: number; readonly wallMs: number } | undefined

  constructor(operation: string, place: LockAddress, clock: Clock, deadlineMs: number) {
    super(deadlineMs, undefined)
    this.operation = operation
    this.place = place
    this.clock = clock
  }

  override keyOf(): string {
    return this.place.key
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.place.region, this.place.key)
  }

  /** Writes the fields with which every lock operation begins, and records the send time. */
  protected writeHeader(w: ByteWriter, opcode: Opcode, target: Target, link: Link): void {
    requireOpcodeSupport(opcode, link)
    const ms = this.clock.monotonicMs()
    this.sentAt = { ms, wallMs: this.clock.wallMs() }
    writeOperationStart(w, opcode, 0, Math.max(1, this.deadlineMs - ms))
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
  }

  abstract encode(slot: number, w: ByteWriter, target: Target, link: Link): void

  /** Builds the error for a request that may have taken effect. @param consequence what that means for the lock */
  protected outcomeUnknownError(cause: CacheError, consequence: string): CacheError {
    const { node } = cause
    return new CacheError(
      'OUTCOME_UNKNOWN',
      `the request was sent but not confirmed (${cause.message}): the lock ${quoteKey(this.place.key)} ${consequence}`,
      { cause, ...(node === undefined ? {} : { node }) },
    )
  }
}

/** How a node answers to LOCK. */
export interface Grant {
  readonly token: LockToken
  /** How long the request has waited at the node. */
  readonly waitedMs: number
}

export interface LockRequest {
  readonly attempt: Attempt
  readonly ttlMs: number
  /** The monotonic time until which the request waits for the lock. */
  readonly untilMs: number
  /** Called with a grant that nobody waits for any more. */
  readonly onUnwantedGrant: (token: LockToken) => void
}

/**
 * Requests a lock. Resolves to undefined if other clients hold it for the whole wait. If the call rejects, the client
 * does not hold the lock, and releases any grant that arrives later.
 */
export class LockCall extends LockOperation<Grant | undefined> {
  readonly #request: LockRequest
  #isGranted = false

  constructor(operation: string, place: LockAddress, clock: Clock, deadlineMs: number, request: LockRequest) {
    super(operation, place, clock, deadlineMs)
    this.#request = request
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    const { attempt, ttlMs, untilMs } = this.#request
    this.writeHeader(w, Opcode.lock, target, link)
    writeAttempt(w, attempt)
    w.varint(ttlMs)
    w.varint(Math.max(0, Math.ceil(untilMs - this.clock.monotonicMs())))
  }

  result(_slot: number, status: number, r: ByteReader): void {
    if (status === Status.again) {
      this.resolve(undefined)
      return
    }
    expectStatus(status, Status.ok)
    const grant = { token: readToken(r), waitedMs: r.varint() }
    if (!this.settled) {
      this.#isGranted = true
      this.resolve(grant)
    } else if (!this.isReadingLateResult && !this.#isGranted) {
      this.#request.onUnwantedGrant(grant.token)
    }
  }

  override reject(slot: number, error: CacheError): void {
    const isUnknown = error.code === 'OUTCOME_UNKNOWN'
    super.reject(
      slot,
      isUnknown ? new CacheError('TIMEOUT', `the lock was not granted in time`, { cause: error }) : error,
    )
  }
}

/** Releases a grant. With NO_TOKEN it cancels the attempt, whether that is still waiting or holds the lock. */
export class UnlockCall extends LockOperation<boolean> {
  readonly #attempt: Attempt
  readonly #token: LockToken

  constructor(
    operation: string,
    place: LockAddress,
    clock: Clock,
    deadlineMs: number,
    attempt: Attempt,
    token: LockToken,
  ) {
    super(operation, place, clock, deadlineMs)
    this.#attempt = attempt
    this.#token = token
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.writeHeader(w, Opcode.unlock, target, link)
    writeAttempt(w, this.#attempt)
    writeToken(w, this.#token)
  }

  result(_slot: number, status: number): void {
    expectStatus(status, Status.ok, Status.absent)
    // After a lost answer, `absent` counts as success, because the earlier request may have released the lock.
    this.resolve(status === Status.ok || this.wasLost(0))
  }

  override reject(slot: number, error: CacheError): void {
    const consequence = 'may be free, or last until its ttl has passed'
    super.reject(slot, this.wasLost(slot) ? this.outcomeUnknownError(error, consequence) : error)
  }
}

/** Resolves to whether the lock is still held by this grant. */
export class ExtendCall extends LockOperation<boolean> {
  readonly #token: LockToken

  constructor(operation: string, place: LockAddress, clock: Clock, deadlineMs: number, token: LockToken) {
    super(operation, place, clock, deadlineMs)
    this.#token = token
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.writeHeader(w, Opcode.extendLock, target, link)
    writeToken(w, this.#token)
  }

  result(_slot: number, status: number): void {
    expectStatus(status, Status.ok, Status.absent)
    this.resolve(status === Status.ok)
  }

  override reject(slot: number, error: CacheError): void {
    const consequence = 'may not have been extended: try again while its signal is not aborted'
    super.reject(slot, this.wasLost(slot) ? this.outcomeUnknownError(error, consequence) : error)
  }
}

export interface LockPage {
  /** The position at which the next page starts, or 0 after the last page. */
  readonly next: number
  readonly locks: readonly ListedLock[]
}

/** Lists the locks of one partition. */
export class ListLocksCall extends PrimaryCall<LockPage> implements Call {
  readonly isWrite = false
  readonly operation = 'locks'
  readonly #region: RegionHandle
  readonly #partition: number
  readonly #cursor: number

  constructor(region: RegionHandle, partition: number, cursor: number, deadlineMs: number) {
    super(deadlineMs, undefined)
    this.#region = region
    this.#partition = partition
    this.#cursor = cursor
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#partition)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.locks, link)
    writeOperationStart(w, Opcode.locks, 0, 0)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(this.#partition)
    w.varint(this.#cursor)
  }

  result(_slot: number, status: number, r: ByteReader, link: Link): void {
    expectStatus(status, Status.ok)
    const count = r.varint()
    const next = r.varint()
    const locks: ListedLock[] = []
    for (let left = count; left > 0; left--) locks.push(readListedLock(r))
    const hasNames = link.protocolVersion >= HOLDER_NAMES_VERSION
    this.resolve({
      next,
      locks: hasNames ? locks.map((lock) => ({ ...lock, holderName: readClientName(r) })) : locks,
    })
  }
}
