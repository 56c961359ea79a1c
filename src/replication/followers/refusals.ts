/**
 * A follower may refuse a log record, mostly for lack of memory. This class tracks, at the primary, the partitions
 * whose next record one peer has refused (R152).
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
  readonly #queue = new Set<Replica>()

  constructor(node: NodeIndex) {
    this.#node = node
  }

  add(replica: Replica, member: FollowerProgress): void {
    member.state = 'refused'
    this.#queue.add(replica)
  }

  /** @param offer sends the next record of one partition again, and returns its size in bytes */
  offerRoundRobin(offer: (refusal: Refusal) => number): void {
    let bytes = 0
    for (const replica of [...this.#queue]) {
      if (bytes >= OFFERED_BYTES_MAX) return
      this.#queue.delete(replica)
      const member = replica.follower(this.#node)
      if (member?.state !== 'refused') continue
      this.#queue.add(replica)
      bytes += offer({ replica, member })
    }
  }

  /** Whether the queue holds any of these replicas. An ACK for a queued replica shows that the peer has room again. */
  includesAny(ackedReplicas: ReadonlySet<Replica>): boolean {
    return this.#queue.size > 0 && [...ackedReplicas].some((replica) => this.#queue.has(replica))
  }

  takeAll(): Refusal[] {
    const replicas = [...this.#queue]
    this.#queue.clear()
    return replicas.flatMap((replica) => {
      const member = replica.follower(this.#node)
      return member?.state === 'refused' ? [{ replica, member }] : []
    })
  }
}
