/**
 * The frames with which nodes agree on each new topology, spread these decisions, and create a cluster
 * (docs/internals/replication/consensus.md). The frames travel on the `control` lane of `cluster` streams. The node
 * that opened the stream sends requests, and the accepting node answers.
 *
 * ```
 * PREPARE    := type(0x30) slot:varint ballot
 * ACCEPT_VALUE := type(0x31) slot:varint ballot value:blob
 * CONTACT    := type(0x32) round:varint epoch:varint
 * PROPOSE    := type(0x33) change:blob
 * DECIDED    := type(0x34) slot:varint value:blob
 * FETCH      := type(0x35) epoch:varint
 * RECORD     := type(0x36) topology:blob
 * FOUND      := type(0x37) topology:blob
 * LOADED_POSITIONS  := type(0x38) count:varint (partition:varint epoch:varint sequence:uint48)*
 * CALL       := type(0x39) call:varint topic:text timeoutMs:varint request:blob
 *
 * VOTE       := type(0xb0) kind:u8 slot:varint ballot voter:text detail
 * CONTACTED  := type(0xb2) round:varint voter:text epoch:varint accepted:varint
 * FETCHED    := type(0xb4) slot:varint value:blob
 * FETCHED_RECORD := type(0xb5) topology:blob
 * FOUNDED    := type(0xb7) clusterId:text
 * CALLED     := type(0xb9) call:varint ok:u8 reply:blob
 * ballot     := round:varint proposer:text
 * ```
 * - `slot` is the topology epoch being decided. Each `value` is opaque to this module (consensus/decided-value.ts).
 * - LOADED_POSITIONS lists the log positions that a process has loaded from its snapshot. Each new list replaces the
 *   previous list.
 * - CALL asks a node to do work for a job. The request and the reply are JSON. If the work fails, the reply holds the
 *   error.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { FrameType, unexpectedFrame } from '../frames.ts'
import {
  blob,
  encodeFrame,
  flag,
  type Layout,
  list,
  optional,
  requireEnd,
  struct,
  text,
  uint48,
  union,
  varint,
} from '../layouts.ts'

/**
 * A Paxos ballot, which orders the proposals for one slot. Proposers have unique names, and no proposer uses a round
 * twice.
 */
export interface Ballot {
  readonly round: number
  readonly proposer: string
}

/** A value that a voter has accepted, with its ballot. */
export interface AcceptedValue {
  readonly ballot: Ballot
  readonly value: Uint8Array
}

/** A voter's answer to PREPARE or ACCEPT_VALUE. `ballot` repeats the ballot of the request. */
export type Vote =
  | {
      readonly kind: 'promised'
      readonly slot: number
      readonly ballot: Ballot
      readonly voter: string
      readonly accepted: AcceptedValue | undefined
    }
  | { readonly kind: 'accepted'; readonly slot: number; readonly ballot: Ballot; readonly voter: string }
  /** The voter has promised a higher ballot. */
  | {
      readonly kind: 'refused'
      readonly slot: number
      readonly ballot: Ballot
      readonly voter: string
      readonly promised: Ballot
    }
  /** The slot is already decided, so the proposer is behind. `epoch` is the voter's topology epoch. */
  | {
      readonly kind: 'decided'
      readonly slot: number
      readonly ballot: Ballot
      readonly voter: string
      readonly epoch: number
    }
  /** The voter must catch up before it can vote, because its topology `epoch` is lower than slot − 1. */
  | {
      readonly kind: 'behind'
      readonly slot: number
      readonly ballot: Ballot
      readonly voter: string
      readonly epoch: number
    }

export interface Contacted {
  readonly round: number
  /** Name of the answering voter. */
  readonly voter: string
  /** The epoch of the voter's current topology. */
  readonly epoch: number
  /** The highest epoch for which the voter has either a decided topology or an accepted Paxos value. */
  readonly accepted: number
}

/** Position of a partition loaded from a snapshot: the end of its log when the snapshot was made. */
export interface LoadedPosition {
  readonly partition: number
  readonly epoch: number
  readonly sequence: number
}

/** A decoded frame of the `control` lane. */
export type ControlMessage =
  | { readonly kind: 'prepare'; readonly slot: number; readonly ballot: Ballot }
  | {
      readonly kind: 'accept'
      readonly slot: number
      readonly ballot: Ballot
      readonly value: Uint8Array
    }
  | { readonly kind: 'contact'; readonly round: number; readonly epoch: number }
  | { readonly kind: 'propose'; readonly change: Uint8Array }
  | { readonly kind: 'decided' | 'fetched'; readonly slot: number; readonly value: Uint8Array }
  | { readonly kind: 'fetch'; readonly epoch: number }
  | { readonly kind: 'record' | 'fetchedRecord' | 'found'; readonly topology: Uint8Array }
  | { readonly kind: 'vote'; readonly vote: Vote }
  | { readonly kind: 'contacted'; readonly contacted: Contacted }
  | { readonly kind: 'founded'; readonly clusterId: string }
  | { readonly kind: 'loadedPositions'; readonly partitions: readonly LoadedPosition[] }
  | {
      readonly kind: 'call'
      readonly call: number
      readonly topic: string
      readonly timeoutMs: number
      readonly request: Uint8Array
    }
  | { readonly kind: 'called'; readonly call: number; readonly ok: boolean; readonly reply: Uint8Array }

const NAME = text(1024)
export const BALLOT: Layout<Ballot> = struct({ round: varint, proposer: NAME })
export const ACCEPTED_VALUE: Layout<AcceptedValue> = struct({ ballot: BALLOT, value: blob })
const VOTED = { slot: varint, ballot: BALLOT, voter: NAME }

const VOTE = union<Vote, 'kind'>('kind', 'kind of vote', {
  promised: [0, { ...VOTED, accepted: optional(ACCEPTED_VALUE) }],
  accepted: [1, VOTED],
  refused: [2, { ...VOTED, promised: BALLOT }],
  decided: [3, { ...VOTED, epoch: varint }],
  behind: [4, { ...VOTED, epoch: varint }],
})

/**
 * The layout of the log positions that a node has loaded from its snapshot. The list is limited to the maximum number
 * of partitions in a cluster.
 */
const POSITIONS = list(
  struct<LoadedPosition>({ partition: varint, epoch: varint, sequence: uint48 }),
  'positions',
  65_536,
)

/**
 * The layouts of all control messages. If you add a message, also add these items, which the tests check for:
 * - a case in `ControlDispatcher`
 * - a feature level in control/links/message-level.ts
 * - a line on a page of docs/internals/replication/
 * - the message's expected bytes in the tests
 */
const MESSAGE = union<ControlMessage, 'kind'>('kind', 'control frame', {
  prepare: [FrameType.prepare, { slot: varint, ballot: BALLOT }],
  accept: [FrameType.acceptValue, { slot: varint, ballot: BALLOT, value: blob }],
  contact: [FrameType.contact, { round: varint, epoch: varint }],
  propose: [FrameType.propose, { change: blob }],
  decided: [FrameType.decided, { slot: varint, value: blob }],
  fetch: [FrameType.fetch, { epoch: varint }],
  record: [FrameType.record, { topology: blob }],
  found: [FrameType.found, { topology: blob }],
  loadedPositions: [FrameType.loadedPositions, { partitions: POSITIONS }],
  call: [FrameType.call, { call: varint, topic: text(256), timeoutMs: varint, request: blob }],
  vote: [FrameType.vote, { vote: VOTE }],
  contacted: [
    FrameType.contacted,
    { contacted: struct({ round: varint, voter: NAME, epoch: varint, accepted: varint }) },
  ],
  fetched: [FrameType.fetched, { slot: varint, value: blob }],
  fetchedRecord: [FrameType.fetchedRecord, { topology: blob }],
  founded: [FrameType.founded, { clusterId: text(64) }],
  called: [FrameType.called, { call: varint, ok: flag, reply: blob }],
})

export function encodeControl(message: ControlMessage): Uint8Array {
  return encodeFrame(MESSAGE.codeOf(message) as FrameType, { write: MESSAGE.writeFields }, message)
}

/**
 * Decodes a frame of the `control` lane.
 * @param r positioned after the type byte
 * @throws CacheError PROTOCOL_ERROR if the type belongs to another lane, or the frame is not exactly one message
 */
export function decodeControl(type: number, r: ByteReader): ControlMessage {
  const message = MESSAGE.readFields(r, type)
  if (message === undefined) throw unexpectedFrame(type, 'on the lane control')
  return requireEnd(r, message)
}
