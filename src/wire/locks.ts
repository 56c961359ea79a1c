/**
 * Locks on the wire (docs/internals/wire-format.md, "Locks"). An *attempt* is one wish of one client for a lock: 8 random bytes of the
 * client, and a number. It names the wish in each repetition, and the holder of the lock afterwards.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { SESSION } from './handshake.ts'

/** Longest time for which a lock is granted, in milliseconds. Also how long none is granted after a partition was lost. */
export const LOCK_TTL_MS_MAX: number = 30_000

export interface Attempt {
  /** 16 hex digits. */
  readonly client: string
  readonly number: number
}

/** The version of the grant, with the cluster's founding time added to its epoch. It rises with each grant of a key. */
export interface LockToken {
  readonly epoch: number
  readonly sequence: number
}

export const NO_TOKEN: LockToken = { epoch: 0, sequence: 0 }

/** The token as one number. */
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

/** How operators know a client. Both are empty for a lock that an earlier release granted. */
export interface ClientName {
  readonly name: string
  readonly address: string
}

/** From this version on, the names of the holders follow the locks in the answer to LOCKS. */
export const HOLDER_NAMES_VERSION: number = 7

export function writeClientName(w: ByteWriter, { name, address }: ClientName): void {
  w.text(name)
  w.text(address)
}

export function readClientName(r: ByteReader): ClientName {
  return { name: r.text(), address: r.text() }
}

/** A lock as LOCKS lists it. */
export interface ListedLock {
  /** As stored, prefix included. */
  readonly key: string
  readonly token: LockToken
  readonly holder: Attempt
  /** Absent if the node runs an earlier release. */
  readonly holderName?: ClientName
  /** Milliseconds until it ends, unless it is extended. */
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
