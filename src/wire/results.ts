/**
 * Encodes the results inside a RESPONSE frame (docs/internals/wire-format.md, "Results").
 *
 * ```
 * RESPONSE := type(0x82) answers:u32 result*
 * result := requestId:u32 status:u8 payload
 * ```
 * `answers` is the number of the request frame whose immediate results these are, 0 for results that had to wait (for a
 * quorum, a lock). The payload depends on the status and the operation. With `ok`:
 *
 * | operation | payload |
 * |---|---|
 * | get | codec:u8 value:blob |
 * | getEntry | entry meta, tag count:varint, tags:text…, codec:u8 value:blob |
 * | has, delete, expire, touch | none; `absent` when there was no such entry |
 * | ttl | f64: milliseconds left, −1 for an entry that does not expire |
 * | set, setUploaded | version: two varints |
 * | store, amend, their uploaded forms, storeDeletion | version, varint: 1 if the pending records fill half of their limit |
 * | settle | version; `absent` when there was no such record |
 * | pending | see server/pending-requests.ts |
 * | increment | f64: the counter's new value |
 * | getAndDelete, getAndTouch | codec:u8 value:blob; none if it had a condition |
 * | count | f64: the counter's new value, f64: milliseconds left or −1, u8: 1 if it is new |
 * | rateLimit | u8: 1 if the call passes, varints: what is left, ms until that is the limit, ms to wait, refused calls |
 * | atomic | see wire/atomic.ts |
 * | scan | next bucket:varint (64: the partition is finished), count:varint, stored keys:blob… |
 * | clear | varint: entries removed |
 * | invalidateTags, findPattern, findPrefix, findPending | see wire/searches.ts |
 * | stats | text: one JSON object |
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError, ERROR_KINDS, type ErrorCode, errorCodeFromWire } from '../kernel/errors.ts'
import { ROLE_TAG } from '../kernel/role-tags.ts'
import { TAG_BYTES_MAX, TAGS_MAX } from './operations.ts'

/**
 * In place of the number of changes in NOTICES_ACK: the client has dropped all cached answers, and needs no more
 * changes.
 */
export const TRACKS_NOTHING = 0xffff_ffff

export const Status = {
  /** Success; the payload is that of the operation. */
  ok: 0,
  /** The entry does not exist. Fetch: its deletion is pending. No payload. */
  absent: 1,
  /**
   * The condition did not hold. Set, delete: a byte 1 and the entry as GET_ENTRY returns it, a byte 2 and the entry
   * without its value when that is too large for this frame, or a byte 0 when absent. Atomic: varint index of the check
   * that failed.
   */
  conditionFailed: 2,
  /**
   * Get, getEntry: the value is too large for this frame; request it on a bulk stream. Payload: varint of its length.
   * GetAndDelete, getAndTouch: the same, and nothing was changed.
   */
  large: 3,
  /** On a bulk stream: as `ok`, but with the value's length in place of the value. The bytes follow in VALUE frames. */
  chunked: 4,
  /**
   * Fetch: the client may load the entry. Payload: varint of the token, then the stale entry as in `conditionFailed`.
   */
  granted: 5,
  /** Fetch: another client loads the entry. Payload: the stale entry, as in `conditionFailed`. */
  stale: 6,
  /**
   * Fetch: the wait is over, ask again. Payload from version 10 on: varint of the caller's ticket, and a byte 1 if the node
   * let it wait. Store: another write of the key is under way. No payload.
   */
  again: 7,
  /**
   * No result, but a note about the next one, which has the same request id: the client is notified when that answer
   * changes. Payload: see `Tracked`. Version 4, like the following ones.
   */
  tracked: 8,
  /** Not a result: an answer has changed. The number of its record stands in place of the request id. No payload. */
  changed: 9,
  /** As `changed`, with the new answer: lifetime, tags, codec and value. */
  replaced: 10,
  /**
   * Not a result: the node no longer says what changes in a partition, whose number stands in place of the request id; −1:
   * in none. Payload: varint, 0 or the region's number plus 1, if only that region is meant.
   */
  forgotten: 11,
  /** Not a result: a tag was invalidated in a partition. Payload: varint of the region, text. */
  invalidated: 12,
  /** Not a result: the times of the result before, whose operation asked for them. Payload: see `writeTimes`. Version 7. */
  timed: 13,
  /** Not carried out, because it could have overtaken an operation that it follows: send it again. No payload. Version 9. */
  early: 14,
  /** Fetch: a value that another client has loaded, and that may not be stored. Payload: as for GET. Version 10. */
  passed: 15,
  /** Lowest error status: 0x80 + the error's wire number. Payload: a string. */
  error: 0x80,
} as const

/** What `tracked` says about an answer. */
export interface Tracked {
  partition: number
  /** Names the answer when it changes. */
  record: number
  /** Milliseconds for which the entry is fresh; 0: it does not expire. */
  freshMs: number
  /** For so long it may be used after it was last renewed, in milliseconds; 0: as long as the client wants. */
  leaseMs: number
  tags: readonly string[]
}

/** partition:varint record:varint freshMs:varint leaseMs:varint; tags follow */
export function writeTracked(
  w: ByteWriter,
  partition: number,
  record: number,
  freshMs: number,
  leaseMs: number,
): void {
  w.varint(partition)
  w.varint(record)
  w.varint(freshMs)
  w.varint(leaseMs)
}

export function readTracked(r: ByteReader): Tracked {
  return {
    partition: r.varint(),
    record: r.varint(),
    freshMs: r.varint(),
    leaseMs: r.varint(),
    tags: readTagList(r),
  }
}

/** count:varint text* */
export function readTagList(r: ByteReader, count: number = r.varint()): readonly string[] {
  if (count === 0) return NO_TAGS
  if (count > TAGS_MAX) throw new CacheError('PROTOCOL_ERROR', `an entry has ${count} tags`)
  const tags: string[] = []
  for (let i = 0; i < count; i++) tags.push(r.text(TAG_BYTES_MAX))
  return tags
}

/** The roles that an entry is reserved for, which come before its tags. @param count of roles and tags together */
export function readRoleList(r: ByteReader, count: number): readonly string[] {
  if (count === 0) return NO_TAGS
  const roles: string[] = []
  while (roles.length < count) {
    const before = r.at
    const bytes = r.varint()
    if (bytes === 0 || bytes > TAG_BYTES_MAX || r.bytes[r.at] !== ROLE_TAG) {
      r.at = before
      break
    }
    const start = r.skip(bytes)
    roles.push(Buffer.from(r.bytes.subarray(start + 1, start + bytes)).toString())
  }
  return roles
}

const NO_TAGS: readonly string[] = []

/**
 * Added to the number of tags of an entry if the version of its value follows them: two varints. It does if only the expiry
 * changed since, and the client knows protocol version 4.
 */
export const OLDER_VALUE = 0x80

/** Metadata of a value in GET_ENTRY. Times are wall-clock milliseconds; 0: none. */
export interface EntryMeta {
  partitionEpoch: number
  sequence: number
  createdAtMs: number
  expiresAtMs: number
  staleAtMs: number
}

export function writeResult(w: ByteWriter, requestId: number, status: number): void {
  w.uint32(requestId)
  w.uint8(status)
}

/** Two varints, in microseconds: from the arrival of the frame to the start of the operation, and from there to its result. */
export function writeTimes(w: ByteWriter, requestId: number, queueMs: number, workMs: number): void {
  writeResult(w, requestId, Status.timed)
  w.varint(Math.round(queueMs * 1000))
  w.varint(Math.round(workMs * 1000))
}

export function readTimes(r: ByteReader): { readonly queueMs: number; readonly workMs: number } {
  return { queueMs: r.varint() / 1000, workMs: r.varint() / 1000 }
}

export function writeErrorResult(w: ByteWriter, requestId: number, code: ErrorCode, message: string): void {
  w.uint32(requestId)
  w.uint8(Status.error + ERROR_KINDS[code].wire)
  w.text(message)
}

/** The error for a status of at least `Status.error`. `r` is positioned after the status. */
export function readErrorResult(r: ByteReader, status: number, node: string): CacheError {
  return new CacheError(errorCodeFromWire(status - Status.error), r.text(), { node })
}

/** version:(varint, varint) createdAt:f64 expiresAt:f64 staleAt:f64; tags and the value follow. */
export function writeEntryMeta(w: ByteWriter, meta: EntryMeta): void {
  w.varint(meta.partitionEpoch)
  w.varint(meta.sequence)
  w.float64(meta.createdAtMs)
  w.float64(meta.expiresAtMs)
  w.float64(meta.staleAtMs)
}

export function readEntryMeta(r: ByteReader): EntryMeta {
  return {
    partitionEpoch: r.varint(),
    sequence: r.varint(),
    createdAtMs: r.float64(),
    expiresAtMs: r.float64(),
    staleAtMs: r.float64(),
  }
}
