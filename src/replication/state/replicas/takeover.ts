/**
 * Before a new primary may serve a partition, it must hold all acknowledged writes, and no earlier primary may still be
 * serving. This state machine ensures both (docs/internals/replication/failover.md). It receives the members'
 * answers and the time, and returns the next step.
 *
 * 1. `asking`: every member of the new in-sync set adopts the epoch and reports its log position (R29, R30).
 * 2. `fetching`: the log that ends at the highest position wins, and this node fetches what it lacks (R31). If that is
 *    not possible, the holder is proposed as primary instead.
 * 3. `waiting`: until no earlier primary can still have a lease. The longest one that any member granted counts, this
 *    node's own grant included (R32, R33). There is no wait if each earlier primary has answered, and so adopted the
 *    epoch, or is proven dead (R34).
 * 4. `over`: the node serves.
 *
 * Each new partition epoch begins a new takeover, since answers count for one epoch only.
 */

import type { NodeIndex } from '../../../topology/topology.ts'
import type { LogEnd } from './log-end.ts'

export interface TakeoverAnswer extends LogEnd {
  /** The latest end of any lease that the member granted to an earlier primary, on this node's monotonic clock. */
  readonly leaseUntilMs: number
  /** Digest of the member's data. */
  readonly digestLow: number
  readonly digestHigh: number
}

export type TakeoverState =
  | { readonly kind: 'asking' }
  | { readonly kind: 'fetching'; readonly holder: NodeIndex; readonly sinceMs: number }
  | { readonly kind: 'handing-over'; readonly to: NodeIndex }
  | { readonly kind: 'waiting' }
  | { readonly kind: 'over' }

export type TakeoverStep =
  /** Ask these members, perhaps again. */
  | { readonly kind: 'ask'; readonly nodes: readonly NodeIndex[] }
  /** Fetch the missing records from the holder of the longest log. */
  | { readonly kind: 'fetch'; readonly holder: NodeIndex }
  /** Propose the holder as primary, since its records cannot be fetched. */
  | { readonly kind: 'hand-over'; readonly to: NodeIndex }
  /** Nothing to do before this monotonic time. */
  | { readonly kind: 'wait'; readonly untilMs: number }
  | { readonly kind: 'serve' }

export interface TakeoverOptions {
  /** The other members of the new in-sync set. */
  readonly members: readonly NodeIndex[]
  /** Monotonic time at which the lease that this node itself granted ends at the latest. */
  readonly ownLeaseUntilMs: number
  /** Primaries of earlier sets that may still serve, except this node. */
  readonly formerPrimaries: readonly NodeIndex[]
  /**
   * Set if the partition starts over after losing its in-sync set (the topology change Recovered). No member can report
   * the leases then, so the takeover waits until this time, when the lost primary must have stopped (R35).
   */
  readonly recoveredUntilMs: number | undefined
  /** Number of members that must answer: all, unless a test sets it. */
  readonly answersMin?: number
  /** Whether the longest log wins: always, unless a test sets it. */
  readonly longestWins?: boolean
  readonly fetchTimeoutMs?: number
}

const FETCH_TIMEOUT_MS = 1000

export class Takeover {
  readonly answers: Map<NodeIndex, TakeoverAnswer> = new Map()
  readonly #options: TakeoverOptions
  #state: TakeoverState = { kind: 'asking' }

  constructor(options: TakeoverOptions) {
    this.#options = options
  }

  get state(): TakeoverState {
    return this.#state
  }

  /** The nodes that the takeover waits for: members that have not answered, or the holder of the longest log. */
  get awaitedNodes(): readonly NodeIndex[] {
    const state = this.#state
    if (state.kind === 'asking') return this.#options.members.filter((node) => !this.answers.has(node))
    return state.kind === 'fetching' ? [state.holder] : []
  }

  recordAnswer(node: NodeIndex, answer: TakeoverAnswer): void {
    if (this.#options.members.includes(node)) this.answers.set(node, answer)
  }

  /**
   * Records that `node` cannot send the log records that this replica lacks. If `node` holds the longest log, the
   * takeover hands the partition over, so that `node` becomes primary instead of this replica.
   */
  onTailUnavailable(node: NodeIndex): void {
    if (this.#state.kind === 'fetching' && this.#state.holder === node)
      this.#state = { kind: 'handing-over', to: node }
  }

  /** Returns the next step. To be called after each answer, when the log has grown, and as time passes. */
  step(ownLogEnd: LogEnd, nowMs: number, isProvenDead: (node: NodeIndex) => boolean): TakeoverStep {
    const { members, answersMin = members.length, fetchTimeoutMs = FETCH_TIMEOUT_MS } = this.#options
    if (this.#state.kind === 'over') return { kind: 'serve' }
    if (this.answers.size < answersMin) {
      this.#state = { kind: 'asking' }
      return { kind: 'ask', nodes: members.filter((node) => !this.answers.has(node)) }
    }
    const holder = this.#holderOfLongerLog(ownLogEnd)
    if (holder !== undefined) {
      const state = this.#state
      if (state.kind === 'handing-over' && state.to === holder) return { kind: 'hand-over', to: holder }
      if (state.kind !== 'fetching' || state.holder !== holder) {
        this.#state = { kind: 'fetching', holder, sinceMs: nowMs }
      } else if (nowMs - state.sinceMs > fetchTimeoutMs) {
        this.#state = { kind: 'handing-over', to: holder }
        return { kind: 'hand-over', to: holder }
      }
      return { kind: 'fetch', holder }
    }
    const untilMs = this.#leasesEndMs(isProvenDead)
    if (nowMs < untilMs) {
      this.#state = { kind: 'waiting' }
      return { kind: 'wait', untilMs }
    }
    this.#state = { kind: 'over' }
    return { kind: 'serve' }
  }

  /** Restarts the timeout of the fetch, because the holder is making progress. */
  onFetchProgress(nowMs: number): void {
    if (this.#state.kind === 'fetching') this.#state = { ...this.#state, sinceMs: nowMs }
  }

  /** The holder of the longest log, if that is longer than this node's. */
  #holderOfLongerLog(ownLogEnd: LogEnd): NodeIndex | undefined {
    if (this.#options.longestWins === false) return undefined
    let longestLog: LogEnd = ownLogEnd
    let holder: NodeIndex | undefined
    for (const [node, answer] of this.answers) {
      if (compareLogs(answer, longestLog) <= 0) continue
      longestLog = answer
      holder = node
    }
    return holder
  }

  #leasesEndMs(isProvenDead: (node: NodeIndex) => boolean): number {
    const { formerPrimaries, ownLeaseUntilMs, recoveredUntilMs } = this.#options
    if (formerPrimaries.every((node) => this.answers.has(node) || isProvenDead(node)))
      return Number.NEGATIVE_INFINITY
    if (recoveredUntilMs !== undefined) return recoveredUntilMs
    let untilMs = ownLeaseUntilMs
    for (const answer of this.answers.values()) untilMs = Math.max(untilMs, answer.leaseUntilMs)
    return untilMs
  }
}

/** Compares the epochs, then the sequences. */
function compareLogs(a: LogEnd, b: LogEnd): number {
  return a.epoch - b.epoch || a.sequence - b.sequence
}
