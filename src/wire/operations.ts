/**
 * Encodes the operations inside a REQUEST frame (docs/internals/wire-format.md, "Operations").
 *
 * ```
 * REQUEST := type(0x02) frameNumber:u32 firstRequestId:u32 firstIncomplete:varint operation*
 * operation := prefix* opcode:u8 flags:u8 [timeoutMs:varint] body
 * prefix := TIMED | FOLLOWS distance:varint | RECORD counter:varint [session] | BEFORE mark:varint tag:text | TICKET token:varint
 *   | UPDATE turn:varint keeps:u8 | READ_AT stamp:varint
 * ```
 * The n-th operation of a frame has request id `firstRequestId + n` (mod 2^32). A client also numbers the writes of its
 * session, and reports with `firstIncomplete` that it has finished all writes with a lower number.
 *
 * The reader fills one reusable `Operation`, which refers to keys and values by their offsets in the frame. Neither
 * reading nor writing allocates memory per operation.
 */

import { ByteReader, type ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { KEY_BYTES_MAX } from '../kernel/key.ts'
import { ROLE_TAG, type RoleTags } from '../kernel/role-tags.ts'
import { beginFrame, FRAME_HEADROOM, FrameType } from './frames.ts'
import { SESSION } from './handshake.ts'

/** The opcodes of all operations. Each opcode has a row in operation-specs.ts. */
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
  /** A set that also carries a grace period, or the token of the lease under which the client loaded the value. */
  fill: 0x17,
  /** A fill whose value was uploaded on a bulk stream. */
  fillUploaded: 0x18,
  /** Stores the same value in a different encoding, and leaves the rest of the entry unchanged. */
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
  /** `lock`, `unlock` and `extendLock` acquire, release and extend a lock (wire/locks.ts). */
  lock: 0x29,
  unlock: 0x2a,
  extendLock: 0x2b,
  /** Lists the locks of one partition. */
  locks: 0x2c,
  /** Invalidates tags in many partitions of one node (wire/searches.ts). */
  invalidateTags: 0x2d,
  /** Finds the partitions that have keys matching a pattern. */
  findPattern: 0x2e,
  /** Finds the partitions that have keys with a given prefix. */
  findPrefix: 0x2f,
  /** Deletes an entry and returns its value. */
  getAndDelete: 0x30,
  /** Changes the expiry of an entry and returns its value. */
  getAndTouch: 0x31,
  /** Changes a counter. The result also gives the counter's expiry, and says whether the counter was just created. */
  count: 0x32,
  /** Decides whether a call passes a rate limit. */
  rateLimit: 0x33,
  /**
   * Changes an entry in a region that is backed by a database. The write is also recorded as pending until the database
   * has stored it (wire/pending.ts).
   */
  store: 0x34,
  /** A `store` operation whose value was uploaded on a bulk stream. */
  storeUploaded: 0x35,
  /**
   * Deletes an entry in a region that is backed by a database. The delete is also recorded as pending until the
   * database has deleted the row.
   */
  storeDeletion: 0x36,
  /** Updates or removes the pending record of a database write (see `SettleMode`). */
  settle: 0x37,
  /** Lists the pending database writes of one partition. */
  pending: 0x38,
  /** Finds the partitions that have pending database writes. */
  findPending: 0x39,
  /** Reads the changes that are to be sent to other sites (wire/site-requests.ts). */
  feed: 0x3a,
  /** Applies changes of another site, in many partitions of one node. */
  import: 0x3b,
  /** Applies one change whose value was uploaded on a bulk stream. */
  importUploaded: 0x3c,
  /** Logs an upcoming tag invalidation. The other sites learn of the invalidation from this log record. */
  announce: 0x3d,
  /**
   * Performs the tag invalidation that an earlier `announce` has logged, in many partitions of one node. If no tags are
   * given, the operation clears the region.
   */
  invalidateAnnounced: 0x3e,
  /** Logs the start or the completion of tag invalidations that come from another site. */
  importTags: 0x3f,
  /**
   * Lists the logged tag invalidations. The process that imports another site's values uses the list to detect values
   * that are already invalidated.
   */
  announcements: 0x40,
  /** Sends an entry to the other sites again. */
  copy: 0x41,
  siteStatus: 0x42,
  /**
   * Like `store`, but writes only some fields of a row. The operation may replace a pending database write of the same
   * key only if it includes all fields of that earlier write.
   */
  amend: 0x43,
  /** An amend whose value was uploaded on a bulk stream. */
  amendUploaded: 0x44,
  /** Marks a pending database write as finished, and caches the row as the database has stored it. */
  settleRow: 0x45,
  /** Waits until it is the client's turn to update a key, or gives that turn up (features/updates/turns.ts). */
  turn: 0x46,
  /** Returns a node's highest invalidation stamp, which holds for the partitions that the answer covers. */
  stamps: 0x47,
  /** An operation that was cancelled before it was sent. No result is returned. */
  none: 0x7f,
} as const
export type Opcode = (typeof Opcode)[keyof typeof Opcode]

/**
 * An operation prefix that asks the node to send its timings (`Status.timed`) after the result.
 */
export const TIMED = 0x7e
/**
 * An operation prefix that names an earlier operation which must run first (see `Status.early`). The prefix holds the
 * difference between the two request ids.
 */
export const FOLLOWS = 0x7d
/**
 * An operation prefix that makes the node log the answer, even if the operation changes nothing. Later operations can
 * then name this operation in their FOLLOWS prefix.
 */
export const RECORD = 0x7c
/**
 * An operation prefix that orders a write before a tag invalidation, because the client issued the write first. The
 * prefix identifies the invalidation by its serial number (stamp). Alternatively, it names a tag, and means that tag's
 * latest invalidation.
 */
export const BEFORE = 0x7b
/**
 * An operation prefix for a FETCH that the client repeats after `Status.again`. It carries the ticket number from that
 * answer, so that the node can return a value that another client has loaded in the meantime.
 */
export const TICKET = 0x7a

/**
 * An operation prefix that marks a conditional FILL or DELETE as the write of an `update`. It carries the token of the
 * client's turn or 0, and says what the entry keeps.
 */
export const UPDATE = 0x79
/** What the new value of an update takes over from the entry. Its write stamp dates it for invalidations of tags. */
export const Keeps = { expiry: 1, grace: 2, stamp: 4 } as const

export function writeUpdate(w: ByteWriter, turn: number, keeps: number): void {
  w.uint8(UPDATE)
  w.varint(turn)
  w.uint8(keeps)
}

export function readUpdate(r: ByteReader, op: Operation): void {
  op.turn = r.varint()
  op.keeps = r.uint8()
}

/**
 * An operation prefix for a conditional SET or FILL whose value was read after STAMPS had returned this stamp. The
 * condition also fails if one of the value's tags has been invalidated since.
 */
export const READ_AT = 0x78
/** The first protocol version with READ_AT and STAMPS. */
export const READ_AT_VERSION = 14

export function writeReadAt(w: ByteWriter, stamp: number): void {
  w.uint8(READ_AT)
  w.varint(stamp)
}

/**
 * A special invalidation number for the prefix BEFORE, higher than any real number. A DELETE with this number removes
 * the entry regardless of when the entry was written.
 */
export const BEFORE_ALL: number = 2 ** 48

export function writeBefore(w: ByteWriter, stampOrTag: number | string): void {
  w.uint8(BEFORE)
  w.varint(typeof stampOrTag === 'number' ? stampOrTag : 0)
  w.text(typeof stampOrTag === 'string' ? stampOrTag : '')
}

export function readBefore(r: ByteReader, op: Operation): void {
  op.beforeStamp = r.varint()
  const tag = r.blob()
  // The tag is copied, because the frame's buffer may be reused after this call.
  op.beforeTag = tag.length === 0 ? undefined : Uint8Array.from(tag)
}

/** Returns whether the operation stores a value that is embedded in the request, as opposed to uploaded separately. */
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

/** The bits of an operation's `flags` byte. The same bit can have different meanings for different operations. */
export const Flag = {
  /**
   * A timeout follows the flags. Any operation may set this bit. Without it, the default timeout from HELLO applies.
   */
  timeout: 0x01,
  /**
   * The write includes a time to live. Without this bit, a set and the increment of a new counter use the region's
   * default, and other writes keep the entry's expiry.
   */
  ttl: 0x02,
  /** The two bits that hold the `DurabilityCode` of a write. */
  durability: 0x0c,
  /** The two bits that hold the `ConditionCode` of a set, delete, getAndDelete, getAndTouch or count. */
  condition: 0x30,
  /**
   * The operation includes tags. A set stores them, and a read checks them for invalidations.
   */
  tags: 0x40,
  /**
   * Makes a delete keep the entry as stale for its grace period. Makes a scan also list stale
   * entries and keys that are being loaded.
   */
  stale: 0x40,
  /** Makes a CLEAR skip the local site, and clear the region only in the other sites. */
  elsewhere: 0x40,
  /** The write is being resent in a different session, and includes the id of its original session. */
  session: 0x80,
  /**
   * Set on a get, getEntry or fetch if the client caches the answer and wants to be notified when it changes.
   */
  track: 0x02,
  /** Together with `track`, asks the node to include the new value in a change notification. */
  update: 0x80,
  /**
   * On a read without `track`, asks for change notifications only if the key is read often.
   */
  trackIfHot: 0x80,
  /** The three bits that hold the `ReadCode` of a read. */
  read: 0x1c,
  /** Allows a read to return a stale entry, or to be answered by a node that has lost contact with the cluster. */
  allowStale: 0x20,
  /** Set when a load lease is released because the loader found no value. */
  foundNothing: 0x20,
  /** Set when a load lease is released without a result that other processes may use. */
  loadFailed: 0x02,
  /**
   * The subscribe operation includes a weight, which is the number of subscribers that it represents.
   */
  weight: 0x40,
  /** Makes a publish skip the subscriptions to patterns. */
  withoutPatterns: 0x40,
  /** The one message of a publish was uploaded before. */
  uploadedMessage: 0x02,
  /** A subscription takes part in handovers, and gets their signals. */
  handover: 0x02,
  /** A subscription takes large messages in pieces. */
  pieces: 0x04,
  /** An unsubscribe only says that the subscription is registered at the next primaries of some partitions. */
  moved: 0x02,
  /** A watch ends with a limit for the size of its answer. */
  answerLimit: 0x40,
} as const

/** The wire codes for the durability of a write. `region` selects the region's default. */
export const DurabilityCode = { region: 0, one: 1, quorum: 2, all: 3 } as const
export const ConditionCode = { none: 0, absent: 1, present: 2, version: 3 } as const
/** The modes of FETCH, which determine when the client gets the lease to load an entry. */
export const FetchMode = {
  /**
   * Returns the entry if it is fresh. Otherwise, grants the lease to load the entry, or waits for the current lease
   * holder.
   */
  load: 0,
  /** Works like `load`, but grants the lease even if the entry is fresh. */
  reload: 1,
  /** Grants the lease if nobody has it, and never waits. */
  refresh: 2,
} as const
/** The last byte of an AGAIN. With `alone`, the client may load without the lease (R54). */
export const AgainKind = { atOnce: 0, waited: 1, alone: 2 } as const
/** Whether the name in a subscription is an exact channel name or a pattern. */
export const NameKind = { channel: 0, pattern: 1 } as const
/** The wire codes of the rate-limiting algorithms (docs/guide/locks-messages-rate-limits.md). */
export const LimitAlgorithm = { fixed: 0, sliding: 1, tokenBucket: 2 } as const
/** The magic u32 at the start of a stored rate-limit state, which distinguishes that state from other values. */
export const RATE_LIMIT_MAGIC: number = 0x726c_0001
/** The wire codes of the read modes. `region` selects the region's default. */
export const ReadCode = {
  region: 0,
  primary: 1,
  replica: 2,
  nearest: 3,
  majority: 4,
  linearizable: 5,
  /** Works like `majority`, but reads the key's pending database write instead of its entry. */
  record: 6,
} as const

/**
 * Returns whether a read in this mode must be answered by the primary. @param readKind a ReadCode other than `region`
 */
export function needsPrimary(readKind: number): boolean {
  return readKind !== ReadCode.replica && readKind !== ReadCode.nearest
}

/**
 * The codec byte of a value. Its low three bits give the encoding. If bit 3 (0x08) is set, the value consists of its
 * raw length as a varint, followed by an LZ4 block. Nodes store the byte with the value, and interpret only `counter`
 * and the mark of a cached absence (absences.ts).
 */
export const Codec = {
  bytes: 0,
  msgpack: 1,
  json: 2,
  text: 3,
  counter: 4,
  custom: 5,
  /**
   * The client has encrypted the value (client/codecs/encrypted-value.ts). The value's original codec is stored inside.
   */
  encrypted: 6,
  /**
   * Marks the absence of a value. In a FILL with a lease token, this means that the loader found
   * nothing. In a pending database write, it means that the row is to be deleted.
   */
  none: 7,
  lz4: 0x08,
  mask: 0x07,
} as const

/**
 * A flag for version conditions, which a client sets by adding this number to the expected epoch.
 * No real epoch is this high. With the flag, the node compares the version at which the value was written, and so
 * ignores later changes of the expiry.
 */
export const VALUE_VERSION_OFFSET = 0x1_0000_0000

/** Longest time to live, in milliseconds: 100 years. */
export const TTL_MS_MAX: number = 100 * 365.25 * 86_400_000
/**
 * A special time to live that makes a SET keep the expiry of the fresh entry that it replaces. If there is no such
 * entry, the new entry never expires.
 */
export const TTL_KEPT: number = 2 ** 42
/**
 * A special time to live for an entry that has used up a part of its own, such as one from a backup. The entry's own
 * time to live follows, or 0 if that is unknown, and then the time that is left.
 */
export const TTL_BEGUN: number = TTL_KEPT + 1
export const TTL_BEGUN_VERSION = 14
/** What a COUNT does with the time to live of an existing counter. A new counter always gets that of the operation. */
export const CountRestart = {
  none: 0,
  /** Restarts the time to live of the operation, or the counter's own if the operation has none. */
  given: 1,
  /** Restarts the counter's own time to live, even if the operation has one. */
  own: 2,
} as const
export const OWN_RESTART_VERSION = 14
export const TAGS_MAX: number = 64
/** The maximum number of tags in one INVALIDATE_TAGS operation. */
export const INVALIDATED_TAGS_MAX: number = 1024
export const TAG_BYTES_MAX: number = 256

/**
 * One operation read from a frame. Offsets are into the frame's body. The object is reused, so fields that the opcode
 * does not use keep the values of earlier operations.
 */
export class Operation {
  /** The caller's roles, which are checked against entries that are restricted to certain roles. */
  roles: RoleTags
  /**
   * Whether the entry counts as stale because a tag passed with this read was invalidated. The entry lookup sets this
   * field.
   */
  isStaleByTag = false
  /**
   * Whether a tag passed with this read was found in the node's table of invalidations, and has made the entry stale or
   * absent. The entry lookup sets this field.
   */
  hasInvalidationStamp = false
  /**
   * Whether the client has asked the node to log this operation's answer (prefix RECORD). A read then has a `counter`
   * and a `session`, like a write.
   */
  isRecorded = false
  /**
   * The stamp (serial number) of a tag invalidation that the client issued after this write. It comes from the prefix
   * BEFORE, and is −1 without that prefix.
   */
  beforeStamp = -1
  /**
   * A tag that the client invalidated after issuing this write (prefix BEFORE). If this is set, the node ignores
   * `beforeStamp` and uses the tag's latest invalidation.
   */
  beforeTag: Uint8Array | undefined = undefined
  /**
   * The ticket number that the node gave to an earlier attempt of this FETCH (prefix TICKET), or 0 if there is none.
   */
  ticket = 0
  /** The token in the prefix UPDATE, or −1 without that prefix. `keeps` counts only with the prefix. */
  turn = -1
  keeps = 0
  /** The stamp in the prefix READ_AT, or −1 without that prefix. */
  readStamp = -1
  opcode = 0
  flags = 0
  /** The operation's timeout in milliseconds, or 0 to use the stream's default. */
  timeoutMs = 0
  regionId = 0
  /** The partition epoch that the client knows, or 0 if the client gave no epoch. */
  partitionEpoch = 0
  keyStart = 0
  keyEnd = 0
  /** The number of a write within its session, or 0 for a write that has no id and is never retried. */
  counter = 0
  /**
   * The session in which the client first issued this write, or an empty string if that is the stream's own session.
   */
  session = ''
  /** The time to live. It is −1 if the operation gives no time to live, and 0 for no expiry. */
  ttlMs = -1
  /** The entry's own time to live in a write with TTL_BEGUN, or −1 in any other write. */
  ownTtlMs = -1
  /**
   * The epoch of the version that a conditional operation expects. If the client has added VALUE_VERSION_OFFSET, the
   * node compares the version at which the value was written, and ignores later changes of the expiry.
   */
  conditionEpoch = 0
  conditionSequence = 0
  /**
   * An AMEND (partial row update) can replace a pending database write. `replacedEpoch` and `replacedSequence` give the
   * version of that write's value. Both are 0 if no write is replaced.
   */
  replacedEpoch = 0
  replacedSequence = 0
  /** The number of tags. The tags lie in [tagsStart, tagsEnd), each encoded as a varint length and bytes. */
  tagCount = 0
  /**
   * The number of roles at the start of the tag list. Access to the entry is restricted to these roles
   * (kernel/role-tags.ts).
   */
  roleCount = 0
  tagsStart = 0
  tagsEnd = 0
  codec = 0
  valueStart = 0
  valueEnd = 0
  uploadId = 0
  /**
   * In a FILL, how long the entry stays available after it becomes stale. In an INVALIDATE, an upper limit on that
   * time, where 0 removes the entries at once.
   */
  graceMs = 0
  /** The token of the load lease in a FILL or LEASE, or 0 if the client has no lease. */
  token = 0
  /**
   * A mode whose meaning depends on the opcode:
   * - FETCH has a `FetchMode`.
   * - SUBSCRIBE and WATCH have a `NameKind`.
   * - COUNT has 1 to restart the time to live.
   * - RATE_LIMIT has a `LimitAlgorithm`.
   * - SETTLE has a `SettleMode`.
   * - PENDING has a bit mask of the record states to list.
   */
  mode = 0
  /** The number that identifies the subscription of a SUBSCRIBE or UNSUBSCRIBE within its stream. */
  subscription = 0
  /** The number of subscribers that a SUBSCRIBE represents. */
  weight = 0
  /**
   * A duration whose meaning depends on the opcode:
   * - In FETCH, it is the longest time that loading may take.
   * - In LEASE, the value 0 ends the lease.
   * - In WATCH, it is how long to wait for a change.
   * - In TURN, it is the length of the turn, and `windowMs` is how long to wait for it.
   * - In LOCK, it is how long to wait for the lock.
   * - In PENDING, it is the minimum age of the records to list.
   */
  leaseMs = 0
  /** The amount that an INCREMENT or COUNT adds. `initial` is the starting value of a new counter. */
  by = 0
  initial = 0
  /** The lower bound at which a decrementing COUNT stops. */
  floor = 0
  /** The total cost that a RATE_LIMIT allows per window. */
  limit = 0
  windowMs = 0
  /** The amount of `limit` that this RATE_LIMIT call consumes. */
  cost = 0
  /** How long a RATE_LIMIT refuses all calls after a call has exceeded the limit. */
  blockMs = 0
  /** The cluster-wide number of the partition that a SCAN or CLEAR addresses. */
  partition = 0
  /**
   * The position at which a listing starts. In a SCAN, this is the index of one of the partition's 64 hash buckets. In
   * PENDING, it is a key hash.
   */
  bucket = 0
  /** The size limit for the result of a SCAN or a WATCH, which stops after the bucket or record that exceeds it. */
  bytesMax = 0
  /**
   * The bytes in [patternStart, patternEnd) depend on the opcode:
   * - SCAN has a glob pattern, and CLEAR has a key prefix. An empty range matches every key.
   * - IMPORT_UPLOADED has the import request.
   * - INVALIDATE_ANNOUNCED has the announcement.
   * - AMEND has the note that describes its changes.
   */
  patternStart = 0
  patternEnd = 0
  /**
   * A count whose meaning depends on the opcode:
   * - In ATOMIC, it counts the operations that follow, which `readOperation` reads one by one.
   * - In PUBLISH, WATCH and searches, it counts the messages, positions or partitions in [valueStart, valueEnd).
   * - In LOCKS, it is the number of locks to skip.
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

/**
 * Sets the frame number of a finished REQUEST to 0, which asks the node to send a RESPONSE only when it has results.
 */
export function unnumberRequest(message: Uint8Array): void {
  for (let at = 1; at <= 4; at++) message[FRAME_HEADROOM + at] = 0
}

export function writeFollows(w: ByteWriter, requestId: number, earlierId: number): void {
  w.uint8(FOLLOWS)
  w.varint((requestId - earlierId) >>> 0)
}

/**
 * Writes the prefix RECORD.
 * @param id the operation id for a read. A write omits it, because its body already contains an id.
 */
export function writeRecord(
  w: ByteWriter,
  id?: { readonly counter: number; readonly session: string },
): void {
  w.uint8(RECORD)
  w.varint(id?.counter ?? 0)
  if (id !== undefined) SESSION.write(w, id.session)
}

/** Reads the fields of the prefix RECORD, after its first byte. */
export function readRecord(r: ByteReader, op: Operation): void {
  op.isRecorded = true
  op.counter = r.varint()
  op.session = op.counter > 0 ? SESSION.read(r) : ''
}

/**
 * Writes the opcode, flags and timeout, which precede an operation's body. A `timeoutMs` of 0 selects the stream's
 * default.
 */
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

/** Writes the operation id of a write. Pass `session` only if the operation has `Flag.session`. */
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
    case Opcode.stamps:
      op.regionId = r.varint()
      readNumbers(r, op, 2)
      return
    case Opcode.publish:
      readTarget(r, op)
      if (op.flags & Flag.uploadedMessage) {
        op.codec = r.uint8()
        op.uploadId = r.uint32()
        op.count = 0
        op.valueStart = op.valueEnd = r.at
      } else readMessages(r, op)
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
      if (op.flags & Flag.moved) {
        op.count = r.varint()
        op.valueStart = r.skip(2 * op.count)
        op.valueEnd = op.valueStart + 2 * op.count
      }
      return
    case Opcode.watch:
      op.regionId = r.varint()
      op.partitionEpoch = r.varint()
      op.partition = r.varint()
      op.leaseMs = r.varint()
      op.mode = r.uint8()
      readKey(r, op)
      readNumbers(r, op, 4)
      op.bytesMax = op.flags & Flag.answerLimit ? r.varint() : Number.MAX_SAFE_INTEGER
      return
    case Opcode.lock:
    case Opcode.unlock:
    case Opcode.extendLock:
      readTarget(r, op)
      readLock(r, op)
      return
    case Opcode.turn:
      readTarget(r, op)
      op.token = r.varint()
      op.leaseMs = r.varint()
      op.windowMs = r.varint()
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
      // A cancelled operation still occupies its request id and its bytes in the frame, so the bytes are skipped.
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
  // A key far above the size limit is treated as a malformed frame. Keys only slightly too long are refused later, with
  // a specific error.
  if (keyBytes > 4 * KEY_BYTES_MAX) throw new CacheError('PROTOCOL_ERROR', `a key of ${keyBytes} bytes`)
  op.keyStart = r.skip(keyBytes)
  op.keyEnd = op.keyStart + keyBytes
}

function readWrite(r: ByteReader, op: Operation): void {
  readTarget(r, op)
  op.session = op.flags & Flag.session ? SESSION.read(r) : ''
  op.counter = r.varint()
  op.ttlMs = op.flags & Flag.ttl ? r.varint() : -1
  op.ownTtlMs = -1
  if (op.ttlMs !== TTL_BEGUN) return
  op.ownTtlMs = r.varint()
  op.ttlMs = r.varint()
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

/** Returns the byte range of each tag of an operation within `body`, excluding the length prefixes. */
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

/**
 * Reads the fields of a LOCK, UNLOCK or EXTEND_LOCK: the requester's id, and the requested times or the lock's token.
 */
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

/** Records the count and byte range of the messages of a PUBLISH. Each message is a codec byte and a blob. */
function readMessages(r: ByteReader, op: Operation): void {
  op.count = r.varint()
  op.valueStart = r.at
  for (let i = 0; i < op.count; i++) {
    r.uint8()
    r.skip(r.varint())
  }
  op.valueEnd = r.at
}

/** Records the count and byte range of a list whose items consist of `width` varints each. */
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
