/**
 * Records when this node last received a log frame or an acknowledgement from each peer (R59). Other frames do not
 * count, since a primary's lease depends only on these two.
 *
 * A peer is *silent* while neither has arrived for `silentAfterMs`, and each such period is a *gap*. After a gap, the
 * peer is *steady* again once it has been active for 5 s. That time doubles with each gap, up to 20 s, and is reset
 * after ten minutes without a gap. Time in which this node itself was stalled does not count towards a gap.
 */

import type { Clock } from '../../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../../kernel/rule-switch.ts'
import type { NodeIndex, Topology } from '../../../topology/topology.ts'

interface Activity {
  lastReceivedMs: number
  /** When the peer's last log frame arrived. */
  lastLogFrameMs: number
  /** When the last gap ended. */
  activeSinceMs: number
  /** For how long this node itself was stalled since `lastReceivedMs`. */
  stalledMs: number
  /** The number of gaps since the peer last had none for `GAP_COUNT_RESET_MS`. */
  gaps: number
}

const STEADY_AFTER_MS = 5_000
/** The longest time for which drains and rebalances wait after a peer's last gap. */
const STEADY_AFTER_MAX_MS = 20_000
const GAP_COUNT_RESET_MS = 600_000

export class PeerActivity {
  /** A peer from which nothing was received for this long is silent, in milliseconds. */
  readonly silentAfterMs: number
  readonly #clock: Clock
  readonly #steadyAfterMs: number
  /** Indexed by node. If a peer has sent nothing yet, its silence counts from when it appeared in the topology. */
  #peers: Activity[] = []
  /** When the next `tick` is due. Any time beyond that counts as a stall of this node. */
  #nextTickMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, silentAfterMs: number, brokenRules?: BrokenRules) {
    this.#steadyAfterMs = isRuleEnabled(brokenRules, 'steady-before-primary') ? STEADY_AFTER_MS : 0
    this.#clock = clock
    this.silentAfterMs = silentAfterMs
  }

  /** Follows the topology. The history of a node index is reset when another process takes that index. */
  adopt(before: Topology | undefined, topology: Topology): void {
    const nowMs = this.#clock.monotonicMs()
    const activity = this.#peers
    this.#peers = topology.nodes.map(({ incarnation }, node) => {
      const history = before?.nodes[node]?.incarnation === incarnation ? activity[node] : undefined
      return (
        history ?? {
          lastReceivedMs: nowMs,
          lastLogFrameMs: Number.NEGATIVE_INFINITY,
          activeSinceMs: nowMs,
          stalledMs: 0,
          gaps: 0,
        }
      )
    })
  }

  /** Detects stalls of this node. A timer calls it. @param periodMs the planned time until the next call */
  tick(nowMs: number, periodMs: number): void {
    this.#noteStall(nowMs)
    this.#nextTickMs = nowMs + periodMs
  }

  /** Records that an acknowledgement or a log frame arrived from the peer. */
  recordActivity(node: NodeIndex, nowMs: number): void {
    const activity = this.#peers[node]
    if (activity === undefined) return
    // After a stall, sockets may be read before timers run, so `tick` may not have noticed it yet.
    this.#noteStall(nowMs)
    if (nowMs - activity.lastReceivedMs - activity.stalledMs > this.silentAfterMs) {
      const resetsGapCount = activity.lastReceivedMs - activity.activeSinceMs >= GAP_COUNT_RESET_MS
      activity.gaps = resetsGapCount ? 1 : activity.gaps + 1
      activity.activeSinceMs = nowMs
    }
    activity.lastReceivedMs = nowMs
    activity.stalledMs = 0
  }

  /** Records that a log frame arrived from the peer. */
  recordLogFrame(node: NodeIndex, nowMs: number): void {
    this.recordActivity(node, nowMs)
    const activity = this.#peers[node]
    if (activity !== undefined) activity.lastLogFrameMs = nowMs
  }

  /** Monotonic time at which the peer's last log frame arrived, or −∞ if none has. */
  lastLogFrameMs(node: NodeIndex): number {
    return this.#peers[node]?.lastLogFrameMs ?? Number.NEGATIVE_INFINITY
  }

  /** The time since anything was received from the peer, in milliseconds. */
  silentMs(node: NodeIndex, nowMs: number): number {
    return nowMs - (this.#peers[node]?.lastReceivedMs ?? nowMs)
  }

  isSilent(node: NodeIndex, nowMs: number): boolean {
    return this.silentMs(node, nowMs) > this.silentAfterMs
  }

  /**
   * Whether the peer may become primary of partitions: it was never silent, or has been active long enough since (R69).
   */
  isSteady(node: NodeIndex, nowMs: number): boolean {
    const activity = this.#peers[node]
    if (activity === undefined || this.isSilent(node, nowMs)) return false
    const waitMs = Math.min(STEADY_AFTER_MAX_MS, this.#steadyAfterMs * 2 ** (activity.gaps - 1))
    return activity.gaps === 0 || nowMs - activity.activeSinceMs >= waitMs
  }

  /** Whether the peer has had several gaps and is not steady again yet, so that it must not become primary. */
  isOftenSilent(node: NodeIndex, nowMs: number): boolean {
    return (this.#peers[node]?.gaps ?? 0) > 1 && !this.isSteady(node, nowMs)
  }

  #noteStall(nowMs: number): void {
    if (nowMs <= this.#nextTickMs) return
    for (const activity of this.#peers) activity.stalledMs += nowMs - this.#nextTickMs
    this.#nextTickMs = nowMs
  }
}
