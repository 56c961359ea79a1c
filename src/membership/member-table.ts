/**
 * Table of the other processes that this node knows. (nodeId, incarnation) identifies an entry, so a restart is another
 * entry.
 *
 * Ended processes are kept, so that old updates do not revive them. The table is bounded. When it is full, it drops the
 * processes that ended longest ago, then those declared dead. If all members are healthy, it accepts no more.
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
  /** Whether this node's stream to the member broke or ended. Only then is a refused connection evidence of death. */
  lostStream: boolean
  /**
   * Whether there is proof of the member's death that this node has not applied yet, because its own stream to the
   * member is still open.
   */
  proofHeld: boolean
  /** The event loop lag that the member reported in its last ack. */
  loopLagMs: number
  /**
   * The member's refutation counter at the time when the topology readmitted the member. A report of death with this
   * counter or a lower counter may predate the readmission, so it counts only as a suspicion. The value is −1 if the
   * member was not readmitted, or has been declared dead again.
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

  /** Merges an opinion into a member's state. @returns whether the state changed */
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
      // Drop the reports of refused connections that the member has refuted by raising its counter.
      for (const [by, refusal] of member.refusals)
        if (refusal.counter < joined.counter) member.refusals.delete(by)
    }
    return true
  }

  /**
   * Resets a dead or suspect member that the topology has readmitted. The member becomes a suspect with the full time
   * to refute the suspicion.
   * @returns whether the state was reset. Alive members and final states are left unchanged.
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
