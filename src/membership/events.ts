/** Input events and output effects of the membership state machine. */

import type { ConnectionFailure } from '../kernel/errors.ts'
import type { GossipMessage, MemberStatus, TopologyMark } from '../wire/peers/gossip-frames.ts'

export interface MembershipIdentity {
  readonly nodeId: string
  /** The random id of this run of the node's process, as 16 hex digits. */
  readonly incarnation: string
  /** The address at which other nodes connect to this node. */
  readonly address: string
}

export type Verdict = MemberStatus

/** One process, as this node sees it. */
export interface MemberView extends MembershipIdentity {
  readonly verdict: Verdict
  /**
   * Whether the `dead` or `left` verdict is certain and final. This is the case if nothing listens at the process's
   * address, or if a newer process of the same node has answered.
   */
  readonly proven: boolean
  readonly counter: number
  /** When the verdict or counter last changed, on this node's monotonic clock. */
  readonly sinceMs: number
  /**
   * The process's recent event loop lag, as reported in its last ack. For the local process, it is measured directly.
   */
  readonly loopLagMs: number
}

export type MembershipEvent =
  /**
   * Reports that the timer for `Membership.dueMs` has fired, `lagMs` late. A `tick` event follows once pending messages
   * have been read.
   */
  | { readonly type: 'late'; readonly lagMs: number }
  /** The time `Membership.dueMs` has passed. `lagMs` is how late the timer fired. */
  | { readonly type: 'tick'; readonly lagMs: number }
  | {
      readonly type: 'message'
      readonly nodeId: string
      readonly incarnation: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  /** A peer process has accepted this node's stream. `dialledMs` is the time at which the connection attempt began. */
  | {
      readonly type: 'stream-up'
      readonly nodeId: string
      readonly incarnation: string
      readonly dialledMs: number
    }
  /** The stream ended without this node closing it. `failure` is undefined after an orderly end. */
  | {
      readonly type: 'stream-down'
      readonly nodeId: string
      readonly incarnation: string
      readonly failure: ConnectionFailure | undefined
    }
  /** The connection was refused. */
  | { readonly type: 'refused'; readonly nodeId: string }
  /** Requests an immediate probe of the node, because another component has seen a sign of trouble there. */
  | { readonly type: 'check'; readonly nodeId: string }
  /**
   * Lists all processes that are serving according to the topology. The failure detector monitors them even if it has
   * never heard from them. A process that was missing from the previous list has joined or returned.
   */
  | { readonly type: 'expect'; readonly members: readonly MembershipIdentity[] }
  | { readonly type: 'topology'; readonly topology: TopologyMark }
  | { readonly type: 'leave' }

export type MembershipEffect =
  /** Sends the message on the stream that this node opened to node `to`. */
  | {
      readonly type: 'send'
      readonly to: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  /** Sends the message on the stream that node `to` opened to this node. */
  | {
      readonly type: 'reply'
      readonly to: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  | { readonly type: 'changed'; readonly member: MemberView; readonly before: Verdict | undefined }
  /** The peer `nodeId` has a newer topology than this node, or a different topology with the same epoch. */
  | { readonly type: 'topology-differs'; readonly nodeId: string; readonly topology: TopologyMark }
  /** The other nodes have permanently marked this process as dead or departed, so the process must restart. */
  | { readonly type: 'declared-dead' }
  /** Every connected node has acknowledged that this node is leaving. */
  | { readonly type: 'goodbye-acknowledged' }
