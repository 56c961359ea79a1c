/**
 * Hands over this node's primary role for the partitions whose primary should be another node according to the ring.
 * Only a few handovers begin at a time, because each blocks the partition's writes for some milliseconds
 * (src/replication/failover/primary-moves.ts).
 *
 * Handovers run while other partitions are still being copied, so one topology commit can carry steps of both.
 *
 * The topology alone determines the pending handovers (`wantedHandover`), so no other state is kept. A failed handover
 * is tried again.
 */

import type { Clock } from '../kernel/clock.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../kernel/scheduler.ts'
import { wantedPlacement } from '../topology/placement/placement.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'
import { wantedHandover } from './rebalance/plan.ts'

export interface HandoverPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  topology(): Topology
  /** This node's index in the topology, or −1 if this node is not a member. */
  self(): NodeIndex
  /** Whether clients send requests to this node. */
  isServing(): boolean
  /** @returns false if the handover cannot begin now */
  move(partition: number, node: NodeIndex): boolean
}

const INTERVAL_MS = 250
/** The most handovers that begin in one interval while clients are served. An idle node uses the higher limit. */
const MOVES_SERVING_MAX = 8
const MOVES_IDLE_MAX = 32
/** A timer that fires later than this shows a busy event loop, so only one handover is begun. */
const LATE_MS = 10

export class Handovers {
  readonly #ports: HandoverPorts
  readonly #timer: SleepingTimer
  #lastTopology: Topology | undefined
  /** When the next step is due. */
  #dueMs = Number.POSITIVE_INFINITY
  #pending: (readonly [partition: number, node: NodeIndex])[] = []

  constructor(ports: HandoverPorts) {
    this.#ports = ports
    this.#timer = onDemand(ports.scheduler, INTERVAL_MS, () => this.#step())
    this.#timer.wake()
  }

  /** Called with each newer topology, which may require handovers. */
  adopted(): void {
    this.#timer.wake()
  }

  close(): void {
    this.#timer.cancel()
  }

  /** Begins the next few handovers. @returns whether any are still pending */
  #step(): boolean {
    const topology = this.#ports.topology()
    if (topology !== this.#lastTopology) {
      this.#lastTopology = topology
      this.#pending = pendingHandovers(topology, this.#ports.self(), wantedPlacement(topology))
    }
    if (this.#pending.length === 0) {
      this.#dueMs = Number.POSITIVE_INFINITY
      return false
    }
    const nowMs = this.#ports.clock.monotonicMs()
    const isBusy = nowMs > this.#dueMs + LATE_MS
    this.#dueMs = nowMs + INTERVAL_MS
    let movesMax = this.#ports.isServing() ? MOVES_SERVING_MAX : MOVES_IDLE_MAX
    if (isBusy) movesMax = 1
    let begunCount = 0
    for (const [partition, node] of this.#pending) {
      if (begunCount === movesMax) break
      if (this.#ports.move(partition, node)) begunCount++
    }
    return true
  }
}

function pendingHandovers(
  topology: Topology,
  self: NodeIndex,
  placement: readonly (readonly NodeIndex[])[],
): (readonly [number, NodeIndex])[] {
  if (self < 0) return []
  const pending: (readonly [number, NodeIndex])[] = []
  topology.partitions.forEach(({ primary }, partition) => {
    if (primary !== self) return
    const node = wantedHandover(topology, partition, placement)
    if (node !== undefined) pending.push([partition, node])
  })
  return pending
}
