/**
 * The replication frames between nodes (docs/internals/replication/streams.md and docs/internals/replication/log.md).
 * The node that opens a `cluster` stream sends the logs of the partitions for which it is the primary. The accepting
 * node answers with acknowledgements.
 *
 * ```
 * REPLICATE := type(0x22) frameNumber:u32 senderWallMs:f64 watermarks records
 * watermarks := count:varint (session:8 bytes, (0x80 0x00 idleMs:varint)?, firstIncomplete:varint)*
 * record := partition:varint partitionEpoch:varint sequence:u48 versionEpoch:varint length:varint effect
 * ACK := type(0xa2) frameNumber:u32 count:varint rejection*
 * rejection := partition:varint reason:u8 partitionEpoch:varint lastSequence:u48
 * ```
 * A replica refuses a record whose `partitionEpoch` differs from its own epoch. `versionEpoch` is the epoch in which
 * the operation was first logged, and stays the same if the record is resent in a later epoch.
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type LevelRange, readLevels, writeLevels } from '../feature-levels.ts'
import { beginFrame, FRAME_HEADROOM, FrameType, finishFrame } from '../frames.ts'
import { negotiate } from '../handshake.ts'
import { choice, encodeFrame, list, struct, text, uint8, uint16, uint48, varint } from '../layouts.ts'
import type { Lane } from '../transport.ts'
import { readProof } from './peer-proof.ts'

/** The lanes (classes of traffic). A lane is encoded as its index in this list. */
const LANES: readonly Lane[] = ['operations', 'bulk', 'gossip', 'control', 'relay']

export interface PeerHello {
  readonly versionMin: number
  readonly versionMax: number
  readonly clusterName: string
  /** The id of the sender's cluster, or an empty string while the sender knows no topology. */
  readonly clusterId: string
  readonly nodeId: string
  readonly incarnation: string
  readonly diskId: string
  /** The address at which other nodes can connect to the sender. */
  readonly address: string
  /**
   * The node that the sender wants to reach, which lets the receiver detect a wrong address. It is empty if the sender
   * knows only the address.
   */
  readonly targetNodeId: string
  /**
   * The incarnation of the node that the sender wants to reach. Any other incarnation refuses the stream. The field is
   * empty for traffic that any incarnation may receive.
   */
  readonly targetIncarnation: string
  /**
   * A number that increases with each stream of this sender. A newer stream replaces the sender's older streams for the
   * same class of traffic (`lane`).
   */
  readonly streamNumber: number
  readonly lane: Lane
  /** The feature levels that the sender supports. Defaults to the levels of this release. */
  readonly levels?: LevelRange
  /**
   * A nonce for mutual authentication. It is set if the sender knows a cluster secret, and so can answer
   * PEER_CHALLENGE.
   */
  readonly nonce?: Uint8Array | undefined
  /** The IP addresses at which the sender listens on the port of `address` (membership/peer-ips.ts). */
  readonly ipAddresses?: readonly string[] | undefined
  /** The IP addresses at which the sender has lately reached other nodes. They are sent only with `ipAddresses`. */
  readonly knownIps?: readonly KnownIp[] | undefined
}

export interface KnownIp {
  /** The advertised address of a node. */
  readonly address: string
  readonly incarnation: string
  readonly ip: string
}

export interface PeerWelcome {
  readonly version: number
  readonly nodeId: string
  readonly incarnation: string
  readonly diskId: string
  /** The id of the answering node's cluster. While that node knows no topology, the id is empty and `epoch` is 0. */
  readonly clusterId: string
  readonly epoch: number
  /** The feature levels that the answering node supports. Defaults to the levels of this release. */
  readonly levels?: LevelRange
}

/** The layout of the PEER_HELLO fields between the protocol versions and the feature levels. */
const PEER_HELLO = struct<Omit<PeerHello, 'versionMin' | 'versionMax'>>({
  clusterName: text(256),
  clusterId: text(64),
  nodeId: text(256),
  incarnation: text(64),
  diskId: text(64),
  address: text(512),
  targetNodeId: text(256),
  targetIncarnation: text(64),
  streamNumber: varint,
  lane: choice(LANES, 'lane'),
})

const IP_ADDRESSES_MAX = 16
const IP_ADDRESSES = list(text(64), 'IP addresses', IP_ADDRESSES_MAX)
const KNOWN_IPS = list(
  struct<KnownIp>({ address: text(512), incarnation: text(64), ip: text(64) }),
  'known IP addresses',
  IP_ADDRESSES_MAX,
)

const PEER_WELCOME = struct<PeerWelcome>({
  version: uint16,
  nodeId: text(256),
  incarnation: text(64),
  diskId: text(64),
  clusterId: text(64),
  epoch: varint,
})

export function encodePeerHello(hello: PeerHello): Uint8Array {
  const w = new ByteWriter(512)
  beginFrame(w, FrameType.peerHello)
  w.uint16(hello.versionMin)
  w.uint16(hello.versionMax)
  PEER_HELLO.write(w, hello)
  writeLevels(w, hello.levels)
  const ipAddresses = hello.ipAddresses?.slice(0, IP_ADDRESSES_MAX) ?? []
  if (hello.nonce !== undefined || ipAddresses.length > 0) w.blob(hello.nonce ?? new Uint8Array(0))
  if (ipAddresses.length > 0) IP_ADDRESSES.write(w, ipAddresses)
  if (ipAddresses.length > 0 && hello.knownIps?.length)
    KNOWN_IPS.write(w, hello.knownIps.slice(-IP_ADDRESSES_MAX))
  return finishFrame(w)
}

/**
 * Decodes a PEER_HELLO frame. The versions are checked first, because an unsupported version may encode the remaining
 * fields differently.
 * @param r positioned after the type byte
 * @throws CacheError PROTOCOL_ERROR, or VERSION_MISMATCH with the version ranges of both sides
 */
export function decodePeerHello(r: ByteReader): PeerHello & { readonly levels: LevelRange } {
  const versionMin = r.uint16()
  const versionMax = r.uint16()
  negotiate(versionMin, versionMax)
  const hello = { versionMin, versionMax, ...PEER_HELLO.read(r), levels: readLevels(r), nonce: readProof(r) }
  // An empty list means the same as a missing one.
  const ipAddresses = r.remaining === 0 ? [] : IP_ADDRESSES.read(r)
  if (ipAddresses.length === 0) return hello
  const knownIps = r.remaining === 0 ? [] : KNOWN_IPS.read(r)
  return knownIps.length === 0 ? { ...hello, ipAddresses } : { ...hello, ipAddresses, knownIps }
}

/**
 * Computes a proof that this node knows the cluster secret. The proof covers `body`, the part of the frame written so
 * far.
 */
export type Prove = (body: Uint8Array) => Uint8Array

/**
 * Encodes a PEER_WELCOME frame.
 * @param prove computes this node's proof of the cluster secret. Pass it if the peer has authenticated itself and
 * expects a proof in return.
 */
export function encodePeerWelcome(welcome: PeerWelcome, prove?: Prove): Uint8Array {
  const w = new ByteWriter(256)
  beginFrame(w, FrameType.peerWelcome)
  PEER_WELCOME.write(w, welcome)
  writeLevels(w, welcome.levels)
  if (prove !== undefined) w.blob(prove(w.bytes.slice(FRAME_HEADROOM, w.length)))
  return finishFrame(w)
}

/**
 * Decodes a PEER_WELCOME frame, and leaves the reader at the optional proof.
 * @param r positioned after the type byte
 */
export function decodePeerWelcome(r: ByteReader): PeerWelcome & { readonly levels: LevelRange } {
  return { ...PEER_WELCOME.read(r), levels: readLevels(r) }
}

/** Position of a replica in the log of one partition, sent when a stream starts. */
export interface ReplicaPosition {
  readonly partition: number
  readonly partitionEpoch: number
  readonly lastSequence: number
}

const RESUME = list(
  struct<ReplicaPosition>({ partition: varint, partitionEpoch: varint, lastSequence: uint48 }),
  'positions',
)

export function encodeResume(positions: readonly ReplicaPosition[]): Uint8Array {
  return encodeFrame(FrameType.resume, RESUME, positions)
}

export function decodeResume(r: ByteReader): readonly ReplicaPosition[] {
  return RESUME.read(r)
}

/** Why a replica did not apply a record. */
export const Rejection = {
  /** The record's epoch differs from the replica's. */
  epoch: 1,
  /** The replica lacks earlier log records. The primary must resend the log from `lastSequence + 1`. */
  gap: 2,
  /**
   * The record's large value has not arrived on the bulk stream yet. The primary must resend the record once the
   * replica has confirmed the value with a STAGED frame.
   */
  notStaged: 3,
  /** The replica's memory is full. */
  full: 4,
  /** The node holds no replica of the partition. */
  noRole: 5,
  /**
   * The record belongs to a region that the replica does not know yet. The primary must resend the record a little
   * later.
   */
  later: 6,
} as const

export interface RejectedPartition {
  readonly partition: number
  readonly reason: number
  readonly partitionEpoch: number
  readonly lastSequence: number
}

const REJECTED = list(
  struct<RejectedPartition>({
    partition: varint,
    reason: uint8,
    partitionEpoch: varint,
    lastSequence: uint48,
  }),
  'rejections',
)

/**
 * Encodes an ACK frame.
 * @param w a writer to reuse, because allocating a writer costs more than encoding the frame
 */
export function encodeAck(
  frameNumber: number,
  rejected: readonly RejectedPartition[],
  w: ByteWriter = new ByteWriter(32),
): Uint8Array {
  beginFrame(w, FrameType.ack)
  w.uint32(frameNumber)
  REJECTED.write(w, rejected)
  return finishFrame(w)
}

export interface Ack {
  readonly frameNumber: number
  readonly rejected: readonly RejectedPartition[]
}

export function decodeAck(r: ByteReader): Ack {
  return { frameNumber: r.uint32(), rejected: REJECTED.read(r) }
}

/**
 * Encodes the header of a STAGE frame, which carries one chunk of a large value to a replica. The caller sends the
 * chunk, of length `bytes`, after this header. The chunks of a value arrive in order.
 */
export function encodeStageHead(
  stageId: number,
  totalBytes: number,
  offset: number,
  bytes: number,
  type: typeof FrameType.stage | typeof FrameType.recordValue = FrameType.stage,
): Uint8Array {
  const w = new ByteWriter(32)
  beginFrame(w, type)
  w.uint32(stageId)
  w.varint(totalBytes)
  w.varint(offset)
  return finishFrame(w, bytes)
}

export interface StageChunk {
  readonly stageId: number
  readonly totalBytes: number
  readonly offset: number
  readonly start: number
  readonly end: number
}

export function decodeStage(r: ByteReader): StageChunk {
  return { stageId: r.uint32(), totalBytes: r.varint(), offset: r.varint(), start: r.at, end: r.end }
}

/**
 * Encodes a STAGED or STAGE_DROP frame. STAGED reports that the replica has received a whole large value or, if `ok` is
 * false, cannot store it. STAGE_DROP asks the replica to discard the value.
 */
export function encodeStageState(
  type: typeof FrameType.staged | typeof FrameType.stageDrop,
  stageId: number,
  ok: boolean,
): Uint8Array {
  const w = new ByteWriter(32)
  beginFrame(w, type)
  w.uint32(stageId)
  w.uint8(ok ? 1 : 0)
  return finishFrame(w)
}
