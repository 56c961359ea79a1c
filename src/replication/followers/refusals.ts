/**
 * The partitions whose next record one peer has refused, mostly for lack of memory (R152).
 *
 * Resending all waiting records would flood a node that is already in trouble. So each heartbeat offers only the next
 * record of a few partitions, chosen round-robin. Once the peer accepts one record, all partitions resume.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'

export interface Refusal {
  readonly replica: Replica
  readonly member: FollowerProgress
}

/** A heartbeat stops offering records once they and their values add up to this size. */
const OFFERED_BYTES_MAX = 64 * 1024

export class Refusals {
  readonly #node: NodeIndex
  /** The round-robin queue. A replica whose follower is no longer `refused` is removed when it reaches the front. */
  readonly #replicas = new Set<Replica>()

  constructor(node: NodeIndex) {
    this.#node = node
  }

  add(replica: Replica, member: FollowerProgress): void {
    member.state = 'refused'
    this.#replicas.add(replica)
  }

  /** @param offer sends the next record of one partition again, and returns its size in bytes */
  offerRoundRobin(offer: (refusal: Refusal) => number): void {
    let bytes = 0
    for (const replica of [...this.#replicas]) {
      if (bytes >= OFFERED_BYTES_MAX) return
      this.#replicas.delete(replica)
      const member = replica.follower(this.#node)
      if (member?.state !== 'refused') continue
      this.#replicas.add(replica)
      bytes += offer({ replica, member })
    }
  }

  /** Whether any acknowledged replica had a refused record, which shows that the peer accepts records again. */
  isAnyOf(acknowledged: ReadonlySet<Replica>): boolean {
    return this.#replicas.size > 0 && [...acknowledged].some((replica) => this.#replicas.has(replica))
  }

  takeAll(): Refusal[] {
    const replicas = [...this.#replicas]
    this.#replicas.clear()
    return replicas.flatMap((replica) => {
      const member = replica.follower(this.#node)
      return member?.state === 'refused' ? [{ replica, member }] : []
    })
  }
}
