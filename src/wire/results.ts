/**
 * Encodes the results inside a RESPONSE frame (docs/internals/wire-format.md, "Results").
 *
 * ```
 * RESPONSE := type(0x82) answers:u32 result*
 * result := requestId:u32 status:u8 payload
 * ```
 * If the results were available immediately, `answers` is the number of their request frame. It is 0 for results that
 * had to wait, for example for a quorum or a lock. The payload depends on the status and the operation. The status `ok`
 * has these payloads:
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
 * | pending | see features/stores/pending-requests.ts |
 * | increment | f64: the counter's new value |
 * | getAndDelete, getAndTouch | codec:u8 value:blob; none if the operation had a condition |
 * | count | f64: the counter's new value, f64: milliseconds left or −1, u8: 1 if the counter is new |
 * | rateLimit | u8: 1 if the call passes, varints: remaining quota, ms until the quota is full, ms to wait, refused calls |
 * | atomic | see wire/atomic.ts |
 * | scan | next bucket:varint (64: the partition is finished), count:varint, stored keys:blob… |
 * | clear | varint: entries removed |
 * | invalidateTags, findPattern, findPrefix, findPending, stamps | see wire/searches.ts |
 * | stats | text: one JSON object |
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError, ERROR_KINDS, type ErrorCode, errorCodeFromWire } from '../kernel/errors.ts'
import { ROLE_TAG } from '../kernel/role-tags.ts'
import { TAG_BYTES_MAX, TAGS_MAX } from './operations.ts'

/**
 * A special value for the change count in NOTICES_ACK. It means that the client has dropped all cached answers and
 * needs no further change notices.
 */
export const TRACKS_NOTHING = 0xffff_ffff

export const Status = {
  /** The operation succeeded. The payload depends on the operation. */
  ok: 0,
  /**
   * The entry does not exist. A FETCH gets this status if the key was deleted and that delete has not reached the
   * database yet. There is no payload.
   */
  absent: 1,
  /**
   * The condition did not hold. The payload of an atomic group is the varint index of the failed check. The payload of
   * a set or delete begins with a byte:
   * - 0 means that the entry is absent.
   * - 1 is followed by the entry, as GET_ENTRY returns it.
   * - 2 is followed by the entry without its value, which is too large for this frame.
   */
  conditionFailed: 2,
  /**
   * The value is too large for this frame, and must be requested on a bulk stream. The payload is the value's length as
   * a varint. This answers get, getEntry, getAndDelete and getAndTouch, and the entry stays unchanged.
   */
  large: 3,
  /**
   * A success on a bulk stream. The payload is as for `ok`, with the value's length instead of the value. The value
   * follows in VALUE frames.
   */
  chunked: 4,
  /**
   * A FETCH has been granted the lease to load the entry. The payload is the lease token as a varint, followed by the
   * stale entry as in `conditionFailed`.
   */
  granted: 5,
  /**
   * A FETCH gets the stale entry, because another client is loading the key. The payload is encoded as in
   * `conditionFailed`.
   */
  stale: 6,
  /**
   * The client must send the operation again.
   *
   * A FETCH gets this status when it has finished waiting for another client's load. The payload is a varint
   * that the client sends back in the prefix TICKET, and a byte that is 1 if the call really waited.
   *
   * A STORE gets this status, without a payload, while another write of the key is in progress.
   */
  again: 7,
  /**
   * A notice that the client may cache a result, because the node will report when that result changes. The notice
   * precedes the result and has the same request id. The payload is a `Tracked`.
   */
  tracked: 8,
  /**
   * A notice that an answer in the client's near cache is outdated. The request id field identifies the answer by its
   * `Tracked.record` number. There is no payload.
   */
  changed: 9,
  /** A notice like `changed` that also carries the new answer: its lifetime, tags, codec and value. */
  replaced: 10,
  /**
   * A notice that the node has stopped reporting the changes of a partition. The request id field holds the partition
   * number, or −1 for all partitions. The payload is a varint, which is 0 for all regions, or else the id of a single
   * region plus 1.
   */
  forgotten: 11,
  /**
   * A notice that a tag was invalidated in a partition. The payload is the region id as a varint, followed by the tag
   * as text.
   */
  invalidated: 12,
  /**
   * A notice with the timings of the preceding result, if its operation asked for them.
   * `writeTimes` defines the payload.
   */
  timed: 13,
  /**
   * The operation was not executed, because an earlier operation that must run first may not have run yet. The client
   * must resend the refused operation. There is no payload.
   */
  early: 14,
  /**
   * A FETCH gets a value that another client has loaded, whether or not that value was stored. The payload is as for
   * GET.
   */
  passed: 15,
  /**
   * The base of the error statuses. An error has the status 0x80 plus its wire number, and its message as the payload.
   */
  error: 0x80,
} as const

/** The payload of `Status.tracked`, which describes an answer that the client may keep in its near cache. */
export interface Tracked {
  partition: number
  /** The number by which later change notices refer to this answer. */
  record: number
  /** How long the entry stays fresh, in milliseconds, or 0 if it does not expire. */
  freshMs: number
  /** How long the client may use the cached answer after the last lease renewal, in milliseconds, or 0 for no limit. */
  leaseMs: number
  tags: readonly string[]
}

/**
 * Writes the numeric fields of a `Tracked` as `partition:varint record:varint freshMs:varint leaseMs:varint`. The
 * caller appends the tags.
 */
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

/** Reads a list of tags, encoded as `count:varint text*`. Pass `count` if it has already been read. */
export function readTagList(r: ByteReader, count: number = r.varint()): readonly string[] {
  if (count === 0) return NO_TAGS
  if (count > TAGS_MAX) throw new CacheError('PROTOCOL_ERROR', `an entry has ${count} tags`)
  const tags: string[] = []
  for (let i = 0; i < count; i++) tags.push(r.text(TAG_BYTES_MAX))
  return tags
}

/**
 * Reads the roles to which an entry is restricted, which precede its tags.
 * @param count the total number of roles and tags
 */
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
 * A flag in an entry's tag count. If it is set, two varints follow the tags and give the version at which the value was
 * written. The node sets the flag if the entry's expiry has changed since that write.
 */
export const OLDER_VALUE = 0x80

/**
 * The metadata of an entry in a GET_ENTRY result. Times are wall-clock milliseconds, and 0 means that a time is not
 * set.
 */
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

/**
 * Writes a `timed` notice with two varints in microseconds: the time from the frame's arrival to the operation's start,
 * and the time from that start to the result.
 */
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

/** Reads the error of a result whose status is at least `Status.error`. `r` must be positioned after the status. */
export function readErrorResult(r: ByteReader, status: number, node: string): CacheError {
  return new CacheError(errorCodeFromWire(status - Status.error), r.text(), { node })
}

/**
 * Reads an entry's metadata, which is `version:(varint, varint) createdAt:f64 expiresAt:f64 staleAt:f64`. The tags and
 * the value follow the metadata.
 */
export function readEntryMeta(r: ByteReader): EntryMeta {
  return {
    partitionEpoch: r.varint(),
    sequence: r.varint(),
    createdAtMs: r.float64(),
    expiresAtMs: r.float64(),
    staleAtMs: r.float64(),
  }
}
