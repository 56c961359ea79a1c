/**
 * Computes the placement of the next ring before the ring changes. The coordinator adds a node to the ring some time
 * after it has joined (joinSettleMs). All nodes apply that change in the same moment, and without this each would
 * compute the placement then, which keeps clients waiting. Instead, the nodes compute it in advance at staggered times.
 * If the ring changes to other nodes than foreseen, the placement is computed again.
 */

import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import { nextPlacement } from '../topology/placement/placement.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'
import { fullRing } from './rebalance/ring-change.ts'

/** The nodes compute in SLOTS time slots of this length. The last slot begins before the ring changes. */
const SLOT_MS = 150
const SLOTS = 6

export class ForeseenRing {
  readonly #scheduler: Scheduler
  #seen: Topology | undefined
  #timer: Timer | undefined

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** Called with each newer topology. @param self this node's index in it, or −1 if it has no role */
  adopted(topology: Topology, self: NodeIndex): void {
    const seen = this.#seen
    this.#seen = topology
    if (seen?.nodes === topology.nodes && seen.ring === topology.ring) return
    this.#timer?.cancel()
    this.#timer = undefined
    const listed = new Set(topology.ring.nodes.map(({ nodeId }) => nodeId))
    const isJoining = topology.nodes.some(({ nodeId, state }) => state === 'active' && !listed.has(nodeId))
    if (!isJoining || self < 0) return
    this.#timer = this.#scheduler.after(SLOT_MS * (self % SLOTS), () => {
      nextPlacement(topology, fullRing(topology, 'keep'))
    })
  }

  close(): void {
    this.#timer?.cancel()
  }
}
