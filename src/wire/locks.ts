/**
 * The wire format of locks (docs/internals/wire-format.md, "Locks"). An *attempt* is the id of one client's request for
 * a lock. It consists of the client's random 8-byte id and a number. The attempt stays the same across retries, and
 * identifies the holder once the lock is granted.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { SESSION } from './handshake.ts'

/**
 * The longest time for which a lock is granted, in milliseconds. A partition that has lost its data grants no locks for
 * this long.
 */
export const LOCK_TTL_MS_MAX: number = 30_000

export interface Attempt {
  /** The client's random id, as 16 hex digits. */
  readonly client: string
  readonly number: number
}

/**
 * The fencing token of a lock, which rises each time the lock is granted. The token is the log position of the grant.
 * The cluster's creation time is added to the epoch, so that a new cluster issues higher tokens than its predecessor.
 */
export interface LockToken {
  readonly epoch: number
  readonly sequence: number
}

export const NO_TOKEN: LockToken = { epoch: 0, sequence: 0 }

/** Combines the epoch and sequence of a lock token into a single number. */
export function fencingToken({ epoch, sequence }: LockToken): bigint {
  return (BigInt(epoch) << 48n) | BigInt(sequence)
}

export function isSameToken(a: LockToken, b: LockToken): boolean {
  return a.epoch === b.epoch && a.sequence === b.sequence
}

export function writeAttempt(w: ByteWriter, { client, number }: Attempt): void {
  SESSION.write(w, client)
  w.varint(number)
}

export function writeToken(w: ByteWriter, { epoch, sequence }: LockToken): void {
  w.varint(epoch)
  w.varint(sequence)
}

export function readToken(r: ByteReader): LockToken {
  return { epoch: r.varint(), sequence: r.varint() }
}

/**
 * The name and address by which operators recognize a lock's holder. Both are empty if the lock was granted by a node
 * running an older version of ringcache.
 */
export interface ClientName {
  readonly name: string
  readonly address: string
}

export function writeClientName(w: ByteWriter, { name, address }: ClientName): void {
  w.text(name)
  w.text(address)
}

export function readClientName(r: ByteReader): ClientName {
  return { name: r.text(), address: r.text() }
}

/** One lock in the answer to the operation LOCKS. */
export interface ListedLock {
  /** The lock's key as stored, including the client's key prefix. */
  readonly key: string
  readonly token: LockToken
  readonly holder: Attempt
  /** The name and address of the holder. The answer has them after all locks. */
  readonly holderName?: ClientName
  /** The time until the lock expires, unless it is extended. */
  readonly leftMs: number
  readonly waiting: number
}

export function writeListedLock(w: ByteWriter, key: Uint8Array, lock: Omit<ListedLock, 'key'>): void {
  w.blob(key)
  writeToken(w, lock.token)
  writeAttempt(w, lock.holder)
  w.varint(lock.leftMs)
  w.varint(lock.waiting)
}

export function readListedLock(r: ByteReader): ListedLock {
  return {
    key: r.text(),
    token: readToken(r),
    holder: { client: SESSION.read(r), number: r.varint() },
    leftMs: r.varint(),
    waiting: r.varint(),
  }
}
