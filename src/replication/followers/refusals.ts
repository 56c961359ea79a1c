/**
 * The partitions whose next record one peer has refused, mostly for lack of memory (R152).
 *
 * To send all that waits again would flood a node that is in trouble already. So the partitions take turns: each
 * heartbeat offers the next record of a few, with its value. Once the peer has taken one, all of them go on.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'

export interface Refusal {
  readonly replica: Replica
  readonly member: FollowerProgress
}

/** The offers of a heartbeat end with the record that exceeds this. */
const OFFERED_BYTES_MAX = 64 * 1024

export class Refusals {
  readonly #node: NodeIndex
  /** In the order of their turns. One whose follower is no longer `refused` leaves at its next turn. */
  readonly #replicas = new Set<Replica>()

  constructor(node: NodeIndex) {
    this.#node = node
  }

  add(replica: Replica, member: FollowerProgress): void {
    member.state = 'refused'
    this.#replicas.add(replica)
  }

  /** @param offer called for those whose turn it is. It returns the bytes of the record */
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

  /** Whether the peer has taken a record that it had refused. */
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
