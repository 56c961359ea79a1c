/**
 * Hands over this node's primary role for the partitions whose primary should be another node according to the ring.
 * Only a few handovers begin at a time, because each blocks the partition's writes for some milliseconds
 * (src/replication/failover/primary-moves.ts).
 *
 * Handovers run while other partitions are still being copied, so one topology commit can carry steps of both.
 *
 * A new primary serves only once all in-sync replicas have answered it. So the successor is first asked which nodes it
 * reaches, and gets only the partitions that it can take over (docs/internals/replication/failover.md, R170).
 *
 * The topology alone determines the pending handovers (`wantedHandover`). A failed handover is tried again.
 */

import type { Clock } from '../kernel/clock.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../kernel/scheduler.ts'
import * as is from '../kernel/shapes.ts'
import { wantedPlacement } from '../topology/placement/placement.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'
import type { NodeCalls } from './node-calls.ts'
import { wantedHandover } from './rebalance/plan.ts'

export interface HandoverPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Without it, every successor is taken to reach all nodes. */
  readonly calls: NodeCalls | undefined
  /** Whether this node's replication stream to the other node works. */
  reaches(node: NodeIndex): boolean
  topology(): Topology
  /** This node's index in the topology, or −1 if this node is not a member. */
  self(): NodeIndex
  /** Whether clients send requests to this node. */
  isServing(): boolean
  /** @returns false if the handover cannot begin now */
  move(partition: number, node: NodeIndex): boolean
}

/** The call between nodes whose reply lists, in `reached`, the incarnations that the called node reaches. */
const LINKS_TOPIC = { name: 'links', request: {}, reply: { reached: is.texts } }
const LINKS_TIMEOUT_MS = 5000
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
  /** The successors whose answer is awaited. */
  readonly #asked = new Set<NodeIndex>()
  /** How many handovers may still begin in this interval. */
  #movesLeft = 0

  constructor(ports: HandoverPorts) {
    this.#ports = ports
    this.#timer = onDemand(ports.scheduler, INTERVAL_MS, () => this.#step())
    this.#timer.wake()
    ports.calls?.serve(LINKS_TOPIC, async () => ({
      reached: ports
        .topology()
        .nodes.flatMap(({ incarnation }, node) =>
          node === ports.self() || ports.reaches(node) ? incarnation : [],
        ),
    }))
  }

  /** Called with each newer topology, which may require handovers. */
  adopted(): void {
    this.#timer.wake()
  }

  close(): void {
    this.#timer.cancel()
    this.#movesLeft = 0
  }

  /** Begins the next few handovers. @returns whether any are still pending */
  #step(): boolean {
    const pending = this.#currentPending()
    if (pending.length === 0) {
      this.#dueMs = Number.POSITIVE_INFINITY
      return false
    }
    const nowMs = this.#ports.clock.monotonicMs()
    const isBusy = nowMs > this.#dueMs + LATE_MS
    this.#dueMs = nowMs + INTERVAL_MS
    this.#movesLeft = this.#ports.isServing() ? MOVES_SERVING_MAX : MOVES_IDLE_MAX
    if (isBusy) this.#movesLeft = 1
    for (const [, node] of pending) if (!this.#asked.has(node)) void this.#handOverTo(node)
    return true
  }

  #currentPending(): readonly (readonly [partition: number, node: NodeIndex])[] {
    const topology = this.#ports.topology()
    if (topology !== this.#lastTopology) {
      this.#lastTopology = topology
      this.#pending = pendingHandovers(topology, this.#ports.self(), wantedPlacement(topology))
    }
    return this.#pending
  }

  async #handOverTo(successor: NodeIndex): Promise<void> {
    this.#asked.add(successor)
    const reached = await this.#reachedBy(successor)
    this.#asked.delete(successor)
    const { nodes, partitions } = this.#ports.topology()
    const isReached = (member: NodeIndex): boolean => reached?.includes(nodes[member]?.incarnation) ?? true
    for (const [partition, node] of this.#currentPending()) {
      if (this.#movesLeft === 0) return
      if (node !== successor || !partitions[partition]?.inSync.every(isReached)) continue
      if (this.#ports.move(partition, node)) this.#movesLeft--
    }
  }

  /** Resolves with the incarnations that the node reaches, or with undefined if this node makes no calls. */
  async #reachedBy(node: NodeIndex): Promise<readonly unknown[] | undefined> {
    const nodeId = this.#ports.topology().nodes[node]?.nodeId ?? ''
    return this.#ports.calls?.call(nodeId, LINKS_TOPIC, {}, { timeoutMs: LINKS_TIMEOUT_MS }).then(
      (reply) => reply.reached,
      () => [],
    )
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
