/** The operations of locks: LOCK, UNLOCK, EXTEND_LOCK, LOCKS. They may be repeated, since they name the attempt or the grant. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import {
  type Attempt,
  type ListedLock,
  type LockToken,
  HOLDER_NAMES_VERSION,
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
import { needOperation } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

/** The lock of a key. */
export interface LockPlace {
  readonly region: RegionHandle
  readonly key: string
}

abstract class LockOperation<T> extends PrimaryCall<T> implements Call {
  readonly isWrite = false
  /** The primary answers. */
  readonly operation: string
  protected readonly place: LockPlace
  protected readonly clock: Clock
  /** When it was last written into a frame, by the monotonic clock and by the wall clock. Undefined: never. */
  sent: { readonly ms: number; readonly wallMs: number } | undefined

  constructor(operation: string, place: LockPlace, clock: Clock, deadlineMs: number) {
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

  /** Writes what all of them begin with. */
  protected begin(w: ByteWriter, opcode: Opcode, target: Target, link: Link): void {
    needOperation(opcode, link)
    const ms = this.clock.monotonicMs()
    this.sent = { ms, wallMs: this.clock.wallMs() }
    writeOperationStart(w, opcode, 0, Math.max(1, this.deadlineMs - ms))
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
  }

  abstract encode(slot: number, w: ByteWriter, target: Target, link: Link): void

  /** The error of a request that may have taken effect. @param fate what that means for the lock */
  protected unconfirmed(cause: CacheError, fate: string): CacheError {
    const { node } = cause
    return new CacheError(
      'OUTCOME_UNKNOWN',
      `the request was sent but not confirmed (${cause.message}): the lock ${quoteKey(this.place.key)} ${fate}`,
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

export interface LockWish {
  readonly attempt: Attempt
  readonly ttlMs: number
  /** Monotonic time until which it waits. */
  readonly untilMs: number
  /** Called with a grant that nobody waits for any more. */
  readonly unwanted: (token: LockToken) => void
}

/**
 * Resolves to undefined if others have the lock for as long as it waits. If it rejects, the client does not have the lock,
 * and gives back what it may have been granted.
 */
export class LockCall extends LockOperation<Grant | undefined> {
  readonly #wish: LockWish
  #isGranted = false

  constructor(operation: string, place: LockPlace, clock: Clock, deadlineMs: number, wish: LockWish) {
    super(operation, place, clock, deadlineMs)
    this.#wish = wish
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    const { attempt, ttlMs, untilMs } = this.#wish
    this.begin(w, Opcode.lock, target, link)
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
    } else if (!this.isLate && !this.#isGranted) {
      this.#wish.unwanted(grant.token)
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

/** Ends a grant. With NO_TOKEN the attempt gives up, whether it still waits or has the lock. */
export class UnlockCall extends LockOperation<boolean> {
  readonly #attempt: Attempt
  readonly #token: LockToken

  constructor(
    operation: string,
    place: LockPlace,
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
    this.begin(w, Opcode.unlock, target, link)
    writeAttempt(w, this.#attempt)
    writeToken(w, this.#token)
  }

  result(_slot: number, status: number): void {
    expectStatus(status, Status.ok, Status.absent)
    // An earlier request, whose answer was lost, has ended it.
    this.resolve(status === Status.ok || this.wasLost(0))
  }

  override reject(slot: number, error: CacheError): void {
    const fate = 'may be free, or last until its ttl has passed'
    super.reject(slot, this.wasLost(slot) ? this.unconfirmed(error, fate) : error)
  }
}

/** Resolves to whether the lock is still held by this grant. */
export class ExtendCall extends LockOperation<boolean> {
  readonly #token: LockToken

  constructor(operation: string, place: LockPlace, clock: Clock, deadlineMs: number, token: LockToken) {
    super(operation, place, clock, deadlineMs)
    this.#token = token
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.begin(w, Opcode.extendLock, target, link)
    writeToken(w, this.#token)
  }

  result(_slot: number, status: number): void {
    expectStatus(status, Status.ok, Status.absent)
    this.resolve(status === Status.ok)
  }

  override reject(slot: number, error: CacheError): void {
    const fate = 'may not have been extended: try again while its signal is not aborted'
    super.reject(slot, this.wasLost(slot) ? this.unconfirmed(error, fate) : error)
  }
}

export interface LockPage {
  /** The number from which to continue; 0: these were the last. */
  readonly next: number
  readonly locks: readonly ListedLock[]
}

/** Lists the locks of one partition. */
export class ListLocksCall extends PrimaryCall<LockPage> implements Call {
  readonly isWrite = false
  readonly operation = 'locks'
  readonly #region: RegionHandle
  readonly #partition: number
  readonly #from: number

  constructor(region: RegionHandle, partition: number, from: number, deadlineMs: number) {
    super(deadlineMs, undefined)
    this.#region = region
    this.#partition = partition
    this.#from = from
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, this.#partition)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    needOperation(Opcode.locks, link)
    writeOperationStart(w, Opcode.locks, 0, 0)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(this.#partition)
    w.varint(this.#from)
  }

  result(_slot: number, status: number, r: ByteReader, link: Link): void {
    expectStatus(status, Status.ok)
    const count = r.varint()
    const next = r.varint()
    const locks: ListedLock[] = []
    for (let left = count; left > 0; left--) locks.push(readListedLock(r))
    const hasNames = link.protocolVersion >= HOLDER_NAMES_VERSION
    this.resolve({ next, locks: hasNames ? locks.map((lock) => ({ ...lock, holderName: readClientName(r) })) : locks })
  }
}
