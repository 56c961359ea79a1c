/**
 * Encodes the operations inside a REQUEST frame (docs/internals/wire-format.md, "Operations").
 *
 * ```
 * REQUEST := type(0x02) frameNumber:u32 firstRequestId:u32 firstIncomplete:varint operation*
 * operation := prefix* opcode:u8 flags:u8 [timeoutMs:varint] body
 * prefix := TIMED | FOLLOWS distance:varint | RECORD counter:varint [session] | BEFORE mark:varint tag:text | TICKET token:varint
 * ```
 * The n-th operation of a frame has request id `firstRequestId + n` (mod 2^32). `firstIncomplete` is the session's
 * watermark: every write with a smaller counter is finished at the client.
 *
 * The reader fills one reusable `Operation`. Keys and values stay in the frame, as offsets. Neither side allocates
 * memory per operation.
 */

import { ByteReader, type ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { KEY_BYTES_MAX } from '../kernel/key.ts'
import { ROLE_TAG, type RoleTags } from '../kernel/role-tags.ts'
import { beginFrame, FRAME_HEADROOM, FrameType } from './frames.ts'
import { SESSION } from './handshake.ts'

/** operation-specs.ts has a row for each. */
export const Opcode = {
  get: 0x01,
  getEntry: 0x02,
  has: 0x03,
  ttl: 0x04,
  /** Reads an entry, or gets the lease to load it. */
  fetch: 0x05,
  /** Renews or ends the lease to load an entry. */
  lease: 0x06,
  set: 0x10,
  /** A set whose value was uploaded on a bulk stream. */
  setUploaded: 0x11,
  delete: 0x12,
  expire: 0x13,
  touch: 0x14,
  increment: 0x15,
  atomic: 0x16,
  /** A set with a grace period, or with the lease to load the entry. */
  fill: 0x17,
  /** A fill whose value was uploaded on a bulk stream. */
  fillUploaded: 0x18,
  /** Stores a value in another form, and keeps all else of its entry. */
  rewrite: 0x19,
  /** A rewrite whose value was uploaded on a bulk stream. */
  rewriteUploaded: 0x1a,
  scan: 0x20,
  clear: 0x21,
  stats: 0x22,
  /** Invalidates tags in one partition. */
  invalidate: 0x23,
  /** Passes messages on to the subscriptions of a channel. */
  publish: 0x24,
  subscribe: 0x25,
  unsubscribe: 0x26,
  /** Reads what changed after a position in the log (wire/watching.ts). */
  watch: 0x27,
  /** Locks (wire/locks.ts). */
  lock: 0x29,
  unlock: 0x2a,
  extendLock: 0x2b,
  /** Lists the locks of one partition. */
  locks: 0x2c,
  /** Invalidates tags in many partitions of one node (wire/searches.ts). */
  invalidateTags: 0x2d,
  /** Tells which partitions have keys that match a pattern. */
  findPattern: 0x2e,
  /** Tells which partitions have keys with a prefix. */
  findPrefix: 0x2f,
  /** Deletes an entry and returns its value. */
  getAndDelete: 0x30,
  /** Changes the expiry of an entry and returns its value. */
  getAndTouch: 0x31,
  /** Changes a counter, and returns its expiry and whether it is new. */
  count: 0x32,
  /** Decides whether a call passes a rate limit. */
  rateLimit: 0x33,
  /** Changes an entry, and leaves a pending record for its database (wire/pending.ts). */
  store: 0x34,
  /** A store whose value was uploaded on a bulk stream. */
  storeUploaded: 0x35,
  /** A store of a deletion. */
  storeDeletion: 0x36,
  /** Changes or removes a pending record. */
  settle: 0x37,
  /** Lists pending records of one partition. */
  pending: 0x38,
  /** Tells which partitions have pending records. */
  findPending: 0x39,
  /** Reads the changes that travel to other sites (wire/site-requests.ts). */
  feed: 0x3a,
  /** Applies changes of another site, in many partitions of one node. */
  import: 0x3b,
  /** Applies one change whose value was uploaded on a bulk stream. */
  importUploaded: 0x3c,
  /** Records that tags are about to be invalidated. */
  announce: 0x3d,
  /** Invalidates announced tags in many partitions of one node. Without tags it clears the region. */
  invalidateAnnounced: 0x3e,
  /** Announces the tag invalidations of another site, or notes that they are done. */
  importTags: 0x3f,
  /** Lists the announced tag invalidations, from which values of another site get their stamps. */
  announcements: 0x40,
  /** Sends an entry to the other sites again. */
  copy: 0x41,
  siteStatus: 0x42,
  /** A store of some members of a row. It replaces only a record whose members it has, too. */
  amend: 0x43,
  /** An amend whose value was uploaded on a bulk stream. */
  amendUploaded: 0x44,
  /** Removes a pending record, and caches the row as the database has stored it. */
  settleRow: 0x45,
  /** An operation that was cancelled before it was sent. No result is returned. */
  none: 0x7f,
} as const
export type Opcode = (typeof Opcode)[keyof typeof Opcode]

/** Before an operation: the node follows its result with its times (`Status.timed`). Protocol version 7. */
export const TIMED = 0x7e
/** Before an operation: it must not overtake the one so many request ids earlier (`Status.early`). */
export const FOLLOWS = 0x7d
export const FOLLOWS_VERSION = 9
/** Before an operation: the node logs its answer even if it changes nothing, so that others may follow it. */
export const RECORD = 0x7c
/**
 * Before a write: its client made it before the invalidation with this invalidation stamp, or else the last one of this
 * tag.
 */
export const BEFORE = 0x7b
/** Before a FETCH: the ticket that its caller got when it had to wait. */
export const TICKET = 0x7a
/** The protocol version that has RECORD, BEFORE and TICKET, and their parts of results. */
export const RECORD_VERSION = 10

/** The invalidation stamp of BEFORE for a DELETE that spares no entry for its write stamp. */
export const BEFORE_ALL: number = 2 ** 48

export function writeBefore(w: ByteWriter, stampOrTag: number | string): void {
  w.uint8(BEFORE)
  w.varint(typeof stampOrTag === 'number' ? stampOrTag : 0)
  w.text(typeof stampOrTag === 'string' ? stampOrTag : '')
}

export function readBefore(r: ByteReader, op: Operation): void {
  op.beforeStamp = r.varint()
  const tag = r.blob()
  // A copy, because the frame may be lent.
  op.beforeTag = tag.length === 0 ? undefined : Uint8Array.from(tag)
}

/** Whether the operation stores a value that it contains. */
export function hasInlineValue(opcode: number): boolean {
  const { set, fill, rewrite, store, amend, settleRow } = Opcode
  return (
    opcode === set ||
    opcode === fill ||
    opcode === rewrite ||
    opcode === store ||
    opcode === amend ||
    opcode === settleRow
  )
}

const WITH_GRACE: ReadonlySet<number> = new Set([
  Opcode.fill,
  Opcode.fillUploaded,
  Opcode.store,
  Opcode.storeUploaded,
  Opcode.amend,
  Opcode.amendUploaded,
  Opcode.settle,
  Opcode.settleRow,
])

/** Whether the operation gives its entry a grace period. */
export function hasGrace(opcode: number): boolean {
  return WITH_GRACE.has(opcode)
}

/** Whether the operation is a SET with TTL_KEPT. */
export function keepsExpiry({ opcode, ttlMs }: Operation): boolean {
  return ttlMs === TTL_KEPT && (opcode === Opcode.set || opcode === Opcode.setUploaded)
}

/** Bits of `flags`. Each names the operations it applies to. */
export const Flag = {
  /** Any: a timeout follows. Otherwise HELLO's applies. */
  timeout: 0x01,
  /**
   * Writes: a time to live follows. Otherwise, set and increment of a new counter use the region's; other writes keep
   * the entry's.
   */
  ttl: 0x02,
  /** Writes: two bits, `Durability`. */
  durability: 0x0c,
  /** Set, delete, getAndDelete, getAndTouch, count: two bits, `Condition`. */
  condition: 0x30,
  /** Set: tags follow. Reads: further tags to check follow; version 2. */
  tags: 0x40,
  /** Delete: keeps the entry as a stale one for its grace period; version 2. Scan: lists stale entries and loads, too; version 6. */
  stale: 0x40,
  /** Clear: only in the other sites of the region. Version 7. */
  elsewhere: 0x40,
  /** Writes: the operation id belongs to another session of this client; its id follows. */
  session: 0x80,
  /** Get, getEntry, fetch: the client caches the answer, and is notified when it changes. Version 4. */
  track: 0x02,
  /** With `track`: the client is sent the new value. */
  update: 0x80,
  /** Without `track`: as `track` if the key is hot. Version 7; earlier nodes ignore it. */
  trackIfHot: 0x80,
  /** Reads: three bits, `ReadKind`. */
  read: 0x1c,
  /** Reads: may return a stale entry, or one from a node without recent contact. */
  allowStale: 0x20,
  /** Lease, at its end: the loader has found nothing. Version 10. */
  foundNothing: 0x20,
  /** Subscribe: a weight follows. Version 10. */
  weight: 0x40,
  /** Publish: leaves out the subscriptions to patterns. Version 10. */
  withoutPatterns: 0x40,
} as const

/** 0: the region's setting. */
export const DurabilityCode = { region: 0, one: 1, quorum: 2, all: 3 } as const
export const ConditionCode = { none: 0, absent: 1, present: 2, version: 3 } as const
/** What FETCH does if there is no fresh entry, or even if there is. */
export const FetchMode = {
  /** Returns the fresh entry; otherwise grants the lease to load it, or waits for whoever has it. */
  load: 0,
  /** As `load`, but grants the lease although the entry is fresh. */
  reload: 1,
  /** Grants the lease if nobody has it, and never waits. */
  refresh: 2,
} as const
/** What the name of a subscription means. */
export const NameKind = { channel: 0, pattern: 1 } as const
/** How a rate limit counts (docs/guide/locks-messages-rate-limits.md). */
export const LimitAlgorithm = { fixed: 0, sliding: 1, tokenBucket: 2 } as const
/** The u32 that begins the stored state of a rate limit, so that other bytes are not taken for one. */
export const LIMIT_MARK: number = 0x726c_0001
/** 0: the region's setting. */
export const ReadCode = {
  region: 0,
  primary: 1,
  replica: 2,
  nearest: 3,
  majority: 4,
  linearizable: 5,
  /** As `majority`, but reads the pending record of the key instead of its entry. Protocol version 7. */
  record: 6,
} as const

/** Whether only the primary answers. @param readKind a ReadCode other than `region` */
export function isOfPrimary(readKind: number): boolean {
  return readKind !== ReadCode.replica && readKind !== ReadCode.nearest
}

/**
 * Encoding of a value's bytes: the low three bits of the codec byte. Bit 3 (0x08): the bytes are a varint of the raw
 * length, then an LZ4 block. Nodes store the byte with the value and interpret only `counter`.
 */
export const Codec = {
  bytes: 0,
  msgpack: 1,
  json: 2,
  text: 3,
  counter: 4,
  custom: 5,
  /** Encrypted by the client (client/codecs/encrypted-value.ts), with the codec of the value inside. */
  encrypted: 6,
  /** No value, in a FILL with a token (the load found nothing) or a pending record (a deletion). Protocol version 7. */
  none: 7,
  lz4: 0x08,
  mask: 0x07,
} as const

/**
 * Added to the epoch of a condition that names the version of a value instead of that of an entry. Protocol version 4. No
 * epoch is as high.
 */
export const OF_VALUE = 0x1_0000_0000
/** The protocol version from which on clients know versions of values. */
export const VALUES_VERSION = 4
/** The protocol version from which on clients know roles among the tags of an entry. */
export const ROLES_VERSION = 5
/** The protocol version from which on clients know pending records. */
export const STORES_VERSION = 7
/** The protocol version from which on clients know sites. */
export const SITES_VERSION = 7

/** Longest time to live, in milliseconds: 100 years. */
export const TTL_MS_MAX: number = 100 * 365.25 * 86_400_000
/** In place of the time to live of a SET: the entry expires when the fresh entry that it replaces would have, or else never. */
export const TTL_KEPT: number = 2 ** 42
export const TTL_KEPT_VERSION = 10
export const TAGS_MAX: number = 64
/** Most tags of one INVALIDATE_TAGS. */
export const INVALIDATED_TAGS_MAX: number = 1024
export const TAG_BYTES_MAX: number = 256

/**
 * One operation read from a frame. Offsets are into the frame's body. Fields that the opcode does not use hold old
 * values.
 */
export class Operation {
  /** The client's protocol version. The same for the whole stream. */
  clientVersion = 0
  /** Roles of the caller, for entries that are reserved for some. */
  roles: RoleTags
  /** Reads: one of the tags that it names has made the entry stale. Set when the entry is looked up. */
  isStaleByTag = false
  /** Reads: the invalidation stamp of a tag that it names has made the entry stale or absent. Set likewise. */
  hasInvalidationStamp = false
  /** Whether it has the prefix RECORD. A read then has a `counter` and a `session`, like a write. */
  isRecorded = false
  /** The invalidation stamp of its prefix BEFORE; −1: none. */
  beforeStamp = -1
  /** The tag of that prefix, which counts in place of the invalidation stamp. */
  beforeTag: Uint8Array | undefined = undefined
  /** Fetch: its prefix TICKET; 0: none. */
  ticket = 0
  opcode = 0
  flags = 0
  /** Milliseconds; 0: the stream's timeout. */
  timeoutMs = 0
  regionId = 0
  /** The partition's epoch known to the client; 0: not given. */
  partitionEpoch = 0
  keyStart = 0
  keyEnd = 0
  /** Writes: the operation's number in its session; 0: none, never retried. */
  counter = 0
  /** Writes: the session of the operation id if it is not the stream's, else ''. */
  session = ''
  /** −1: not given. 0: no expiry. */
  ttlMs = -1
  /** With OF_VALUE: of the value. */
  conditionEpoch = 0
  conditionSequence = 0
  /** Amend: the version of the value of the record that it replaces. 0: none. */
  replacedEpoch = 0
  replacedSequence = 0
  /** Set: tags are in [tagsStart, tagsEnd), each a varint length and bytes. */
  tagCount = 0
  /** How many of the tags are roles that the entry is reserved for (kernel/role-tags.ts). They come first. */
  roleCount = 0
  tagsStart = 0
  tagsEnd = 0
  codec = 0
  valueStart = 0
  valueEnd = 0
  uploadId = 0
  /** Fill: how long the entry stays available as a stale one. Invalidate: at most; 0: not at all. */
  graceMs = 0
  /** Fill, lease: the lease to load the entry; 0: none. */
  token = 0
  /**
   * Fetch: a FetchMode. Subscribe, watch: a NameKind. Count: 1 restarts the time to live. Rate limit: a LimitAlgorithm.
   * Settle: a SettleMode. Pending: the states of the records.
   */
  mode = 0
  /** Subscribe, unsubscribe: the subscription's number on its stream. */
  subscription = 0
  /** Subscribe: the number of subscribers that it stands for. */
  weight = 0
  /**
   * Fetch: the longest time that loading may take. Lease: 0 ends it. Watch: how long to wait for a change. Lock: for the
   * lock. Pending: the least age of the records.
   */
  leaseMs = 0
  /** Increment, count. */
  by = 0
  initial = 0
  /** Count: a step down ends here. */
  floor = 0
  /** Rate limit: how much passes in a window. */
  limit = 0
  windowMs = 0
  /** Rate limit: how much the call takes of it. */
  cost = 0
  /** Rate limit: how long all calls are refused after one that exceeds it. */
  blockMs = 0
  /** Scan and clear: the partition's number in the cluster. */
  partition = 0
  /** Scan: the first of the 64 buckets to return. Pending: the first hash. */
  bucket = 0
  /** Scan: stop after the bucket that exceeds this many bytes of keys. */
  bytesMax = 0
  /** Scan: a glob pattern; clear: a key prefix (empty: everything). Uploaded import: its request. Announced tags: the announcement. Amend: its note. */
  patternStart = 0
  patternEnd = 0
  /**
   * Atomic: number of operations that follow; `readOperation` reads them one by one. Publish: number of messages in
   * [valueStart, valueEnd). Watch: number of positions there. Searches: of partitions. Locks: how many to pass over.
   */
  count = 0

  get durability(): number {
    return (this.flags & Flag.durability) >> 2
  }
  get condition(): number {
    return (this.flags & Flag.condition) >> 4
  }
  get readKind(): number {
    return (this.flags & Flag.read) >> 2
  }
}

/** Writes the header of a REQUEST into a cleared writer. */
export function beginRequest(
  w: ByteWriter,
  frameNumber: number,
  firstRequestId: number,
  firstIncomplete: number,
): void {
  beginFrame(w, FrameType.request)
  w.uint32(frameNumber)
  w.uint32(firstRequestId)
  w.varint(firstIncomplete)
}

/** Sets the number of a finished REQUEST to 0, which asks for no RESPONSE without results. */
export function unnumberRequest(message: Uint8Array): void {
  message.fill(0, FRAME_HEADROOM + 1, FRAME_HEADROOM + 5)
}

export function writeFollows(w: ByteWriter, requestId: number, earlierId: number): void {
  w.uint8(FOLLOWS)
  w.varint((requestId - earlierId) >>> 0)
}

/** @param id of a read. A write has its own. */
export function writeRecord(
  w: ByteWriter,
  id?: { readonly counter: number; readonly session: string },
): void {
  w.uint8(RECORD)
  w.varint(id?.counter ?? 0)
  if (id !== undefined) SESSION.write(w, id.session)
}

/** Reads what follows the byte RECORD. */
export function readRecord(r: ByteReader, op: Operation): void {
  op.isRecorded = true
  op.counter = r.varint()
  op.session = op.counter > 0 ? SESSION.read(r) : ''
}

/** Writes opcode, flags and timeout. Call it before the body. `timeoutMs` 0: the stream's timeout. */
export function writeOperationStart(w: ByteWriter, opcode: Opcode, flags: number, timeoutMs: number): void {
  w.uint8(opcode)
  if (timeoutMs > 0) {
    w.uint8(flags | Flag.timeout)
    w.varint(Math.ceil(timeoutMs))
  } else {
    w.uint8(flags)
  }
}

/** Writes region, epoch and key: the start of every body that names a key. */
export function writeTarget(
  w: ByteWriter,
  regionId: number,
  partitionEpoch: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
): void {
  w.varint(regionId)
  w.varint(partitionEpoch)
  w.varint(keyEnd - keyStart)
  w.raw(key, keyStart, keyEnd)
}

/** Writes the id of a write. `session` only with `Flag.session`. */
export function writeOperationId(w: ByteWriter, counter: number, session?: string): void {
  if (session !== undefined) SESSION.write(w, session)
  w.varint(counter)
}

/** Reads the next operation. @throws CacheError PROTOCOL_ERROR when it is malformed */
export function readOperation(r: ByteReader, op: Operation): void {
  op.opcode = r.uint8()
  op.flags = r.uint8()
  op.timeoutMs = op.flags & Flag.timeout ? r.varint() : 0
  op.roleCount = 0
  switch (op.opcode) {
    case Opcode.get:
    case Opcode.getEntry:
    case Opcode.has:
    case Opcode.ttl:
      readTarget(r, op)
      readTags(r, op)
      return
    case Opcode.fetch:
      readTarget(r, op)
      readTags(r, op)
      op.mode = r.uint8()
      op.leaseMs = r.varint()
      return
    case Opcode.lease:
      readTarget(r, op)
      op.token = r.varint()
      op.leaseMs = r.varint()
      op.codec = Codec.none
      op.valueStart = op.valueEnd = 0
      readTags(r, op)
      return
    case Opcode.set:
    case Opcode.rewrite:
      readWrite(r, op)
      readCondition(r, op)
      readTags(r, op)
      op.codec = r.uint8()
      readValue(r, op)
      return
    case Opcode.setUploaded:
    case Opcode.rewriteUploaded:
      readWrite(r, op)
      readCondition(r, op)
      readTags(r, op)
      op.codec = r.uint8()
      op.uploadId = r.uint32()
      return
    case Opcode.fill:
    case Opcode.fillUploaded:
      readWrite(r, op)
      readCondition(r, op)
      readTags(r, op)
      op.graceMs = r.varint()
      op.token = r.varint()
      op.codec = r.uint8()
      if (op.opcode === Opcode.fill) readValue(r, op)
      else op.uploadId = r.uint32()
      return
    case Opcode.store:
    case Opcode.storeUploaded:
    case Opcode.amend:
    case Opcode.amendUploaded:
    case Opcode.settle:
    case Opcode.settleRow:
      readWrite(r, op)
      readCondition(r, op)
      readTags(r, op)
      op.graceMs = r.varint()
      if (op.opcode === Opcode.amend || op.opcode === Opcode.amendUploaded) {
        readPattern(r, op)
        op.replacedEpoch = r.varint()
        op.replacedSequence = r.varint()
      }
      if (op.opcode === Opcode.settle) op.mode = r.uint8()
      else op.codec = r.uint8()
      if (hasInlineValue(op.opcode)) readValue(r, op)
      else if (op.opcode !== Opcode.settle) op.uploadId = r.uint32()
      return
    case Opcode.pending:
    case Opcode.findPending:
      op.regionId = r.varint()
      if (op.opcode === Opcode.findPending) readNumbers(r, op, 2)
      else {
        op.partitionEpoch = r.varint()
        op.partition = r.varint()
        op.bucket = r.varint()
      }
      op.mode = r.uint8()
      op.leaseMs = r.varint()
      return
    case Opcode.delete:
    case Opcode.storeDeletion:
    case Opcode.getAndDelete:
    case Opcode.getAndTouch:
      readWrite(r, op)
      readCondition(r, op)
      return
    case Opcode.expire:
    case Opcode.touch:
      readWrite(r, op)
      return
    case Opcode.increment:
      readWrite(r, op)
      op.by = r.float64()
      op.initial = r.float64()
      return
    case Opcode.count:
      readWrite(r, op)
      readCondition(r, op)
      op.by = r.float64()
      op.initial = r.float64()
      op.floor = r.float64()
      op.mode = r.uint8()
      return
    case Opcode.rateLimit:
      readWrite(r, op)
      op.mode = r.uint8()
      op.limit = r.varint()
      op.windowMs = r.varint()
      op.cost = r.varint()
      op.blockMs = r.varint()
      return
    case Opcode.atomic:
      readWrite(r, op)
      op.count = r.varint()
      return
    case Opcode.scan:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.bucket = r.varint()
      op.bytesMax = r.varint()
      readPattern(r, op)
      return
    case Opcode.clear:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.session = op.flags & Flag.session ? SESSION.read(r) : ''
      op.counter = r.varint()
      readPattern(r, op)
      return
    case Opcode.invalidate:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.session = op.flags & Flag.session ? SESSION.read(r) : ''
      op.counter = r.varint()
      op.graceMs = r.varint()
      readTags(r, op)
      return
    case Opcode.feed:
    case Opcode.import:
    case Opcode.announce:
    case Opcode.importTags:
    case Opcode.announcements:
    case Opcode.copy:
    case Opcode.siteStatus:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      readValue(r, op)
      return
    case Opcode.importUploaded:
      readWrite(r, op)
      op.patternStart = r.skip(r.varint())
      op.patternEnd = r.at
      op.uploadId = r.uint32()
      return
    case Opcode.invalidateTags:
    case Opcode.invalidateAnnounced:
      op.regionId = r.varint()
      readNumbers(r, op, 2)
      op.graceMs = r.varint()
      readTags(r, op, INVALIDATED_TAGS_MAX)
      if (op.opcode === Opcode.invalidateAnnounced) readPattern(r, op)
      return
    case Opcode.findPattern:
    case Opcode.findPrefix:
      op.regionId = r.varint()
      readNumbers(r, op, 2)
      readPattern(r, op)
      return
    case Opcode.publish:
      readTarget(r, op)
      readMessages(r, op)
      return
    case Opcode.subscribe:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.subscription = r.varint()
      op.mode = r.uint8()
      readKey(r, op)
      op.weight = op.flags & Flag.weight ? r.uint32() : 1
      return
    case Opcode.unsubscribe:
      op.subscription = r.varint()
      return
    case Opcode.watch:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.leaseMs = r.varint()
      op.mode = r.uint8()
      readKey(r, op)
      readNumbers(r, op, 4)
      return
    case Opcode.lock:
    case Opcode.unlock:
    case Opcode.extendLock:
      readTarget(r, op)
      readLock(r, op)
      return
    case Opcode.locks:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.count = r.varint()
      return
    case Opcode.stats:
      op.regionId = r.varint()
      return
    case Opcode.none:
      // A cancelled operation keeps its place and its bytes, which are skipped.
      r.skip(r.varint())
      return
    default:
      throw new CacheError('PROTOCOL_ERROR', `unknown opcode 0x${op.opcode.toString(16)}`)
  }
}

function readTarget(r: ByteReader, op: Operation): void {
  op.regionId = r.varint()
  op.partitionEpoch = r.varint()
  readKey(r, op)
}

function readKey(r: ByteReader, op: Operation): void {
  const keyBytes = r.varint()
  // Keys slightly above the limit are refused later with a specific error. Anything above this bound is not a key.
  if (keyBytes > 4 * KEY_BYTES_MAX) throw new CacheError('PROTOCOL_ERROR', `a key of ${keyBytes} bytes`)
  op.keyStart = r.skip(keyBytes)
  op.keyEnd = op.keyStart + keyBytes
}

function readWrite(r: ByteReader, op: Operation): void {
  readTarget(r, op)
  op.session = op.flags & Flag.session ? SESSION.read(r) : ''
  op.counter = r.varint()
  op.ttlMs = op.flags & Flag.ttl ? r.varint() : -1
}

function readCondition(r: ByteReader, op: Operation): void {
  if (op.condition !== ConditionCode.version) return
  op.conditionEpoch = r.varint()
  op.conditionSequence = r.varint()
}

function readTags(r: ByteReader, op: Operation, countMax = TAGS_MAX): void {
  op.tagCount = 0
  if (!(op.flags & Flag.tags)) return
  const count = r.varint()
  if (count > countMax)
    throw new CacheError('PROTOCOL_ERROR', `${count} tags; at most ${countMax} are allowed`)
  op.tagsStart = r.at
  for (let i = 0; i < count; i++) {
    const bytes = r.varint()
    if (bytes > TAG_BYTES_MAX)
      throw new CacheError('PROTOCOL_ERROR', `a tag of ${bytes} bytes; at most ${TAG_BYTES_MAX}`)
    const start = r.skip(bytes)
    if (bytes === 0 || r.bytes[start] !== ROLE_TAG) continue
    if (op.roleCount < i) throw new CacheError('PROTOCOL_ERROR', 'a role behind a tag')
    op.roleCount++
  }
  op.tagCount = count
  op.tagsEnd = r.at
}

/** Where the tags of an operation lie in its body, without their lengths. */
export function tagRanges(
  op: Operation,
  body: Uint8Array,
): { readonly start: number; readonly end: number }[] {
  const r = new ByteReader(body, op.tagsStart, op.tagsEnd)
  const ranges = []
  while (ranges.length < op.tagCount) ranges.push({ start: r.skip(r.varint()), end: r.at })
  return ranges
}

/** The tags of an operation, as views of its body. */
export function tagViews(op: Operation, body: Uint8Array): Uint8Array[] {
  return tagRanges(op, body).map(({ start, end }) => body.subarray(start, end))
}

/** Who wants or has a lock, and what is asked for. */
function readLock(r: ByteReader, op: Operation): void {
  if (op.opcode !== Opcode.extendLock) {
    op.session = SESSION.read(r)
    op.counter = r.varint()
  }
  if (op.opcode === Opcode.lock) {
    op.ttlMs = r.varint()
    op.leaseMs = r.varint()
  } else {
    op.conditionEpoch = r.varint()
    op.conditionSequence = r.varint()
  }
}

/** Each message is a codec byte and a blob. */
function readMessages(r: ByteReader, op: Operation): void {
  op.count = r.varint()
  op.valueStart = r.at
  for (let i = 0; i < op.count; i++) {
    r.uint8()
    r.skip(r.varint())
  }
  op.valueEnd = r.at
}

/** A list whose items are `width` numbers each. */
function readNumbers(r: ByteReader, op: Operation, width: number): void {
  op.count = r.varint()
  op.valueStart = r.at
  r.skipVarints(width * op.count)
  op.valueEnd = r.at
}

function readValue(r: ByteReader, op: Operation): void {
  const bytes = r.varint()
  op.valueStart = r.skip(bytes)
  op.valueEnd = op.valueStart + bytes
}

function readPattern(r: ByteReader, op: Operation): void {
  const bytes = r.varint()
  if (bytes > KEY_BYTES_MAX) throw new CacheError('PROTOCOL_ERROR', `a pattern of ${bytes} bytes`)
  op.patternStart = r.skip(bytes)
  op.patternEnd = op.patternStart + bytes
}
