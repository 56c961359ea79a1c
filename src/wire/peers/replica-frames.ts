/**
 * Frames for takeovers and for synchronizing learners, on the `operations` streams between nodes
 * (docs/internals/replication/failover.md and docs/internals/replication/learners.md). As with the log, the node that
 * opened the stream sends requests and data; the other node answers.
 *
 * ```
 * ASK        := type(0x28) count:varint (partition:varint partitionEpoch:varint session:varint)*
 * POSITIONS  := type(0xa8) count:varint position*
 * position   := partition:varint partitionEpoch:varint status:u8 heldEpoch:varint lastEpoch:varint lastSequence:u48
 *               digest:8 bytes leaseMs:varint
 * FETCH_TAIL := type(0x29) partition:varint partitionEpoch:varint lastEpoch:varint fromSequence:u48
 * TAIL       := type(0xa9) partition:varint partitionEpoch:varint status:u8 clockMs:f64 entry*
 * entry      := sequence:u48 versionEpoch:varint effect:blob
 * SYNC_BEGIN := type(0x2a) sync lastEpoch:varint lastSequence:u48 termEpoch:varint termSequence:u48 clockMs:f64
 *               digests:512 bytes
 * SYNC_IDS   := type(0x2b) sync ids*
 * ids        := session:8 bytes (0x80 0x00 idleMs:varint)? firstIncomplete:varint count:varint outcome*
 * outcome    := counter:varint versionEpoch:varint sequence:u48 number:f64 payload:blob
 * SYNC_RANGE := type(0x2c) sync number:varint fromHash:u32 toHash:u32 held*
 * held       := 0:u8 versionEpoch:varint sequence:u48 effect:blob, or 1:u8 regionId:varint key:blob, or 2:u8 listed
 * listed     := hash:u32 versionEpoch:varint sequence:u48
 * SYNC_END   := type(0x2d) sync lastSequence:u48 (entries:varint digests:512 bytes (regionId:varint createdAtMs:f64)*)?
 * SYNC_STATE := type(0xaa) sync status:u8 value:8 bytes
 * SYNC_HELD  := type(0xac) sync listed*
 * sync       := partition:varint partitionEpoch:varint session:varint attempt:varint
 * COMPARE    := type(0x2e) partition:varint partitionEpoch:varint lastSequence:u48 digests:512 bytes
 * COMPARED   := type(0xab) partition:varint partitionEpoch:varint lastSequence:u48 status:u8 buckets:8 bytes
 * VERIFY     := type(0x20) partition:varint partitionEpoch:varint lastSequence:u48 question:varint fromHash:u32
 *               isShort:u8?
 * VERIFIED   := type(0xa0) question:varint checksum:text
 * ```
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame } from '../frames.ts'
import {
  encodeFrame,
  type Fields,
  flag,
  float64,
  type Layout,
  list,
  rest,
  rounded,
  struct,
  text,
  uint8,
  uint32,
  uint48,
  varint,
} from '../layouts.ts'

/** The maximum number of partitions in one ASK frame. */
export const ASKS_PER_FRAME = 4096
/** The length of a partition digest, which has 64 buckets of two 32-bit words each. */
const DIGEST_WORDS = 128
/** The fields that every message here begins with. */
const PARTITION_FIELDS = { partition: varint, partitionEpoch: varint }

export interface Ask {
  readonly partition: number
  readonly partitionEpoch: number
  /**
   * The id of the current data transfer to a learner, or 0 if the ASK goes to an in-sync member. The id is the topology
   * epoch in which the learner was added.
   */
  readonly session: number
}

const ASKS = list(struct<Ask>({ ...PARTITION_FIELDS, session: varint }), 'asks')

export function encodeAsk(asks: readonly Ask[]): Uint8Array {
  return encodeFrame(FrameType.ask, ASKS, asks)
}

export function decodeAsk(r: ByteReader): readonly Ask[] {
  return ASKS.read(r)
}

export const PositionStatus = {
  /** The node has adopted the requested epoch, and the other fields of `Position` describe its log. */
  adopted: 0,
  /** The answering node already has a later partition epoch than the requested epoch. */
  later: 1,
  /**
   * The answering node does not hold the partition in the requested role yet. The requester must repeat the ASK later.
   */
  noRole: 2,
} as const

export interface Position {
  readonly partition: number
  /** The partition epoch from the ASK frame that this position answers. */
  readonly partitionEpoch: number
  readonly status: number
  /** The partition epoch that the answering node currently has. */
  readonly heldEpoch: number
  readonly lastEpoch: number
  readonly lastSequence: number
  readonly digestLow: number
  readonly digestHigh: number
  /** The answering node may have granted a lease to another primary. That lease expires within this time. */
  readonly leaseMs: number
}

const POSITION = struct<Position>({
  ...PARTITION_FIELDS,
  status: uint8,
  heldEpoch: varint,
  lastEpoch: varint,
  lastSequence: uint48,
  digestLow: uint32,
  digestHigh: uint32,
  leaseMs: rounded(Math.ceil),
})
const POSITIONS = list(POSITION, 'positions')

export function encodePositions(positions: readonly Position[]): Uint8Array {
  return encodeFrame(FrameType.positions, POSITIONS, positions)
}

export function decodePositions(r: ByteReader): readonly Position[] {
  return POSITIONS.read(r)
}

export interface FetchTail {
  readonly partition: number
  readonly partitionEpoch: number
  /** The epoch of the requester's last log entry. The requester's log must be a prefix of the requested log. */
  readonly lastEpoch: number
  readonly fromSequence: number
}

const FETCH_TAIL = struct<FetchTail>({ ...PARTITION_FIELDS, lastEpoch: varint, fromSequence: uint48 })

export function encodeFetchTail(fetch: FetchTail): Uint8Array {
  return encodeFrame(FrameType.fetchTail, FETCH_TAIL, fetch)
}

export function decodeFetchTail(r: ByteReader): FetchTail {
  return FETCH_TAIL.read(r)
}

export const TailStatus = {
  /**
   * The frame contains log entries from the requested sequence on. The requester applies them and then asks for more.
   */
  entries: 0,
  /** The requester must ask again, because the large value of the next entry is still in transit. */
  later: 1,
  /**
   * The requester cannot continue from its position, because the backlog no longer has the entry or the two logs
   * diverge.
   */
  unavailable: 2,
} as const

export interface TailHead {
  readonly partition: number
  readonly partitionEpoch: number
  readonly status: number
  readonly clockMs: number
}

const TAIL_HEAD = struct<TailHead>({ ...PARTITION_FIELDS, status: uint8, clockMs: float64 })

/** Begins a TAIL in `w`; `writeTailEntry` adds the entries. */
export function beginTail(w: ByteWriter, head: TailHead): void {
  beginFrame(w, FrameType.tail)
  TAIL_HEAD.write(w, head)
}

export function decodeTailHead(r: ByteReader): TailHead {
  return TAIL_HEAD.read(r)
}

/** The fields at the start of every SYNC frame. They identify one attempt to copy a partition to a learner. */
export interface SyncName {
  readonly partition: number
  readonly partitionEpoch: number
  readonly session: number
  readonly attempt: number
}

export type SyncFrameType =
  | typeof FrameType.syncBegin
  | typeof FrameType.syncIds
  | typeof FrameType.syncRange
  | typeof FrameType.syncEnd
  | typeof FrameType.syncHeld

const SYNC_FIELDS: Fields<SyncName> = { ...PARTITION_FIELDS, session: varint, attempt: varint }
const SYNC_NAME = struct<SyncName>(SYNC_FIELDS)

export function beginSyncFrame(w: ByteWriter, type: SyncFrameType, name: SyncName): void {
  beginFrame(w, type)
  SYNC_NAME.write(w, name)
}

export function readSyncName(r: ByteReader): SyncName {
  return SYNC_NAME.read(r)
}

const DIGESTS: Layout<Uint32Array> = {
  write(w, digests) {
    for (let i = 0; i < DIGEST_WORDS; i++) w.uint32(digests[i] as number)
  },
  read(r) {
    const digests = new Uint32Array(DIGEST_WORDS)
    for (let i = 0; i < DIGEST_WORDS; i++) digests[i] = r.uint32()
    return digests
  },
}

export interface SyncBegin {
  /**
   * `lastEpoch` and `lastSequence` give the end of the primary's log. The learner follows the log from that position.
   */
  readonly lastEpoch: number
  readonly lastSequence: number
  /** The epoch in which the primary began to serve. `termSequence` is the end of the log at that moment. */
  readonly termEpoch: number
  readonly termSequence: number
  readonly clockMs: number
  readonly digests: Uint32Array
}

const SYNC_BEGIN = struct<SyncBegin>({
  lastEpoch: varint,
  lastSequence: uint48,
  termEpoch: varint,
  termSequence: uint48,
  clockMs: float64,
  digests: DIGESTS,
})

/** @param writeInvalidations writes the partition's invalidated tags, if any (feature `tagInvalidations`) */
export function encodeSyncBegin(
  name: SyncName,
  begin: SyncBegin,
  writeInvalidations?: (w: ByteWriter) => void,
): Uint8Array {
  const w = new ByteWriter(700)
  beginSyncFrame(w, FrameType.syncBegin, name)
  SYNC_BEGIN.write(w, begin)
  writeInvalidations?.(w)
  return finishFrame(w)
}

/** Decodes a SYNC_BEGIN frame. The reader is left at the optional list of invalidated tags. */
export function decodeSyncBegin(r: ByteReader): SyncBegin {
  return SYNC_BEGIN.read(r)
}

/** The entry count and digests of a replica at one position of the log. */
export interface ContentSummary {
  readonly entries: number
  readonly digests: Uint32Array
}

export interface SyncEnd {
  readonly lastSequence: number
  /**
   * The summary of the primary's content at `lastSequence`. Releases that predate feature level 8 neither send nor read
   * this field.
   */
  readonly content: ContentSummary | undefined
}

const CONTENT_SUMMARY = struct<ContentSummary>({ entries: varint, digests: DIGESTS })

export function writeSyncEnd(
  w: ByteWriter,
  name: SyncName,
  lastSequence: number,
  content: ContentSummary,
): void {
  beginSyncFrame(w, FrameType.syncEnd, name)
  w.uint48(lastSequence)
  CONTENT_SUMMARY.write(w, content)
}

/** Decodes the fields of a SYNC_END frame that follow its `SyncName`. Further bytes are ignored. */
export function decodeSyncEnd(r: ByteReader): SyncEnd {
  const lastSequence = r.uint48()
  const content = r.remaining > 0 ? CONTENT_SUMMARY.read(r) : undefined
  return { lastSequence, content }
}

/** The ways in which a SYNC_RANGE frame can represent an entry. */
export const HeldCode = {
  /** The frame contains the primary's complete entry. */
  entry: 0,
  /**
   * The frame contains only the key. The entry was written after the copying began, so the learner gets it from the
   * log.
   */
  kept: 1,
  /**
   * The frame contains only the key hash and version. This suffices if the learner has reported that it holds this
   * version, and no other entry has the same hash.
   */
  listed: 2,
} as const

/** An entry, identified by the hash of its key and its version. */
export interface ListedEntry {
  hash: number
  versionEpoch: number
  sequence: number
}

export function writeListed(w: ByteWriter, hash: number, versionEpoch: number, sequence: number): void {
  w.uint32(hash)
  w.varint(versionEpoch)
  w.uint48(sequence)
}

/** Reads a key hash and version into the reusable object `entry`. */
export function readListed(r: ByteReader, entry: ListedEntry): void {
  entry.hash = r.uint32()
  entry.versionEpoch = r.varint()
  entry.sequence = r.uint48()
}

export const SyncStatus = {
  /**
   * The learner is ready to receive the partition. `SyncState.low` and `high` form a bit mask of the 64 hash buckets in
   * which its data differs from the primary's data.
   */
  begun: 0,
  /** Reports progress. `SyncState.low` is the number of the last SYNC_RANGE that the learner has applied. */
  applied: 1,
  /** The learner has received and applied all data of the partition. */
  caughtUp: 2,
  /** The learner has no capacity to receive another partition now, so the primary must retry later. */
  busy: 3,
  /**
   * The primary must restart the transfer, because the learner does not know this transfer or could not apply its data.
   */
  broken: 4,
  /**
   * The primary must restart the transfer. The learner has received all data, but its content does not match the
   * summary in SYNC_END.
   */
  differs: 5,
} as const

export interface SyncState extends SyncName {
  readonly status: number
  readonly low: number
  readonly high: number
}

const SYNC_STATE = struct<SyncState>({ ...SYNC_FIELDS, status: uint8, low: uint32, high: uint32 })

export function encodeSyncState(state: SyncState): Uint8Array {
  return encodeFrame(FrameType.syncState, SYNC_STATE, state)
}

export function decodeSyncState(r: ByteReader): SyncState {
  return SYNC_STATE.read(r)
}

export interface Compare {
  readonly partition: number
  readonly partitionEpoch: number
  readonly lastSequence: number
  readonly digests: Uint32Array
}

/** The maximum number of partitions in one COMPARE frame. */
export const COMPARES_PER_FRAME = 64

const COMPARES = rest(struct<Compare>({ ...PARTITION_FIELDS, lastSequence: uint48, digests: DIGESTS }))

export function encodeCompare(compares: readonly Compare[]): Uint8Array {
  return encodeFrame(FrameType.compare, COMPARES, compares)
}

export function decodeCompare(r: ByteReader): readonly Compare[] {
  return COMPARES.read(r)
}

export const CompareStatus = { equal: 0, differs: 1, elsewhere: 2 } as const

export interface Compared {
  readonly partition: number
  readonly partitionEpoch: number
  readonly lastSequence: number
  readonly status: number
  /**
   * With the status `differs`, `low` and `high` hold the follower's digest over all buckets.
   */
  readonly low: number
  readonly high: number
}

const COMPARED = rest(
  struct<Compared>({ ...PARTITION_FIELDS, lastSequence: uint48, status: uint8, low: uint32, high: uint32 }),
)

export function encodeCompared(all: readonly Compared[]): Uint8Array {
  return encodeFrame(FrameType.compared, COMPARED, all)
}

export function decodeCompared(r: ByteReader): readonly Compared[] {
  return COMPARED.read(r)
}

export interface Verify {
  readonly partition: number
  readonly partitionEpoch: number
  readonly lastSequence: number
  readonly question: number
  readonly fromHash: number
  /** Whether to compare fewer entries, because calls are arriving. A false value is not written. */
  readonly isShort: boolean
}

const VERIFY = struct<Verify>({
  ...PARTITION_FIELDS,
  lastSequence: uint48,
  question: varint,
  fromHash: uint32,
  isShort: {
    write: (w, isShort) => (isShort ? flag.write(w, true) : undefined),
    read: (r) => r.remaining > 0 && flag.read(r),
  },
})

export function encodeVerify(verify: Verify): Uint8Array {
  return encodeFrame(FrameType.verify, VERIFY, verify)
}

export function decodeVerify(r: ByteReader): Verify {
  return VERIFY.read(r)
}

export interface Verified {
  readonly question: number
  /** The checksum of the replica's values, or an empty string if the replica is not at the requested log position. */
  readonly checksum: string
}

const VERIFIED = struct<Verified>({ question: varint, checksum: text(64) })

export function encodeVerified(verified: Verified): Uint8Array {
  return encodeFrame(FrameType.verified, VERIFIED, verified)
}

export function decodeVerified(r: ByteReader): Verified {
  return VERIFIED.read(r)
}
