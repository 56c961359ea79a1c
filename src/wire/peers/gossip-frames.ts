/**
 * The frames of the gossip lane (docs/internals/replication/membership.md), with which nodes share who is alive.
 *
 * Each node opens one gossip stream to every other node and sends its requests on it. The accepting node answers on the
 * same stream. Every message begins with the epoch and hash of the sender's topology, so that a node notices when its
 * own topology is outdated.
 *
 * The decoder does not trust its input: counts and strings are bounded, codes must be known, and a frame must end where
 * its fields end.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame, unexpectedFrame } from '../frames.ts'
import {
  checked,
  choice,
  hex,
  type Layout,
  list,
  requireEnd,
  rounded,
  struct,
  text,
  uint32,
  union,
  varint,
} from '../layouts.ts'

/**
 * The liveness of a member. `dead` means that other nodes have declared it dead. `left` means that it announced its own
 * shutdown, which is not a failure.
 */
export type MemberStatus = 'alive' | 'suspect' | 'dead' | 'left'

/** The membership state of one node process. */
export interface MemberRecord {
  readonly nodeId: string
  /** The id of this run of the node, as 16 hex digits. */
  readonly incarnation: string
  /** The address on which the process listens, as `host:port`. */
  readonly address: string
  /** A counter that only the process itself raises, to refute the suspicion that it is dead. */
  readonly counter: number
  readonly status: MemberStatus
  /**
   * Whether the process is known for certain to have ended, so that it can never come back. The flag is false if `dead`
   * or `left` was only inferred from silence, and for all other statuses.
   */
  readonly proven: boolean
}

export type GossipUpdate =
  /**
   * Reports the state of a member. `by` names the reporting node, so that the receiver can tell when several nodes
   * suspect the same member.
   */
  | { readonly kind: 'member'; readonly record: MemberRecord; readonly by: string }
  /**
   * Reports that the node `by` lost its stream to the process `nodeId`, and that its attempt to reconnect was refused.
   */
  | {
      readonly kind: 'refused'
      readonly nodeId: string
      readonly incarnation: string
      readonly counter: number
      readonly by: string
    }

export type GossipMessage =
  | { readonly type: 'ping'; readonly sequence: number; readonly updates: readonly GossipUpdate[] }
  /** Asks the receiver to ping a third node and to forward its ack. */
  | {
      readonly type: 'ping-request'
      readonly sequence: number
      readonly nodeId: string
      readonly incarnation: string
      readonly updates: readonly GossipUpdate[]
    }
  | { readonly type: 'updates'; readonly updates: readonly GossipUpdate[] }
  /**
   * Lists all members that the sender knows, beginning with the sender. The receiver answers with its own list, in a
   * `pull` message.
   */
  | { readonly type: 'push'; readonly members: readonly MemberRecord[] }
  /** Answers a ping. `lagMs` is the recent event-loop lag of the process that was pinged. */
  | {
      readonly type: 'ack'
      readonly sequence: number
      readonly lagMs: number
      readonly updates: readonly GossipUpdate[]
    }
  /**
   * Reports that the target of a `ping-request` has not answered yet. The message shows the requester that at least the
   * relaying node is healthy.
   */
  | { readonly type: 'nack'; readonly sequence: number; readonly updates: readonly GossipUpdate[] }
  | { readonly type: 'pull'; readonly members: readonly MemberRecord[] }

/** Identifies the sender's topology. The epoch is 0 if the sender has no topology. */
export interface TopologyMark {
  readonly epoch: number
  /** The hash of the topology, as an unsigned 32-bit integer. */
  readonly hash: number
}

export interface GossipFrame {
  readonly topology: TopologyMark
  readonly message: GossipMessage
}

/** The maximum number of updates in one frame. */
export const GOSSIP_UPDATES_MAX = 64
/** The maximum number of members in one PUSH or PULL frame. */
export const GOSSIP_MEMBERS_MAX = 1000

const LAG_MS_MAX = 2 ** 32 - 1

const STATES: readonly Pick<MemberRecord, 'status' | 'proven'>[] = [
  { status: 'alive', proven: false },
  { status: 'suspect', proven: false },
  { status: 'dead', proven: false },
  { status: 'left', proven: false },
  { status: 'dead', proven: true },
  { status: 'left', proven: true },
]

const NODE_ID = checked(
  text(256),
  (name) => name !== '',
  () => 'a node has no name',
)
const PROCESS = { nodeId: NODE_ID, incarnation: hex(8) }
const NAMED = struct<Omit<MemberRecord, 'status' | 'proven'>>({
  ...PROCESS,
  address: text(512),
  counter: varint,
})
const STATE = choice(STATES, 'state of a member')

/** The layout of a member record, in which `status` and `proven` share one byte. */
const MEMBER: Layout<MemberRecord> = {
  write(w, record) {
    NAMED.write(w, record)
    w.uint8(STATES.findIndex(({ status, proven }) => status === record.status && proven === record.proven))
  },
  read: (r) => ({ ...NAMED.read(r), ...STATE.read(r) }),
}

const UPDATE = union<GossipUpdate, 'kind'>('kind', 'kind of gossip update', {
  member: [1, { record: MEMBER, by: NODE_ID }],
  refused: [2, { ...PROCESS, counter: varint, by: NODE_ID }],
})
const updates = list(UPDATE, 'updates', GOSSIP_UPDATES_MAX)
const members = list(MEMBER, 'members', GOSSIP_MEMBERS_MAX)
const lagMs = checked(
  rounded((ms) => Math.min(Math.round(ms), LAG_MS_MAX)),
  (ms) => ms <= LAG_MS_MAX,
  () => 'a lag is longer than any process runs',
)

const MESSAGE = union<GossipMessage, 'type'>('type', 'gossip frame', {
  ping: [FrameType.gossipPing, { sequence: uint32, updates }],
  'ping-request': [FrameType.gossipPingRequest, { sequence: uint32, ...PROCESS, updates }],
  updates: [FrameType.gossipUpdates, { updates }],
  push: [FrameType.gossipPush, { members }],
  ack: [FrameType.gossipAck, { sequence: uint32, lagMs, updates }],
  nack: [FrameType.gossipNack, { sequence: uint32, updates }],
  pull: [FrameType.gossipPull, { members }],
})
const MARK = struct<TopologyMark>({ epoch: varint, hash: uint32 })

/** Whether the message is sent by the side that accepted the stream. */
export function isGossipAnswer(message: GossipMessage): boolean {
  return MESSAGE.codeOf(message) >= 0x80
}

export function encodeGossip(topology: TopologyMark, message: GossipMessage): Uint8Array {
  const w = new ByteWriter(512)
  beginFrame(w, MESSAGE.codeOf(message) as FrameType)
  MARK.write(w, topology)
  MESSAGE.writeFields(w, message)
  return finishFrame(w)
}

/**
 * Decodes a gossip frame.
 * @param body the frame's body, including its type byte
 * @throws CacheError PROTOCOL_ERROR if the body is not exactly one gossip frame
 */
export function decodeGossip(body: Uint8Array): GossipFrame {
  const r = new ByteReader(body)
  const type = r.uint8()
  const topology = MARK.read(r)
  const message = MESSAGE.readFields(r, type)
  if (message === undefined) throw unexpectedFrame(type, 'on the lane gossip')
  return requireEnd(r, { topology, message })
}
