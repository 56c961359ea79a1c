/**
 * Computes the placement of the next ring in advance. The coordinator adds a node to the ring shortly after the node
 * has joined. If all nodes computed the new placement at that moment, all would keep their clients waiting at once. So
 * each node computes it earlier, at staggered times, and `nextPlacement` caches the result. If the ring turns out
 * differently, the placement is computed again.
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
  #lastTopology: Topology | undefined
  #timer: Timer | undefined

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** Called with each newer topology. @param self this node's index in it, or −1 if this node is not a member */
  onTopology(topology: Topology, self: NodeIndex): void {
    const previous = this.#lastTopology
    this.#lastTopology = topology
    if (previous?.nodes === topology.nodes && previous.ring === topology.ring) return
    this.#timer?.cancel()
    this.#timer = undefined
    const ringNodeIds = new Set(topology.ring.nodes.map(({ nodeId }) => nodeId))
    const isJoining = topology.nodes.some(
      ({ nodeId, state }) => state === 'active' && !ringNodeIds.has(nodeId),
    )
    if (!isJoining || self < 0) return
    this.#timer = this.#scheduler.after(SLOT_MS * (self % SLOTS), () => {
      nextPlacement(topology, fullRing(topology, 'keep'))
    })
  }

  close(): void {
    this.#timer?.cancel()
  }
}
