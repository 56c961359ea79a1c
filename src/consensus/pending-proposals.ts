/**
 * Tracks this node's proposals that are not yet known to be decided. A proposal is sent to the coordinator first. If no
 * result arrives, it is sent to the next voters, so that a dead or hanging coordinator blocks nothing.
 *
 * A proposal ends when a decided value contains it, when the topology no longer allows it (another proposal had the
 * same effect, or it came too late), or after `LIFE_MS`. If the caller still wants the change then, it must propose the
 * change again. At most `PROPOSALS_MAX` proposals are pending, and further proposals are refused.
 */

import type { Random } from '../kernel/random.ts'
import { uniform } from '../kernel/random.ts'
import { type Backoff, backoffMs } from '../kernel/timing/backoff.ts'
import type { TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'
import { changeKey, refusal } from './decided-value.ts'

/** The result of a proposal. */
export type ProposalEnd =
  | { readonly kind: 'committed'; readonly epoch: number }
  | { readonly kind: 'refused'; readonly reason: string }
  | { readonly kind: 'expired' }

interface Proposal {
  readonly transform: TopologyChange
  readonly untilMs: number
  /** The time at which the proposal is next sent. */
  dueMs: number
  /** Extra time to wait for a decision before the proposal is sent to another voter. */
  readonly patienceMs: number
  attempts: number
  readonly ended: ((end: ProposalEnd) => void)[]
}

const PROPOSALS_MAX = 4096
const LIFE_MS = 15_000
const RESEND: Backoff = { firstMs: 150, maxMs: 1_000 }

export class PendingProposals {
  readonly #random: Random
  readonly #pending = new Map<string, Proposal>()

  constructor(random: Random) {
    this.#random = random
  }

  get size(): number {
    return this.#pending.size
  }

  /**
   * Adds a proposal for a topology change. A change that is already pending is not added twice.
   * @param patienceMs extra time to wait before another voter is asked
   * @returns false if too many proposals are pending
   */
  add(transform: TopologyChange, nowMs: number, ended?: (end: ProposalEnd) => void, patienceMs = 0): boolean {
    const key = changeKey(transform)
    const known = this.#pending.get(key)
    if (known === undefined && this.#pending.size >= PROPOSALS_MAX) return false
    const proposal = known ?? {
      transform,
      untilMs: nowMs + LIFE_MS,
      dueMs: nowMs,
      attempts: 0,
      patienceMs,
      ended: [],
    }
    if (ended !== undefined) proposal.ended.push(ended)
    this.#pending.set(key, proposal)
    return true
  }

  /** Returns the proposals to send now, grouped by the number of voters already tried, and marks them as sent. */
  due(nowMs: number): ReadonlyMap<number, TopologyChange[]> {
    const byAttempt = new Map<number, TopologyChange[]>()
    for (const [key, proposal] of this.#pending) {
      if (nowMs >= proposal.untilMs) {
        this.#end(key, { kind: 'expired' })
        continue
      }
      if (proposal.dueMs > nowMs) continue
      byAttempt.getOrInsert(proposal.attempts, []).push(proposal.transform)
      const pauseMs = backoffMs(RESEND, proposal.attempts++)
      proposal.dueMs = nowMs + proposal.patienceMs + pauseMs * (1 + uniform(this.#random))
    }
    return byAttempt
  }

  /** Returns the time at which `due` must next be called, or Infinity if no proposal is pending. */
  nextMs(): number {
    let next = Number.POSITIVE_INFINITY
    for (const { dueMs, untilMs } of this.#pending.values()) next = Math.min(next, dueMs, untilMs)
    return next
  }

  /**
   * Resolves pending proposals after this node has adopted a new topology. A proposal ends as committed if `decided`
   * contains it, and as refused if it no longer applies to the topology.
   * @param decided the changes of the commit that led to this topology, or undefined if they are not known
   */
  adopted(topology: Topology, decided: readonly TopologyChange[] | undefined): void {
    if (this.#pending.size === 0) return
    const end = { kind: 'committed', epoch: topology.epoch } as const
    for (const transform of decided ?? []) this.#end(changeKey(transform), end)
    for (const [key, { transform }] of this.#pending) {
      const reason = refusal(topology, transform)
      if (reason !== undefined) this.#end(key, { kind: 'refused', reason })
    }
  }

  /** Withdraws the proposals that are no longer wanted. */
  drop(isUnwanted: (transform: TopologyChange) => boolean): void {
    for (const [key, { transform }] of this.#pending) {
      if (isUnwanted(transform)) this.#end(key, { kind: 'refused', reason: 'the proposal was withdrawn' })
    }
  }

  #end(key: string, end: ProposalEnd): void {
    const proposal = this.#pending.get(key)
    if (proposal === undefined) return
    this.#pending.delete(key)
    for (const ended of proposal.ended) ended(end)
  }
}
