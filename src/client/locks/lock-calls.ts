/**
 * The lock operations LOCK, UNLOCK, EXTEND_LOCK and LOCKS. Each try to get a lock has an id (`Attempt`), and each grant
 * has a token. Requests that change a lock carry the id or the token, which makes them safe to retry.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import {
  type Attempt,
  type ListedLock,
  type LockToken,
  readClientName,
  readListedLock,
  readToken,
  writeAttempt,
  writeToken,
} from '../../wire/locks.ts'
import { Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type CallDescription, DescribedCall } from '../calls/described-call.ts'
import type { RegionHandle } from '../calls/target.ts'
import { type Moment, now } from './lock.ts'

/** Identifies a lock by its region and key. */
export interface LockAddress {
  readonly region: RegionHandle
  readonly key: string
}

/** What all calls on one lock have in common. */
export interface LockCallBasis extends LockAddress {
  /** The method that the application called. */
  readonly operation: string
  readonly clock: Clock
  readonly deadlineMs: number
}

/** How a node answers to LOCK. */
export interface Grant {
  readonly token: LockToken
  /** How long the request has waited at the node. */
  readonly waitedMs: number
  /** When the request was last sent. */
  readonly sentAt: Moment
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
export function lockCall(basis: LockCallBasis, request: LockRequest): DescribedCall<Grant | undefined> {
  let sentAt: Moment
  let isGranted = false
  return callOnLock(basis, {
    opcode: Opcode.lock,
    write(w) {
      sentAt = now(basis.clock)
      writeAttempt(w, request.attempt)
      w.varint(request.ttlMs)
      w.varint(Math.max(0, Math.ceil(request.untilMs - sentAt.ms)))
    },
    otherStatus: Status.again,
    read(r, { status, call }) {
      if (status === Status.again) return undefined
      const grant = { token: readToken(r), waitedMs: r.varint(), sentAt }
      if (!call.settled) isGranted = true
      else if (!call.isReadingLateResult && !isGranted) request.onUnwantedGrant(grant.token)
      return grant
    },
    explain: (error) =>
      error.code === 'OUTCOME_UNKNOWN'
        ? new CacheError('TIMEOUT', 'the lock was not granted in time', { cause: error })
        : error,
  })
}

/** Releases a grant. With NO_TOKEN it cancels the attempt, whether that is still waiting or holds the lock. */
export function unlockCall(basis: LockCallBasis, attempt: Attempt, token: LockToken): DescribedCall<boolean> {
  return callOnLock(basis, {
    opcode: Opcode.unlock,
    write(w) {
      writeAttempt(w, attempt)
      writeToken(w, token)
    },
    otherStatus: Status.absent,
    // After a lost answer, `absent` counts as success, because the earlier request may have released the lock.
    read: (_r, { status, call }) => status === Status.ok || call.wasLost(0),
    explain: (error, wasLost) =>
      wasLost ? unconfirmedError(error, basis.key, 'may be free, or last until its ttl has passed') : error,
  })
}

/** Extends a lock. Resolves to when the request was last sent, or to undefined if this grant no longer holds the lock. */
export function extendCall(basis: LockCallBasis, token: LockToken): DescribedCall<Moment | undefined> {
  const consequence = 'may not have been extended: try again while its signal is not aborted'
  let sentAt: Moment
  return callOnLock(basis, {
    opcode: Opcode.extendLock,
    write(w) {
      sentAt = now(basis.clock)
      writeToken(w, token)
    },
    otherStatus: Status.absent,
    read: (_r, { status }) => (status === Status.ok ? sentAt : undefined),
    explain: (error, wasLost) => (wasLost ? unconfirmedError(error, basis.key, consequence) : error),
  })
}

export interface LockPage {
  /** The position at which the next page starts, or 0 after the last page. */
  readonly next: number
  readonly locks: readonly ListedLock[]
}

/** Lists the locks of one partition. */
export function describeLockPage(
  region: RegionHandle,
  partition: number,
  cursor: number,
): CallDescription<LockPage> {
  return {
    operation: 'locks',
    opcode: Opcode.locks,
    region,
    at: partition,
    write: (w) => w.varint(cursor),
    read(r) {
      const count = r.varint()
      const next = r.varint()
      const locks: ListedLock[] = []
      for (let left = count; left > 0; left--) locks.push(readListedLock(r))
      return { next, locks: locks.map((lock) => ({ ...lock, holderName: readClientName(r) })) }
    },
  }
}

/** Creates a call to the primary of the lock's key. Each attempt tells the node how much time is left. */
function callOnLock<T>(
  { operation, region, key, clock, deadlineMs }: LockCallBasis,
  description: Omit<CallDescription<T>, 'operation' | 'region' | 'at'>,
): DescribedCall<T> {
  return new DescribedCall(
    { deadlineMs, timeoutMs: 0 },
    {
      operation,
      key,
      region,
      at: key,
      timeoutMs: () => Math.max(1, deadlineMs - clock.monotonicMs()),
      ...description,
    },
  )
}

/** Builds the error for a request that may have taken effect. @param consequence what that means for the lock */
function unconfirmedError(cause: CacheError, key: string, consequence: string): CacheError {
  const text = `the request was sent but not confirmed (${cause.message}): the lock ${quoteKey(key)} ${consequence}`
  return new CacheError('OUTCOME_UNKNOWN', text, { cause, node: cause.node })
}
