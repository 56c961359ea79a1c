/** Golden samples of the frames that have a standalone encoder and decoder. */

import { PING, PONG } from '../../../src/adapters/grpc/stream-pings.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { ERROR_KINDS, type ErrorCode } from '../../../src/kernel/errors.ts'
import { readUses } from '../../../src/kernel/uses.ts'
import { writeUsesFrame } from '../../../src/replication/followers/use-reports.ts'
import type { LevelRange } from '../../../src/wire/feature-levels.ts'
import { beginFrame, FrameType, finishFrame, openFrame } from '../../../src/wire/frames.ts'
import {
  decodeError,
  decodeHello,
  decodeToken,
  decodeWelcome,
  encodeError,
  encodeHello,
  encodeToken,
  encodeWelcome,
} from '../../../src/wire/handshake.ts'
import { encodeFrame, uint8 } from '../../../src/wire/layouts.ts'
import { beginRequest } from '../../../src/wire/operations.ts'
import {
  type ControlMessage,
  decodeControl,
  encodeControl,
  type Vote,
} from '../../../src/wire/peers/control-frames.ts'
import {
  decodeGossip,
  encodeGossip,
  type GossipMessage,
  type MemberRecord,
} from '../../../src/wire/peers/gossip-frames.ts'
import {
  decodeMemoryQuota,
  encodeMemoryQuota,
  UNLIMITED_BYTES,
} from '../../../src/wire/peers/memory-quota-frame.ts'
import {
  decodeAck,
  decodePeerHello,
  decodePeerWelcome,
  decodeResume,
  decodeStage,
  encodeAck,
  encodePeerHello,
  encodePeerWelcome,
  encodeResume,
  encodeStageHead,
  encodeStageState,
  type PeerHello,
  Rejection,
} from '../../../src/wire/peers/peer-frames.ts'
import {
  decodePeerProof,
  encodePeerChallenge,
  encodePeerProof,
  readProof,
} from '../../../src/wire/peers/peer-proof.ts'
import {
  beginSyncFrame,
  beginTail,
  CompareStatus,
  decodeAsk,
  decodeCompare,
  decodeCompared,
  decodeFetchTail,
  decodePositions,
  decodeSyncBegin,
  decodeSyncEnd,
  decodeSyncState,
  decodeTailHead,
  decodeVerified,
  decodeVerify,
  encodeAsk,
  encodeCompare,
  encodeCompared,
  encodeFetchTail,
  encodePositions,
  encodeSyncBegin,
  encodeSyncState,
  encodeVerified,
  encodeVerify,
  PositionStatus,
  readListed,
  readSyncName,
  type SyncEnd,
  SyncStatus,
  TailStatus,
  writeListed,
  writeSyncEnd,
} from '../../../src/wire/peers/replica-frames.ts'
import { decodeSilence, encodeSilence } from '../../../src/wire/peers/silence-frames.ts'
import { decodeRefused, encodeRefused } from '../../../src/wire/refused-commands.ts'
import { readErrorResult, writeErrorResult } from '../../../src/wire/results.ts'
import type { Lane } from '../../../src/wire/transport.ts'
import {
  decodeLocate,
  decodeLocated,
  decodeRelay,
  decodeTunnelCaller,
  encodeLocate,
  encodeLocated,
  encodeRelay,
  encodeTunnelCaller,
  encodeTunnelOpen,
} from '../../../src/wire/tunnel.ts'
import type { Sample } from './golden-file.ts'

type ByKind<Union extends { readonly kind: string }> = {
  readonly [Kind in Union['kind']]: Union & { readonly kind: Kind }
}
type ByType<Union extends { readonly type: string }> = {
  readonly [Type in Union['type']]: Extract<Union, { readonly type: Type }>
}

/** The number of bytes at the end of a handshake frame that hold the lowest and highest supported feature level. */
const LEVELS_BYTES = 2
/** A sequence number that does not fit in 32 bits. `TIME_MS` below also exceeds 32 bits. */
const SEQUENCE = 0x0102_0304_0506
const TIME_MS = 1_704_067_200_123.5
const BYTES: Uint8Array = Uint8Array.of(0, 1, 0x7f, 0x80, 0xff)
const DIGESTS: Uint32Array = Uint32Array.from({ length: 128 }, (_, i) => (i * 0x0101_0101 + 7) >>> 0)
const CLUSTER_ID = '00112233445566778899aabbccddeeff'
const BALLOT = { round: 300, proposer: 'node-a/disk-1' }
const BEFORE = { round: 2, proposer: 'node-b/disk-2' }

/** @param read decodes the part of the frame after the type byte */
function frame<T>(name: string, message: Uint8Array, read: (r: ByteReader) => T, value: T): Sample {
  return { name, bytes: openFrame(message), read: (body) => read(new ByteReader(body, 1)), value }
}

/** Returns the sample of a handshake frame between nodes. */
function withLevels<T extends object>(
  name: string,
  message: Uint8Array,
  read: (r: ByteReader) => T,
  value: T,
): Sample[] {
  const { bytes } = frame(name, message, read, value)
  const short = bytes.subarray(0, -LEVELS_BYTES)
  return [
    {
      name: `${name} with levels`,
      // The range of feature levels is fixed, so that the sample does not change with new releases.
      bytes: Uint8Array.of(...short, 1, 2),
      read: (body) => read(new ByteReader(body, 1)),
      value: { ...value, levels: { min: 1, max: 2 } },
    },
  ]
}

function handshakes(): Sample[] {
  const hello = {
    versionMin: 1,
    versionMax: 13,
    lane: 'operations',
    session: '0123456789abcdef',
    streamNumber: 200,
    clusterId: CLUSTER_ID,
    clientName: 'shöp',
    token: 'secret',
    timeoutMs: 2000,
  } as const
  const welcome = {
    version: 1,
    clusterId: CLUSTER_ID,
    nodeId: 'node-a',
    incarnation: 'fedcba9876543210',
    keyBytesMax: 1024,
    valueBytesMax: 16_777_216,
    creditBytes: 4_194_304,
    operationsMax: 16_384,
    topology: BYTES,
  }
  const peerHello = (lane: Lane) => ({
    versionMin: 1,
    versionMax: 13,
    clusterName: 'shop',
    clusterId: CLUSTER_ID,
    nodeId: 'node-a',
    incarnation: 'fedcba9876543210',
    diskId: 'disk-1',
    address: '10.0.0.1:7401',
    targetNodeId: 'node-b',
    targetIncarnation: '0123456789abcdef',
    streamNumber: 3,
    lane,
  })
  const peerWelcome = {
    version: 1,
    nodeId: 'node-b',
    incarnation: '0123456789abcdef',
    diskId: 'disk-2',
    clusterId: CLUSTER_ID,
    epoch: 300,
  }
  const target = { clusterId: CLUSTER_ID, nodeId: 'node-b' }
  const locate = { question: 7, ...target }
  const located = { question: 7, reach: 'reached', roundTripMs: 3 } as const
  const relay = { ...target, token: 'secret' }
  const lanes: Readonly<Record<Lane, Lane>> = {
    operations: 'operations',
    bulk: 'bulk',
    gossip: 'gossip',
    control: 'control',
    relay: 'relay',
  }
  return [
    frame('HELLO', encodeHello(hello), decodeHello, hello),
    frame('PING', PING, (r) => r.remaining, 0),
    frame('PONG', PONG, (r) => r.remaining, 0),
    frame('TOKEN', encodeToken('a.b.c'), decodeToken, 'a.b.c'),
    frame('LOCATE', encodeLocate(locate), decodeLocate, locate),
    frame('LOCATED', encodeLocated(located), decodeLocated, located),
    frame('RELAY', encodeRelay(relay), decodeRelay, relay),
    frame('TUNNEL_OPEN', encodeTunnelOpen(), (r) => r.remaining, 0),
    frame(
      'TUNNEL_CALLER',
      encodeTunnelCaller('10.0.0.9:50000'),
      (r) => decodeTunnelCaller(r).address,
      '10.0.0.9:50000',
    ),
    frame('TUNNEL_DATA', encodeFrame(FrameType.tunnelData, uint8, 22), (r) => r.uint8(), 22),
    frame('HELLO bulk', encodeHello({ ...hello, lane: 'bulk' }), decodeHello, { ...hello, lane: 'bulk' }),
    frame('WELCOME', encodeWelcome(welcome), decodeWelcome, welcome),
    ...Object.values(lanes).flatMap((lane) =>
      withLevels(`PEER_HELLO ${lane}`, encodePeerHello(peerHello(lane)), decodePeerHello, peerHello(lane)),
    ),
    ...withLevels('PEER_WELCOME', encodePeerWelcome(peerWelcome), decodePeerWelcome, peerWelcome),
    ...proofs({ ...peerHello('control'), levels: { min: 1, max: 5 } }),
    ...Object.keys(ERROR_KINDS).map((code) =>
      frame(
        `ERROR ${code}`,
        encodeError(code as ErrorCode, 'why'),
        (r) => {
          const error = decodeError(r)
          return [error.code, error.message]
        },
        [code, 'why'],
      ),
    ),
  ]
}

/** Returns samples of the additional handshake frames with which nodes prove that they know the cluster secret. */
function proofs(hello: PeerHello & { readonly levels: LevelRange }): Sample[] {
  const nonce = Uint8Array.from({ length: 32 }, (_, i) => i)
  const proof = nonce.map((byte) => 255 - byte)
  const greeting = { ...hello, nonce }
  const located = {
    ...greeting,
    ipAddresses: ['10.0.0.1', 'fd00::1'],
    knownIps: [{ address: 'c:7401', incarnation: '00', ip: '10.0.0.3' }],
  }
  return [
    frame('PEER_HELLO with a nonce', encodePeerHello(greeting), decodePeerHello, greeting),
    frame('PEER_HELLO with IP addresses', encodePeerHello(located), decodePeerHello, located),
    frame('PEER_CHALLENGE', encodePeerChallenge(nonce), readProof, nonce),
    {
      name: 'PEER_PROOF',
      bytes: openFrame(encodePeerProof([proof, nonce])),
      read: decodePeerProof,
      value: [proof, nonce],
    },
  ]
}

function control(): Sample[] {
  const vote = { slot: 301, ballot: BALLOT, voter: 'node-b/disk-2' }
  const votes: ByKind<Vote> = {
    promised: { kind: 'promised', ...vote, accepted: { ballot: BEFORE, value: BYTES } },
    accepted: { kind: 'accepted', ...vote },
    refused: { kind: 'refused', ...vote, promised: BEFORE },
    decided: { kind: 'decided', ...vote, epoch: 301 },
    behind: { kind: 'behind', ...vote, epoch: 299 },
  }
  const messages: ByKind<ControlMessage> = {
    prepare: { kind: 'prepare', slot: 301, ballot: BALLOT },
    accept: { kind: 'accept', slot: 301, ballot: BALLOT, value: BYTES },
    contact: { kind: 'contact', round: 7, epoch: 300 },
    propose: { kind: 'propose', change: BYTES },
    decided: { kind: 'decided', slot: 301, value: BYTES },
    fetched: { kind: 'fetched', slot: 301, value: BYTES },
    fetch: { kind: 'fetch', epoch: 300 },
    record: { kind: 'record', topology: BYTES },
    fetchedRecord: { kind: 'fetchedRecord', topology: BYTES },
    found: { kind: 'found', topology: BYTES },
    vote: { kind: 'vote', vote: { kind: 'promised', ...vote, accepted: undefined } },
    contacted: {
      kind: 'contacted',
      contacted: { round: 7, voter: 'node-b/disk-2', epoch: 300, accepted: 301 },
    },
    founded: { kind: 'founded', clusterId: CLUSTER_ID },
    loadedPositions: {
      kind: 'loadedPositions',
      partitions: [{ partition: 200, epoch: 3, sequence: SEQUENCE }],
    },
    call: { kind: 'call', call: 130, topic: 'compact', timeoutMs: 60_000, request: BYTES },
    called: { kind: 'called', call: 130, ok: true, reply: BYTES },
  }
  const all: (readonly [string, ControlMessage])[] = [
    ...Object.entries(messages),
    ...Object.values(votes).map((one) => [`vote ${one.kind}`, { kind: 'vote', vote: one }] as const),
    ['called in vain', { kind: 'called', call: 130, ok: false, reply: BYTES }],
  ]
  return all.map(([name, message]) => ({
    name: `control ${name}`,
    bytes: openFrame(encodeControl(message)),
    read: (body) => decodeControl(body[0] as number, new ByteReader(body, 1)),
    value: message,
  }))
}

function gossip(): Sample[] {
  const topology = { epoch: 300, hash: 0x8000_0001 }
  const record: MemberRecord = {
    nodeId: 'node-a',
    incarnation: 'fedcba9876543210',
    address: '10.0.0.1:7401',
    counter: 130,
    status: 'alive',
    proven: false,
  }
  const members: readonly MemberRecord[] = [
    record,
    { ...record, status: 'suspect' },
    { ...record, status: 'dead' },
    { ...record, status: 'left' },
    { ...record, status: 'dead', proven: true },
    { ...record, status: 'left', proven: true },
  ]
  const { nodeId, incarnation, counter } = record
  const updates = [
    { kind: 'member', record, by: 'node-b' },
    { kind: 'refused', nodeId, incarnation, counter, by: 'node-c' },
  ] as const
  const sequence = 0x8000_0002
  const messages: ByType<GossipMessage> = {
    ping: { type: 'ping', sequence, updates: [] },
    'ping-request': { type: 'ping-request', sequence, nodeId, incarnation, updates: [] },
    updates: { type: 'updates', updates },
    push: { type: 'push', members },
    ack: { type: 'ack', sequence, lagMs: 200, updates: [] },
    nack: { type: 'nack', sequence, updates: [] },
    pull: { type: 'pull', members: [record] },
  }
  return Object.values(messages).map((message) => ({
    name: `gossip ${message.type}`,
    bytes: openFrame(encodeGossip(topology, message)),
    read: decodeGossip,
    value: { topology, message },
  }))
}

function replication(): Sample[] {
  const at = { partition: 200, partitionEpoch: 3 }
  const sync = { ...at, session: 299, attempt: 2 }
  const positions = [PositionStatus.adopted, PositionStatus.later, PositionStatus.noRole].map((status) => ({
    ...at,
    status,
    heldEpoch: 3,
    lastEpoch: 2,
    lastSequence: SEQUENCE,
    digestLow: 0x8000_0001,
    digestHigh: 2,
    leaseMs: 150,
  }))
  const reasons = [
    Rejection.epoch,
    Rejection.gap,
    Rejection.notStaged,
    Rejection.full,
    Rejection.noRole,
    Rejection.later,
  ]
  const rejected = reasons.map((reason) => ({ ...at, reason, lastSequence: SEQUENCE }))
  const begin = {
    lastEpoch: 3,
    lastSequence: SEQUENCE,
    termEpoch: 2,
    termSequence: 5,
    clockMs: TIME_MS,
    digests: DIGESTS,
  }
  const silence = { round: 300, incarnations: ['0123456789abcdef', 'fedcba9876543210'] }
  const quota = { partitions: 341, unbudgetedBytes: 250_000_000, budgetedBytes: UNLIMITED_BYTES }
  const compare = [{ ...at, lastSequence: SEQUENCE, digests: DIGESTS }]
  const verify = {
    partition: 200,
    partitionEpoch: 3,
    lastSequence: 70_000,
    question: 300,
    fromHash: 2 ** 31,
    isShort: false,
  }
  const shortVerify = { ...verify, isShort: true }
  const verified = { question: 300, checksum: '4294967296 2 5000000000' }
  const end = {
    lastSequence: 70_000,
    content: { entries: 300, digests: Uint32Array.from({ length: 128 }, (_, i) => i) },
  } satisfies SyncEnd
  const uses = { clockMs: 1_700_000_000_000, hashes: [1, 2 ** 31], ages: [0, 5000] }
  const used = new ByteWriter()
  writeUsesFrame(used, [[200, uses]])
  const ended = new ByteWriter()
  writeSyncEnd(
    ended,
    { partition: 200, partitionEpoch: 3, session: 299, attempt: 2 },
    end.lastSequence,
    end.content,
  )
  const compared = [CompareStatus.equal, CompareStatus.differs, CompareStatus.elsewhere].map((status) => ({
    ...at,
    lastSequence: SEQUENCE,
    status,
    low: 0x8000_0001,
    high: 2,
  }))
  const resume = [{ ...at, lastSequence: SEQUENCE }]
  const fetch = { ...at, lastEpoch: 2, fromSequence: SEQUENCE }
  const syncStates = [
    SyncStatus.begun,
    SyncStatus.applied,
    SyncStatus.caughtUp,
    SyncStatus.busy,
    SyncStatus.broken,
  ].map((status, i) => {
    const state = { ...sync, status, low: 0x8000_0001, high: 2 }
    return frame(`SYNC_STATE ${i}`, encodeSyncState(state), decodeSyncState, state)
  })
  const tails = [TailStatus.entries, TailStatus.later, TailStatus.unavailable].map((status, i) => {
    const head = { ...at, status, clockMs: TIME_MS }
    const w = new ByteWriter()
    beginTail(w, head)
    return frame(`TAIL without entries ${i}`, finishFrame(w), decodeTailHead, head)
  })
  const held = new ByteWriter()
  beginSyncFrame(held, FrameType.syncHeld, sync)
  writeListed(held, 0x8000_0001, 3, SEQUENCE)
  const listed = (r: ByteReader): unknown => {
    const entry = { hash: 0, versionEpoch: 0, sequence: 0 }
    const name = readSyncName(r)
    readListed(r, entry)
    return [name, entry]
  }
  const stage = (r: ByteReader): unknown => [r.uint32(), r.uint8()]
  return [
    frame('RESUME', encodeResume(resume), decodeResume, resume),
    frame('ACK', encodeAck(0x8000_0001, []), decodeAck, { frameNumber: 0x8000_0001, rejected: [] }),
    frame('ACK with rejections', encodeAck(9, rejected), decodeAck, { frameNumber: 9, rejected }),
    frame('STAGE without bytes', encodeStageHead(0x8000_0001, 70_000, 61_440, 0), decodeStage, {
      stageId: 0x8000_0001,
      totalBytes: 70_000,
      offset: 61_440,
      start: 11,
      end: 11,
    }),
    frame(
      'RECORD_VALUE without bytes',
      encodeStageHead(7, 70_000, 61_440, 0, FrameType.recordValue),
      decodeStage,
      { stageId: 7, totalBytes: 70_000, offset: 61_440, start: 11, end: 11 },
    ),
    frame('STAGED', encodeStageState(FrameType.staged, 0x8000_0001, true), stage, [0x8000_0001, 1]),
    frame('STAGED in vain', encodeStageState(FrameType.staged, 5, false), stage, [5, 0]),
    frame('STAGE_DROP', encodeStageState(FrameType.stageDrop, 5, false), stage, [5, 0]),
    frame('ASK', encodeAsk([{ ...at, session: 299 }]), decodeAsk, [{ ...at, session: 299 }]),
    frame('POSITIONS', encodePositions(positions), decodePositions, positions),
    frame('FETCH_TAIL', encodeFetchTail(fetch), decodeFetchTail, fetch),
    frame('SYNC_BEGIN', encodeSyncBegin(sync, begin), (r) => [readSyncName(r), decodeSyncBegin(r)], [
      sync,
      begin,
    ]),
    frame('COMPARE', encodeCompare(compare), decodeCompare, compare),
    frame('COMPARED', encodeCompared(compared), decodeCompared, compared),
    frame('VERIFY', encodeVerify(verify), decodeVerify, verify),
    frame('VERIFY of a short slice', encodeVerify(shortVerify), decodeVerify, shortVerify),
    frame('VERIFIED', encodeVerified(verified), decodeVerified, verified),
    frame('SYNC_END with content', finishFrame(ended), (r) => readSyncName(r) && decodeSyncEnd(r), end),
    frame('SILENCE', encodeSilence(FrameType.silence, silence), decodeSilence, silence),
    frame('SILENT', encodeSilence(FrameType.silent, silence), decodeSilence, silence),
    frame('REFUSED', encodeRefused(['sadd', 'srem']), decodeRefused, { commands: ['sadd', 'srem'] }),
    frame('REFUSED with a reason', encodeRefused(['eval'], 'EVAL: no'), decodeRefused, {
      commands: ['eval'],
      reason: 'EVAL: no',
    }),
    frame('USES', finishFrame(used), (r) => r.varint() && readUses(r), uses),
    frame('MEMORY_QUOTA', encodeMemoryQuota(quota), decodeMemoryQuota, quota),
    frame('SYNC_HELD', finishFrame(held), listed, [
      sync,
      { hash: 0x8000_0001, versionEpoch: 3, sequence: SEQUENCE },
    ]),
    ...syncStates,
    ...tails,
  ]
}

export function wireSamples(): Sample[] {
  const envelope = new ByteWriter()
  beginFrame(envelope, FrameType.contact)
  envelope.raw(new Uint8Array(299))
  const message = finishFrame(envelope)
  const request = new ByteWriter()
  beginRequest(request, 0x0102_0304, 0x8506_0708, 300)
  const failure = new ByteWriter()
  writeErrorResult(failure, 0x8506_0708, 'WRONG_TYPE', 'why')
  const readFailure = (bytes: Uint8Array): unknown => {
    const r = new ByteReader(bytes)
    const requestId = r.uint32()
    const { code, message } = readErrorResult(r, r.uint8(), 'node-a')
    return [requestId, code, message]
  }
  return [
    {
      name: 'result that is an error',
      bytes: failure.toBytes(),
      read: readFailure,
      value: [0x8506_0708, 'WRONG_TYPE', 'why'],
    },
    {
      name: 'envelope of 300 bytes',
      bytes: message.slice(0, 6),
      read: (head) => openFrame(Buffer.concat([head, message.subarray(6)])).length,
      value: 300,
    },
    { name: 'REQUEST without operations', bytes: openFrame(finishFrame(request)) },
    ...handshakes(),
    ...control(),
    ...gossip(),
    ...replication(),
  ]
}
