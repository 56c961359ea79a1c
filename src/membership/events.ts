/** Input events and output effects of the membership state machine. */

import type { ConnectionFailure } from '../kernel/errors.ts'
import type { GossipMessage, MemberStatus, TopologyMark } from '../wire/gossip-frames.ts'

export interface MembershipIdentity {
  readonly nodeId: string
  /** 16 hex digits. */
  readonly incarnation: string
  /** Where other nodes connect to it. */
  readonly address: string
}

export type Verdict = MemberStatus

/** One process, as this node sees it. */
export interface MemberView extends MembershipIdentity {
  readonly verdict: Verdict
  /** With `dead` and `left`: certain and final, because no process listens or a later incarnation answers. */
  readonly proven: boolean
  readonly counter: number
  /** When the verdict or counter last changed, on this node's monotonic clock. */
  readonly sinceMs: number
  /** Recent event loop lag: from its last ack; for this process, from its own timers. */
  readonly loopLagMs: number
}

export type MembershipEvent =
  /**
   * The timer for `dueMs` fired this much too late. Messages that have arrived meanwhile are read before `tick`
   * follows.
   */
  | { readonly type: 'late'; readonly lagMs: number }
  /** `dueMs` has passed. `lagMs`: as in `late`. */
  | { readonly type: 'tick'; readonly lagMs: number }
  | {
      readonly type: 'message'
      readonly nodeId: string
      readonly incarnation: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  /** That process welcomed this node's stream. `dialledMs`: when the dial began. */
  | {
      readonly type: 'stream-up'
      readonly nodeId: string
      readonly incarnation: string
      readonly dialledMs: number
    }
  /** The stream ended, and this node did not close it. `undefined`: an orderly end. */
  | {
      readonly type: 'stream-down'
      readonly nodeId: string
      readonly incarnation: string
      readonly failure: ConnectionFailure | undefined
    }
  /** The connection was refused. */
  | { readonly type: 'refused'; readonly nodeId: string }
  /** Another sign of trouble at that node: probe it at once. */
  | { readonly type: 'check'; readonly nodeId: string }
  /**
   * All processes that the topology names as serving. They are monitored even before first contact. A process that was
   * not in the previous list has joined or returned.
   */
  | { readonly type: 'expect'; readonly members: readonly MembershipIdentity[] }
  | { readonly type: 'topology'; readonly topology: TopologyMark }
  | { readonly type: 'leave' }

export type MembershipEffect =
  /** Send on this node's own stream to the node. */
  | {
      readonly type: 'send'
      readonly to: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  /** Send on the stream that the node opened to this one. */
  | {
      readonly type: 'reply'
      readonly to: string
      readonly topology: TopologyMark
      readonly message: GossipMessage
    }
  | { readonly type: 'changed'; readonly member: MemberView; readonly before: Verdict | undefined }
  /** The node has a later topology, or a different one with the same epoch. */
  | { readonly type: 'topology-differs'; readonly nodeId: string; readonly topology: TopologyMark }
  /** The other nodes consider this process proven dead or gone, for good. It must end and start again. */
  | { readonly type: 'declared-dead' }
  /** Every linked node has acknowledged the goodbye. */
  | { readonly type: 'goodbye-acknowledged' }
