/**
 * The table of the other processes that this node knows. Entries are keyed by (nodeId, incarnation), so a restarted
 * node gets a new entry.
 *
 * Ended processes stay in the table, so that old gossip cannot revive them. A full table first drops the processes that
 * ended longest ago, and then the processes that were declared dead. If all members are healthy, a full table accepts
 * no new member.
 */

import type { MembershipIdentity } from './events.ts'
import { isFinal, joinStates, type MemberState, sameState } from './member-state.ts'
import type { Suspicion } from './suspicion.ts'

/** A node's report that its connection to a member was refused. */
export interface Refusal {
  readonly counter: number
  readonly receivedMs: number
}

export interface Member {
  readonly nodeId: string
  readonly incarnation: string
  readonly knownSinceMs: number
  address: string
  state: MemberState
  changedMs: number
  /** The running suspicion timeout, which is set while the status is `suspect`. */
  suspicion: Suspicion | undefined
  /** The reports of refused connections to this member, keyed by the id of the reporting node. */
  readonly refusals: Map<string, Refusal>
  /**
   * Whether this node has lost its stream to the member. A refused connection counts as evidence of the member's death
   * only after such a loss.
   */
  lostStream: boolean
  /**
   * Whether this node has received proof of the member's death, but is deferring it. The proof is deferred while this
   * node's own stream to the member is still open.
   */
  proofHeld: boolean
  /** The event loop lag that the member reported in its last ack. */
  loopLagMs: number
  /**
   * The value that the member's gossip counter had when the topology readmitted the member. Reports of its death with a
   * counter up to this value may be outdated, so they count only as suspicions. The value is −1 if the member was never
   * readmitted, or has since been declared dead again.
   */
  returnedCounter: number
}

export class MemberTable {
  readonly #membersMax: number
  readonly #members = new Map<string, Member>()

  constructor(membersMax: number) {
    this.#membersMax = membersMax
  }

  get(nodeId: string, incarnation: string): Member | undefined {
    return this.#members.get(`${nodeId}/${incarnation}`)
  }

  all(): Iterable<Member> {
    return this.#members.values()
  }

  /** All known incarnations of the node. */
  ofNode(nodeId: string): Member[] {
    return [...this.all()].filter((member) => member.nodeId === nodeId)
  }

  /** The number of members that are alive or suspect. */
  get aliveCount(): number {
    let count = 0
    for (const { state } of this.all()) if (state.status === 'alive' || state.status === 'suspect') count++
    return count
  }

  /** Adds a process. @returns undefined when the table is full of healthy members */
  add(
    { nodeId, incarnation, address }: MembershipIdentity,
    state: MemberState,
    nowMs: number,
  ): Member | undefined {
    if (this.#members.size >= this.#membersMax && !this.#makeRoom()) return undefined
    const member: Member = {
      nodeId,
      incarnation,
      knownSinceMs: nowMs,
      address,
      state,
      changedMs: nowMs,
      suspicion: undefined,
      refusals: new Map(),
      lostStream: false,
      proofHeld: false,
      loopLagMs: 0,
      returnedCounter: -1,
    }
    this.#members.set(`${nodeId}/${incarnation}`, member)
    return member
  }

  /**
   * Merges a reported state (`opinion`) into the member's known state.
   * @returns whether the state changed
   */
  join(member: Member, opinion: MemberState, nowMs: number): boolean {
    const joined = joinStates(member.state, opinion)
    if (sameState(joined, member.state)) return false
    member.state = joined
    member.changedMs = nowMs
    if (joined.status !== 'suspect') member.suspicion = undefined
    if (joined.proven) {
      member.refusals.clear()
      member.proofHeld = false
    } else {
      // Drop the reports of refused connections that carry an older counter. By raising its counter since, the member
      // has shown that it is alive.
      for (const [by, refusal] of member.refusals)
        if (refusal.counter < joined.counter) member.refusals.delete(by)
    }
    return true
  }

  /**
   * Gives a dead or suspected member a fresh start after the topology has readmitted it. The member's status becomes
   * `suspect`, and its suspicion timeout starts anew.
   * @returns whether the state was reset. A member that is alive, has left or is proven dead is not reset.
   */
  takeBack(member: Member, suspicion: Suspicion, nowMs: number): boolean {
    const { counter, status } = member.state
    if (status === 'alive' || isFinal(member.state)) return false
    member.state = { counter, status: 'suspect', proven: false }
    member.changedMs = nowMs
    member.suspicion = suspicion
    member.returnedCounter = counter
    return true
  }

  #makeRoom(): boolean {
    let victim: [string, Member] | undefined
    for (const [key, member] of this.#members) {
      if (member.state.status !== 'dead' && member.state.status !== 'left') continue
      if (victim === undefined || isDroppedBefore(member, victim[1])) victim = [key, member]
    }
    return victim !== undefined && this.#members.delete(victim[0])
  }
}

function isDroppedBefore(a: Member, b: Member): boolean {
  const aFinal = isFinal(a.state)
  return aFinal === isFinal(b.state) ? a.changedMs < b.changedMs : aFinal
}
