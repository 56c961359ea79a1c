/**
 * When this node last heard each other process: received a frame of its log, or an acknowledgement (R59). Other frames do
 * not count, since only these two keep a primary going: the first lets this node grant it a lease, the second grants one.
 *
 * A process that was silent is *steady* again once it was heard without a gap for 5 s. The time doubles each time, up to 20 s,
 * and starts over after ten minutes without a gap. The time in which this node itself stood still is no gap of the other
 * process.
 */

import type { Clock } from '../../../kernel/clock.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import type { NodeIndex, Topology } from '../../../topology/topology.ts'

interface Heard {
  lastMs: number
  /** When the last frame of its log arrived. */
  logMs: number
  /** Start of the present time without a gap. */
  sinceMs: number
  /** For how long this node has stood still since `lastMs`. */
  stalledMs: number
  /** Gaps that still count. */
  gaps: number
}

const STEADY_AFTER_MS = 5_000
/** Drains and rebalances wait for this long after the last gap. */
const STEADY_AFTER_MAX_MS = 20_000
const GAPS_COUNT_MS = 600_000

export class PeerActivity {
  /** A process that was not heard for this long is silent, in milliseconds. */
  readonly silentAfterMs: number
  readonly #clock: Clock
  readonly #steadyAfterMs: number
  /** By position in the topology. A process that was never heard counts from when it got its position. */
  #heard: Heard[] = []
  /** Until when this node is expected to run again. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, silentAfterMs: number, brokenRules?: BrokenRules) {
    this.#steadyAfterMs = keeps(brokenRules, 'steady-before-primary') ? STEADY_AFTER_MS : 0
    this.#clock = clock
    this.silentAfterMs = silentAfterMs
  }

  /** A position that belongs to another process starts over. */
  adopt(before: Topology | undefined, topology: Topology): void {
    const nowMs = this.#clock.monotonicMs()
    const heard = this.#heard
    this.#heard = topology.nodes.map(({ incarnation }, node) => {
      const known = before?.nodes[node]?.incarnation === incarnation ? heard[node] : undefined
      return (
        known ?? { lastMs: nowMs, logMs: Number.NEGATIVE_INFINITY, sinceMs: nowMs, stalledMs: 0, gaps: 0 }
      )
    })
  }

  /** To be called by a timer. @param periodMs until the next call, unless this node stalls */
  tick(nowMs: number, periodMs: number): void {
    this.#noteStall(nowMs)
    this.#dueMs = nowMs + periodMs
  }

  heard(node: NodeIndex, nowMs: number): void {
    const heard = this.#heard[node]
    if (heard === undefined) return
    // After a pause, sockets may be read before timers run.
    this.#noteStall(nowMs)
    if (nowMs - heard.lastMs - heard.stalledMs > this.silentAfterMs) {
      const wasSteady = heard.lastMs - heard.sinceMs >= GAPS_COUNT_MS
      heard.gaps = wasSteady ? 1 : heard.gaps + 1
      heard.sinceMs = nowMs
    }
    heard.lastMs = nowMs
    heard.stalledMs = 0
  }

  /** As `heard`, for a frame of its log. */
  heardLog(node: NodeIndex, nowMs: number): void {
    this.heard(node, nowMs)
    const heard = this.#heard[node]
    if (heard !== undefined) heard.logMs = nowMs
  }

  /** Monotonic time at which the last frame of its log arrived; −∞: none has. */
  logMs(node: NodeIndex): number {
    return this.#heard[node]?.logMs ?? Number.NEGATIVE_INFINITY
  }

  /** For how long the process has not been heard, in milliseconds. */
  silentMs(node: NodeIndex, nowMs: number): number {
    return nowMs - (this.#heard[node]?.lastMs ?? nowMs)
  }

  isSilent(node: NodeIndex, nowMs: number): boolean {
    return this.silentMs(node, nowMs) > this.silentAfterMs
  }

  /** Whether the process may get primaries: it was never silent, or has been heard for long enough since (R69). */
  isSteady(node: NodeIndex, nowMs: number): boolean {
    const heard = this.#heard[node]
    if (heard === undefined || this.isSilent(node, nowMs)) return false
    const waitMs = Math.min(STEADY_AFTER_MAX_MS, this.#steadyAfterMs * 2 ** (heard.gaps - 1))
    return heard.gaps === 0 || nowMs - heard.sinceMs >= waitMs
  }

  /** Whether the process gets no primaries because it was silent more than once. */
  isOftenSilent(node: NodeIndex, nowMs: number): boolean {
    return (this.#heard[node]?.gaps ?? 0) > 1 && !this.isSteady(node, nowMs)
  }

  #noteStall(nowMs: number): void {
    if (nowMs <= this.#dueMs) return
    for (const heard of this.#heard) heard.stalledMs += nowMs - this.#dueMs
    this.#dueMs = nowMs
  }
}
