/**
 * This node's proposals that are not known to be decided. They are sent to the coordinator and, if they have no result,
 * to the next voters, so that a coordinator that died or hangs blocks nothing.
 *
 * A proposal ends when a decided value contains it, when the topology no longer allows it (another proposal had the
 * same effect, or it came too late), or after `LIFE_MS`. If it is still wanted then, it must be proposed again.
 * Bounded: proposals beyond the limit are refused.
 */

import { type Backoff, backoffMs } from '../kernel/backoff.ts'
import type { Random } from '../kernel/random.ts'
import { uniform } from '../kernel/random.ts'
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
  /** When to send it, or to send it again. */
  dueMs: number
  /** Additional time it may take to be decided. */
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
   * @param patienceMs additional time before another voter is asked
   * @returns false if there are too many. A change that is already pending is not added twice.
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

  /** The proposals to send now, by the number of voters tried before. Marks them as sent. */
  due(nowMs: number): ReadonlyMap<number, TopologyChange[]> {
    const byAttempt = new Map<number, TopologyChange[]>()
    for (const [key, proposal] of this.#pending) {
      if (nowMs >= proposal.untilMs) {
        this.#end(key, { kind: 'expired' })
        continue
      }
      if (proposal.dueMs > nowMs) continue
      const list = byAttempt.get(proposal.attempts)
      if (list === undefined) byAttempt.set(proposal.attempts, [proposal.transform])
      else list.push(proposal.transform)
      const pauseMs = backoffMs(RESEND, proposal.attempts++)
      proposal.dueMs = nowMs + proposal.patienceMs + pauseMs * (1 + uniform(this.#random))
    }
    return byAttempt
  }

  /** When to call `due` next. Infinity: not before a proposal is added. */
  nextMs(): number {
    let next = Number.POSITIVE_INFINITY
    for (const { dueMs, untilMs } of this.#pending.values()) next = Math.min(next, dueMs, untilMs)
    return next
  }

  /** @param decided the changes of the commit that led to this topology; undefined if they are not known */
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
